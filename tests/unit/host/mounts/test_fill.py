"""An empty volume gets the image's files once, whatever an earlier attempt left."""

import json
import os
import resource
import subprocess
import sys

import pytest

from edgek.host.mounts import fill
from tests.support.storage import deep_trees

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="chroot needs root")


@pytest.fixture
def volume(tmp_path):
    (tmp_path / "image/real/sub").mkdir(parents=True)
    (tmp_path / "image/real/sub/a").write_text("new")
    (tmp_path / "image/real/b").write_text("new")
    (tmp_path / "image/data").symlink_to("/real")
    (tmp_path / "volume").mkdir()
    return tmp_path / "volume"


def run_fill(volume, path="/data", **more):
    request = {"root": str(volume.parent / "image"), "path": path, "volume": str(volume)}
    request |= more
    argv = [sys.executable, "-I", "-S", fill.__file__]
    done = subprocess.run(argv, input=json.dumps([request]).encode(), stdout=-1, check=True)
    assert json.loads(done.stdout) == [{"ok": None}]


def filled(volume, path="/data", **more):
    run_fill(volume, path, **more)
    return {str(p.relative_to(volume)): p.is_file() and p.read_text() for p in volume.rglob("*")}


@pytest.mark.parametrize(
    ("left", "after"),
    [
        ([], {"sub": False, "sub/a": "new", "b": "new"}),
        (["mine"], {"mine": "old"}),
        ([f"{fill.PARTIAL}/b"], {"sub": False, "sub/a": "new", "b": "new"}),
        (["b", f"{fill.COMPLETE}/c"], {"b": "old", "c": "old"}),
    ],
)
def test_only_an_empty_or_half_filled_volume_is_filled(volume, left, after):
    for name in left:
        (volume / name).parent.mkdir(exist_ok=True)
        (volume / name).write_text("old")
    assert fill.is_due(os.listdir(volume)) == (left != ["mine"])
    assert filled(volume) == after


def test_a_tree_may_be_deeper_than_the_stack_and_the_limit_of_open_files(volume):
    image, deep = volume.parent / "image/real", "d/" * 1100 + "file"
    deep_trees.put(image, deep, "new")
    deep_trees.put(volume, f"{fill.PARTIAL}/{deep}", "old")
    os.utime(image / "d", (5, 5))
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (1024, before[1]))
    try:
        run_fill(volume)
        assert deep_trees.read(volume, deep) == "new"
        assert (volume / "d").stat().st_mtime == 5
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, before)
        deep_trees.remove(image, volume)


def test_a_link_in_the_image_stays_in_the_image(volume):
    (volume.parent / "image/out").symlink_to(volume.parent / "image/real")
    assert filled(volume, "/out") == {}


@pytest.mark.parametrize(
    ("before", "owned", "after"),
    [
        ((0, 0o777), True, (70, 0o750)),
        ((5, 0o777), True, (5, 0o750)),  # It was given to the container's user.
        ((0, 0o755), True, (0, 0o755)),
        ((0, 0o777), False, (0, 0o777)),
    ],
)
def test_a_new_volume_can_get_the_owner_and_mode_in_the_image(volume, before, owned, after):
    for place, (uid, mode) in ((volume.parent / "image/real", (70, 0o750)), (volume, before)):
        os.chown(place, uid, 0)
        place.chmod(mode)
    filled(volume, owned=owned)
    assert (volume.stat().st_uid, volume.stat().st_mode & 0o777) == after
