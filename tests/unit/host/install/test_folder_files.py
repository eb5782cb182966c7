"""The ACLs and id maps of a granted folder."""

import os

import pytest

from edgek.host.install.grants import folder_files, idmap
from edgek.host.install.grants.folder_files import ACCESS, ANYONE, DEFAULT, GROUP, MASK, USER
from tests.unit.host.files import AGENT, LOGIN, make, needs_root, run, users


@needs_root
def test_sharing_opens_only_what_is_meant_and_a_revocation_leaves_the_login_its_access(tmp_path):
    top, outside = make(tmp_path / "top", 0, 0o755), make(tmp_path / "outside", 0, 0o644)
    (top / "link").symlink_to(outside)
    os.link(make(tmp_path / "linked", 0, 0o644), top / "hard")
    private = make(top / "database", 100998, 0o700)
    alone = [outside, top / "hard", private, make(private / "table", 100998, 0o644)]
    alone += [make(top / "key", LOGIN, 0o600), make(top / "roots", 0, 0o4755)]
    before = [(path.stat().st_uid, path.stat().st_mode) for path in alone]
    roots, own = make(top / "file", 0, 0o644), make(top / "own", LOGIN, 0o700)

    run(folder_files.share, top)
    assert users(top) == users(own, DEFAULT) == {LOGIN: 7, AGENT: 7}
    assert (users(roots), own.stat().st_mode & 0o777) == ({LOGIN: 6, AGENT: 6}, 0o700)
    program = make(top / "program", LOGIN, 0o6755)

    run(folder_files.unshare, top)
    assert (users(roots), users(own, DEFAULT)) == ({LOGIN: 6}, {LOGIN: 7})
    assert program.stat().st_mode & 0o7777 == 0o755
    assert [(path.stat().st_uid, path.stat().st_mode) for path in alone] == before


@needs_root
def test_a_wider_mask_gives_third_users_nothing(tmp_path):
    top = make(tmp_path / "top", 0, 0o755)
    acl = {(1, ANYONE): 7, (USER, 5): 7, GROUP: 7, MASK: 5, (0x20, ANYONE): 5}
    folder_files._write(str(top), ACCESS, acl)
    run(folder_files.share, top)
    assert (users(top)[5], folder_files._read(str(top), ACCESS)[GROUP]) == (5, 5)


@needs_root
@pytest.mark.parametrize(
    ("owner", "mode", "entries", "enters"),
    [
        (LOGIN, 0o750, {}, False),
        (LOGIN, 0o701, {}, True),
        (100005, 0o700, {}, True),
        (0, 0o750, {(USER, LOGIN): 5}, False),
        (0, 0o750, {(USER, 100005): 1}, True),
        (0, 0o750, {(folder_files.NAMED_GROUP, 996): 1}, True),
        (0, 0o700, {(USER, AGENT): 7}, False),
        (0, 0o755, {(USER, AGENT): 0}, True),
    ],
)
def test_a_directory_is_closed_only_if_no_id_of_edgek_enters(
    tmp_path, owner, mode, entries, enters
):
    top = make(tmp_path / "top", owner, mode)
    if entries:
        acl = {folder_files.OWNER: 7, GROUP: 0, MASK: mode >> 3 & 7, folder_files.OTHER: mode & 7}
        folder_files._write(str(top), ACCESS, acl | entries)
    assert folder_files.may_enter(str(top), [(AGENT, 1), (100000, 10)], [(996, 1)]) == enters


def test_a_map_has_every_id_once():
    extents = idmap.complete([(5, 105, 2), (0, 6, 1), (7, 5, 1)], 10)
    assert extents == [(0, 6, 1), (1, 1, 4), (5, 105, 2), (7, 5, 1), (8, 8, 2)]
