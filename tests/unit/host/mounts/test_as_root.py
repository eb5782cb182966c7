"""volumes.as_root: a path inside a volume never leads out of it, whoever made the links."""

import os
import stat

import pytest

from edgek.host.mounts import as_root
from edgek.host.mounts.as_root import OperationRefused


@pytest.fixture
def volume(tmp_path):
    """(its descriptor, its path); beside it lies what must not be reached."""
    (tmp_path / "secret").write_text("s3cr3t")
    place = tmp_path / "volume"
    place.mkdir()
    place.chmod(0o777)
    root = os.open(place, os.O_PATH)
    yield root, place
    os.close(root)


def reach(root, path):
    found = as_root._beneath(root, path)
    try:
        return os.readlink(f"/proc/self/fd/{found}")
    finally:
        os.close(found)


def test_links_inside_are_followed(volume):
    root, place = volume
    (place / "v1").mkdir()
    (place / "current").symlink_to("v1")
    (place / "v1" / "up").symlink_to("../v1")
    assert reach(root, "current") == str(place / "v1")
    assert reach(root, "current/up/up") == str(place / "v1")


@pytest.mark.parametrize(
    ("link", "path"),
    [("../secret", "x"), ("/etc", "x"), ("..", "x/secret"), ("/proc/self/root/etc", "x"),
     ("../volume", "x")],
)  # fmt: skip
def test_links_that_lead_out_are_refused(volume, link, path):
    root, place = volume
    (place / "x").symlink_to(link)
    with pytest.raises(OperationRefused, match="leads out of the volume"):
        as_root._beneath(root, path)
    with pytest.raises(OperationRefused):
        as_root._make_dirs(root, f"{path}/new")
    assert not list(place.parent.glob("new"))


def test_a_circle_and_a_link_to_nowhere_end(volume):
    root, place = volume
    (place / "a").symlink_to("b")
    (place / "b").symlink_to("a")
    with pytest.raises(OperationRefused):
        as_root._beneath(root, "a")
    (place / "x").symlink_to("nothing")
    as_root._make_dirs(root, "x")  # what could be made has been
    with pytest.raises(FileNotFoundError):
        as_root._beneath(root, "x")


def test_missing_directories_are_as_open_as_the_volume(volume):
    root, place = volume
    old = os.umask(0)
    try:
        as_root._make_dirs(root, "a/b/c")
        as_root._make_dirs(root, "a/b/c")
    finally:
        os.umask(old)
    assert stat.S_IMODE((place / "a/b/c").stat().st_mode) == 0o777


def test_errors_are_answers(tmp_path):
    gone = {"do": "bind", "volume": str(tmp_path / "no"), "path": "x", "target": "/", "make": False}
    answer = as_root.answer(gone)
    assert answer["errno"] == 2
    assert "No such file" in answer["error"]


def test_what_leads_to_a_place_is_closed_to_others(tmp_path):
    old = os.umask(0)
    try:
        as_root._make_private_dirs(str(tmp_path / "pods/uid/memory"))
        as_root._make_private_dirs(str(tmp_path / "pods/uid/memory"))
    finally:
        os.umask(old)
    for folder in ("pods", "pods/uid", "pods/uid/memory"):
        assert stat.S_IMODE((tmp_path / folder).stat().st_mode) == 0o700
