"""Archives on their way to Podman: names, compression and refusals."""

from __future__ import annotations

import bz2
import gzip
import io
import json
import lzma
import tarfile
import tracemalloc

import pytest

from edgek.errors import BadRequest
from edgek.images import archive
from edgek.images.architectures import OWN
from edgek.images.archive import rewrite
from tests.support.pods.archives import buildx, docker, oci, tar

LAYER = b"layer" * 1000
TWO = tar({"manifest.json": b'[{"RepoTags": ["a:1"]}, {"RepoTags": ["b:1"]}]'})


def rewritten(data: bytes, name: str = "") -> tuple[list[str], dict[str, bytes]]:
    source, names = io.BytesIO(data), []
    made = b"".join(rewrite(lambda: source.read(3), name, names.extend))
    with tarfile.open(fileobj=io.BytesIO(made)) as opened:
        return names, {m.name: opened.extractfile(m).read() for m in opened}


@pytest.mark.parametrize("pack", [bytes, gzip.compress, bz2.compress, lzma.compress])
def test_a_docker_archive_gets_full_names(pack):
    names, files = rewritten(pack(docker("myapp:1", "localhost/b:2", layer=LAYER)))
    assert names == ["docker.io/library/myapp:1", "localhost/b:2"]
    assert json.loads(files["manifest.json"])[0]["RepoTags"] == names
    assert files["layer.tar"] == LAYER


def test_a_given_name_replaces_the_archives_own():
    names, files = rewritten(oci("old:1", layer=LAYER), "me/new")
    assert names == ["docker.io/me/new:latest"]
    (entry,) = json.loads(files["index.json"])["manifests"]
    assert list(entry["annotations"].values()) == names


def test_an_archive_of_both_formats_is_read_as_dockers():
    both = tar({"index.json": b"{}", "manifest.json": b'[{"RepoTags": ["a:1"]}]'})
    assert list(rewritten(both)[1]) == ["manifest.json"]


def builds(data, name=""):
    """The platform of the image that each name gets."""
    names, files = rewritten(data, name)
    assert "index.json" not in files
    table = json.loads(files["manifest.json"])
    assert sorted(names) == sorted(tag for image in table for tag in image["RepoTags"])
    assert all(files[path].startswith(LAYER) for image in table for path in image["Layers"])
    return {
        tag: json.loads(files[image["Config"]])["config"]["Env"][0].removeprefix("MARK=")
        for image in table
        for tag in image["RepoTags"]
    }


def test_a_nested_index_for_another_architecture_is_opened():
    found = builds(buildx("localhost/a:1", "linux/s390x", layer=LAYER))
    assert found == {"localhost/edgek-for-s390x/localhost/a:1": "linux/s390x"}


def test_a_nested_index_for_this_architecture_alone_keeps_its_digest():
    names, files = rewritten(buildx("localhost/a:1", f"linux/{OWN}", layer=LAYER))
    assert names == ["localhost/a:1"]
    assert "index" in json.loads(files["index.json"])["manifests"][0]["mediaType"]


@pytest.mark.parametrize("more", [{}, {"manifest.json": b'[{"RepoTags": ["a:1"]}]'}])
def test_each_architecture_whose_files_are_there_is_imported(more):
    platforms = f"linux/{OWN}", "linux/arm/v7", "linux/arm/v6", "linux/s390x", "windows/386"
    data = buildx("a:1", *platforms, layer=LAYER, absent="linux/s390x", **more)
    assert builds(data, "localhost/b:1") == {
        "localhost/b:1": f"linux/{OWN}",
        "localhost/edgek-for-arm/localhost/b:1": "linux/arm/v6",
    }


def test_an_index_that_lists_itself_is_refused():
    index = b'{"schemaVersion": 2, "manifests": [{"digest": "a:b"}, {"digest": "a:b"}]}'
    with pytest.raises(BadRequest, match="does not describe images"):
        rewritten(tar({"index.json": index, "blobs/a/b": index}))


def test_the_memory_for_descriptions_is_limited(monkeypatch):
    monkeypatch.setattr(archive, "NOTES_BYTES_MAX", 1000)
    with pytest.raises(BadRequest, match="too many images"):
        rewritten(oci("a:1", layer=LAYER))


@pytest.mark.parametrize(
    ("data", "name", "words"),
    [
        (oci("latest", layer=LAYER), "", "has no name"),
        (docker("Upper:1", layer=LAYER), "", "not a valid image name"),
        (docker("a:1", layer=LAYER), "a@sha256:" + "0" * 64, "not a valid image name"),
        (TWO, "c:1", "holds 2 images"),
        (tar({"index.json": b'{"manifests": [{"digest": "a"}]}'}), "", "does not describe images"),
        (buildx("a:1", "windows/amd64", layer=LAYER), "", "no whole Linux image for 'a:1'"),
        (buildx("a:1", "linux/arm", layer=LAYER, absent="linux/arm"), "b:1", "no whole Linux"),
        (tar({"manifest.json": b'{"name": "a web page"}'}), "", "does not describe images"),
        (tar({"manifest.json": b"[]"}), "a:1", "does not describe images"),
        (gzip.compress(TWO)[:-4], "", "cut short"),
        (b"\x28\xb5\x2f\xfd....", "", "zstd"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_refusals(data, name, words):
    with pytest.raises(BadRequest, match=words):
        rewritten(data, name)


def test_an_archive_is_never_held_in_memory():
    source = io.BytesIO(gzip.compress(docker("a:1", layer=bytes(32 << 20)), 1))
    tracemalloc.start()
    try:
        size = sum(map(len, rewrite(lambda: source.read(65536), "", lambda names: None)))
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert size > 32 << 20
    assert peak < 4 << 20
