"""Which extended attributes and ACLs are skipped, and what a file's mode may then allow."""

from __future__ import annotations

import errno
import os
import struct

from edgek.storage.layout.on_disk import SPARE_BYTES

ACL = b"system.posix_acl_access"
ACLS = (ACL, b"system.posix_acl_default")
REFUSALS = (
    *(errno.EPERM, errno.EACCES, errno.EOPNOTSUPP),
    *(errno.EINVAL, errno.EOVERFLOW),  # as for an id that the user namespace lacks
    *(errno.E2BIG, errno.ERANGE),
)
# An ACL is a version, and entries of a tag, rights and an id. See linux/posix_acl_xattr.h.
_ACL_ENTRY = struct.Struct("<HHI")
_NAMED_TAGS, _GROUP_TAG, _UNMAPPED = (0x02, 0x08), 0x04, 0xFFFFFFFF


def is_refusal(error: OSError, file: bytes | int) -> bool:
    """Return whether an error in setting a file's attribute is about that attribute alone. ext4 and
    Btrfs report one that is too large like a full disk."""
    if error.errno != errno.ENOSPC:
        return error.errno in REFUSALS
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


def is_irreplaceable(name: bytes, value: bytes | None) -> bool:
    """Return whether no user namespace can set this attribute. None is an unreadable value."""
    if value is None:
        return True
    if name in ACLS:
        entries = _ACL_ENTRY.iter_unpack(value[4:])
        return any(tag in _NAMED_TAGS and id_ == _UNMAPPED for tag, _, id_ in entries)
    return name.startswith(b"security.") and name != b"security.capability"
