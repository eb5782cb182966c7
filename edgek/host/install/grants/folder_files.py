"""Changes the ACLs in a granted folder, and cleans up after its pods. It changes no owner.

Pods and logins can rearrange the folder at any moment, so every file is changed by its descriptor.

Source: acl(5), and linux/posix_acl_xattr.h for the format.
"""

from __future__ import annotations

import errno
import os
import stat
import struct
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path

from edgek.host.install.grants.idmap import opened
from edgek.host.mounts.folders import SNAPSHOTS, Folder
from edgek.util.open_directories import Directories
from edgek.util.safe_text import shown

ACCESS, DEFAULT = "system.posix_acl_access", "system.posix_acl_default"
USER, NAMED_GROUP, ANYONE = 0x02, 0x08, 0xFFFFFFFF
OWNER, GROUP, MASK, OTHER = ((tag, ANYONE) for tag in (0x01, 0x04, 0x10, 0x20))
CAPABILITIES = "security.capability"
_VOLUMES = (".edgek", "pvc-")  # how names begin in the directory of a storage class
SKIP_VOLUMES = "".join(f"-name '{name}*' -prune -o " for name in _VOLUMES).strip()  # for find

Acl = dict[tuple[int, int], int]  # (tag, id) -> rwx
# It gets a path to a file's descriptor, the file's status and the names from the top to the file.
# It returns whether to enter a directory.
Visit = Callable[[str, os.stat_result, Sequence[str]], bool]


def share(top: int, folder: Folder, agent: int) -> None:
    """Let the owner and containers' root use each other's future files, and those of third users.

    The owner's files need no entry and keep their modes. A third user's private files stay private.
    Setuid and setgid files, and those with several hard links, get no entry either.
    """

    def change(path: str, found: os.stat_result, names: Sequence[str]) -> bool:
        is_directory, is_own = stat.S_ISDIR(found.st_mode), found.st_uid == folder.owner
        if not (is_own or found.st_mode & 0o044 or found.st_ino == os.fstat(top).st_ino):
            return False
        if names[-1] == SNAPSHOTS.parent.name:
            return False
        access = _read(path, ACCESS) or {
            OWNER: found.st_mode >> 6 & 7,
            GROUP: found.st_mode >> 3 & 7,
            OTHER: found.st_mode & 7,
        }
        users = (folder.owner, agent)
        if is_directory:
            _allow(path, DEFAULT, _read(path, DEFAULT) or access, users, 7)
            # Root in a container has no power over a file whose group it cannot see.
            if not is_own or found.st_gid not in folder.groups:
                _allow(path, ACCESS, access, users, 7)
        elif not is_own and found.st_nlink == 1 and not found.st_mode & 0o6000:
            _allow(path, ACCESS, access, users, 6 | access[OWNER])
        return True

    _change_all(top, change)


def unshare(top: int, folder: Folder, agent: int) -> None:
    """Remove edgek's entries, and the bits that would let others act as the owner. The owner's
    entries stay, because they open what pods have made."""

    def change(path: str, found: os.stat_result, _names: Sequence[str]) -> bool:
        for name in (ACCESS, DEFAULT):
            if (acl := _read(path, name)).pop((USER, agent), None) is not None:
                _write(path, name, acl)
        bits = stat.S_ISUID if found.st_uid == folder.owner else 0
        if found.st_gid in folder.groups:
            bits |= stat.S_ISGID
        if stat.S_ISREG(found.st_mode) and found.st_mode & bits:
            os.chmod(path, stat.S_IMODE(found.st_mode) & ~bits)
        return True

    _change_all(top, change)


def disarm(top: int, report: Callable[[str], None]) -> None:
    """Remove every file's setuid and setgid bits and capabilities. Report its former mode."""

    def change(path: str, found: os.stat_result, names: Sequence[str]) -> bool:
        mode, capable = stat.S_IMODE(found.st_mode), CAPABILITIES in _attributes(path)
        if stat.S_ISREG(found.st_mode) and (capable or mode & 0o6000):
            os.chmod(path, mode & ~0o6000)
            if capable:
                os.removexattr(path, CAPABILITIES)
            report(f"{shown('/'.join(names[1:]))} ({mode:04o})")
        return True

    _change_all(top, change)


def _attributes(path: str) -> list[str]:
    try:
        return os.listxattr(path)
    except OSError as error:
        if error.errno != errno.ENOTSUP:
            raise
        return []


def survey(top: Path, until: float) -> Iterator[tuple[str, os.stat_result]]:
    """Yield a folder and what it holds on the same disk, level by level, without edgek's own
    volumes. It only reads. Raises TimeoutError at the monotonic time `until`, and OSError."""
    todo, first = deque([str(top)]), top.stat()
    yield str(top), first
    while todo:
        with suppress(FileNotFoundError, NotADirectoryError), os.scandir(todo.popleft()) as entries:
            for entry in entries:
                if time.monotonic() > until:
                    raise TimeoutError(errno.ETIMEDOUT, "It is too large")
                with suppress(FileNotFoundError):
                    found = entry.stat(follow_symlinks=False)
                    is_directory = stat.S_ISDIR(found.st_mode)
                    # On an overlay, a file has the device of its layer and not of its directory.
                    is_mount = is_directory and found.st_dev != first.st_dev
                    if not is_mount and not entry.name.startswith(_VOLUMES):
                        yield entry.path, found
                        todo += [entry.path] if is_directory else []


def may_enter(
    directory: str, uids: list[tuple[int, int]], gids: list[tuple[int, int]], others: bool = True
) -> bool:
    """Return whether any of these ids can enter, or can change the mode. Each pair has a first id
    and a count. An entry that denies one id does not count, because the others get past it.
    Without `others`, the answer is for after `chmod o=`."""
    found, acl = os.stat(directory), _read(directory, ACCESS)
    let_in = [(USER, found.st_uid)]
    if found.st_mode & stat.S_IXGRP:  # With an ACL, this is the mask.
        let_in += [key for key, has in acl.items() if has & 1]
        let_in += [(NAMED_GROUP, found.st_gid)] if acl.get(GROUP, 1) & 1 else []
    return bool(others and found.st_mode & stat.S_IXOTH) or any(
        first <= id < first + count
        for tag, id in let_in
        for first, count in {USER: uids, NAMED_GROUP: gids}.get(tag, ())
    )


def _change_all(top: int, change: Visit) -> None:
    """Call `change` for directories and regular files."""

    def visit(path: str, found: os.stat_result, names: Sequence[str]) -> bool:
        is_changed = stat.S_ISREG(found.st_mode) or stat.S_ISDIR(found.st_mode)
        return is_changed and change(path, found, names)

    walk(top, ".", visit)


def walk(parent: int, top: str, visit: Visit) -> None:
    """Visit the file `top` in `parent`, and all below it at any depth. No link is followed."""
    names = list[str]()
    unvisited = [[top]]  # for `parent`, and for each directory in `names`
    with closing(Directories(parent)) as directories:
        while names or unvisited[-1]:
            if not unvisited[-1]:
                del unvisited[-1], names[-1]
                os.close(directories.pop())
                continue
            names.append(name := unvisited[-1].pop())
            flags = os.O_PATH | os.O_NOFOLLOW
            with suppress(FileNotFoundError), opened(name, flags, directories.innermost) as fd:
                path, found = f"/proc/self/fd/{fd}", os.fstat(fd)
                if visit(path, found, names) and stat.S_ISDIR(found.st_mode):
                    unvisited.append(os.listdir(path))
                    directories.push(os.dup(fd))
                    continue
            names.pop()


def renumber_acls(path: str, new_uid: Callable[[int], int], new_gid: Callable[[int], int]) -> None:
    """Replace the users and groups that a file's ACLs name."""
    new_id = {USER: new_uid, NAMED_GROUP: new_gid}
    for name in (ACCESS, DEFAULT):
        old = _read(path, name)
        new = {(tag, new_id[tag](id) if tag in new_id else id): old[tag, id] for tag, id in old}
        if new != old:
            _write(path, name, new)


def _allow(path: str, name: str, old: Acl, users: tuple[int, ...], rights: int) -> None:
    """The mask grows, so the entries that it limited are cut to what it let through."""
    mask = old.get(MASK, 7)
    acl = {key: has if key in (OWNER, OTHER) else has & mask for key, has in old.items()}
    acl |= {(USER, user): acl.get((USER, user), 0) | rights for user in users}
    acl[MASK] = acl.get(MASK, acl[GROUP]) | rights
    if acl != old:
        _write(path, name, acl)


def _read(path: str, name: str) -> Acl:
    try:
        entries = struct.iter_unpack("<HHI", os.getxattr(path, name)[4:])
    except OSError as error:
        if error.errno not in (errno.ENODATA, errno.ENOTSUP):
            raise
        return {}
    return {(tag, id): rights for tag, rights, id in entries}


def _write(path: str, name: str, acl: Acl) -> None:
    entries = (struct.pack("<HHI", tag, acl[tag, id], id) for tag, id in sorted(acl))
    try:
        os.setxattr(path, name, struct.pack("<I", 2) + b"".join(entries))
    except OSError as error:  # A read-only disk, an immutable file, or FAT, which has one owner.
        if error.errno not in (errno.EROFS, errno.EPERM, errno.ENOTSUP):
            raise
