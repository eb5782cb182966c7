"""Makes a view of a granted folder show what the host has there now.

A view has one mount for the folder, and one for each mount below it. None of them is a peer of the
host's, or a disk that is mounted later would appear in the view with its ids unmapped.
"""

from __future__ import annotations

import contextlib
import errno
import os
import sys
from collections.abc import Collection, Iterator
from pathlib import Path

from edgek.host.install.grants import bindfs, idmap
from edgek.host.install.grants.idmap import Extent, opened
from edgek.host.install.system import InstallError, run
from edgek.host.mounts.folders import Folder
from edgek.host.mounts.table import Table
from edgek.util import mountinfo
from edgek.util.mountinfo import MountEntry

Maps = tuple[list[Extent], list[Extent]]  # of uids and of gids


def update(folder: Folder, uid: int, maps: Maps, covered: Collection[Path]) -> None:
    """Change only the mounts that differ. Ids are mapped in those whose points are `covered`."""
    view, mounts = folder.view(uid), Table(mountinfo.entries())
    wanted = mounts.labels(folder.path)
    for part, label in ({} if _is_former(mounts.holding(view)) else mounts.labels(view)).items():
        entry = mounts.holding(view / part)
        is_right = wanted.get(part) == label and entry.maps_ids == (folder.path / part in covered)
        if (not is_right or _is_dead(entry)) and _mount_at(view / part) == entry:
            _detach(entry)
    for part, label in wanted.items():
        present = _mount_at(view / part)
        if present is not None and not _is_former(present):
            continue
        path = folder.path / part
        with opened_exactly(path) as source, opened_exactly(view / part) as target:
            if mount_id(source) != mounts.holding(path).id:
                raise InstallError(f"The mount at {path} has just changed. Try again.")
            with _clone(folder, path, source, label, maps if path in covered else None) as tree:
                idmap.attach(tree, target)


def remove(view: Path) -> None:
    while entry := _mount_at(view):
        _detach(entry)


def is_broken(view: Path, mounts: Table) -> bool:
    """Return whether a bindfs of the view has died."""
    return any(map(_is_dead, (mounts.holding(view), *mounts.below(view))))


def can_map(path: Path, maps: Maps) -> bool:
    """Return whether the kernel can map the ids of the file system at a path."""
    try:
        with opened(path) as fd, idmap.private_clone(fd, maps):
            return True
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
    return False


@contextlib.contextmanager
def opened_exactly(path: Path) -> Iterator[int]:
    """Follow no link: whoever owns a directory on the way may have put one there."""
    with contextlib.ExitStack() as stack:
        fd = stack.enter_context(opened("/"))
        for name in path.parts[1:]:
            fd = stack.enter_context(opened(name, os.O_PATH | os.O_NOFOLLOW, fd))
        names = (str(path), f"{path} (deleted)")  # A mount outlasts the directory that it shows.
        if os.readlink(f"/proc/self/fd/{fd}") not in names or _is_link(fd):
            raise InstallError(f"{path} has been moved, or replaced by a link.")
        yield fd


def mount_id(fd: int) -> str:
    lines = Path(f"/proc/self/fdinfo/{fd}").read_text().splitlines()
    return next(line.split()[1] for line in lines if line.startswith("mnt_id:"))


def _is_link(fd: int) -> bool:
    """Unlike fstat, this does not ask a file server."""
    with contextlib.suppress(OSError):
        return bool(os.readlink("", dir_fd=fd))
    return False


@contextlib.contextmanager
def _clone(folder: Folder, path: Path, source: int, label: str, maps: Maps | None) -> Iterator[int]:
    """Yield the mount for one part of a view. If that is below the folder and cannot be mapped,
    pods get it as it is, and the agent reports those that cannot write there."""
    with contextlib.ExitStack() as stack:
        tree = None
        try:
            if maps:
                tree = stack.enter_context(_mapped(folder, source, label, maps))
        except (InstallError, OSError) as error:
            if path == folder.path:
                raise
            print(f"The ids in {path} are not mapped: {error}", file=sys.stderr)
        yield stack.enter_context(idmap.private_clone(source)) if tree is None else tree


def _mapped(
    folder: Folder, source: int, label: str, maps: Maps
) -> contextlib.AbstractContextManager[int]:
    if folder.keeps_owners and not can_map(Path(f"/proc/self/fd/{source}"), maps):
        return bindfs.clone(source, label, *maps)
    return idmap.private_clone(source, maps)


def _mount_at(point: Path) -> MountEntry | None:
    entry = Table(mountinfo.entries()).holding(point)
    return entry if entry.point == point else None


def _is_former(entry: MountEntry) -> bool:
    """Return whether a view follows the host's mounts, as earlier versions made it. The new view
    goes on top of it, because Podman would keep one that has nested mounts."""
    return "master:" in entry.options


def _is_dead(entry: MountEntry) -> bool:
    if entry.is_bindfs:
        try:
            os.statvfs(entry.point)
        except OSError as error:
            return error.errno == errno.ENOTCONN
    return False


def _detach(entry: MountEntry) -> None:
    """Unmount a part of a view with all below it, also for the agent and for Podman."""
    if _is_former(entry):  # The mounts below it are peers of the host's, which must stay.
        for child in Table(mountinfo.entries()).below(entry.point):
            with opened_exactly(child.point) as fd:
                _run_on(fd, "mount", "--make-private")
    with opened_exactly(entry.point) as fd:
        _run_on(fd, "umount", "--lazy", "--internal-only")


def _run_on(fd: int, *command: str) -> None:
    run(*command, "--no-canonicalize", f"/proc/{os.getpid()}/fd/{fd}")
