"""A file's owner, mode, time, ACLs and extended attributes. A symlink is never followed.

What the kernel or a file system refuses is skipped, and its name is returned. A full disk, a quota
and an I/O error are raised.
"""

from __future__ import annotations

import errno
import os
import stat
import time
from collections.abc import Collection

from edgek.storage.refusals import ACL as ACL
from edgek.storage.refusals import ACLS, REFUSALS, is_irreplaceable, is_refusal
from edgek.storage.refusals import without_acl as without_acl
from edgek.storage.worker.listing import Entry, lstat

Extended = dict[bytes, bytes | None]  # None stands for a value that cannot be read.
DEVICE, OWNER = b"device node", b"owner"  # are named like attributes when they are skipped
_NOT_COPIED = (b"system.", b"security.selinux")
_NOBODY = 65534  # is also shown for an owner that the user namespace does not have


def extended(file: bytes | int) -> Extended:
    """Return the ACLs and extended attributes of a file that are copied. An SELinux label belongs
    to its host, and the rest of `system` to its file system, so those are left out."""
    follow = isinstance(file, int)
    try:
        names = os.listxattr(file, follow_symlinks=follow)
    except OSError as error:
        if error.errno not in REFUSALS:
            raise
        return {} if error.errno == errno.EOPNOTSUPP else {b"all attributes": None, ACL: None}
    found: Extended = {}
    for name in map(os.fsencode, names):
        if name in ACLS or not name.startswith(_NOT_COPIED):
            try:
                found[name] = os.getxattr(file, name, follow_symlinks=follow)
            except OSError as error:
                if error.errno in REFUSALS:
                    found[name] = None
                elif error.errno != errno.ENODATA:  # It was removed meanwhile.
                    raise
    return found


def match(
    status: os.stat_result, entry: Entry, wanted: Extended, skipped: Collection[bytes] = ()
) -> bool:
    """Return whether the file at the entry's path has all of the wanted attributes already, apart
    from those that `apply` has `skipped` for this very entry."""
    if skipped:
        entry = with_access_of(status, entry)
    if not (entry.describes(status) and status.st_mtime_ns == entry.mtime_ns):
        return False
    return all(name in skipped for name, _ in extended(entry.path).items() ^ wanted.items())


def with_access_of(status: os.stat_result, entry: Entry) -> Entry:
    """Return the entry with a file's owner and mode, which skipped metadata may have changed."""
    return entry._replace(mode=status.st_mode, uid=status.st_uid, gid=status.st_gid)


def apply(file: bytes | int, entry: Entry, wanted: Extended) -> set[bytes]:
    """Give a file the entry's owner, mode and time, and the wanted extended attributes. Return the
    names of what was skipped. The mode then gives nobody a right that it would have denied.

    The owner comes first, because a new one clears set-id bits and capabilities.
    """
    follow = isinstance(file, int)
    mode = stat.S_IMODE(entry.mode)
    skipped = set[bytes]()
    try:
        os.chown(file, entry.uid, entry.gid, follow_symlinks=follow)
    except OSError as error:
        if error.errno != errno.EINVAL:  # This host gives its containers fewer ids.
            raise
        skipped.add(OWNER)
        mode &= 0o1707 | mode << 3 & 0o070  # Another group gets no more than the others.
    present = extended(file)
    if present != wanted:
        for name in present.keys() - wanted.keys():
            if not try_set(file, name, None):
                skipped.add(name)
        for name, value in sorted(wanted.items() - present.items()):
            if value is None or not try_set(file, name, value):
                skipped.add(name)
                if name in present:  # It is outdated, or was inherited from the directory.
                    try_set(file, name, None)
    if ACL in skipped:
        mode = without_acl(mode, wanted.get(ACL) or b"")
    if not stat.S_ISLNK(entry.mode):
        os.chmod(file, mode)
    os.utime(file, ns=(time.time_ns(), entry.mtime_ns), follow_symlinks=follow)
    return skipped


def try_set(file: bytes | int, name: bytes, value: bytes | None) -> bool:
    """Set an attribute, or with None remove it. Return False if that is refused."""
    follow = isinstance(file, int)
    try:
        if value is None:
            os.removexattr(file, name, follow_symlinks=follow)
        else:
            os.setxattr(file, name, value, follow_symlinks=follow)
    except OSError as error:
        if not is_refusal(error, file):
            raise
        return False
    return True


def is_device(status: os.stat_result) -> bool:
    """Return whether a file is a device node, other than the whiteout that anyone may make."""
    return stat.S_ISBLK(status.st_mode) or (stat.S_ISCHR(status.st_mode) and status.st_rdev != 0)


def irreplaceable(path: bytes, status: os.stat_result) -> set[bytes]:
    """Return the names of a file's metadata that no user namespace can give to another file."""
    if is_device(status):
        return {DEVICE}
    return {name for name, value in extended(path).items() if is_irreplaceable(name, value)}


def restorable(source: bytes, live: bytes, skipped: Collection[bytes] = ()) -> Extended:
    """Return the attributes that a live file is to get from its copy. It keeps those that the copy
    has `skipped`, and those that could not be set again."""
    present = extended(live).items()
    kept = {key: value for key, value in present if key in skipped or is_irreplaceable(key, value)}
    return extended(source) | kept


def mode_limit(live: bytes) -> int:
    """Return the bits that the mode of a file which replaces this one may have. That excludes the
    rights which an ACL denies, if the new file cannot get that ACL."""
    status = lstat(live)
    acl = extended(live).get(ACL, b"") if status else b""
    if status is None or not is_irreplaceable(ACL, acl):
        return ~0
    return without_acl(status.st_mode, acl or b"") | ~0o77


def narrow(path: bytes, limit: int) -> None:
    """Take from a file, if there is one, the rights that exceed a `mode_limit`."""
    status = lstat(path)
    if status and status.st_mode & ~limit and not stat.S_ISLNK(status.st_mode):
        os.chmod(path, stat.S_IMODE(status.st_mode & limit))


def has_unmapped_owner(path: bytes | str, status: os.stat_result) -> bool:
    """Return whether a file or directory belongs to a user whom containers do not have."""
    if status.st_uid == _NOBODY and stat.S_IFMT(status.st_mode) in (stat.S_IFDIR, stat.S_IFREG):
        try:  # Only the file's owner and its root may use O_NOATIME.
            os.close(os.open(path, os.O_RDONLY | os.O_NOATIME | os.O_NOFOLLOW | os.O_NONBLOCK))
        except PermissionError:
            return True
    return False
