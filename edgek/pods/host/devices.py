"""Gives a pod's containers their devices, and follows whether they still have them.

A mounted node goes stale when its device is pulled, even if the device returns under the same name.
So such a container is stopped, which does not count as a crash, and is created again once a device
is there. A mounted folder follows the devices in it by itself.

A container that sees all of the host's devices gets those that are granted when it is created. It
is never stopped for one of them, because nothing tells which of them it uses.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import chain
from pathlib import Path

from attrs import define, evolve, field

from edgek.api.container import Container
from edgek.api.kinds.pod import DEVICES_ACCESSIBLE, DEVICES_ATTACHED, DEVICES_CURRENT
from edgek.api.meta import Condition, get_condition
from edgek.api.pod import Pod
from edgek.api.podspec.devices import (
    REFUSED,
    ClosedDevices,
    classes,
    closed_by_container,
    host_paths,
    is_device,
    views_of_dev,
)
from edgek.host.facts import device_nodes as nodes
from edgek.host.facts.devices import Devices, has_twin
from edgek.host.mounts.model import Mount
from edgek.host.runtime.ids import Ids
from edgek.host.runtime.model import ObservedContainer, Phase, WaitingReason
from edgek.host.runtime.podman.security_context import User
from edgek.pods.host import hostpath_advice
from edgek.pods.plan import should_restart
from edgek.pods.state import PodState

PROC = Path("/proc")
RECHECK_S = 10.0  # Nothing announces a device that has neither a grant nor a class.


@define
class DeviceWatch:
    """`look` sets the other fields, from what is there now."""

    _state: PodState
    _devices: Devices
    stale: Mapping[str, str] = field(factory=dict)  # running container -> why it must stop
    blocked: Mapping[str, WaitingReason] = field(factory=dict)  # by target
    message: str = ""  # what its containers lack
    late: Condition | None = None  # the granted devices that a view of /dev lacks
    _granted: set[str] = field(factory=set)  # the hostPaths that were mounted from twins

    def look(self) -> bool:
        """Return whether the message has changed."""
        before = self.message
        state, stale, blocked, lacks = self._state, {}, {}, []
        pod, policy = state.pod, state.pod.spec.restart_policy or "Always"
        using = [c for c in pod.spec.every_container if classes(c) or host_paths(pod.spec, c)]
        for spec in using if using and not state.is_ending() else ():
            c = state.observed.newest(spec.name)
            if c is not None and c.phase is Phase.RUNNING:
                if why := self._why_stale(spec, c):
                    stale[spec.name] = why
                    lacks.append(why)
            elif c is None or c.phase is Phase.CREATED or should_restart(policy, c.kind, c):
                self._devices.let_go_if_changed(state.uid, spec.name)
                for target, what in self._missing(spec):
                    lacks.append(f"container {spec.name} waits for {what}")
                    blocked[target] = WaitingReason("WaitingForDevice", lacks[-1])
        self.stale, self.blocked, self.message = stale, blocked, "; ".join(dict.fromkeys(lacks))
        late = "; ".join(filter(None, map(self._why_late, pod.spec.every_container)))
        old = Condition(type=DEVICES_CURRENT, status="False", reason="StartedEarlier", message=late)
        self.late = old if late else None
        return self.message != before

    def condition(self) -> Condition | None:
        lacks = Condition(type=DEVICES_ATTACHED, status="False", reason="DeviceMissing")
        return evolve(lacks, message=self.message) if self.message else None

    def _missing(self, spec: Container) -> Iterator[tuple[str, str]]:
        """Yield the targets that must wait, and for what."""
        target, uid = f"container {spec.name}", self._state.uid
        for name, count in classes(spec).items():
            if self._devices.lacks(name, count, uid):
                free = len(self._devices.free(name, uid))
                yield target, f"a device: {count} of {name} wanted, {free} are free on this node"
        for path in host_paths(self._state.pod.spec, spec):
            # A device that returns is there a moment before its twin.
            if not os.path.exists(path) or (path in self._granted and not self._twin(path)):
                for each in (target, "prepare") if self._state.prepared is None else (target,):
                    yield each, f"the device {path}, which is not attached or not granted"

    def _why_stale(self, spec: Container, c: ObservedContainer) -> str:
        state, mounts = self._state, _mount_table(c)
        held, mounted = self._devices.held(state.uid, c.name), host_paths(state.pod.spec, spec)
        for path in (*held, *mounted):
            # The kernel marks a mount whose source was removed. A twin's path ends as its device's.
            source = path if path in held else nodes.twin(path)
            if f"{_in_table(source)}//deleted " in mounts:
                self._granted.add(path)  # An agent that has restarted learns it only here.
                return f"container {c.name} lost the device {path}"
        closed = get_condition(state.pod.status.conditions, DEVICES_ACCESSIBLE)
        known = {**closed_by_container(closed), **state.closed_devices}.get(c.name)
        for path in (*held, *mounted):
            if known and path in known.grantable and self._twin(path):
                return f"container {c.name} starts again to get the device {path}"
        return ""

    def _why_late(self, spec: Container) -> str:
        c, wanted = self._state.running(spec.name), self._in_views(spec).values()
        if c is None or not wanted or not (table := _mount_table(c)):
            return ""
        # Podman also gives a privileged container the twins under their own names.
        rows = (line.split(" ") for line in table.split("\n")[:-1])
        have = tuple(row[3] for row in rows if not row[4].startswith(f"{nodes.NODES}/"))
        ends = {path: _in_table(nodes.twin(path)) for path in wanted}
        late = [path for path, end in ends.items() if not any(s.endswith(end) for s in have)]
        return f"container {c.name} started before it could get {', '.join(late)}" if late else ""

    def _in_views(self, spec: Container) -> dict[str, str]:
        """Map places in the container's views of /dev to the granted devices that belong there."""
        granted, found = [d for d in self._devices.attached if d.granted], {}
        for view in views_of_dev(self._state.pod.spec, spec) if granted else ():
            own = [Path(os.path.normpath(m.mount_path)) for m in spec.volume_mounts]
            inner = [at for at in own if Path(view) in at.parents]
            # The host's own /dev has the links already, and they lead to the mounted twins.
            has_links = Path(view) in own
            paths = ((d.path,) if has_links else (d.path, *d.links) for d in granted)
            for path in chain.from_iterable(paths):
                place = Path(view, os.path.relpath(path, nodes.DEV))
                if not any(map(place.is_relative_to, inner)):
                    found[str(place)] = path
        return found

    def must_be_created_again(self, name: str) -> bool:
        """Return whether a container that ran before a reboot may have mounts of other devices."""
        spec, devices = self._state.spec(name), self._devices
        sees_all = bool(spec and devices.granted() and views_of_dev(self._state.pod.spec, spec))
        return devices.let_go_if_changed(self._state.uid, name) or sees_all

    def _twin(self, path: str) -> str:
        """Return the twin of a granted device, or of a folder that has one, or else ""."""
        names = (n for d in self._devices.attached if d.granted for n in (d.path, *d.links))
        return nodes.twin(path) if any(f"{n}/".startswith(f"{path}/") for n in names) else ""

    def redirected(self, mount: Mount) -> Mount:
        """Replace the source of a hostPath by its twin."""
        if not mount.host_path or (mount.part is not None and mount.part.expands):
            return mount
        path = os.path.normpath(mount.source / (mount.part.path if mount.part else ""))
        twin = self._twin(path) if is_device(path) else ""
        if twin:
            self._granted.add(path)
        return evolve(mount, source=Path(twin), part=None) if twin else mount

    def mounts(
        self, spec: Container, held: Sequence[str], own: Sequence[Mount]
    ) -> tuple[list[Mount], list[str]]:
        """Return the mounts for a container's devices, and the devices that Podman must add."""
        sources = {place: nodes.twin(path) for place, path in self._in_views(spec).items()}
        plain = []
        for path in held:
            source = self._twin(path) or os.path.realpath(path)
            is_cdi_name = not os.path.isabs(path)
            if is_cdi_name or (source == path and ":" not in path):  # Podman splits it at colons.
                plain.append(path)
            elif not any(Path(path).is_relative_to(m.destination) for m in own):
                sources[path] = source
        return [Mount(at, Path(s), False, host_path=True) for at, s in sources.items()], plain


def _mount_table(c: ObservedContainer) -> str:
    with suppress(OSError):  # It has just ended.
        return (PROC / str(c.pid) / "mountinfo").read_text(errors="replace")
    return ""


def _in_table(path: str) -> str:
    return path.removeprefix(nodes.DEV).replace("\\", r"\134").replace(" ", r"\040")


def closed_devices(
    pod: Pod, container: Container, user: User, ids: Ids, assigned: Sequence[str], devices: Devices
) -> ClosedDevices:
    """Describe each device without a twin that the user cannot open at all, and
    each folder or CDI device with only such nodes. `assigned` has those that Podman adds."""
    # A container with an assigned device keeps the agent's groups, unless it has its own.
    kept = os.getgroups() if assigned and not user.groups else ()
    messages = []
    grantable = {}
    for path in (*assigned, *host_paths(pod.spec, container)):
        with suppress(OSError):
            of_spec = devices.specs.named.get(path) if devices.specs else None
            inside = sorted(of_spec.nodes) if of_spec else nodes.matches(path)
            has_acl = any("system.posix_acl_access" in os.listxattr(each) for each in inside)
            if has_acl or (not of_spec and any(map(has_twin, inside))):
                continue
            found = [os.stat(each) for each in inside]
            rights = [hostpath_advice._allowed(each, user, ids) for each in found]
            rights += [each.st_mode >> 3 for each in found if each.st_gid in kept]
            if found and not any(each & (os.R_OK | os.W_OK) for each in rights):
                owner, mode = f"{found[0].st_uid}:{found[0].st_gid}", stat.S_IMODE(found[0].st_mode)
                facts = f"which belongs to {owner} with mode {mode:o}"
                refusal = "" if of_spec else _refused(inside)
                messages.append(f"{_cannot_open(container, path)} {facts}{refusal}")
                grantable[path] = not refusal
    return ClosedDevices(", and ".join(messages), grantable)


def _refused(paths: Sequence[str]) -> str:
    from edgek.host.install.grants.device import refusals
    from edgek.host.install.system import InstallError

    with suppress(OSError, InstallError):  # The command will then give the reason.
        for path, reason in refusals(paths).items():
            return f"{REFUSED}, because {path} {reason}"
    return ""


def _cannot_open(container: Container, path: str) -> str:
    return f"container {container.name} cannot open the device {path},"
