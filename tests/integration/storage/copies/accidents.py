"""Random changes of a tree, and the death of a worker at a chosen step."""

import os
import shutil
import stat

from edgek.storage.worker import listing
from tests.integration.storage.copies.copying import MIB, put

SETTLE_S = 0.07  # A file that changed more recently is compared by content in any case.
DIES = """
import itertools, os
def die(event, _, count=itertools.count()):
    changes = ("link", "remove", "rename", "mkdir", "rmdir", "chown", "utime", "truncate")
    if event.removeprefix("os.") in changes and next(count) == {count}:
        os._exit(9)
sys.addaudithook(die)
"""


def change(top, rng):
    """Make one random change in a tree."""
    paths = sorted(top.rglob("*"))
    directories = [top, *(p for p in paths if stat.S_ISDIR(p.lstat().st_mode))]
    files = [p for p in paths if stat.S_ISREG(p.lstat().st_mode)]
    if files and rng.random() < 0.5:
        alter(rng.choice(files), rng.choice(directories + files), rng)
        return
    path = rng.choice(directories) / rng.choice(["a", "b", "a.b", "c\n\udcff", "d", "e", "f"])
    listing.delete(os.fsencode(path))
    files = [file for file in files if file.exists()]
    match rng.choice(
        ["file", "file", "sparse", "directory", "link", "link", "symlink", "fifo", ""]
    ):
        case "file":
            path.write_bytes(rng.choice([b"", b"same", rng.randbytes(99), rng.randbytes(MIB + 5)]))
        case "sparse":
            put(path, 3 * MIB, b"after a hole")
        case "directory":
            path.mkdir()
        case "link" if files:
            os.link(rng.choice(files), path)
        case "symlink":
            path.symlink_to(rng.choice(["nowhere", "elsewhere"]))
        case "fifo":
            os.mkfifo(path)


def alter(file, any_path, rng):
    """Change the content or identity of a file, or the attributes of any path."""
    before = file.stat()
    match rng.choice(["write", "hidden write", "twin", "owner", "mode", "attribute"]):
        case "write":
            put(file, rng.randrange(before.st_size + 1), rng.randbytes(9))
        case "hidden write":
            put(file, 0, rng.randbytes(min(4, before.st_size)))
            os.utime(file, ns=(before.st_atime_ns, before.st_mtime_ns))
        case "twin" if before.st_size < 3 * MIB:
            shutil.copy2(file, file.with_name("twin")).replace(file)
        case "owner":
            os.chown(any_path, rng.randrange(3), rng.randrange(3))
        case "mode":
            any_path.chmod(rng.choice([0o400, 0o755, 0o6750]))
        case "attribute":
            os.setxattr(any_path, f"user.{rng.randrange(2)}", rng.randbytes(3))
