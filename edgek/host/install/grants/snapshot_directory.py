"""Makes the directory in which the agent keeps a granted folder's snapshots on that folder's disk.

    DISK/.edgek-snapshots/            root's; only the group edgek can enter it
    DISK/.edgek-snapshots/volumes/    edgek's; laid out like the directory of a storage class
    DISK/.edgek-snapshots/first-id    empty; its owner is edgek's first subordinate uid and gid

The agent writes there without a mapping of ids, so no file there is root's or a login's. The
directory is not among a grant's files, so a revocation leaves it. The owners of `volumes` and
`first-id` tell a later installation with other ids how to renumber the files.
Pods do not see the snapshots, even in a mount of the whole disk.

After a new installation, the agent lists the trash there at once. Snapshots of claims that the
cluster does not have join the trash after a day of uptime.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from edgek.host.install.grants import folder_files
from edgek.host.install.grants.idmap import opened
from edgek.host.install.system import InstallError
from edgek.host.mounts.folders import SNAPSHOTS

_FIRST_ID = "first-id"
_MARKER = ".edgek"  # The agent writes nothing to a directory that lacks it.
_DIRECTORY = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW


class Ids(NamedTuple):
    """The uids or the gids that edgek's files can have."""

    own: int
    first: int  # of the subordinate ids
    length: int


def prepare(disk: Path, uids: Ids, gids: Ids) -> None:
    """Make the disk's directory, or take over the one that an earlier installation has left.

    Raises InstallError or OSError. It can be repeated after an interruption.
    """
    path = disk / SNAPSHOTS.parent
    with suppress(FileExistsError):
        path.mkdir(0o700)
    with opened(path, _DIRECTORY) as top:
        status = os.fstat(top)
        if status.st_uid != 0 or status.st_mode & 0o022:
            with suppress(OSError):  # It is empty if the file system has no owners.
                path.rmdir()
            raise InstallError(f"{path} cannot be kept from other users")
        for name in {folder_files.ACCESS, folder_files.DEFAULT}.intersection(os.listxattr(top)):
            os.removexattr(top, name)  # Snapshots must not inherit the disk's ACL.
        if _FIRST_ID in os.listdir(top):
            _take_over(top, uids, gids)
        else:
            _create(top, uids, gids)
        os.fchown(top, 0, gids.own)
        os.fchmod(top, 0o750)
        os.fsync(top)


def _create(top: int, uids: Ids, gids: Ids) -> None:
    """Fill a new directory. `first-id` comes last, and shows that the rest is complete."""
    os.fchmod(top, 0o700)
    with suppress(FileExistsError):
        os.mkdir(SNAPSHOTS.name, 0o700, dir_fd=top)
    with opened(SNAPSHOTS.name, _DIRECTORY, top) as volumes:
        with suppress(FileExistsError):
            os.mkdir(_MARKER, 0o700, dir_fd=volumes)
        with opened(_MARKER, _DIRECTORY, volumes) as marker:
            os.fchown(marker, uids.own, gids.own)
        os.fchown(volumes, uids.own, gids.own)
        os.fsync(volumes)
    draft = f"{_FIRST_ID}.new"
    os.close(os.open(draft, os.O_CREAT | os.O_WRONLY, 0o400, dir_fd=top))
    os.chown(draft, uids.first, gids.first, dir_fd=top)
    os.rename(draft, _FIRST_ID, src_dir_fd=top, dst_dir_fd=top)


def _take_over(top: int, uids: Ids, gids: Ids) -> None:
    """Give the files edgek's present ids, if it had others when it wrote them."""
    own = os.lstat(SNAPSHOTS.name, dir_fd=top)
    first = os.lstat(_FIRST_ID, dir_fd=top)
    old_uids = Ids(own.st_uid, first.st_uid, uids.length)
    old_gids = Ids(own.st_gid, first.st_gid, gids.length)
    if old_uids == uids and old_gids == gids:
        return
    new_uid = _renumbering(old_uids, uids)
    new_gid = _renumbering(old_gids, gids)
    os.fchmod(top, 0o700)  # The agent must not restore a half-renumbered snapshot.

    def renumber_contents(path: str, _status: os.stat_result, names: Sequence[str]) -> bool:
        if len(names) > 1:
            _renumber(path, new_uid, new_gid)
        return True

    folder_files.walk(top, SNAPSHOTS.name, renumber_contents)
    for name in (SNAPSHOTS.name, _FIRST_ID):  # They come last, because they tell the old ids.
        with opened(name, os.O_PATH | os.O_NOFOLLOW, top) as fd:
            _renumber(f"/proc/self/fd/{fd}", new_uid, new_gid)


def _renumbering(old: Ids, new: Ids) -> Callable[[int], int]:
    """Return the function from an old id to the new one. Raises InstallError if applying it twice
    would change an id again, as happens to a hard link."""
    if 0 < abs(new.first - old.first) < new.length:
        raise InstallError(
            f"the snapshots there have subordinate ids from {old.first}, which overlap those that "
            f"edgek has in /etc/subuid or /etc/subgid, from {new.first}"
        )

    def new_id(id: int) -> int:
        if old.first <= id < old.first + old.length:
            return id - old.first + new.first
        return new.own if id == old.own else id

    return new_id


def _renumber(path: str, new_uid: Callable[[int], int], new_gid: Callable[[int], int]) -> None:
    """Change the ids of one file and of its ACLs, and keep its mode.

    `path` names a descriptor in /proc, so a link is changed itself."""
    status = os.stat(path)
    os.chown(path, new_uid(status.st_uid), new_gid(status.st_gid))
    if not stat.S_ISLNK(status.st_mode):
        folder_files.renumber_acls(path, new_uid, new_gid)
        os.chmod(path, stat.S_IMODE(status.st_mode))
