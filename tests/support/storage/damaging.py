"""Damages the files of a stored copy, as a careless person or a failing disk may."""

import os
import stat

from edgek.storage.worker import listing

KINDS = ("truncate", "remove", "chown", "chmod", "retype", "add")


def damage(path, kind):
    """Damage a path in one of the KINDS, and return the path that a comparison must then name."""
    mode = path.lstat().st_mode
    if kind == "truncate" and stat.S_ISREG(mode):
        os.truncate(path, path.lstat().st_size // 2 if path.lstat().st_size else 7)
    elif kind == "chown":
        os.lchown(path, path.lstat().st_uid + 1, -1)
    elif kind == "chmod" and not stat.S_ISLNK(mode):
        path.chmod(stat.S_IMODE(mode) ^ 0o004)
    elif kind == "add":
        path = path.with_name(f"stray {path.lstat().st_ino}")
        path.write_text("It was never in the volume.")
    else:
        listing.delete(os.fsencode(path))
        if kind == "retype" and stat.S_ISDIR(mode):
            path.symlink_to("/")
        elif kind == "retype":
            path.mkdir()
            (path / "inner").touch()
    return path


def flip(path, offset):
    """Change one bit of a file but not its size or time, as a failing card does."""
    status = path.stat()
    with path.open("r+b") as file:
        os.pwrite(file.fileno(), bytes([os.pread(file.fileno(), 1, offset)[0] ^ 8]), offset)
    os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))
