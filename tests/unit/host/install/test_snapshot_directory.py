"""The directory for snapshots on a granted folder's disk."""

import os

import pytest

from edgek.host.install.grants import folder_files
from edgek.host.install.grants.snapshot_directory import Ids, prepare
from edgek.host.install.system import InstallError
from edgek.host.mounts.folders import SNAPSHOTS
from tests.unit.host.files import make, needs_root, run, users

pytestmark = needs_root
OLD = Ids(999, 100000, 65536)
NEW = Ids(997, 165536, 65536)


def owner_and_mode(path):
    status = path.lstat()
    return f"{status.st_uid}:{status.st_gid} {status.st_mode & 0o7777:o}"


def test_only_edgek_can_enter_it_whatever_acl_the_disk_has(tmp_path):
    run(folder_files.share, tmp_path)
    prepare(tmp_path, OLD, OLD)
    run(folder_files.share, tmp_path)
    assert owner_and_mode(tmp_path / SNAPSHOTS.parent) == "0:999 750"
    assert owner_and_mode(tmp_path / SNAPSHOTS / ".edgek") == "999:999 700"
    assert not users(tmp_path / SNAPSHOTS.parent)
    assert not users(tmp_path / SNAPSHOTS, folder_files.DEFAULT)


def test_an_installation_with_other_ids_renumbers_the_files(tmp_path):
    prepare(tmp_path, OLD, OLD)
    top = tmp_path / SNAPSHOTS
    outside = make(tmp_path / "outside", 999, 0o644)
    os.link(make(top / "program", 100032, 0o4755), top / "shared")
    (top / "link").symlink_to(outside)
    os.lchown(top / "link", 999, 100000)
    for _ in range(2):
        prepare(tmp_path, NEW, NEW)
        assert owner_and_mode(top) == "997:997 700"
        assert owner_and_mode(top / "program") == "165568:165568 4755"
        assert owner_and_mode(top / "link") == "997:165536 777"
        assert owner_and_mode(outside) == "999:999 644"


def test_overlapping_ids_are_refused(tmp_path):
    prepare(tmp_path, OLD, OLD)
    with pytest.raises(InstallError, match="overlap"):
        prepare(tmp_path, Ids(997, 100010, 65536), OLD)
    assert owner_and_mode(tmp_path / SNAPSHOTS) == "999:999 700"


def test_a_link_or_another_users_directory_in_its_place_is_left_alone(tmp_path):
    theirs = make(tmp_path / "theirs", 1000, 0o755)
    (theirs / "file").touch()
    place = tmp_path / SNAPSHOTS.parent
    place.symlink_to(theirs)
    with pytest.raises(NotADirectoryError):
        prepare(tmp_path, OLD, OLD)
    place.unlink()
    theirs.rename(place)
    with pytest.raises(InstallError, match="other users"):
        prepare(tmp_path, OLD, OLD)
    assert os.listdir(place) == ["file"]
