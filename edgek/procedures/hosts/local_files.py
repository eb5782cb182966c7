"""Opens the local files that a command writes, without letting a container choose the place.

Root follows no symbolic link that a container may have made: none in a granted folder, and none
that belongs to edgek's user or to an id without a login. The links that root copies out of a
container are given to nobody, so they are not followed either. Other users follow every link.

Each step is opened relative to the one before, so a link that appears after the check is not used.
Every function raises Failure for such a link, and otherwise OSError.
"""

from __future__ import annotations

import errno
import os
import pwd
import stat
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import IO, BinaryIO

from edgek.client.failure import Failure
from edgek.host.install.system import USER
from edgek.procedures.manifests.trust import granted_folders
from edgek.storage.files.lookup import LINKS_MAX
from edgek.storage.files.owners import UNMAPPED_ID
from edgek.storage.trees.by_descriptor import opened
from edgek.util import atomic

_FOLDER = getattr(os, "O_PATH", 0) | os.O_DIRECTORY | os.O_NOFOLLOW  # Only Linux has O_PATH.


@contextmanager
def located(path: str | Path) -> Iterator[tuple[int, str]]:
    """Yield a directory's descriptor and a name in it, for a path with its links followed.

    The name is "." if the path is a directory, and it need not exist."""
    with ExitStack() as stack:
        with _naming(path):
            place = _walk(Path(path), stack)
        yield place


@contextmanager
def folder(path: str | Path) -> Iterator[int]:
    """Yield the descriptor of an existing folder."""
    with ExitStack() as stack:
        directory, name = stack.enter_context(located(path))
        with _naming(path):
            fd = stack.enter_context(opened(name, _FOLDER, directory))
        yield fd


def real_path(path: str | Path) -> Path:
    """Return a path without its links, for root's work by path, also through sudo.

    The path need not exist. The work itself must follow no link, since one may appear later."""
    with ExitStack() as stack, _naming(path):
        directory, rest = _walk(Path(path), stack, for_root=True)
        return Path(os.readlink(_through(directory)), rest)


def make_folders(path: str | Path) -> None:
    """Create a folder, and those above it that are missing."""
    if not _is_guarded():
        os.makedirs(path, 0o755, exist_ok=True)
        return
    for step in (*reversed(Path(path).parents), Path(path)):
        with located(step) as (directory, name), _naming(step), suppress(FileExistsError):
            os.mkdir(name, 0o755, dir_fd=directory)


def overwrite(path: str | Path, mode: int = 0o666) -> BinaryIO:
    """Open a file, a pipe or a device for writing. A new file gets `mode`, less the umask."""
    flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC
    if not _is_guarded():
        return open(os.open(path, flags, mode), "wb")
    with located(path) as (directory, name), _naming(path):
        flags |= 0 if _has_descriptors(directory) else os.O_NOFOLLOW
        return open(os.open(name, flags, mode, dir_fd=directory), "wb")


@contextmanager
def draft(path: str | Path) -> Iterator[IO[bytes]]:
    """Yield a private file that replaces `path`, or what it links to, if the block succeeds."""
    if not _is_guarded():
        with atomic.draft(Path(os.path.realpath(path)), shared=True) as file:
            yield file
        return
    with located(path) as (directory, name):
        pinned = _through(directory)
        try:
            with atomic.draft(Path(pinned, name), shared=True) as file:
                yield file
        except OSError as error:
            if str(error.filename).startswith(pinned):
                raise OSError(error.errno, error.strerror, os.fspath(path)) from None
            raise


def refusal(link: str | Path, target: str | Path) -> Failure:
    """Return the error for a link that root does not follow."""
    return Failure(
        f"{link} is a symbolic link to {target}, which a container may have made, "
        "so root does not write through it",
        "remove the link, or name the place without it",
    )


def _is_guarded() -> bool:
    """Return whether this is root on Linux. Anyone else writes by path, as other systems can."""
    return os.geteuid() == 0 and hasattr(os, "O_PATH")


def _walk(path: Path, stack: ExitStack, *, for_root: bool = False) -> tuple[int, str]:
    """Do the work of `located`. The descriptors stay open until the stack is closed.

    With `for_root`, root's rule holds for any user, and the name is all that cannot be entered."""
    directory = stack.enter_context(opened(path.root or ".", _FOLDER))
    parts = list(path.parts)
    links = 0
    while parts:
        name = parts.pop(0)
        try:
            fd = stack.enter_context(opened(name, os.O_PATH | os.O_NOFOLLOW, directory))
        except (FileNotFoundError, PermissionError) as error:
            if for_root and ".." not in parts:
                return directory, os.path.join(name, *parts)
            if parts or isinstance(error, PermissionError):
                raise
            return directory, name
        status = os.fstat(fd)
        if stat.S_ISDIR(status.st_mode):  # Only O_DIRECTORY makes the kernel automount a disk.
            directory = stack.enter_context(opened(name, _FOLDER, directory))
        elif stat.S_ISLNK(status.st_mode) and not _is_stream(directory, name):
            target = os.readlink("", dir_fd=fd)
            link = Path(os.readlink(_through(directory)), name)
            if (for_root or os.geteuid() == 0) and _may_be_a_containers(link, status.st_uid):
                raise refusal(link, target)
            links += 1
            if links > LINKS_MAX:
                raise OSError(errno.ELOOP, os.strerror(errno.ELOOP))
            parts[:0] = Path(target).parts
        elif parts and (not for_root or ".." in parts):
            raise OSError(errno.ENOTDIR, os.strerror(errno.ENOTDIR))
        else:
            return directory, os.path.join(name, *parts)
    return directory, "."


def _may_be_a_containers(link: Path, owner: int) -> bool:
    if any(map(link.parent.is_relative_to, granted_folders())):
        return True  # There, a container may write under any id, also under root's.
    try:
        return owner == UNMAPPED_ID or pwd.getpwuid(owner).pw_name == USER
    except KeyError:
        return True


def _has_descriptors(directory: int) -> bool:
    """Return whether this is /proc/self/fd, where /dev/stdout leads."""
    return os.path.samestat(os.fstat(directory), os.stat("/proc/self/fd"))


def _is_stream(directory: int, name: str) -> bool:
    """Return whether a link stands for an open pipe or socket, which has no path to follow."""
    return _has_descriptors(directory) and not os.path.exists(os.readlink(name, dir_fd=directory))


def _through(fd: int) -> str:
    """Return the path that leads to an open file, wherever that is by now."""
    return f"/proc/self/fd/{fd}"


@contextmanager
def _naming(path: str | Path) -> Iterator[None]:
    """Make an OSError name the path as the user wrote it."""
    try:
        yield
    except OSError as error:
        raise OSError(error.errno, error.strerror, os.fspath(path)) from None
