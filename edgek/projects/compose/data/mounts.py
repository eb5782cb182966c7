"""Compares the data that services would get with the data that they had. The functions are pure.

Every way to start a Compose service calls `compare` first: `up`, `create`, `run`, `start`,
`restart`, `apply`, the manifests folder and git. `mount_lists.py` gives it the mounts.
"""

from __future__ import annotations

import enum
import posixpath
from collections.abc import Collection, Iterator, Mapping, Sequence
from pathlib import PurePosixPath
from typing import NamedTuple

from edgek.api.kinds.persistentvolume import ONLY
from edgek.api.kinds.persistentvolumeclaim import FOLDER_NODE
from edgek.projects.compose.host import SOURCE, Held
from edgek.projects.compose.names import application_of


class MountPlace(NamedTuple):
    """Where a mount's files are. A project's folder has both a volume and a path."""

    volume: str = ""  # a claim, or the SERVER:PATH of a file server
    part: str = ""  # the sub-path in that
    path: str = ""  # the whole path on `node`
    node: str = ""  # "" if it is not known

    def name(self) -> str:
        """Return what a command line calls it."""
        return self.path or posixpath.join(self.volume, self.part).rstrip("/")

    def __str__(self) -> str:
        return self.path or f"the volume {self.name()}"


class Mount(NamedTuple):
    service: str
    target: str  # the path in the container
    place: MountPlace
    is_writable: bool = True
    has_started: bool = True  # An old mount's service has run with it.
    source: str = ""  # the absolute path that the Compose file names, if that is at hand
    must_exist: bool = False  # The file has `create_host_path: false`.
    is_data: bool = True  # The file does not leave it out with `x-edgek.data`.
    image: str = ""  # the service's


class Disk(NamedTuple):
    """What a command has seen of `paths_to_inspect`. The default knows nothing, as a source."""

    node: str = ""
    project_folder: str = ""  # without links; "" if the command reads no files
    links: Mapping[str, str] = {}  # where each path leads that has a symbolic link in it
    missing: Collection[str] = ()  # the paths that are known to lead to nothing
    reported_missing: Collection[str] = ()  # the claims whose used folder the node cannot find

    def real(self, path: str) -> str:
        return self.links.get(path, path)

    def has(self, node: str) -> bool:
        """Return whether these are the facts of that node's disk."""
        return bool(node) and node == self.node


class State(enum.Enum):
    SAME = enum.auto()  # The service keeps its data, or had none there.
    MISSING = enum.auto()  # `place` had data or must exist, and is not there.
    LINKED = enum.auto()  # The path of the folder `place` now leads to `other`.
    MOVED = enum.auto()  # The data is in the project's folder `place`, and the files in `other`.
    LEFT = enum.auto()  # The service leaves `place`, and gets `other`.


class Finding(NamedTuple):
    state: State
    mount: Mount  # the new one
    place: MountPlace
    other: MountPlace = MountPlace()

    def switch(self) -> str:
        """Return the value of --switch-data that accepts it."""
        if self.place.name() == self.other.name():
            return f"{self.place.node}:{self.place.name()}={self.other.node}:{self.other.name()}"
        return f"{self.place.name()}={self.other.name()}"

    def leaving(self) -> str:
        """Say which data a service leaves, and what it gets."""
        before, after = str(self.place), str(self.other)
        if before == after:
            before, after = f"{before} on {self.place.node}", f"{after} on {self.other.node}"
        service, target = self.mount.service, self.mount.target
        return f"{service} leaves its data in {before}: {target} becomes {after}"


def compare(
    old: Sequence[Mount], new: Sequence[Mount], folders: Mapping[str, Held], disk: Disk
) -> list[Finding]:
    """Return the findings about each new mount: SAME, or else all that is wrong with it.

    `folders` are the project's claims on folders, by their names. A mount that the file no longer
    has gives no finding, unless a new one takes its role."""
    findings = []
    for mount in new:
        found = [
            *(_left(former, mount, disk) for former in _replaced_by(mount, old, new, disk)),
            _relocated(mount, folders.get(mount.place.volume), disk),
        ]
        if not any(it and it.state is State.LINKED for it in found):
            found.append(_missing(old, mount, folders.get(mount.place.volume), disk))
        findings += [it for it in found if it] or [Finding(State.SAME, mount, mount.place)]
    return findings


def paths_to_inspect(
    mounts: Sequence[Mount], folders: Mapping[str, Held], project_folder: str
) -> Iterator[str]:
    """Yield the paths whose facts `compare` needs for these old and new mounts."""
    for mount in mounts:
        yield from filter(None, (mount.place.path, mount.source))
    for held in folders.values():
        yield from filter(None, (held.path, _home(held), as_written(held, project_folder)))


def _replaced_by(
    mount: Mount, old: Sequence[Mount], new: Sequence[Mount], disk: Disk
) -> list[Mount]:
    """Return the old mounts whose role a new one has.

    That is the service's at the same target. But one edit may also rename the service, or change
    the target, as a new major version of a database does. So a mount of a place that is new to the
    project replaces those of the same service, or of its former name, that nothing mounts any more.
    """
    same = [it for it in old if (it.service, it.target) == (mount.service, mount.target)]
    if same or any(_is_same(it.place, mount.place, disk) for it in old):
        return same[-1:]
    services = {it.service for it in new}
    targets = {(it.service, it.target) for it in new}
    is_new_service = all(it.service != mount.service for it in old)

    def is_former(it: Mount) -> bool:
        if it.service in services:
            return it.service == mount.service and (it.service, it.target) not in targets
        is_same_application = application_of(it.image) == application_of(mount.image)
        return is_new_service and bool(it.image) and is_same_application

    def is_unmounted(it: Mount) -> bool:
        return not any(_is_same(it.place, each.place, disk) for each in new)

    dropped = [it for it in old if is_former(it) and is_unmounted(it)]
    return [it for it in dropped if it.target == mount.target] or dropped


def _left(old: Mount, new: Mount, disk: Disk) -> Finding | None:
    """Find a mount that gets another place to write to."""
    if not (old.is_writable and new.is_writable and new.is_data):
        return None
    if _is_same(old.place, new.place, disk):
        return None
    if not old.has_started and not old.place.volume and old.place.path in disk.missing:
        return None  # That path was only named.
    return Finding(State.LEFT, new, old.place, new.place)


def _is_same(one: MountPlace, other: MountPlace, disk: Disk) -> bool:
    if one.volume and one.volume == other.volume and one.part == other.part:
        return True
    if not (one.path and other.path) or len({one.node, other.node} - {""}) > 1:
        return False
    if disk.has(one.node or other.node):
        return disk.real(one.path) == disk.real(other.path)
    return one.path == other.path


def _is_missing(place: MountPlace, disk: Disk) -> bool:
    return disk.has(place.node) and place.path in disk.missing


def _missing(old: Sequence[Mount], new: Mount, held: Held | None, disk: Disk) -> Finding | None:
    """Find a path that is gone although a service has run on it. A new one may be created."""
    started = [mount.place for mount in old if mount.has_started]
    if held and new.is_data and held.volume:
        top = MountPlace(held.name, path=held.path, node=held.node)
        is_unstarted = any(mount.place.volume == held.name for mount in old)
        is_unstarted &= all(place.volume != held.name for place in started)
        if _is_missing(top, disk) and (held.name in disk.reported_missing or not is_unstarted):
            return Finding(State.MISSING, new, top)
    was_used = any(_is_same(place, new.place, disk) for place in started)
    if held and not held.volume:  # No pod has ever had this claim.
        was_used = False
    if _is_missing(new.place, disk) and (new.must_exist or (was_used and new.is_data)):
        return Finding(State.MISSING, new, new.place)
    return None


def _relocated(mount: Mount, held: Held | None, disk: Disk) -> Finding | None:
    """Find a claim's folder whose name in the Compose file leads to another folder by now."""
    if held is None or not disk.has(held.marks.get(FOLDER_NODE, "")):
        return None
    written = as_written(held, disk.project_folder)
    at_hand = disk.real(written)
    if not written or at_hand == held.folder:
        return None
    if mount.source and not _is_within(disk.real(mount.source), at_hand):
        return None  # The file names the claim's folder in another way.
    here = disk.project_folder or _home(held)
    if not held.is_linked and _home(held) != here:
        if not _is_within(at_hand, here):
            return None
        home, files = (
            MountPlace(path=_home(held), node=disk.node),
            MountPlace(path=here, node=disk.node),
        )
        return Finding(State.MOVED, mount, home, files)
    is_in_place = disk.has(held.node) and held.path == held.folder and disk.real(here) == here
    if ONLY in held.marks or written in disk.missing or not is_in_place:
        return None
    folder = MountPlace(held.name, path=held.folder, node=disk.node)
    return Finding(State.LINKED, mount, folder, MountPlace(path=at_hand, node=disk.node))


def _home(held: Held) -> str:
    """Return the project's folder in which a claim was made, or "" if it is outside any."""
    source = held.marks.get(SOURCE, "/")
    if held.is_linked or source.startswith(("/", "../")):
        return ""
    home = held.folder.removesuffix(f"/{source}")
    return home if source == "." or home != held.folder else ""


def as_written(held: Held, project_folder: str) -> str:
    """Return the path by which the project's files name a claim's folder in theirs, or ""."""
    here = project_folder or _home(held)
    if not here or not (held.is_linked or _home(held)):
        return ""
    path = posixpath.normpath(posixpath.join(here, held.marks.get(SOURCE, "/")))
    return path if _is_within(path, here) else ""


def _is_within(path: str, top: str) -> bool:
    return PurePosixPath(path).is_relative_to(top)
