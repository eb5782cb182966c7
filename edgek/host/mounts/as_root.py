"""A program for the volume operations that need root in Podman's user namespace.

`rootwork` runs it as `python -I -S as_root.py` in Podman's user and mount namespaces, so it may use
only the standard library. There it can change files that containers own, and its mounts are visible
only to containers created later. It reads a JSON list of requests from stdin and writes one answer
for each: {"ok": result} or {"errno": n, "error": message}.

Containers are untrusted and can change a volume at any moment. Paths inside a volume are therefore
resolved only by the kernel (openat2 with RESOLVE_BENEATH), and the result is used by its
descriptor, never by name.

Source: openat2(2), mount(2); kubelet's subpath_linux.go, which does the same without openat2.
"""

from __future__ import annotations

import contextlib
import ctypes
import errno
import json
import os
import stat
import struct
import sys
from collections.abc import Callable, Mapping
from typing import Any

SYS_OPENAT2 = 437  # the same on every architecture
RESOLVE_NO_MAGICLINKS, RESOLVE_NO_SYMLINKS, RESOLVE_BENEATH = 0x02, 0x04, 0x08
AT_FDCWD = -100
MS_NOSUID, MS_NODEV, MS_BIND, MS_REC, MNT_DETACH = 0x2, 0x4, 0x1000, 0x4000, 0x2
MOUNTS_MAX = 16  # old mounts to remove from a target; a crash leaves one
RACES_MAX = 64  # the kernel asks to try again when the tree was renamed under it

_libc = ctypes.CDLL(None, use_errno=True)
_libc.syscall.restype = ctypes.c_long


class OperationRefused(Exception):
    """Carries (errno, message), which are returned to the agent unchanged."""


def bind(
    volume: str, path: str, target: str, make: bool, exact: bool = False, mode: int = 0
) -> None:
    """Bind-mount `path` inside `volume` on `target`, creating `target` as a file or directory. With
    `make`, a missing `path` is created as a directory with `mode`, or else the volume's.

    An empty `path` means the volume itself. With `exact`, `volume` must contain no symbolic link,
    because the agent has checked it by name."""
    root = _open(AT_FDCWD, volume, RESOLVE_NO_SYMLINKS if exact else 0, "has become a link")
    try:
        if make:
            _make_dirs(root, path, mode)
        found = _beneath(root, path) if path else os.dup(root)
        try:
            _make_mount_point(target, folder=stat.S_ISDIR(os.fstat(found).st_mode))
            _mount(f"/proc/self/fd/{found}", target, None, MS_BIND | MS_REC, None)
        finally:
            os.close(found)
    finally:
        os.close(root)


def host_path(view: str, path: str, kind: str) -> int:
    """Return the mode of `path` in the view of a granted folder. If it is missing, create what the
    hostPath type `kind` asks for."""
    with contextlib.ExitStack() as stack:
        stack.callback(os.close, root := _open(AT_FDCWD, view, 0, ""))
        if kind in ("", "DirectoryOrCreate"):
            _make_dirs(root, path, 0o755)
        elif kind == "FileOrCreate":
            stack.callback(os.close, parent := _beneath(root, os.path.dirname(path) or "."))
            with contextlib.suppress(FileExistsError):
                os.mknod(os.path.basename(path), stat.S_IFREG | 0o644, dir_fd=parent)
        links = "has a symbolic link in it. Name where that leads"
        stack.callback(os.close, found := _open(root, path, RESOLVE_NO_SYMLINKS, links))
        return os.fstat(found).st_mode


def own(path: str, gid: int, mode: int | None) -> None:
    """Recursively change the group of `path`, and set its own mode. This is safe only before any
    container has had access to it."""
    for folder, _, names in os.walk(path):
        for place in (folder, *(os.path.join(folder, name) for name in names)):
            os.chown(place, -1, gid, follow_symlinks=False)
    if mode is not None:
        os.chmod(path, mode)


def memory(target: str, size: int, mode: int, gid: int) -> None:
    """A tmpfs of at most `size` bytes on `target`, unless one is there already."""
    _make_private_dirs(target)
    if os.stat(target).st_dev == os.stat(os.path.dirname(target)).st_dev:
        options = f"size={size},mode={mode:o},gid={gid}"
        _mount("tmpfs", target, "tmpfs", MS_NOSUID | MS_NODEV, options)


def reach(path: str) -> None:
    """Fail if the file system at a path does not answer. Unlike stat, this uses no cache."""
    os.statvfs(path)


def denies_writes(path: str, uid: int, gid: int, groups: list[int]) -> bool:
    """Return whether a user of containers cannot create files in a directory of a writable disk.
    Its mode does not show that on a file server. This changes the groups, so ask nothing else."""
    with contextlib.ExitStack() as stack:
        stack.callback(os.close, fd := os.open(path, os.O_PATH | os.O_DIRECTORY))
        with contextlib.suppress(PermissionError):  # FUSE without allow_other
            if os.statvfs(fd).f_flag & os.ST_RDONLY:
                return False
        os.setgroups(groups)
        os.setresgid(gid, 0, 0)  # access(2) goes by the real ids.
        os.setresuid(uid, 0, 0)
        return not os.access(f"/proc/self/fd/{fd}", os.W_OK | os.X_OK)


def _make_dirs(root: int, path: str, mode: int = 0) -> None:
    """Create each component relative to the descriptor of its parent."""
    mode = mode or stat.S_IMODE(os.fstat(root).st_mode) & 0o777
    parts = path.split("/")
    for depth in range(1, len(parts) + 1):
        try:
            os.close(_beneath(root, "/".join(parts[:depth])))
        except FileNotFoundError:
            parent = _beneath(root, "/".join(parts[: depth - 1]) or ".")
            try:
                os.mkdir(parts[depth - 1], mode, dir_fd=parent)
            except FileExistsError:
                continue  # created concurrently, or a dangling link that the next step rejects
            finally:
                os.close(parent)


def _beneath(root: int, path: str) -> int:
    """An O_PATH descriptor of `path`. Raises OperationRefused when it leads out of `root`."""
    return _open(root, path, RESOLVE_BENEATH | RESOLVE_NO_MAGICLINKS, "leads out of the volume")


def _open(root: int, path: str, resolve: int, refusal: str) -> int:
    how = struct.pack("QQQ", os.O_PATH | os.O_CLOEXEC, 0, resolve)
    for _ in range(RACES_MAX):
        found = int(_libc.syscall(SYS_OPENAT2, root, os.fsencode(path), how, len(how)))
        if found >= 0:
            return found
        code = ctypes.get_errno()
        if code != errno.EAGAIN:
            break
    if code in (errno.EXDEV, errno.ELOOP):
        raise OperationRefused(code, f"{path} {refusal}")
    raise OSError(code, os.strerror(code), path)


def _make_mount_point(target: str, *, folder: bool) -> None:
    """Create an empty mount point, removing whatever an earlier attempt left there."""
    for _ in range(MOUNTS_MAX):
        if _libc.umount2(os.fsencode(target), MNT_DETACH) < 0:
            break
    _make_private_dirs(os.path.dirname(target))
    try:
        os.rmdir(target)
    except NotADirectoryError:
        os.unlink(target)
    except FileNotFoundError:
        pass
    if folder:
        os.mkdir(target, 0o700)
    else:
        os.close(os.open(target, os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600))


def _make_private_dirs(path: str) -> None:
    """Create all missing directories with mode 0700. `os.makedirs` sets only the last one's mode,
    and the umask is 0 here."""
    if not os.path.isdir(path):
        _make_private_dirs(os.path.dirname(path))
        with contextlib.suppress(FileExistsError):  # another container of the pod was quicker
            os.mkdir(path, 0o700)


def _mount(source: str, target: str, kind: str | None, flags: int, options: str | None) -> None:
    args = [None if w is None else os.fsencode(w) for w in (source, target, kind, options)]
    if _libc.mount(args[0], args[1], args[2], ctypes.c_ulong(flags), args[3]) < 0:
        code = ctypes.get_errno()
        raise OSError(code, f"mount: {os.strerror(code)}", target)


VERBS: Mapping[str, Callable[..., Any]] = {
    "bind": bind,
    "denies_writes": denies_writes,
    "host_path": host_path,
    "memory": memory,
    "own": own,
    "reach": reach,
}


def answer(request: Mapping[str, Any]) -> dict[str, Any]:
    arguments = dict(request)
    try:
        return {"ok": VERBS[arguments.pop("do")](**arguments)}
    except OperationRefused as refused:
        return {"errno": refused.args[0], "error": refused.args[1]}
    except OSError as error:
        where = f"{error.filename}: " if error.filename else ""
        return {"errno": error.errno or errno.EIO, "error": f"{where}{error.strerror}"}


def main() -> None:
    os.umask(0)
    json.dump([answer(request) for request in json.load(sys.stdin)], sys.stdout)


if __name__ == "__main__":
    main()
