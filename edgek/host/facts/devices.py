"""Follows this host's devices, counts them by class, and assigns them to containers.

A class comes from a grant, or from the setting `devices = ["edgek.dev/serial=/dev/ttyUSB*"]`. A
device of a grant counts once it has its twin (see `device_nodes`), and one of the setting also if
the agent's user can read and write it. A CDI spec makes a class too (see `cdi`), whose devices
have qualified names in place of paths.

A device belongs to one container, across its restarts, until the pod ends. Each container of a
shared class gets all its devices. inotify also watches the parent directories, because udev
removes /dev/serial with its last device.

If the agent's user opens a device of the setting through a group such as dialout, a container loses
that group with `fsGroup` or `supplementalGroups`, or when its program changes its user.
"""

from __future__ import annotations

import glob
import logging
import os
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING

import trio

from edgek.api.grant import DEVICE, Grant, device_patterns
from edgek.api.kinds.node import NodeDevice
from edgek.api.quantity import Quantity, Resources
from edgek.errors import Unavailable
from edgek.host.facts import device_nodes as nodes
from edgek.host.facts.grants import Grants
from edgek.util.inotify import (
    IN_ATTRIB,
    IN_CLOSE_WRITE,
    IN_CREATE,
    IN_DELETE,
    IN_MOVED_FROM,
    IN_MOVED_TO,
    Inotify,
)

if TYPE_CHECKING:
    from edgek.host.facts.cdi import Specs

log = logging.getLogger(__name__)

SHARES = 100  # how many containers can have a shared class at once
CDI = ("/run/cdi", "/etc/cdi")  # where Podman reads specs; the first wins


class Devices:
    """This host's devices and the containers that hold them. `said` are the setting's lines."""

    def __init__(self, said: Iterable[str] = (), grants: Grants | None = None) -> None:
        self._patterns: dict[str, str] = dict(parse(line) for line in said)
        self._grants = grants
        self._present: dict[str, tuple[str, ...]] = {}  # class -> real paths
        self._shared: set[str] = set()
        self._held: dict[tuple[str, str], tuple[str, ...]] = {}  # (pod uid, container) -> paths
        self._loose: set[tuple[str, str]] = set()  # Their paths are only a preference.
        self.attached: tuple[NodeDevice, ...] = ()
        self.specs: Specs | None = None  # Only a host with a CDI spec loads their reader.
        self.of_specs: dict[str, tuple[str, ...]] = {}  # kind -> qualified names
        self.wake_pods: Callable[[], None] = lambda: None
        self.look()

    @property
    def counts(self) -> Resources:
        """Count the devices of each class for a Node's capacity. An empty class counts 0."""
        return {
            name: Quantity.parse(str(SHARES if found and name in self._shared else len(found)))
            for name, found in self._present.items()
        }

    def look(self) -> bool:
        """List the attached devices again. Return whether they have changed."""
        before = self.counts, self.attached
        found = {name: _usable(pattern) for name, pattern in self._patterns.items()}
        for grant in self.granted():
            matched = (p for pattern in device_patterns(grant) for p in nodes.matches(pattern))
            found.setdefault(grant.name, []).extend(filter(has_twin, matched))
        self._shared = {grant.name for grant in self.granted() if grant.options.get("shared")}
        self._present = {
            name: tuple(dict.fromkeys(map(os.path.realpath, paths)))
            for name, paths in found.items()
        }
        named = nodes.with_names([path for paths in found.values() for path in paths])
        self.attached = tuple(self._described(*each) for each in sorted(named.items()))
        self._read_specs()
        for kind, names in self.of_specs.items():
            if kind not in found or kind in self._shared:
                self._present[kind] = (*self._present.get(kind, ()), *names) if names else ()
                self.attached += tuple(NodeDevice(path=name, classes=(kind,)) for name in names)
        return (self.counts, self.attached) != before

    def _read_specs(self) -> None:
        files = [f for at in CDI for end in ("json", "yaml") for f in glob.glob(f"{at}/*.{end}")]
        if files and self.specs is None:
            from edgek.host.facts.cdi import Specs

            self.specs = Specs()
        if self.specs is not None:
            self.specs.read(files)
            self.of_specs = self.specs.present()

    def _described(self, path: str, links: Sequence[str]) -> NodeDevice:
        granted = has_twin(path)
        return NodeDevice(
            path=path,
            links=tuple(link for link in links if not granted or has_twin(link)),
            classes=tuple(name for name, paths in self._present.items() if path in paths),
            granted=granted,
            **{key: text for key, text in nodes.identity(path).items() if text},
        )

    def granted(self) -> tuple[Grant, ...]:
        return self._grants.of(DEVICE) if self._grants is not None else ()

    async def run(
        self,
        changed: Callable[[], None],
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Follow what is plugged in and out until cancelled; `changed` is called after each."""

        def follow() -> None:
            _watch(inotify, CDI, IN_CLOSE_WRITE | IN_MOVED_FROM)
            self._read_specs()  # They name folders to watch.
            _watch(inotify, self._folders())
            if self.look():
                log.info("devices.changed counts=%s", {n: str(c) for n, c in self.counts.items()})
                changed()
            self.wake_pods()  # After a quick replug all looks the same, but their mounts are stale.

        with Inotify() as inotify:
            above = _watch(inotify, map(os.path.dirname, CDI))
            follow()
            if self._grants is not None:
                self._grants.listen(follow)
            task_status.started()
            while True:
                if any(e.wd not in above or e.name == "cdi" for e in await inotify.events()):
                    follow()

    def _folders(self) -> Iterator[str]:
        of_specs = self.specs.nodes() if self.specs is not None else ()
        for pattern in (*self._patterns.values(), *of_specs):
            parts = os.path.dirname(pattern).split("/")
            yield from ("/".join(parts[:end]) for end in range(2, len(parts) + 1))
        if self.granted():
            yield os.path.dirname(nodes.NODES)
            yield from (folder for folder, _, _ in os.walk(nodes.NODES))

    # --- the share-out -----------------------------------------------------------------------

    def free(self, name: str, uid: str = "") -> list[str]:
        """Return the devices of a class that no container holds, other than those of this pod."""
        others = (key for key in self._held.keys() - self._loose if key[0] != uid)
        taken = self.names([path for key in others for path in self._held[key]])
        return [p for p in self._present.get(name, ()) if name in self._shared or p not in taken]

    def lacks(self, name: str, count: int, uid: str = "") -> bool:
        return len(self.free(name, uid)) < (1 if name in self._shared else count)

    def take(self, uid: str, container: str, wanted: Mapping[str, int]) -> tuple[str, ...]:
        """Assign `wanted` (a count by class) to a container, preferring the devices that it had.
        Return all their names. Raises Unavailable, and assigns nothing, if too few are free.

        A device with the same `by-id` name as before comes first."""
        had = self._held.pop((uid, container), ())
        self._loose.discard((uid, container))
        same, near = self.names([path for path in had if "/by-id/" in path]), self.names(had)
        for name, count in wanted.items():
            free = sorted(self.free(name), key=lambda path: (path not in same, path not in near))
            if self.lacks(name, count):
                self._held.pop((uid, container), None)
                raise Unavailable(f"{count} of {name} wanted, {len(free)} are free on this node")
            more = free if name in self._shared else free[:count]
            self.hold(uid, container, self.names([*self.held(uid, container), *more]))
        return self.held(uid, container)

    def names(self, paths: Sequence[str]) -> tuple[str, ...]:
        """Return all names that the devices at these paths have now."""
        every = ((device.path, *device.links) for device in self.attached)
        return tuple(name for names in every if {*names} & {*paths} for name in names)

    def held(self, uid: str, container: str) -> tuple[str, ...]:
        return self._held.get((uid, container), ())

    def hold(self, uid: str, container: str, paths: Iterable[str]) -> None:
        """Record that a container holds these devices, for example because its label says so."""
        if paths := tuple(paths):
            self._held[uid, container] = paths

    def let_go_if_changed(self, uid: str, container: str) -> bool:
        """Free the names of a container that does not run, if they no longer mean the same
        devices. Return whether it must take devices anew."""
        key, held = (uid, container), self.held(uid, container)
        if key not in self._loose and {*held} != {*self.names(held)}:
            self._loose.add(key)
            self.wake_pods()
        return key in self._loose

    def release(self, uid: str, container: str | None = None) -> None:
        """Free the devices of a pod that has ended, or of one container that will not restart."""
        for key in [key for key in self._held if key[0] == uid and container in (None, key[1])]:
            del self._held[key]
            self._loose.discard(key)
            self.wake_pods()


def has_twin(path: str) -> bool:
    return "" != nodes.number(nodes.twin(path)) == nodes.number(path)


def parse(line: str) -> tuple[str, str]:
    """Split a line of the setting into its class and its pattern. Raises ValueError."""
    name, equals, pattern = line.partition("=")
    if not equals or "/" not in name or not pattern.startswith("/dev/"):
        raise ValueError(f"expected example.com/name=/dev/PATTERN, got {line!r}")
    return name, pattern


def _watch(inotify: Inotify, folders: Iterable[str], also: int = 0) -> set[int]:
    """Watch the folders that exist, and return the watches. A folder never gets a second one."""
    watches = set()
    for folder in folders:
        with suppress(FileNotFoundError, NotADirectoryError, PermissionError):
            watches.add(inotify.add(folder, IN_CREATE | IN_DELETE | IN_ATTRIB | IN_MOVED_TO | also))
    return watches


def _usable(pattern: str) -> list[str]:
    found = []
    for path in nodes.matches(pattern):
        if has_twin(path) or _may_open(path):
            found.append(path)
        else:
            log.warning("devices.not_ours path=%s hint=grant it with `edgek host device`", path)
    return found


def _may_open(path: str) -> bool:
    """Under the unit's DevicePolicy, access(2) refuses the agent what its containers may open."""
    with suppress(OSError):
        found = os.stat(path)
        in_group = found.st_gid in (os.getegid(), *os.getgroups())
        mode = found.st_mode >> (6 if found.st_uid == os.geteuid() else 3 if in_group else 0)
        return mode & 0o6 == 0o6 or os.access(path, os.R_OK | os.W_OK)
    return False
