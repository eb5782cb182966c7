"""A file's owner, mode, time, ACLs and extended attributes. A symlink is never followed.

What the kernel or a file system refuses is skipped, and its name is returned. A full disk, a quota
and an I/O error are raised.
"""

from __future__ import annotations

import errno
import os
import stat
import struct
import time
from collections.abc import Collection

from edgek.storage.layout.on_disk import SPARE_BYTES
from edgek.storage.worker.listing import Entry

Extended = dict[bytes, bytes | None]  # None stands for a value that cannot be read.
ACL = b"system.posix_acl_access"
DEVICE, OWNER = b"device node", b"owner"  # are named like attributes when they are skipped
_ACLS = (ACL, b"system.posix_acl_default")
_NOT_COPIED = (b"system.", b"security.selinux")
_REFUSALS = (
    *(errno.EPERM, errno.EACCES, errno.EOPNOTSUPP),
    *(errno.EINVAL, errno.EOVERFLOW),  # as for an id that the user namespace lacks
    *(errno.E2BIG, errno.ERANGE),
)
_NOBODY = 65534  # is also shown for an owner that the user namespace does not have
# An ACL is a version, and entries of a tag, rights and an id. See linux/posix_acl_xattr.h.
_ACL_ENTRY = struct.Struct("<HHI")
_NAMED_TAGS, _GROUP_TAG, _UNMAPPED = (0x02, 0x08), 0x04, 0xFFFFFFFF


def extended(file: bytes | int) -> Extended:
    """Return the ACLs and extended attributes of a file that are copied. An SELinux label belongs
    to its host, and the rest of `system` to its file system, so those are left out."""
    follow = isinstance(file, int)
    try:
        names = os.listxattr(file, follow_symlinks=follow)
    except OSError as error:
        if error.errno not in _REFUSALS:
            raise
        return {} if error.errno == errno.EOPNOTSUPP else {b"all attributes": None, ACL: None}
    found: Extended = {}
    for name in map(os.fsencode, names):
        if name in _ACLS or not name.startswith(_NOT_COPIED):
            try:
                found[name] = os.getxattr(file, name, follow_symlinks=follow)
            except OSError as error:
                if error.errno in _REFUSALS:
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
            if not _set(file, name, None):
                skipped.add(name)
        for name, value in sorted(wanted.items() - present.items()):
            if value is None or not _set(file, name, value):
                skipped.add(name)
                if name in present:  # It is outdated, or was inherited from the directory.
                    _set(file, name, None)
    if ACL in skipped:
        mode = without_acl(mode, wanted.get(ACL) or b"")
    if not stat.S_ISLNK(entry.mode):
        os.chmod(file, mode)
    os.utime(file, ns=(time.time_ns(), entry.mtime_ns), follow_symlinks=follow)
    return skipped


def _set(file: bytes | int, name: bytes, value: bytes | None) -> bool:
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


def is_refusal(error: OSError, file: bytes | int) -> bool:
    """Return whether an error in setting a file's attribute is about that attribute alone. ext4 and
    Btrfs report one that is too large like a full disk."""
    if error.errno != errno.ENOSPC:
        return error.errno in _REFUSALS
    disk = os.statvfs(file if isinstance(file, int) else os.path.dirname(file) or b".")
    has_inodes = disk.f_favail > 0 or not disk.f_files
    return has_inodes and disk.f_bavail * disk.f_frsize >= SPARE_BYTES


def without_acl(mode: int, acl: bytes) -> int:
    """Return the mode for a file that has lost its access ACL, which is b"" if it is not known.

    With an ACL, a mode's group bits are its mask. Anyone whom the ACL names may now count as the
    group or as the others, so those keep only the rights that all named entries had."""
    mask = mode >> 3 & 7
    if len(acl) % _ACL_ENTRY.size != 4:
        return mode & ~0o77
    group, others = mask, mode & 7
    for tag, rights, _ in _ACL_ENTRY.iter_unpack(acl[4:]):
        if tag in _NAMED_TAGS:
            others &= rights & mask
        if tag in (*_NAMED_TAGS, _GROUP_TAG):
            group &= rights
    return mode & ~0o77 | group << 3 | others


def is_device(status: os.stat_result) -> bool:
    """Return whether a file is a device node, other than the whiteout that anyone may make."""
    return stat.S_ISBLK(status.st_mode) or (stat.S_ISCHR(status.st_mode) and status.st_rdev != 0)


def irreplaceable(path: bytes, status: os.stat_result) -> set[bytes]:
    """Return the names of a file's metadata that no user namespace can give to another file."""
    if is_device(status):
        return {DEVICE}
    return {name for name, value in extended(path).items() if _is_irreplaceable(name, value)}


def _is_irreplaceable(name: bytes, value: bytes | None) -> bool:
    if value is None:
        return True
    if name in _ACLS:
        entries = _ACL_ENTRY.iter_unpack(value[4:])
        return any(tag in _NAMED_TAGS and id_ == _UNMAPPED for tag, _, id_ in entries)
    return name.startswith(b"security.") and name != b"security.capability"


def restorable(source: bytes, live: bytes, skipped: Collection[bytes] = ()) -> Extended:
    """Return the attributes that a live file is to get from its copy. It keeps those that the copy
    has `skipped`, and those that could not be set again."""
    present = extended(live).items()
    kept = {key: value for key, value in present if key in skipped or _is_irreplaceable(key, value)}
    return extended(source) | kept


def has_unmapped_owner(path: bytes | str, status: os.stat_result) -> bool:
    """Return whether a file or directory belongs to a user whom containers do not have."""
    if status.st_uid == _NOBODY and stat.S_IFMT(status.st_mode) in (stat.S_IFDIR, stat.S_IFREG):
        try:  # Only the file's owner and its root may use O_NOATIME.
            os.close(os.open(path, os.O_RDONLY | os.O_NOATIME | os.O_NOFOLLOW | os.O_NONBLOCK))
        except PermissionError:
            return True
    return False
