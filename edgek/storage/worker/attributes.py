"""A file's owner, mode, time, ACLs and extended attributes. A symlink is never followed."""

from __future__ import annotations

import errno
import os
import stat
import time

from edgek.storage.worker.listing import Entry

Extended = dict[bytes, bytes]
_ACLS = ("system.posix_acl_access", "system.posix_acl_default")


def extended(file: bytes | int) -> Extended:
    """Return the ACLs and extended attributes of a file that are copied. An SELinux label belongs
    to its host, and the rest of `system` to its file system, so those are left out."""
    follow = isinstance(file, int)
    try:
        names = os.listxattr(file, follow_symlinks=follow)
        if not names:
            return {}
        return {
            os.fsencode(name): os.getxattr(file, name, follow_symlinks=follow)
            for name in names
            if name in _ACLS or not name.startswith(("system.", "security.selinux"))
        }
    except OSError as error:
        if error.errno == errno.ENODATA:  # One was removed meanwhile.
            return extended(file)
        if error.errno == errno.EOPNOTSUPP:
            return {}
        raise


def match(status: os.stat_result, entry: Entry, wanted: Extended) -> bool:
    """Return whether the file at the entry's path has all of the wanted attributes already."""
    is_same = entry.describes(status) and status.st_mtime_ns == entry.mtime_ns
    return is_same and extended(entry.path) == wanted


def apply(file: bytes | int, entry: Entry, wanted: Extended) -> None:
    """Give a file the entry's owner, mode and time, and the wanted extended attributes.

    The owner comes first, because a new one clears set-id bits and capabilities.
    """
    follow = isinstance(file, int)
    os.chown(file, entry.uid, entry.gid, follow_symlinks=follow)
    present = extended(file)
    if present != wanted:
        for name in present.keys() - wanted.keys():
            os.removexattr(file, name, follow_symlinks=follow)
        for name, value in wanted.items() - present.items():
            os.setxattr(file, name, value, follow_symlinks=follow)
    if not stat.S_ISLNK(entry.mode):
        os.chmod(file, stat.S_IMODE(entry.mode))
    os.utime(file, ns=(time.time_ns(), entry.mtime_ns), follow_symlinks=follow)
