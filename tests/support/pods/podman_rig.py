"""A node's pods over a fake runtime: store, cache and worker in one nursery, and ways to look."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from math import inf
from pathlib import Path
from typing import Any

import trio
from attrs import frozen

from edgek.api.codec import structure, structure_lenient, unstructure
from edgek.api.container import Container, LifecycleHandler
from edgek.api.machinery.dualstack import pair
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod, PodStatus
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Allocate, Bind, Create, Delete
from edgek.config import Config
from edgek.host.facts.devices import Devices
from edgek.host.facts.grants import Grants
from edgek.host.facts.health import HealthRegistry
from edgek.host.facts.pressure import Left
from edgek.host.runtime.exec.overrides import NONE, Overrides
from edgek.host.runtime.model import Image
from edgek.pods import manager as worker
from edgek.pods.dependencies import LeaseRequest, Probing
from edgek.pods.interface import Pods
from edgek.pods.reporting.stale_status import correct_stale_statuses
from tests.fakes.podman import FakeRuntime
from tests.fakes.store import MemoryStore

NODE = "attic"
IMAGE = "localhost/busybox:1"


class FakeNetwork:
    """Remembers who is attached."""

    def __init__(self) -> None:
        self.tunnelled = False
        self.looks = 0  # for a tunnel
        self.route_watches: set[trio.Event] = set()
        self.pods: dict[str, tuple[int, str]] = {}
        self.ipv6_prefix = "fd00::/96"
        self.refuse: Exception | None = None

    def addresses(self, address: str) -> tuple[str, ...]:
        return pair(self.ipv6_prefix, address)

    async def attach(self, uid: str, pid: int, address: str, file=None) -> None:
        await trio.lowlevel.checkpoint()
        if self.refuse is not None:
            raise self.refuse
        self.pods[uid] = (pid, address)

    async def is_tunnelled(self, pid: int, to: str = "") -> bool:
        await trio.lowlevel.checkpoint()
        self.looks += 1
        return self.tunnelled and not to

    def change_routes(self, *, tunnelled: bool) -> None:
        self.tunnelled = tunnelled
        for changed in self.route_watches:
            changed.set()

    @asynccontextmanager
    async def watch_routes(self, pid: int):
        self.route_watches.add(changed := trio.Event())
        try:
            yield changed.wait
        finally:
            self.route_watches.remove(changed)

    async def route_past_tunnel(self, pid: int, networks) -> None:
        await trio.lowlevel.checkpoint()

    async def detach(self, uid: str) -> None:
        await trio.lowlevel.checkpoint()
        self.pods.pop(uid, None)

    def attached(self) -> dict[str, str]:
        return {uid: address for uid, (_, address) in self.pods.items()}


class FakeReach:
    """A dataplane that sends to the addresses in `sends_to`, and says so when told to."""

    def __init__(self) -> None:
        self.sends_to: set[str] = set()
        self.refused: dict[ObjectKey, str] = {}
        self.unguarded: set[str] = set()  # uids whose policies are not in the kernel
        self.ipv4_only: dict[ObjectKey, frozenset[int]] = {}
        self.note_ipv4_only = self.ipv4_only.__setitem__
        self._listeners: list[Callable[[], None]] = []

    def reaches(self, service: ObjectKey, address: str) -> bool:
        return address in self.sends_to

    def guards(self, uid: str, address: str) -> bool:
        return uid not in self.unguarded

    def listen(self, moved: Callable[[], None]) -> None:
        self._listeners.append(moved)

    def move(self, *sends_to: str) -> None:
        self.sends_to = set(sends_to)
        for moved in self._listeners:
            moved()


class FakeLeases:
    """Grants what the test says, and remembers what was wanted."""

    def __init__(self) -> None:
        self.wanted: dict[str, LeaseRequest] = {}
        self.history: list[LeaseRequest] = []
        self.tokens: dict[str, int] = {}  # identity -> token of a lease that is held
        self.is_adopted: list[dict[str, LeaseRequest]] = []  # what was wanted each time
        self._listeners: list[Callable[[], None]] = []

    def want(self, pod: LeaseRequest) -> None:
        if self.wanted.get(pod.uid) != pod:
            self.wanted[pod.uid] = pod
            self.history.append(pod)

    def drop(self, uid: str) -> None:
        self.wanted.pop(uid, None)

    def adopted(self) -> None:
        self.is_adopted.append(dict(self.wanted))

    def token(self, uid: str) -> int | None:
        pod = self.wanted.get(uid)
        return self.tokens.get(pod.identity) if pod is not None and pod.groups else None

    def explain(self, uid: str) -> str:
        return "granted by 1 of 3 voters"

    def listen(self, changed: Callable[[], None]) -> None:
        self._listeners.append(changed)

    def grant(self, identity: str, token: int | None) -> None:
        """None: it is lost."""
        if token is None:
            self.tokens.pop(identity, None)
        else:
            self.tokens[identity] = token
        for changed in self._listeners:
            changed()


@frozen
class Done:
    """As `edgek.host.runtime.exec.nsexec.Completed`."""

    output: bytes
    exit_code: int = 0


class FakeRoot:
    """Says that it has done what it was asked to do on volumes, or `refuse`s; and remembers it."""

    def __init__(self) -> None:
        self.asked: list[dict[str, Any]] = []
        self.refuse = ""
        self.sizes: dict[str, int] = {}  # part of a path -> what `du` says of it

    async def run_in_mntns(self, pid: int, argv: list[str], *, stdin: bytes, **limits: Any) -> Done:
        await trio.lowlevel.checkpoint()
        if "du" in argv:
            places = argv[argv.index("--") + 1 :]
            sizes = {p: sum(n for part, n in self.sizes.items() if part in p) for p in places}
            return Done("".join(f"{size}\t{place}\n" for place, size in sizes.items()).encode())
        asked = json.loads(stdin)
        self.asked += asked
        if self.refuse:
            answers = [{"errno": 18, "error": self.refuse} for _ in asked]
        else:
            answers = [{"ok": None} for _ in asked]
        return Done(json.dumps(answers).encode())

    async def run_in_userns(self, pid: int, argv: list[str], *, timeout_s: float) -> None:
        await trio.lowlevel.checkpoint()


class FakeHooks:
    """Runs no hook: says what the test put in `answers`, once `gate` is open."""

    def __init__(self) -> None:
        self.answers: dict[str, str] = {}  # first word of the command -> why it failed
        self.calls: list[tuple[float, str, str, float]] = []  # (moment, container, word, time-out)
        self.overrides: list[Overrides] = []
        self.gate = trio.Event()
        self.gate.set()

    async def run(
        self,
        handler: LifecycleHandler,
        container: Container,
        pid: int,
        address: str,
        timeout_s: float = inf,
        overrides: Overrides = NONE,
    ) -> str:
        assert handler.exec is not None
        word = handler.exec.command[0]
        self.calls.append((trio.current_time(), container.name, word, timeout_s))
        self.overrides.append(overrides)
        with trio.move_on_after(timeout_s):
            await self.gate.wait()
        return self.answers.get(word, "")


def pod_document(name: str, **spec: Any) -> dict[str, Any]:
    """A Pod of one container "main"; keywords go into spec, `container={...}` into "main"."""
    container = {"name": "main", "image": IMAGE, "imagePullPolicy": "IfNotPresent"}
    container |= spec.pop("container", {})
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {"containers": [container], "restartPolicy": "Always", **spec},
    }


def make_pod(name: str = "web", **spec: Any) -> Pod:
    """The same as a typed object, with a uid, for pure tests."""
    document = pod_document(name, **spec)
    document["metadata"]["uid"] = f"uid-of-{name}-0000"
    pod = structure(document)
    assert isinstance(pod, Pod)
    return pod


def key(name: str) -> ObjectKey:
    return ObjectKey("Pod", "default", name)


class Rig:
    """One agent's worth of pods. `start` may be called again after `stop`: another agent."""

    def __init__(self, state: Path, **settings: Any) -> None:
        self.config = Config(
            node_name=NODE, state_dir=state / "state", run_dir=state / "run",
            podman_socket=state / "podman.sock", **settings,
        )  # fmt: skip
        (state / "libpod" / "tmp").mkdir(parents=True, exist_ok=True)
        (state / "libpod" / "tmp" / "pause.pid").write_text("7")
        self.root = FakeRoot()
        self.store = MemoryStore(self.config)
        self.runtime = FakeRuntime({IMAGE: Image("sha256:busybox")})
        self.network = FakeNetwork()
        self.reach = FakeReach()
        self.leases: FakeLeases | None = FakeLeases()
        self.hooks = FakeHooks()
        self.probing: Probing | None = None
        self.board = HealthRegistry()
        self.left: Callable[[], Left] | None = None  # what memory and processes are left
        self.cache = Cache()
        self.cluster = ""
        self.pods: Pods
        self._scope = trio.CancelScope()
        node = {"apiVersion": "v1", "kind": "Node", "metadata": {"name": NODE}}
        self.store.commit_now(
            [
                Create(ObjectKey("Node", "", NODE), node),
                Allocate(ObjectKey("Node", "", NODE), {"spec.podCIDR": "10.42.0.0/24"}),
            ]
        )

    async def start(self, nursery: trio.Nursery) -> None:
        self.cache, self.grants = Cache(), Grants(self.config)
        self._scope = trio.CancelScope()
        await nursery.start(self._run)

    async def _run(self, *, task_status: trio.TaskStatus[None]) -> None:
        with self._scope:
            async with trio.open_nursery() as inner:
                await inner.start(self.cache.run, self.store)
                plugged = self.network.attached()
                await correct_stale_statuses(
                    self.cache.snapshot, self.store, NODE, lambda uid: uid in plugged
                )
                self.pods = await inner.start(self._worker)
                task_status.started()

    async def _worker(self, *, task_status: trio.TaskStatus[Pods]) -> None:
        parts = worker.Parts(
            network=self.network,
            probing=self.probing,
            cluster=self.cluster,
            health_registry=self.board,
            host_ip=lambda: "192.0.2.1",
            helper=self.root,
            routing=self.reach,
            leases=self.leases,
            hooks=self.hooks,
            left=self.left,
            grants=self.grants,
            devices=Devices(self.config.devices),
        )
        await worker.run(
            self.config,
            self.store,
            self.cache,
            parts,
            runtime=self.runtime,
            task_status=task_status,
        )

    def stop(self) -> None:
        self._scope.cancel()

    # --- the user ----------------------------------------------------------------------------

    def create(self, document: Mapping[str, Any]) -> str:
        """Create and bind a pod here. Its uid."""
        name = document["metadata"]["name"]
        written = self.store.commit_now([Create(key(name), document), Bind(key(name), NODE)])
        return str(written[-1].doc["metadata"]["uid"])

    def delete(self, name: str, grace_s: int = 30) -> None:
        self.store.commit_now([Delete(key(name), grace_s=grace_s)])

    def pod(self, name: str) -> Pod | None:
        document = self.store.get(key(name))
        if document is None:
            return None
        pod = structure_lenient(document)
        assert isinstance(pod, Pod)
        return pod

    def status(self, name: str) -> PodStatus:
        pod = self.pod(name)
        assert pod is not None
        return pod.status

    def events(self, reason: str) -> list[str]:
        found = [d for d in self.store.list("Event").docs if d["reason"] == reason]
        return [d["message"] for d in found]

    async def until(self, condition: Callable[[], bool]) -> None:
        """Wait for the world to be so. No deadline of its own: under a virtual clock a deadline
        would come at once while a thread works; pytest's time-out ends what never comes."""
        with self.store.watch() as watcher:
            while not condition():
                await _any_of(watcher.batch, partial_sleep)

    async def until_phase(self, name: str, phase: str) -> None:
        await self.until(lambda: self.pod(name) is not None and self.status(name).phase == phase)


async def partial_sleep() -> None:
    await trio.sleep(0.05)  # a condition may be about the fake, which nobody can watch


async def _any_of(*waits: Callable[[], Any]) -> None:
    async with trio.open_nursery() as nursery:

        async def one(wait: Callable[[], Any]) -> None:
            await wait()
            nursery.cancel_scope.cancel()

        for wait in waits:
            nursery.start_soon(one, wait)


@asynccontextmanager
async def running_rig(
    state: Path, probing: Probing | None = None, **settings: Any
) -> AsyncIterator[Rig]:
    rig = Rig(state, **settings)
    rig.probing = probing
    async with trio.open_nursery() as nursery:
        await rig.start(nursery)
        yield rig
        nursery.cancel_scope.cancel()


def as_document(pod: Pod) -> dict[str, Any]:
    return unstructure(pod)
