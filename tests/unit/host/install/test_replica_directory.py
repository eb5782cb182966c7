"""Root's directory for the replicas in a granted folder."""

import os

import pytest

from edgek.host.facts import grant_file
from edgek.host.install.grants import replica_directory
from edgek.host.install.grants.idmap import opened
from edgek.host.install.system import InstallError
from edgek.host.mounts.folders import REPLICAS, Folder
from tests.support.paths import FIXTURES

needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")


@pytest.fixture
def folder(tmp_path):
    return Folder(tmp_path, 0, (0,), (0,), "/", keeps_owners=True, has_replicas=True)


def test_a_recorded_grant_keeps_it():
    (entry,) = grant_file.read(FIXTURES / "grants/replicas.json")
    folder = Folder.of(entry.grant)
    assert folder.replicas() == f"{folder.view(0)}/.edgek-snapshots/replicas"
    assert folder.grant() == entry.grant


@needs_root
def test_it_is_closed_and_goes_when_it_is_empty(folder):
    with opened(folder.path, os.O_RDONLY) as top:
        for _ in range(2):
            replica_directory.create(folder, top)
        assert (folder.path / REPLICAS).stat().st_mode & 0o7777 == 0o700
        (copy := folder.path / REPLICAS / ".edgek/copies/replica-1").mkdir(parents=True)
        replica_directory.remove_if_empty(top)
        copy.rmdir()
        replica_directory.remove_if_empty(top)
    assert not list(folder.path.iterdir())


@needs_root
def test_no_link_is_followed_and_no_directory_of_another_user_is_taken(folder):
    (folder.path / "theirs").mkdir()
    os.chown(folder.path / "theirs", 1000, 1000)
    (above := folder.path / REPLICAS.parent).symlink_to("theirs")
    with opened(folder.path, os.O_RDONLY) as top:
        with pytest.raises(NotADirectoryError):
            replica_directory.create(folder, top)
        above.unlink()
        (folder.path / "theirs").rename(above)
        with pytest.raises(InstallError, match="other users"):
            replica_directory.create(folder, top)
    assert not list(above.iterdir())


@pytest.mark.parametrize("last", [".edgek/copies/replica-2", ".edgek/trash/old", "pvc-1"])
def test_only_a_replica_of_an_intact_volume_may_be_given_up(folder, last):
    replica_directory.refuse_last_copies(folder, lambda: pytest.fail("the agent is asked"))
    (folder.path / REPLICAS / ".edgek/copies/replica-1").mkdir(parents=True)
    replica_directory.refuse_last_copies(folder, lambda: ["replica-1"])
    (folder.path / REPLICAS / last).mkdir(parents=True)
    with pytest.raises(InstallError, match=f"holds '?{os.path.basename(last)}"):
        replica_directory.refuse_last_copies(folder, lambda: ["replica-1"])
