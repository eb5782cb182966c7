"""Walks a tree by its paths, with one system call for each file.

Use it only where no container can put a symlink in the place of a directory: in a tree that
`host.confine` has mounted, in a stored copy, or where following one would do no harm.

Order   A directory comes directly before its contents, and names are sorted by their bytes.
Links   None is followed, apart from those in the path of the top.
Mounts  Other file systems are entered.
Depth   Any depth works. A path beyond `limit.py` raises PathTooLong.
Errors  A file that is gone is left out if the tree `may_change`, and so is a root's `lost+found`
        that cannot be read. All else is raised, because a copy must not lack a file unnoticed.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable, Container, Iterator
from contextlib import ExitStack, contextmanager
from functools import wraps

from edgek.storage.trees.by_descriptor import opened
from edgek.storage.trees.limit import PATH_BYTES_MAX, PathTooLong


def walk(
    top: bytes,
    root: bytes = b"",
    *,
    only: bytes = b"",
    left_out: Container[bytes] = (),
    visit: Callable[[bytes], None] | None = None,
    may_change: bool = True,
) -> Iterator[tuple[bytes, os.stat_result]]:
    """Yield the path and the status of `top` and of all that is below it.

    `root` is that of the volume in which `top` is, and must exist. Of its names, `only` that one is
    walked. The paths in `left_out` are not read, and `visit` gets each other one before it is."""
    start = len(root or top)
    longest = start + PATH_BYTES_MAX
    waiting = [top]
    while waiting:
        path = waiting.pop()
        if path in left_out:
            continue
        if len(path) > longest:
            raise PathTooLong(path[start + 1 :])
        if visit:
            visit(path)
        status = None
        try:
            status = os.lstat(path)
            if stat.S_ISDIR(status.st_mode):
                names = [only] if only and path == root else os.listdir(path)
                prefix = path + b"/"
                waiting += [prefix + name for name in sorted(names, reverse=True)]
        except OSError as error:
            if may_change and is_gone(error) and path != root:
                continue
            if root and path == root + b"/lost+found":
                continue
            if status:  # The caller may know better why the directory cannot be read.
                yield path, status
            raise
        yield path, status


def is_gone(error: OSError) -> bool:
    """Return whether the path is missing, or a part of it has become a file or a symlink."""
    return error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)


@contextmanager
def short_path(directory: str) -> Iterator[str]:
    """Yield a path of a directory that leaves room for the longest path below it. It also works in
    a child process. An OSError of the block gets the directory's own path back."""
    with opened(directory, os.O_PATH | os.O_DIRECTORY) as fd:
        short = f"/proc/{os.readlink('/proc/self')}/fd/{fd}/."
        try:
            yield short
        except OSError as error:
            if isinstance(error.filename, bytes | str):
                error.filename = os.fsdecode(error.filename).replace(short, directory, 1)
            raise


def with_short_paths[**P, R](job: Callable[P, R]) -> Callable[P, R]:
    """Give a job that is not confined the `short_path` of its `folder`, `source` and `draft`."""

    @wraps(job)
    def run(*positional: P.args, **named: P.kwargs) -> R:
        with ExitStack() as stack:
            for key in ("folder", "source", "draft"):
                path = named.get(key)
                if isinstance(path, str) and os.path.isdir(path):
                    named[key] = stack.enter_context(short_path(path))
            return job(*positional, **named)

    return run
