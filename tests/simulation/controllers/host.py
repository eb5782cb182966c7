"""A seeded single-host world: people, a node agent and time act on the real controllers.

Nothing here is concurrent: the seed decides what happens next, how far the controllers get before
it, and in which order they run; so a seed replays exactly. After every commit the invariants
below are checked; at the end the world calms down and must come to rest.

Invariants
    surge        a Deployment never sizes its sets beyond replicas + maxSurge
    floor        a Deployment never gives away an available pod below replicas - maxUnavailable
    addresses    no two Services share a clusterIP or a nodePort, none has the DNS address
    slots        no two active pods of one set have the same slot
At rest
    every Deployment complete, every pod owned, every endpoint a ready pod and every ready pod an
    endpoint, everything Settled, and an hour passes without one write
"""

from __future__ import annotations

import heapq
import math
from collections import Counter
from collections.abc import Callable
from random import Random

from edgek.api.apps import Deployment, EndpointSlice, ReplicaSet
from edgek.api.core import Service
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.service import ip_families
from edgek.api.machinery.dualstack import ipv4_of
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.store.api import Delete
from edgek.controllers import settled
from edgek.controllers.networking.endpoints import address_of
from edgek.controllers.networking.service import ranges
from edgek.controllers.runtime.loop import Loop
from edgek.controllers.workloads import rollout
from edgek.controllers.workloads.replicaset import slot_of
from edgek.status.behaviours import registry as behaviours
from tests.support.benches.controllerkit import Bench, config, deployment_yaml, service_yaml

NAMES = ("web", "api", "db")
ACTS = 12  # things people do in one run
# By the last digit of a Service's name: no draw, so that seeds keep their lives.
FAMILIES = {1: "", 2: "  ipFamilyPolicy: PreferDualStack\n", 3: "  ipFamilyPolicy: SingleStack\n"}
REST_S = 4 * 3600.0  # virtual time to come to rest: longer than any back-off


class Broken(AssertionError):
    """An invariant does not hold."""


def _turn_policy(doc: dict) -> None:
    """There and back: one family, two, one."""
    spec = doc["spec"]
    single = spec.get("ipFamilyPolicy", "SingleStack") == "SingleStack"
    spec["ipFamilyPolicy"] = "PreferDualStack" if single else "SingleStack"


class SingleHostWorld:
    def __init__(self, seed: int, *, calm: bool = False) -> None:
        """`calm`: nothing crashes and nobody deletes pods, so availability can be held strictly."""
        self.rng = Random(seed)
        self.calm = calm
        self.bench = Bench(conf=config(service_cidr="10.43.0.0/24", node_port_max=30020))
        self.ranges = ranges(self.bench.config)
        self.image = 1
        self.due: list[tuple[float, int, Callable[[], None]]] = []
        self.sequence = 0
        self.known: set[str] = set()  # pod uids the agent has taken up
        self.ending: set[str] = set()
        self.quiet = False  # the storm is over: no more crashes
        self.chosen = ""  # the controller whose reconcile ran last
        self.before: dict[str, int] = {}  # uid -> available within size, before that reconcile

    # --- the run -----------------------------------------------------------------------------

    def run(self) -> None:
        for name in NAMES[: self.rng.randint(1, len(NAMES))]:
            self.create(name)
        for _ in range(ACTS):
            self.rng.choice(self.acts())()
            self.work(self.rng.choice((0, 1, 3, 10, 1000)))
            self.pass_time(self.rng.choice((0.0, 0.1, 1.0, 5.0, 30.0)))
        self.quiet = True
        for d in self.bench.snapshot.list(Deployment, "default"):
            if d.spec.paused:
                self.set_paused(d.metadata.name, False)
        self.pass_time(REST_S)
        self.bench.check_bugs()
        self.check_rest()

    def work(self, steps: int) -> None:
        """Let the controllers run, in an order of the seed's choosing."""
        for _ in range(steps):
            mark = len(self.bench.log)
            self.chosen = ""
            if not self.bench.step(pick=self.choose):
                return
            wrote = self.bench.log[mark:]
            if wrote:
                self.check(wrote)
                self.agent()

    def choose(self, loops: list[Loop]) -> Loop:
        loop = self.rng.choice(loops)
        self.chosen = loop.controller.name
        if self.chosen == "deployment":
            self.before = self.floors()
        return loop

    def pass_time(self, seconds: float) -> None:
        until = self.bench.mono + seconds
        while True:
            self.work(100_000)
            self.agent()
            due = min(self.bench.next_due(), self.due[0][0] if self.due else math.inf)
            if due > until:
                break
            self.bench.move_to(due)
            while self.due and self.due[0][0] <= self.bench.mono:
                heapq.heappop(self.due)[2]()
        self.bench.move_to(until)

    def later(self, low: float, high: float, what: Callable[[], None]) -> None:
        self.sequence += 1
        at = self.bench.mono + self.rng.uniform(low, high)
        heapq.heappush(self.due, (at, self.sequence, what))

    # --- what people do ----------------------------------------------------------------------

    def acts(self) -> list[Callable[[], None]]:
        names = [d.metadata.name for d in self.bench.snapshot.list(Deployment, "default")]
        free = [n for n in NAMES if n not in names]
        acts: list[Callable[[], None]] = [self.add_service, self.drop_service]
        if free:
            acts.append(lambda: self.create(self.rng.choice(free)))
        if names:
            name = self.rng.choice(names)
            acts += [lambda: self.update(name)] * 4
            acts += [lambda: self.bench.scale(name, self.rng.randint(0, 7))] * 2
            acts += [lambda: self.set_paused(name, self.rng.random() < 0.5)]
        if not self.calm:
            acts += [self.jump, self.reboot, self.kill_pod, self.kill_set]
            if names:
                acts.append(lambda: self.drop(self.rng.choice(names)))
        return acts

    def create(self, name: str) -> None:
        rng = self.rng
        surge, away = rng.choice(((1, 0), (0, 1), (2, 1), ("25%", "25%"), ("50%", 0), ("100%", 0)))
        rolling = f"{{maxSurge: {surge}, maxUnavailable: {away}}}"
        strategy = f"  strategy: {{type: RollingUpdate, rollingUpdate: {rolling}}}\n"
        if not self.calm and rng.random() < 0.15:
            strategy = "  strategy: {type: Recreate}\n"
        wait = rng.choice((0, 0, 5))
        extra = (
            f"{strategy}  minReadySeconds: {wait}\n  revisionHistoryLimit: {rng.choice((0, 2))}\n"
        )
        replicas = rng.randint(0, 6)
        self.bench.apply(deployment_yaml(name, replicas=replicas, extra=extra))

    def update(self, name: str) -> None:
        """A new image, or one from before: a rollback."""
        image = self.rng.randint(1, self.image + 1)
        self.image = max(self.image, image)

        def change(doc: dict) -> None:
            doc["spec"]["template"]["spec"]["containers"][0]["image"] = f"img:{image}"

        self.bench.edit(Deployment, name, change)

    def set_paused(self, name: str, paused: bool) -> None:
        self.bench.edit(Deployment, name, lambda doc: doc["spec"].update(paused=paused))

    def drop(self, name: str) -> None:
        how = self.rng.choice(((), ("foregroundDeletion",)))
        self.bench.delete(Deployment, name, add_finalizers=how)

    def kill_pod(self) -> None:
        pods = self.bench.live()
        if pods:
            pod = self.rng.choice(pods)
            self.bench.delete(Pod, pod.metadata.name, grace_s=self.rng.choice((0, 30)))

    def kill_set(self) -> None:
        sets = self.bench.sets()
        if sets:
            self.bench.delete(ReplicaSet, self.rng.choice(sets).metadata.name)

    def add_service(self) -> None:
        name = self.rng.choice(NAMES)
        extra = self.rng.choice(("", "  type: NodePort\n", "  clusterIP: 10.43.0.77\n"))
        ports = "[{name: a, port: 80, targetPort: http}, {name: b, port: 53, protocol: UDP}]"
        number = self.rng.randint(1, 3)
        key = ObjectKey("Service", "default", f"{name}-{number}")
        if self.bench.store.get(key) is None:
            text = service_yaml(name, extra=extra + FAMILIES[number], ports=ports)
            self.bench.apply(text.replace(f"{{name: {name}}}", f"{{name: {key.name}}}"))
        else:
            self.bench.edit(Service, key.name, _turn_policy)

    def drop_service(self) -> None:
        services = self.bench.snapshot.list(Service, "default")
        if services:
            self.bench.delete(Service, self.rng.choice(services).metadata.name)

    def jump(self) -> None:
        """The wall clock is set; the monotonic one does not care."""
        self.bench.now += self.rng.choice((-3600.0, 3600.0, -5.0))

    def reboot(self) -> None:
        """The agent dies and starts again over the same store; pods run on."""
        self.bench.watch.close()
        self.bench.boot()

    # --- what the node agent does ------------------------------------------------------------

    def agent(self) -> None:
        for pod in self.bench.snapshot.on_node("n1"):
            uid = pod.metadata.uid or ""
            if podstate.is_deleting(pod) and uid not in self.ending:
                self.ending.add(uid)
                self.later(0, 10, lambda pod=pod: self.end(pod))
            elif uid not in self.known:
                self.known.add(uid)
                self.later(0.1, 5, lambda pod=pod: self.start(pod))

    def start(self, pod: Pod) -> None:
        if self.current(pod) is None:
            return
        storm = not self.quiet and not self.calm
        if storm and self.rng.random() < 0.05:
            self.bench.fail_pod(pod)  # refused at admission, for good
            return
        self.bench.run_pod(pod, ready=False)
        self.later(0, 5, lambda: self.ready(pod))

    def ready(self, pod: Pod) -> None:
        if self.current(pod) is None:
            return
        self.bench.run_pod(pod)
        if not self.quiet and not self.calm and self.rng.random() < 0.2:
            self.later(0, 20, lambda: self.crash(pod))

    def crash(self, pod: Pod) -> None:
        if self.current(pod) is not None and not self.quiet:
            self.bench.run_pod(pod, ready=False)
            self.later(0, 20, lambda: self.ready(pod))

    def end(self, pod: Pod) -> None:
        if (
            self.bench.store.get(pod.key) is not None
            and self.current(pod, leaving=True) is not None
        ):
            self.bench.commit(Delete(pod.key, uid=pod.metadata.uid))

    def current(self, pod: Pod, *, leaving: bool = False) -> Pod | None:
        found = self.bench.snapshot.get(Pod, "default", pod.metadata.name)
        if found is None or found.metadata.uid != pod.metadata.uid:
            return None
        return found if leaving or not podstate.is_deleting(found) else None

    # --- invariants --------------------------------------------------------------------------

    def rolling(self) -> list[Deployment]:
        found = self.bench.snapshot.list(Deployment, "default")
        return [d for d in found if d.spec.strategy.type != "Recreate"]

    def sizes(self, d: Deployment) -> list[tuple[int, int]]:
        """(size, pods available now) of each of its sets."""
        out = []
        for rs in self.bench.snapshot.owned(ReplicaSet, d.metadata.uid):
            pods = self.bench.snapshot.owned(Pod, rs.metadata.uid)
            wait = d.spec.min_ready_seconds or 0
            available = sum(
                podstate.is_active(p) and podstate.is_available(p, wait, self.bench.now)
                for p in pods
            )
            out.append((rs.spec.replicas or 0, available))
        return out

    def floors(self) -> dict[str, int]:
        return {d.metadata.uid: sum(min(s, a) for s, a in self.sizes(d)) for d in self.rolling()}

    def check(self, wrote: list[str]) -> None:
        if self.chosen == "service":
            self.check_addresses()
        elif self.chosen == "replicaset":
            self.check_slots()
        elif self.chosen == "deployment":
            for d in self.rolling():
                if any("ReplicaSet" in w and f"/{d.metadata.name}-" in w for w in wrote):
                    self.check_limits(d)

    def check_limits(self, d: Deployment) -> None:
        if d.spec.paused or d.metadata.deletion_timestamp is not None:
            return
        limits = rollout.bounds(d.spec.strategy, d.spec.replicas)
        sizes = self.sizes(d)
        total = sum(size for size, _ in sizes)
        if total > d.spec.replicas + limits.surge:
            raise Broken(f"surge: {d.metadata.name} has {total} of {d.spec.replicas}")
        available = sum(min(size, a) for size, a in sizes)
        floor = d.spec.replicas - limits.unavailable
        if available < min(floor, self.before.get(d.metadata.uid, 0)):
            raise Broken(f"floor: {d.metadata.name} fell to {available} below {floor}")

    def check_addresses(self) -> None:
        services = self.bench.snapshot.list(Service)
        ips = Counter(ipv4_of(s.spec.cluster_ip) for s in services if s.spec.cluster_ip)
        # a static address may be stated twice; the controller must have parted them when it rests
        if any(n > 1 and ip != "10.43.0.77" for ip, n in ips.items()):
            raise Broken(f"addresses: {ips}")
        ports = Counter((p.protocol, p.node_port) for s in services for p in s.spec.ports)
        if any(n > 1 and key[1] for key, n in ports.items()):
            raise Broken(f"node ports: {ports}")
        if self.bench.config.dns_ip in ips or "10.43.0.10" in ips:
            raise Broken("the DNS address was given away")

    def check_slots(self) -> None:
        slots = Counter(
            (p.metadata.controller_ref().uid, slot_of(p))
            for p in self.bench.live()
            if podstate.is_active(p) and p.metadata.controller_ref() and slot_of(p) is not None
        )
        if any(n > 1 for n in slots.values()):
            raise Broken(f"slots: {slots}")

    # --- at rest -----------------------------------------------------------------------------

    def check_rest(self) -> None:
        snapshot = self.bench.snapshot
        answer = behaviours.summary(snapshot, self.bench.now)
        if answer.state != settled.SETTLED:
            raise Broken(f"not at rest: {answer.reason}")
        for d in snapshot.list(Deployment, "default"):
            pods = [p for rs in snapshot.owned(ReplicaSet, d.metadata.uid)
                    for p in snapshot.owned(Pod, rs.metadata.uid)]  # fmt: skip
            ready = [p for p in pods if podstate.is_ready(p)]
            if not len(pods) == len(ready) == d.spec.replicas == (d.status.replicas or 0):
                raise Broken(f"{d.metadata.name}: {len(pods)} pods of {d.spec.replicas}")
            images = {p.spec.containers[0].image for p in pods}
            if images - {d.spec.template.spec.containers[0].image}:
                raise Broken(f"{d.metadata.name} runs {images}")
        self.check_owned()
        self.check_services()
        revision = self.bench.store.revision()
        self.pass_time(3600)
        if self.bench.store.revision() != revision:
            raise Broken(f"writes while at rest: {self.bench.log[-5:]}")

    def check_owned(self) -> None:
        snapshot = self.bench.snapshot
        for cls in (ReplicaSet, Pod, EndpointSlice):
            for obj in snapshot.list(cls, "default"):
                ref = obj.metadata.controller_ref()
                if ref is None or snapshot.tombstoned(ref.uid):
                    raise Broken(f"orphan: {obj.key}")

    def check_services(self) -> None:
        snapshot = self.bench.snapshot
        ips = Counter(ipv4_of(s.spec.cluster_ip or "") for s in snapshot.list(Service))
        if any(n > 1 or not ip or not self.ranges.valid(ip) for ip, n in ips.items()):
            raise Broken(f"addresses at rest: {ips}")
        for s in snapshot.list(Service, "default"):
            got = {a for sl in self.bench.slices(s.metadata.name) for e in sl.endpoints
                   if e.conditions.ready for a in e.addresses}  # fmt: skip
            app = s.spec.selector["app"]
            ready = [p for p in self.bench.live()
                     if p.metadata.labels["app"] == app and podstate.is_ready(p)]  # fmt: skip
            want = {address_of(p, family) for p in ready for family in ip_families(s.spec)}
            if got != want:
                raise Broken(f"endpoints of {s.metadata.name}: {got} for {want}")
