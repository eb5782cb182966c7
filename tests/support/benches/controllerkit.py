"""A host without a runtime: the real store core, cache and controllers, stepped by hand.

`Bench` commits, lets the controllers run until nothing is due, and moves time. What a node agent
would do to pods is done by the test (`run_pod`, `finish_deletions`, …). Everything is synchronous
and repeats exactly; `log` keeps what controllers wrote, one line per write, for transcripts.
"""

from __future__ import annotations

import math
from collections.abc import Iterable
from pathlib import Path

import attrs
import yaml

from edgek.agent.wiring import registry as wiring
from edgek.agent.wiring.host import Host
from edgek.api.apps import Deployment, EndpointSlice, ReplicaSet
from edgek.api.codec import unstructure_part
from edgek.api.core import Event as CoreEvent
from edgek.api.core import Node, NodeSystemInfo, Service
from edgek.api.decoding.decode import admit
from edgek.api.kinds.node import NodeStorage
from edgek.api.kinds.pod_state import LEASED
from edgek.api.kinds.storageclass import BUILT_IN
from edgek.api.machinery import times
from edgek.api.machinery.dualstack import pair
from edgek.api.meta import Condition, ObjectKey, set_condition
from edgek.api.pod import ContainerState, ContainerStateRunning, ContainerStatus, Pod
from edgek.api.quantity import Quantity
from edgek.api.registry import KINDS
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import (
    Allocate,
    Apply,
    Bind,
    Create,
    Delete,
    PutEvent,
    PutStatus,
    Replace,
    Scale,
    Write,
)
from edgek.config import Config
from edgek.controllers.policies import needs_lease
from edgek.controllers.runtime.events import Recorder
from edgek.controllers.runtime.loop import Loop
from edgek.controllers.runtime.writes import put_status
from edgek.controllers.workloads import deployment
from edgek.errors import EdgekError
from edgek.host.facts.facts import NodeFacts
from edgek.host.facts.health import NETWORK, RUNTIME, STORE, HealthRegistry
from tests.fakes.store import MemoryStore
from tests.support.benches.fake_ca import FakeCa

NODE = "n1"
START = 1_800_000_000.0  # wall time of a new bench
STEPS_MAX = 20_000  # reconciles of one `settle`; more is a livelock


def facts(cpu: str = "4", memory: str = "8Gi", pods: int = 1000) -> NodeFacts:
    amounts = {
        "cpu": Quantity.parse(cpu),
        "memory": Quantity.parse(memory),
        "pods": Quantity.parse(str(pods)),
    }
    info = NodeSystemInfo(architecture="amd64", operating_system="linux")
    return NodeFacts(hostname=NODE, capacity=amounts, allocatable=amounts, info=info)


def config(**changes: object) -> Config:
    return Config(node_name=NODE, state_dir=Path("/nowhere"), **changes)


# Transcripts and seeds depend on which due controller runs first. Others follow these.
ORDER = (
    "deployment", "replicaset", "scheduler", "endpoints", "service", "node", "podgc", "eviction",
    "pressure", "disruption", "ingress", "namespace", "gc",
)  # fmt: skip


def controllers(conf: Config, host: NodeFacts, board: HealthRegistry, **more):
    made = wiring.controllers(Host(conf, host, board, lambda: "192.0.2.1", **more))
    return tuple(sorted(made, key=lambda c: (*ORDER, c.name).index(c.name)))


class Bench:
    def __init__(self, *, conf: Config | None = None, host: NodeFacts | None = None) -> None:
        self.now = START  # wall
        self.mono = 0.0
        self.config = conf or config()
        self.board = HealthRegistry()
        self.log: list[str] = []
        self.store = MemoryStore(clock=lambda: self.now)
        self.recorder = Recorder(NODE)
        self.ca = FakeCa(lambda: self.now)
        self.controllers = controllers(self.config, host or facts(), self.board, perform=self.ca)
        self.boot()
        for part in (RUNTIME, STORE, NETWORK):
            self.board.report(part, ok=True)
        self.settle()
        self._offer_storage()
        self.log.clear()

    def _offer_storage(self) -> None:
        """Report a roomy directory for the built-in storage classes, as the node agent does."""
        node = self.node(self.config.node_name)
        if node is not None:
            disk = {"path": "/var/lib/edgek/volumes", "file_system": "a", "free_bytes": 2**40}
            storage = tuple(NodeStorage(storage_class=name, **disk) for name in BUILT_IN)
            self.commit(*put_status(node, attrs.evolve(node.status, storage=storage)))
            self.settle()

    def boot(self) -> None:
        """A fresh agent over the same store."""
        self.cache = Cache()
        self.snapshot = self.cache.snapshot
        self.snapshot.tombstoned = self.store.tombstoned
        self.snapshot.is_deleted = self.store.is_deleted
        self.watch = self.store.watch(list(self.snapshot.kinds))
        for kind in self.snapshot.kinds:
            listing = self.store.list(kind)
            for doc in listing.docs:
                key = ObjectKey(
                    kind, doc["metadata"].get("namespace") or "", doc["metadata"]["name"]
                )
                self.cache._put(key, doc)
            self.cache._listed[kind] = listing.revision
        self.loops = {c.name: Loop(c, self.snapshot) for c in self.controllers}
        self.cache.observe(self._observe)
        for loop in self.loops.values():
            loop.sync(self.mono)
            if loop.controller.wakes is not None:
                loop.controller.wakes(lambda key, loop=loop: loop.queue.add(key, self.mono))

    def _observe(self, obj, prev) -> None:
        for loop in self.loops.values():
            loop.observe(obj, prev, self.mono)

    # --- the store -------------------------------------------------------------------------

    def commit(self, *writes: Write) -> None:
        self.store.commit_now(writes)
        self.pump()

    def pump(self) -> None:
        events, self.watch._buffer = self.watch._buffer, []
        assert self.watch._error is None
        self.cache.apply(events)

    def apply(self, *texts: str) -> None:
        """Manifests, as a person applies them."""
        for text in texts:
            for doc in yaml.load_all(text, yaml.CSafeLoader):
                meta = doc["metadata"]
                if KINDS.by_name[doc["kind"]].namespaced:
                    meta.setdefault("namespace", "default")
                key = ObjectKey(doc["kind"], meta.get("namespace", ""), meta["name"])
                stated = "replicas" in doc.get("spec", {})
                self.commit(Apply(key, admit(doc, create=True, stated_replicas=stated)))

    def edit(self, cls, name: str, change, namespace: str = "default") -> None:
        """A person's edit: `change(document)` in place."""
        doc = self.doc(cls, name, namespace)
        change(doc)
        self.commit(Replace(ObjectKey(cls.KIND, namespace, name), doc))

    def doc(self, cls, name: str, namespace: str = "default") -> dict:
        import copy

        found = self.store.get(ObjectKey(cls.KIND, namespace, name))
        assert found is not None, f"{cls.KIND} {name} is not there"
        return copy.deepcopy(dict(found))

    def scale(self, name: str, replicas: int, cls=Deployment) -> None:
        self.commit(Scale(ObjectKey(cls.KIND, "default", name), replicas))

    def delete(self, cls, name: str, namespace: str = "default", **how: object) -> None:
        self.commit(Delete(ObjectKey(cls.KIND, namespace, name), **how))

    # --- the controllers -------------------------------------------------------------------

    def step(self, names: Iterable[str] | None = None, pick=None) -> bool:
        """One reconcile of one loop that has a key due; False if none has."""
        loops = [self.loops[n] for n in names] if names is not None else list(self.loops.values())
        due = [loop for loop in loops if loop.queue.next_due(self.mono) == self.mono]
        if not due:
            return False
        loop = pick(due) if pick is not None else due[0]
        key = loop.take(self.mono)
        if key is None:
            return True
        result = loop.reconcile(key, self.now, self.mono)
        if result is not None:
            self._commit(loop, key, result)
        loop.finish(key, self.mono)
        return True

    def _commit(self, loop, key, result) -> None:
        wrote = 0
        if result.writes:
            try:
                written = self.store.commit_now(result.writes)
            except EdgekError as error:
                self.log.append(f"{loop.controller.name}: {key} refused: {error}")
                loop.failed(key, error, self.mono)
                return
            wrote = sum(w.changed for w in written)
            self.log += [f"{loop.controller.name}: {describe(w)}" for w in result.writes]
            self.pump()
        for notice in result.notices:
            put = self.recorder.record(notice, loop.controller.name, self.now, self.mono)
            if put is not None:
                self.store.commit_now([put])
        loop.succeeded(key, result, self.mono, wrote=wrote)

    def settle(self, names: Iterable[str] | None = None, pick=None) -> int:
        """Reconcile until nothing is due now; returns how many it took."""
        for count in range(STEPS_MAX):
            if not self.step(names, pick):
                self.check_bugs()
                return count
        raise AssertionError(f"no rest after {STEPS_MAX} reconciles: {self.log[-20:]}")

    def check_bugs(self) -> None:
        for loop in self.loops.values():
            stats = loop.statistics()
            assert not stats.bugs, f"{stats.name}: {stats.poison}"

    def advance(self, seconds: float) -> None:
        """Let time pass, with every delayed key at its time."""
        until = self.mono + seconds
        self.settle()
        while (due := self.next_due()) <= until:
            self.move_to(due)
            self.settle()
        self.move_to(until)
        self.settle()

    def next_due(self) -> float:
        dues = (loop.queue.next_due(self.mono) for loop in self.loops.values())
        return min((d for d in dues if d is not None), default=math.inf)

    def move_to(self, mono: float) -> None:
        """Exactly there: adding the difference could round to just before it."""
        self.now += max(0.0, mono - self.mono)
        self.mono = max(mono, self.mono)

    # --- what a node agent does ------------------------------------------------------------

    def pods(self, namespace: str = "default") -> tuple[Pod, ...]:
        return self.snapshot.list(Pod, namespace)

    def live(self) -> list[Pod]:
        return [p for p in self.pods() if p.metadata.deletion_timestamp is None]

    def run_pod(self, pod: Pod, *, ready: bool = True, address: str | None = None) -> None:
        """The pod runs, and passes its probes or not."""
        pod = self.snapshot.get(Pod, pod.metadata.namespace, pod.metadata.name)
        at = times.from_epoch(self.now)
        if pod.status.pod_ip is None:
            used = {p.status.pod_ip for p in self.pods()}
            address = address or next(
                ip for n in range(2, 5000) if (ip := f"10.42.{n // 250}.{n % 250 + 2}") not in used
            )
            ips = [{"ip": ip} for ip in pair(self.config.ipv6_prefix, address)]
            self.commit(Allocate(pod.key, {"status.podIP": address, "status.podIPs": ips}))
        running = tuple(
            ContainerStatus(
                name=c.name,
                ready=ready,
                state=ContainerState(running=ContainerStateRunning(started_at=at)),
            )
            for c in pod.spec.containers
        )
        self._status(pod, phase="Running", container_statuses=running, ready=ready)

    def fail_pod(self, pod: Pod, reason: str = "UnexpectedAdmissionError") -> None:
        self._status(pod, phase="Failed", reason=reason, ready=False)

    def expire(self, pod: Pod) -> None:
        """Its node has stopped it at its deadline."""
        self._status(
            pod, phase="Failed", reason="DeadlineExceeded", ready=False, container_statuses=()
        )

    def _status(self, pod: Pod, *, ready: bool, **changes: object) -> None:
        pod = self.snapshot.get(Pod, pod.metadata.namespace, pod.metadata.name)
        condition = Condition(type="Ready", status=str(ready))
        at = times.from_epoch(self.now)
        conditions = set_condition(pod.status.conditions, condition, at)
        if needs_lease(pod, self.snapshot):  # its node starts it under one alone
            conditions = set_condition(conditions, Condition(type=LEASED, status="True"), at)
        status = attrs.evolve(pod.status, conditions=conditions, **changes)
        self.commit(PutStatus(pod.key, unstructure_part(status), uid=pod.metadata.uid))

    def run_all(self) -> None:
        """Every bound pod becomes ready, and every deletion is finished, until nothing moves."""
        for _ in range(1000):
            self.settle()
            todo = [p for p in self.live() if p.spec.node_name and p.status.phase == "Pending"]
            ended = [p for p in self.pods() if p.metadata.deletion_timestamp is not None]
            expired = [p for p in self.live() if p.spec.active_deadline_seconds == 1]
            expired = [p for p in expired if p.status.phase == "Running"]
            for pod in expired:
                self.expire(pod)
            if not todo and not ended and not expired:
                return
            for pod in todo:
                self.run_pod(pod)
            self.finish_deletions()
        raise AssertionError("pods never came to rest")

    def finish_deletions(self) -> None:
        for pod in self.pods():
            if pod.metadata.deletion_timestamp is not None and pod.spec.node_name:
                self.commit(Delete(pod.key, uid=pod.metadata.uid, grace_s=0))

    # --- short names for assertions --------------------------------------------------------

    def deployment(self, name: str = "web") -> Deployment:
        return self.snapshot.get(Deployment, "default", name)

    def sets(self) -> tuple[ReplicaSet, ...]:
        return self.snapshot.list(ReplicaSet, "default")

    def sizes(self) -> dict[str, int]:
        """revision -> size."""
        return {
            rs.metadata.annotations.get(deployment.REVISION, "?"): rs.spec.replicas or 0
            for rs in self.sets()
        }

    def service(self, name: str = "web") -> Service:
        return self.snapshot.get(Service, "default", name)

    def slices(self, name: str = "web") -> list[EndpointSlice]:
        found = self.snapshot.list(EndpointSlice, "default")
        return [s for s in found if s.metadata.labels.get("kubernetes.io/service-name") == name]

    def node(self, name: str = NODE) -> Node:
        return self.snapshot.get(Node, "", name)

    def events(self) -> list[tuple[str, str]]:
        listing = self.store.list(CoreEvent.KIND)
        return [(d["reason"], d["message"]) for d in listing.docs]


def describe(write: Write) -> str:
    match write:
        case Create(key=key):
            return f"create {key}"
        case PutStatus(key=key):
            return f"status {key}"
        case Bind(key=key, node_name=name):
            return f"bind {key} to {name}"
        case Delete(key=key, grace_s=grace):
            return f"delete {key} grace={grace}"
        case Allocate(key=key, fields=fields):
            return f"allocate {key} {sorted(fields.items())}"
        case Replace(key=key, doc=doc):
            replicas = doc.get("spec", {}).get("replicas")
            return f"edit {key}" + (f" replicas={replicas}" if replicas is not None else "")
        case PutEvent(key=key):
            return f"event {key}"
        case _:
            return repr(write)


def deployment_yaml(
    name: str = "web", *, replicas: int | None = 3, image: str = "img:1", extra: str = ""
) -> str:
    """`extra`: lines of the spec, indented by two."""
    count = f"  replicas: {replicas}\n" if replicas is not None else ""
    return f"""\
apiVersion: apps/v1
kind: Deployment
metadata: {{name: {name}}}
spec:
{count}  selector: {{matchLabels: {{app: {name}}}}}
{extra}  template:
    metadata: {{labels: {{app: {name}}}}}
    spec:
      containers: [{{name: c, image: "{image}", ports: [{{name: http, containerPort: 8080}}]}}]
"""


def spread_yaml(name: str = "web") -> str:
    """Lines to append to `deployment_yaml`, so that its pods must be spread over the hosts."""
    return f"""\
      topologySpreadConstraints:
      - {{maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule,
         labelSelector: {{matchLabels: {{app: {name}}}}}}}
"""


def service_yaml(name: str = "web", *, extra: str = "", ports: str | None = None) -> str:
    ports = ports or "[{port: 80, targetPort: http}]"
    return f"""\
apiVersion: v1
kind: Service
metadata: {{name: {name}}}
spec:
  selector: {{app: {name}}}
  ports: {ports}
{extra}"""
