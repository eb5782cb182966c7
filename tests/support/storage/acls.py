"""POSIX ACLs in the form of their extended attributes."""

import struct


def acl(*, group, mask, others, users=None, groups=None):
    """Return an ACL whose owner may read and write. `users` and `groups` have rights by id."""
    nobody = 0xFFFFFFFF
    entries = [
        (0x01, 6, nobody),
        *((0x02, rights, uid) for uid, rights in (users or {}).items()),
        (0x04, group, nobody),
        *((0x08, rights, gid) for gid, rights in (groups or {}).items()),
        (0x10, mask, nobody),
        (0x20, others, nobody),
    ]
    return struct.pack("<I", 2) + b"".join(struct.pack("<HHI", *entry) for entry in entries)
