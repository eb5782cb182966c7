"""Decides what a person must agree to before files that pods can write are used.

A project is exposed if a pod can write its folder, a Compose file or `.env`. All that it then needs
beyond its last apply takes an agreement. In any project, so does a link that a pod may have made
and that leads out of the pod's mount.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Callable, Collection, Iterable, Sequence
from pathlib import Path
from typing import BinaryIO

from edgek.api.document import Doc
from edgek.projects.compose import needs
from edgek.projects.compose.needs import HostNeed, Mount
from edgek.projects.compose.project import Project
from edgek.util.classes import Factory, define

LINKS_MAX = 40  # in one path, as in Linux


def is_within(path: str, tops: Iterable[str]) -> bool:
    """Return whether a path is one of `tops` or lies below one."""
    return any(map(Path(path).is_relative_to, tops))


def resolve_trusted(path: str, writable: Collection[str]) -> str:
    """Make a path absolute, and follow only the links that lie outside the `writable` folders."""
    done = "/"
    rest = list(Path(path).absolute().parts)
    links = 0
    while rest:
        step = os.path.normpath(os.path.join(done, rest.pop(0)))
        if links < LINKS_MAX and os.path.islink(step) and not is_within(done, writable):
            rest = [*Path(os.readlink(step)).parts, *rest]
            links += 1
        else:
            done = step
    return done


@define
class FolderGuard:
    """Checks one folder during one command. Paths are as `resolve_trusted` returns them."""

    folder: str
    writable: Collection[str]  # the paths that pods can write
    ask: Callable[[list[HostNeed]], None]  # It raises an exception to refuse.
    agreed: set[HostNeed] = Factory(set)
    needed: set[HostNeed] = Factory(
        set
    )  # also while it is not exposed, since an apply may expose it
    definitions: set[str] = Factory(set)
    was_asked: bool = False

    def resolve(self, path: str) -> str:
        """Make a path absolute, and follow only the links that no pod can have made."""
        return resolve_trusted(path, self.writable)

    def note_definition(self, file: str) -> None:
        """Remember a file that defines the project, such as a Compose file or `.env`."""
        self.definitions.add(self.resolve(file))

    def exposed_by(self, writable: Iterable[str]) -> list[str]:
        """Return those of the paths that hold the folder or a file that defines the project."""
        own = (self.folder, *self.definitions)
        return sorted({top for top in writable if any(is_within(path, [top]) for path in own)})

    def is_exposed(self) -> bool:
        """Return whether a pod can write the folder or a file that defines the project."""
        return bool(self.exposed_by(self.writable))

    def require(self, wanted: Collection[HostNeed], *, always: bool = False) -> None:
        """Note the needs. Ask for the new ones if the project is exposed, or with `always`."""
        self.needed.update(wanted)
        new = sorted({*wanted} - self.agreed)
        if new and (always or self.is_exposed()):
            self.ask(new)
            self.was_asked = True
            self.agreed.update(new)

    def allow_mounts(self, mounts: Iterable[Mount]) -> None:
        """Count these mounts, and read-only mounts of the same paths, as agreed."""
        for mount in mounts:
            path = mount.path if _is_device(mount.path) else self.resolve(mount.path)
            self.agreed |= {Mount(path, mount.is_writable).need(), Mount(path, False).need()}

    def check_read(self, path: str) -> str:
        """Ask for a file that is not the project's own. Return its path without links."""
        real = os.path.realpath(path)
        escapes = self._escapes(path)
        if escapes or not is_within(real, [self.folder]):
            self.require([HostNeed(needs.READ, real)], always=escapes)
        return real

    def open(self, path: str, opener: Callable[[str], BinaryIO] | None = None) -> BinaryIO:
        """Open a file of the project, after any question that this takes. Raises OSError.

        `opener` serves the paths that no pod can have changed."""
        real = self.check_read(path)
        if is_within(real, self.writable) or real != self.resolve(path):
            return _open_without_links(real)
        return opener(path) if opener else open(path, "rb")

    def check_access(self, project: Project, docs: Sequence[Doc], claims: dict[str, str]) -> None:
        """Ask for what the project's objects get of the host. `claims` are the cluster's."""
        wanted = needs.settings(map(needs.pod_of, docs)) | needs.addresses(docs)
        for mount in needs.mounts(docs, needs.claim_paths(docs) | claims):
            real = _real(mount.path)
            if not (is_within(real, [self.folder]) and is_within(real, self.writable)):
                wanted.add(Mount(real, mount.is_writable).need())
        self.require(wanted)
        linked = (bind for bind in _binds(project) if self._escapes(bind.path))
        self.require([Mount(_real(b.path), b.is_writable).need() for b in linked], always=True)

    def _escapes(self, path: str) -> bool:
        """Return whether a link that a pod may have made leads out of what that pod can write."""
        named, real = self.resolve(path), _real(path)
        above = [top for top in self.writable if top != named and is_within(named, [top])]
        return any(not is_within(real, [top]) for top in above)


def _is_device(path: str) -> bool:
    """Return whether a path is in /dev, and stays there when its links are followed."""
    return path.startswith("/dev/") and is_within(os.path.realpath(path), ["/dev"])


def _real(path: str) -> str:
    """Follow all links, except those among devices, whose targets change from boot to boot."""
    return path if "\0" in path or _is_device(path) else os.path.realpath(path)


def _binds(project: Project) -> Iterable[Mount]:
    """Yield the bind mounts of all the project's services."""
    for service in project.doc["services"].values():
        for mount in service.get("volumes", ()):
            if mount["type"] == "bind":
                yield Mount(project.path(mount["source"]), not mount.get("read_only"))


def _open_without_links(path: str) -> BinaryIO:
    """Open a regular file, and fail if a pod has put a link into its path since the check."""
    *folders, name = Path(path).parts
    above = os.open("/", os.O_PATH)
    try:
        for folder in folders:
            below = os.open(folder, os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=above)
            os.close(above)
            above = below
        descriptor = os.open(name, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK, dir_fd=above)
    finally:
        os.close(above)
    if not stat.S_ISREG(os.fstat(descriptor).st_mode):
        os.close(descriptor)
        raise OSError(errno.EINVAL, "not a regular file")
    return open(descriptor, "rb")
