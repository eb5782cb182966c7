"""Root's work on users' trees, which are deeper than the stack and the limit of open files."""

import os
import resource
from contextlib import chdir, contextmanager

import pytest

from edgek.host.install import record
from edgek.host.install.grants import folder_files, idmap, snapshot_directory
from edgek.host.install.grants.folder_files import DEFAULT
from edgek.host.mounts.folders import SNAPSHOTS
from tests.support.storage import deep_trees
from tests.unit.host.files import AGENT, LOGIN, needs_root, run, users

pytestmark = needs_root
FOLDERS = ["down"] * 1100  # The path is also longer than the kernel's limit.
PROGRAM = "/".join([*FOLDERS, "program"])


@pytest.fixture
def top(tmp_path):
    (tmp_path / "top").mkdir()
    before = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (1024, before[1]))
    yield tmp_path / "top"
    resource.setrlimit(resource.RLIMIT_NOFILE, before)
    deep_trees.remove(tmp_path / "top")


@contextmanager
def at_bottom(top):
    with chdir(top):
        for name in FOLDERS:
            os.chdir(name)
        yield


def put_program(top, owner):
    deep_trees.put(top, PROGRAM)
    with at_bottom(top):
        os.chown("program", owner, owner)
        os.chmod("program", 0o4755)


def test_a_grant_and_its_revocation_reach_the_bottom(top):
    put_program(top, LOGIN)

    run(folder_files.share, top)
    with at_bottom(top):
        assert users(".", DEFAULT) == {LOGIN: 7, AGENT: 7}

    run(folder_files.unshare, top)
    with at_bottom(top):
        assert users(".", DEFAULT) == {LOGIN: 7}
        assert os.stat("program").st_mode & 0o7777 == 0o755


def test_a_revocation_disarms_and_names_every_file(top):
    put_program(top, 0)
    for name in ("a", "down/a", "down/z", "z"):
        (top / name).touch()
        (top / name).chmod(0o2755)
    reported = []

    with idmap.opened(top) as fd:
        folder_files.disarm(fd, reported.append)

    assert {"a (2755)", "down/a (2755)", "down/z (2755)", "z (2755)"} < set(reported)
    assert len(reported) == 5
    with at_bottom(top):
        assert os.stat("program").st_mode & 0o7777 == 0o755


def test_an_installation_with_other_ids_renumbers_a_snapshot_to_its_bottom(top):
    old = snapshot_directory.Ids(999, 100000, 65536)
    new = snapshot_directory.Ids(997, 165536, 65536)
    snapshot_directory.prepare(top, old, old)
    put_program(top / SNAPSHOTS, 100032)

    snapshot_directory.prepare(top, new, new)

    with at_bottom(top / SNAPSHOTS):
        assert os.stat("program").st_uid == 165568


def test_a_purge_removes_a_volume(top):
    deep_trees.put(top, PROGRAM)

    record.remove(top)

    assert not top.exists()
