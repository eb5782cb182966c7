"""Adds light pods to Podman's client: pods without an infra container.

Podman knows only the containers of such a pod, which join its `Namespaces` by path. To callers it
looks like any other pod: it has an id, is started and stopped, and is listed with an entry for its
infra container, whose pid is 0.

The pod's labels are on each of its containers, and in a file in its folder. So a later agent finds
a pod that has no container yet, and one whose folder a boot has removed. The previous release
cannot see a light pod, so the caller says when one may be made.
"""

from __future__ import annotations

import itertools
import json
import os
import re
import secrets
import shutil
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import trio

from edgek.config import Config
from edgek.errors import RuntimeFailed
from edgek.host.mounts.cleanup import pause_pid
from edgek.host.runtime.exec.nsexec import Zygote
from edgek.host.runtime.interface import Created, Exit, Listed, PodNamespace
from edgek.host.runtime.model import Phase
from edgek.host.runtime.podman import oom
from edgek.host.runtime.podman import payload as payloads
from edgek.host.runtime.podman.cleanups import Cleanups
from edgek.host.runtime.podman.client import Client
from edgek.host.runtime.podman.exits import wait_process
from edgek.host.runtime.podman.namespaces import Namespaces, seen_by
from edgek.util import atomic
from edgek.util.classes import define, evolve, field

SANDBOX = payloads.LABEL + "sandbox"  # the id of the container's light pod
HOSTNAME = payloads.LABEL + "hostname"
NETWORK = payloads.LABEL + "network"  # "host", or "none" for one of its own
SLICE = payloads.LABEL + "slice"  # systemd's parent of its containers' cgroups, if any
_POD_LABELS = (
    payloads.CLUSTER,
    payloads.NAMESPACE,
    payloads.POD,
    payloads.UID,
    payloads.FINISHES,
    SANDBOX,
    HOSTNAME,
    NETWORK,
    SLICE,
)
_RECORD = "labels.json"
_KILLED_EXIT = 137


@define(eq=False)
class _LightPod:
    labels: Mapping[str, str]
    namespaces: Namespaces
    pids: dict[str, int] = field(factory=dict)  # by container id; 0 unless it runs
    stopped: trio.Event = field(factory=trio.Event)  # It ends once no container runs.
    may_have_unknown: bool = False  # A creation has failed, but may have made its container.

    @property
    def running_pid(self) -> int:
        return next(filter(_is_running, self.pids.values()), 0)

    @property
    def needs_slice(self) -> bool:
        has_ended = self.stopped.is_set() and not any(self.pids.values())
        return not (has_ended and payloads.FINISHES in self.labels)


class LightClient(Client):
    def __init__(self, config: Config, helper: Zygote) -> None:
        super().__init__(config)
        self._config = config
        self._helper = helper
        self._folder = config.run_dir / "sandboxes"
        self._cleanups = Cleanups(config, helper, self.states_of)
        self._exits.on_exit = self._cleanups.exited
        self._pods: dict[str, _LightPod] = {}  # by id
        self._pod_of: dict[str, _LightPod] = {}  # by container id
        for record in self._folder.glob(f"*/{_RECORD}"):
            with suppress(OSError, ValueError):  # Its containers have the same labels.
                self._note_pod(json.loads(record.read_bytes()))

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        async with trio.open_nursery() as nursery:
            await nursery.start(self._cleanups.run)
            await super().run(task_status=task_status)

    # --- pods --------------------------------------------------------------------------------

    async def create_pod(self, payload: Mapping[str, Any], *, light: bool = False) -> Created:
        if not light:
            return await super().create_pod(payload)
        makes_cgroups = (await self.known_info()).makes_cgroups
        id = secrets.token_hex(32)
        labels = payload["labels"] | {
            SANDBOX: id,
            HOSTNAME: payload["hostname"],
            NETWORK: payload["netns"]["nsmode"],
            SLICE: self._free_slice() if makes_cgroups else "",
        }
        pod = self._note_pod(labels)
        try:
            self._record(pod)
        except OSError:
            self._forget_pod(pod)
            raise
        return Created(id, id)

    def _free_slice(self) -> str:
        """Each pod needs a cgroup of its own, for its share of the processor and its count of OOM
        kills. systemd makes a slice when it is first named, and keeps it, so they are reused."""
        taken = {pod.labels[SLICE] for pod in self._pods.values() if pod.needs_slice}
        names = (f"user-edgek_pod_{number}.slice" for number in itertools.count())
        return next(name for name in names if name not in taken)

    async def _start_pod(self, pod: _LightPod) -> None:
        if pod.running_pid:
            return
        if not self._pause_that_has(pod):
            pause = await self._live_pause()
            self._record(pod)
            await pod.namespaces.mount(self._helper, pause, loopback=not self._config.network)
        if pod.stopped.is_set():
            pod.stopped = trio.Event()

    async def _live_pause(self) -> int:
        """After a restart of the user's manager, only a call to Podman makes a pause process."""
        if not _is_running(pause_pid(self._config) or 0):
            await self.info()
        pause = pause_pid(self._config) or 0
        if not _is_running(pause):
            raise RuntimeFailed("make the pod's namespaces: Podman has no pause process")
        return pause

    def network_of(self, infra_id: str, pid: int) -> PodNamespace:
        pod = self._pods.get(infra_id)
        if pod is None:
            return super().network_of(infra_id, pid)
        if pause := self._pause_that_has(pod):
            return PodNamespace(pause, seen_by(pause, pod.namespaces.network))
        return PodNamespace(pod.running_pid)

    def cgroup_of(self, id: str, pid: int) -> Path | None:
        pod = self._pods.get(id)
        if pod is None:
            return super().cgroup_of(id, pid)
        manager = oom.cgroup_of(pause_pid(self._config) or 0, f"user@{os.getuid()}.service")
        if manager is None or not pod.labels[SLICE]:
            return None
        return manager / "user.slice" / pod.labels[SLICE]

    def end_with_containers(self, id: str, pid: int) -> int:
        pod = self._pods.get(id)
        if pod is None:
            return super().end_with_containers(id, pid)
        pid = pod.running_pid
        if pid and not pod.namespaces.is_linked():
            pod.namespaces.link_network(pid)
            pod.stopped.set()
        return pid

    def _renew_link(self, pod: _LightPod) -> None:
        """The process that the link names may have exited, and its pid may be another's by now."""
        if not pod.namespaces.is_linked():
            return
        if pid := pod.running_pid:
            pod.namespaces.link_network(pid)
        else:
            self._stop_pod(pod)

    async def stop_pod(self, infra_id: str, pid: int) -> None:
        if pod := self._pods.get(infra_id):
            self._stop_pod(pod)
        else:
            await super().stop_pod(infra_id, pid)

    def _stop_pod(self, pod: _LightPod) -> None:
        pod.namespaces.unmount()
        pod.stopped.set()

    async def remove_pod(self, id: str) -> None:
        pod = self._pods.get(id)
        if pod is None:
            await super().remove_pod(id)
            return
        if pod.may_have_unknown:
            await self.list(pod.labels[payloads.UID])
        for container in tuple(pod.pids):
            await self.remove_container(container, with_dependents=True)
        self._stop_pod(pod)
        self._forget_pod(pod)

    async def _wait_pod_end(self, pod: _LightPod) -> Exit:
        """A pod ends with Podman's mount namespace, but not before one of its containers does."""

        async def wait_unmounted() -> None:
            while pause := self._pause_that_has(pod):
                await wait_process(pause)
                await wait_process(pod.running_pid)
            nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(wait_unmounted)
            await pod.stopped.wait()
            nursery.cancel_scope.cancel()
        exited = {0}
        while pid := next(iter({*pod.pids.values()} - exited), 0):
            await wait_process(pid)
            exited.add(pid)
            if not pod.namespaces.is_linked():
                break  # No container could start again.
        return Exit(_KILLED_EXIT, time.time())

    def _pause_that_has(self, pod: _LightPod) -> int:
        """Return the pid of Podman's pause process if the pod's namespaces are mounted, or 0."""
        pause = pause_pid(self._config) or 0
        return pause if pod.namespaces.is_mounted(pause) else 0

    def _note_pod(self, labels: Mapping[str, str]) -> _LightPod:
        id = labels[SANDBOX]
        if id not in self._pods:
            own = {name: labels[name] for name in _POD_LABELS if name in labels}
            namespaces = Namespaces(self._folder / id, has_network=labels[NETWORK] != "host")
            self._pods[id] = _LightPod(own, namespaces)
        return self._pods[id]

    def _record(self, pod: _LightPod) -> None:
        self._folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        pod.namespaces.make_places()
        atomic.write(pod.namespaces.folder / _RECORD, json.dumps(pod.labels).encode(), synced=False)

    def _forget_pod(self, pod: _LightPod) -> None:
        with suppress(FileNotFoundError):
            shutil.rmtree(pod.namespaces.folder)
        self._pods.pop(pod.labels[SANDBOX], None)

    # --- containers --------------------------------------------------------------------------

    async def create_container(self, payload: Mapping[str, Any]) -> str:
        pod = self._pods.get(payload["pod"])
        if pod is None:
            return await super().create_container(payload)
        self._renew_link(pod)
        pod.namespaces.make_places()  # A boot has removed them.
        try:
            id = await super().create_container(_joining(pod, payload))
        except BaseException:
            pod.may_have_unknown = True
            raise
        self._note_container(pod, id, 0)
        return id

    async def init(self, id: str) -> int:
        await self._prepare_start(id)
        return await super().init(id)

    async def start(self, id: str) -> int:
        if pod := self._pods.get(id):
            await self._start_pod(pod)
            return 0
        await self._prepare_start(id)
        pid = await super().start(id)
        if pod := self._pod_of.get(id):
            pod.pids[id] = pid
        return pid

    async def _prepare_start(self, id: str) -> None:
        if pod := self._pod_of.get(id):
            await self._cleanups.take_over(id)
            self._renew_link(pod)

    async def wait_exit(self, id: str, pid: int) -> Exit:
        if pod := self._pods.get(id):
            return await self._wait_pod_end(pod)
        exit = await super().wait_exit(id, pid)
        if pod := self._pod_of.get(id):
            pod.pids[id] = 0
            self._cleanups.exited(id)
        return exit

    async def remove_container(self, id: str, *, with_dependents: bool = False) -> None:
        async with self._cleanups.removing(id):
            await super().remove_container(id, with_dependents=with_dependents)
        if pod := self._pod_of.pop(id, None):
            del pod.pids[id]

    async def record_exits(self) -> None:
        await self._cleanups.record_exits()

    def _note_container(self, pod: _LightPod, id: str, pid: int) -> None:
        pod.pids[id] = pid
        self._pod_of[id] = pod

    # --- listing -----------------------------------------------------------------------------

    async def list(self, uid: str = "") -> tuple[Listed, ...]:
        known = set(self._pod_of)
        containers = [self._placed(c, known) for c in await super().list(uid)]
        started_at: dict[str, float] = {}
        for c in containers:
            started_at[c.sandbox] = max(c.started_at, started_at.get(c.sandbox, 0.0))
        infra = [
            self._listed(pod, started_at.get(id, 0.0))
            for id, pod in self._pods.items()
            if uid in ("", pod.labels[payloads.UID])
        ]
        return (*containers, *infra)

    def _placed(self, c: Listed, known: set[str]) -> Listed:
        """Give a container its light pod, if it has one. Of a container that was `known` before
        the listing, this client may since have seen the start, the exit or the removal."""
        if not _names_a_pod(c.labels):
            return c
        if c.id not in known and c.id not in self._pod_of:
            self._note_container(self._note_pod(c.labels), c.id, c.pid)
        elif c.id in self._pod_of and _is_running(c.pid):
            self._pod_of[c.id].pids[c.id] = c.pid  # The reply to its start was lost.
        return evolve(c, sandbox=c.labels[SANDBOX])

    def _listed(self, pod: _LightPod, started_at: float) -> Listed:
        """As Podman does after a boot, call a pod "created" whose namespaces are gone."""
        is_mounted = bool(self._pause_that_has(pod))
        if started_at and not is_mounted:
            pod.stopped.set()
        id = pod.labels[SANDBOX]
        return Listed(
            id=id,
            sandbox=id,
            labels=pod.labels,
            infra=True,
            phase=Phase.RUNNING if is_mounted or pod.running_pid else Phase.CREATED,
            pid=0 if is_mounted else pod.running_pid,
            started_at=started_at,
        )


def _names_a_pod(labels: Mapping[str, str]) -> bool:
    """Anybody can give a container labels, and the id becomes a path."""
    is_id = re.fullmatch("[0-9a-f]{64}", labels.get(SANDBOX, "")) is not None
    return is_id and {HOSTNAME, NETWORK, SLICE} <= labels.keys()


def _is_running(pid: int) -> bool:
    """A process that has exited has no namespaces, even before it is reaped."""
    return os.path.exists(f"/proc/{pid}/ns/net")


def _joining(pod: _LightPod, payload: Mapping[str, Any]) -> dict[str, Any]:
    """Return the request for a container of a light pod, given that for one of Podman's pods."""
    namespaces = pod.namespaces
    body = {key: value for key, value in payload.items() if key != "pod"}
    body["labels"] = payload["labels"] | pod.labels
    body["hostname"] = pod.labels[HOSTNAME]
    body["ipcns"] = {"nsmode": "path", "value": str(namespaces.ipc)}
    if namespaces.has_network:
        body["netns"] = {"nsmode": "path", "value": str(namespaces.network)}
    else:
        body["netns"] = {"nsmode": "host"}
    if pod.labels[SLICE]:
        body["cgroup_parent"] = pod.labels[SLICE]
    mounts: Sequence[Mapping[str, Any]] = payload.get("mounts", ())
    if all(mount["destination"].rstrip("/") != payloads.SHM for mount in mounts):
        body["mounts"] = [*mounts, payloads.shm_mount(namespaces.shm)]
    return body
