"""The check of the store, on layers that the real Podman has unpacked."""

from __future__ import annotations

import errno
import io
import json
import os
import subprocess
import sys
import tarfile

import pytest

from edgek.host.install import storage_driver
from edgek.host.runtime.podman.store import check, conversion, remains
from edgek.host.runtime.podman.store.records import Records
from tests.support.pods import archives
from tests.support.pods.podman_host import PodmanHost, end

pytestmark = pytest.mark.podman
NAME = "localhost/odd:1"


def layer(*entries: str) -> bytes:
    """An entry is "NAME=CONTENT", "NAME>TARGET" for a symbolic link or "NAME&TARGET" for a hard."""
    with tarfile.open(fileobj=(buffer := io.BytesIO()), mode="w", format=tarfile.GNU_FORMAT) as tar:
        for text in entries:
            sign = next(sign for sign in "=>&" if sign in text)
            name, _, value = text.partition(sign)
            entry = tarfile.TarInfo(name)
            if sign == "=":
                entry.size = len(value)
            else:
                entry.type = tarfile.SYMTYPE if sign == ">" else tarfile.LNKTYPE
                entry.linkname = value
            tar.addfile(entry, io.BytesIO(value.encode()))
    return buffer.getvalue()


LAYERS = (
    layer(
        "usr/lib/a=aaaa", "lib>/usr/lib", "gone=g", "d/x=x", "caf\udce9=c", "base=base", "s=long"
    ),
    layer("twice=first", "/twice=2"),
    layer("x=x", "folder/file=f", "folder=now a file"),
    layer("lib/a=a"),
    layer(".wh.gone=", "d/.wh..wh..opq=", "./d/y=y", "hard&d/y", "s=s", f"{'n' * 200}=n"),
    layer("late/sub/file=f", "late/.wh..wh..opq="),
    layer("top=content"),
)


@pytest.fixture(scope="module")
def host():
    files = {f"{number}.tar": each for number, each in enumerate(LAYERS)}
    config = json.loads(archives.config(b"", ""))
    config["rootfs"]["diff_ids"] = [f"sha256:{archives.digest(each)}" for each in LAYERS]
    manifest = [{"Config": "c.json", "RepoTags": [NAME], "Layers": list(files)}]
    files |= {"c.json": json.dumps(config).encode(), "manifest.json": json.dumps(manifest).encode()}
    with PodmanHost("store") as made:
        (made.home / "odd.tar").write_bytes(archives.tar(files))
        for driver in ("overlay", "vfs"):
            own = (f"--root={made.home}/{driver}", f"--runroot={made.runtime}/{driver}")
            made.run("podman", *own, f"--storage-driver={driver}", "load", "-qi", "odd.tar")
        yield made


@pytest.fixture(params=["overlay", "vfs"])
def store(request, host, tmp_path):
    subprocess.run(["cp", "-a", host.home / request.param, tmp_path / "store"], check=True)
    return Records(tmp_path / "store", request.param)


def top(store):
    (image,) = store.read("images").values()
    return store.layer_files(image["layer"])


def test_unusual_layers_are_intact(store):
    assert check.find(store, idle=True)["layers"] == []
    assert len(os.listdir(store.folder("layers") / check.INTACT)) == len(LAYERS)


@pytest.mark.parametrize("store", ["vfs"], indirect=True)
def test_a_read_error_is_no_damage(store, monkeypatch):
    lstat = os.lstat

    def failing(path, **options):
        if str(path).endswith("/lib"):
            raise OSError(errno.EIO, os.strerror(errno.EIO))
        return lstat(path, **options)

    monkeypatch.setattr(os, "lstat", failing)
    assert check.find(store, idle=True)["layers"] == []
    assert len(os.listdir(store.folder("layers") / check.INTACT)) < len(LAYERS)


@pytest.mark.parametrize("left", [None, b"", b"con", bytes(7)])
def test_only_the_damaged_layer_goes_with_its_image(store, left):
    (top(store) / "top").unlink()
    if left is not None:
        (top(store) / "top").write_bytes(left)
    damage = check.find(store, idle=True)
    assert list(damage["images"].values()) == [[NAME]]
    check.remove(store, damage["layers"], damage["images"])
    assert store.read("images") == {}
    assert len(store.read("layers")) == len(LAYERS) - 1


@pytest.mark.parametrize("store", ["vfs"], indirect=True)
def test_a_short_copy_of_a_lower_layer_is_damage(store):
    file = top(store) / "base"
    file.unlink()
    file.touch()
    os.utime(file, (0, 0))
    assert len(check.find(store, idle=True)["layers"]) == 1


@pytest.mark.parametrize("store", ["overlay"], indirect=True)
def test_an_image_that_lost_only_its_links_is_kept(store):
    files = [*store.root.glob("overlay/*/link"), *store.root.glob("overlay/*/lower")]
    before = [file.read_text() for file in files]
    for file in files:
        file.write_text("")
    assert check.find(store, idle=True)["layers"] == []
    assert [file.read_text() for file in files] == before


def test_the_kept_files_of_an_image_outlast_its_removal(store):
    (top(store) / "top").write_text("changed")
    damage = check.find(store, idle=True)
    digests = [f"sha256:{archives.digest(each)}" for each in LAYERS]
    assert list(damage["bases"].values()) == [digests]
    for _ in range(2):  # as after an interruption
        remains.keep(store, damage["images"])
    check.remove(store, damage["layers"], damage["images"])
    assert check.find(store, idle=True)["layers"] == []
    (kept,) = (store.root / remains.FOLDER).iterdir()
    assert (kept / "layer-1/base").read_text() == "base"
    assert (kept / f"layer-{len(LAYERS)}/top").read_text() == "changed"


def test_a_conversion_keeps_the_images_and_their_digests():
    host = PodmanHost("convert")
    root, conf = host.home / storage_driver.STORE, host.home / storage_driver.CONF

    def podman(*argv):
        return host.run("podman", "--cgroup-manager=cgroupfs", *argv)

    def steps(*names):
        for name in names:
            host.run(sys.executable, "-m", conversion.__name__, name, str(root))

    listing = ("images", "--all", "--sort=id", "--format={{.ID}} {{.Names}} {{.Digest}}")
    try:
        host.run("mkdir", "-p", str(conf.parent))
        conf.write_text('[storage]\ndriver = "vfs"\n')
        small = archives.oci("localhost/zstd:1", layer=LAYERS[0], zstd=True)
        for archive in (archives.docker(NAME), archives.docker(mark="unnamed"), small):
            (host.home / "image.tar").write_bytes(archive)
            podman("load", "-qi", "image.tar")
        before = podman(*listing)
        steps("begin", "copy")
        conf.write_text('[storage]\ndriver = "overlay"\n')
        assert podman(*listing) == before  # An interruption here leaves the old store in use.
        steps("begin", "copy", "switch")
        assert storage_driver.needs_conversion(host.home)
        steps("finish")
        assert not storage_driver.needs_conversion(host.home)
        assert podman(*listing) == before
        mounts = podman("run", "--rm", "--network=none", NAME, "cat", "/proc/mounts")
        assert mounts.split()[1:3] == ["/", "overlay"]
    finally:
        end(host.home, host.runtime)
