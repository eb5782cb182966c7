"""A seeded world of several hosts: each with its own real controllers, cache, view and ownership.

All hosts read and write one store (replication is another simulation's), but each through a cache
of its own that lags behind, and each with its own idea of who is there, learnt at its own moment.
The seed decides what happens next, whose controllers run, how far, and in which order, so a seed
replays exactly.

What happens: people apply, scale, update and delete; hosts are killed with all they run, and come
back; hosts are cut off for a while, working on nothing while their pods run on, and come back;
a host takes another for dead that is not.

Invariants, after every commit
    surge        a Deployment never raises the sizes of its sets beyond replicas + maxSurge
    node         nobody but its own host writes a Node
    churn        no set makes more pods in a while than each host for itself would
    slots        no host makes two pods of one slot of a set
    quiet        no controller is braked because it writes again and again
Whenever all views have agreed and been still for longer than ownership takes to settle
    owner        exactly one live host owns each root
At rest
    every Deployment complete, as many pods as asked for, every endpoint a ready pod and every ready
    pod an endpoint, everything Settled, and an hour passes without one write
After each absence that begins and ends at rest
    a host that was cut off gives back the very pods that were there before; one that was killed
    costs no pod of another host its life; meanwhile the others run at full strength, and when it
    returns nothing that really serves is given up for what it said before it went
"""

from __future__ import annotations

import heapq
import math
from collections import Counter
from collections.abc import Callable
from itertools import permutations
from random import Random

import attrs

from edgek.api.apps import Deployment, EndpointSlice, ReplicaSet
from edgek.api.kinds import pod_state as podstate
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.cache.cache import Cache
from edgek.cluster.cache.node_liveness import LivenessTracker
from edgek.cluster.membership import Peer, State, View
from edgek.cluster.ownership import shard_of
from edgek.cluster.store.api import Create, Delete, Write
from edgek.controllers import settled
from edgek.controllers.runtime.creator_grace import MADE_BY
from edgek.controllers.runtime.loop import Loop
from edgek.controllers.runtime.sharding import Ownership, eligible_owners, root_of
from edgek.controllers.runtime.task import SETTLE_S
from edgek.controllers.workloads import rollout
from edgek.controllers.workloads.replicaset import slot_of
from edgek.errors import EdgekError
from edgek.host.facts.health import NETWORK, RUNTIME, STORE, HealthRegistry
from edgek.status.behaviours import registry as behaviours
from tests.simulation.controllers.host import Broken
from tests.support.benches.controllerkit import (
    Bench,
    controllers,
    deployment_yaml,
    describe,
    facts,
    service_yaml,
)
from tests.support.objects.memberkit import member

NAMES = ("web", "api")
ACTS = 10
REST_S = 3 * 3600.0  # virtual time to come to rest: longer than any back-off
HEARD_S = (1.5, 4.0)  # after a host died, when each of the others knows
FOUND_S = (0.05, 1.0)  # after it is there again
RETURN_S, RETURN_STEP_S = 20.0, 0.25
CHURN_S = 8.0
CHURN_PODS_MAX = 30  # of one set of at most six: every host makes one whole set of it once
STEPS_MAX = 60_000  # reconciles without time passing; more is a livelock


class ControllerHost:
    """One agent: what it has cached, believes and owns. Its pods belong to the world."""

    def __init__(self, world: Hosts, name: str) -> None:
        self.world = world
        self.side = world.bench  # the store it reaches, and how it looks
        self.name = name
        self.up = True  # its process runs
        self.cut = False  # it runs, but reaches nobody
        self.board = HealthRegistry()
        self.config = world.config_of(name)
        self.dead: frozenset[str] = frozenset()  # whom it takes for dead
        self.known: set[str] = set()  # pod uids it has taken up
        self.ending: set[str] = set()
        for part in (RUNTIME, STORE, NETWORK):
            self.board.report(part, ok=True)
        self.boot()

    @property
    def works(self) -> bool:
        return self.up and not self.cut

    def boot(self) -> None:
        """A fresh agent: it has heard of nobody and cached what the store has now."""
        store = self.side.store
        self.cache = Cache()
        self.snapshot = self.cache.snapshot
        self.snapshot.tombstoned, self.snapshot.is_deleted = store.tombstoned, store.is_deleted
        self.watch = store.watch(list(self.snapshot.kinds))
        for kind in self.snapshot.kinds:
            listing = store.list(kind)
            for doc in listing.docs:
                meta = doc["metadata"]
                key = ObjectKey(kind, meta.get("namespace") or "", meta["name"])
                self.cache._put(key, doc)
            self.cache._listed[kind] = listing.revision
        self.known, self.ending = set(), set()
        self.serving: set[str] = set()  # pod uids whose containers really run and are ready
        self.found: set[str] = {self.name}
        self.lookout = LivenessTracker(self.name, self.world.mono)
        self.ownership = Ownership(self.name, SETTLE_S, self.world.mono, alone=False)
        self.snapshot.owns = lambda obj: self.ownership.owns(shard_of(obj, self.snapshot.find))
        made = controllers(self.config, facts(), self.board)
        self.loops = {c.name: Loop(c, self.snapshot) for c in made}
        self.watching = {
            kind: [loop for loop in self.loops.values() if loop.watches(kind)]
            for kind in self.snapshot.kinds
        }
        self.cache.observe(self._observe)
        for loop in self.loops.values():
            loop.ownership = self.ownership
            loop.sync(self.world.mono)
            if loop.controller.wakes is not None:
                loop.controller.wakes(lambda key, loop=loop: loop.queue.add(key, self.world.mono))
        self.look()

    def _observe(self, obj, prev) -> None:
        for loop in self.watching[obj.KIND]:
            loop.observe(obj, prev, self.world.mono)

    def pump(self) -> None:
        events, self.watch._buffer = self.watch._buffer, []
        assert self.watch._error is None
        self.cache.apply(events)

    # --- who is there ------------------------------------------------------------------------

    @property
    def view(self) -> View:
        peers = {
            name: Peer(
                name=name,
                node_id=name,
                state=State.DEAD if name in self.dead else State.ALIVE,
            )
            for name in self.found
        }
        return View(me=self.name, peers=peers)

    def hears(self, name: str, *, alive: bool) -> None:
        if not self.up:
            return
        self.found.add(name)
        self.dead = self.dead - {name} if alive else self.dead | {name}
        self.look()

    def look(self) -> None:
        now = self.world.mono
        self.ownership.see(eligible_owners(self.view), now)
        if self.ownership.settle(now):
            for loop in self.loops.values():
                loop.sync(now)
        members = self.world.names
        self.cache.present(self.lookout.look(self.view, members, wall=self.world.now, mono=now))

    def next_due(self) -> float:
        dues = [loop.queue.next_due(self.world.mono) for loop in self.loops.values()]
        dues += [self.ownership.due(), self.lookout.due()]
        return min((d for d in dues if d is not None), default=math.inf)

    # --- its controllers ---------------------------------------------------------------------

    def ready_loops(self) -> list[Loop]:
        now = self.world.mono
        due = [loop for loop in self.loops.values() if loop.queue.is_due(now)]
        return [loop for loop in due if loop.queue.next_due(now) == now]

    def step(self, loop: Loop) -> None:
        now = self.world.mono
        key = loop.take(now)
        if key is None:
            return
        if loop.is_owned(key):
            result = loop.reconcile(key, self.world.now, now)
            if result is not None:
                self._commit(loop, key, result)
        loop.finish(key, now)

    def _commit(self, loop, key, result) -> None:
        wrote = 0
        if result.writes:
            try:
                who = f"{self.name} {loop.controller.name}"
                written = self.world.commit(self.side, result.writes, who)
            except EdgekError as error:
                loop.failed(key, error, self.world.mono)
                self.pump()  # time passes before a retry, and the news comes
                return
            wrote = sum(w.changed for w in written)
            self.pump()
        loop.succeeded(key, result, self.world.mono, wrote=wrote)


class Hosts:
    def __init__(self, seed: int, size: int | None = None) -> None:
        self.rng = Random(seed)
        self.names = [f"n{n + 1}" for n in range(size or self.rng.randint(2, 5))]
        self.bench = Bench()  # people, the store and the clock; its own controllers never run
        self.bench.loops = {}
        self.due: list[tuple[float, int, Callable[[], None]]] = []
        self.sequence = 0
        self.image = 1
        self.addresses: dict[str, int] = {}
        self.made: list[tuple[float, str]] = []  # (when, set) of each pod that was created
        # (near side, Deployment uid) -> what its sets ask for together
        self.sizes: dict[tuple[bool, str], int] = {}
        self.quiet = False
        self.log = self.bench.log
        self.bench.commit(*(member(name) for name in self.names))
        self.hosts = {name: ControllerHost(self, name) for name in self.names}
        for host in self.hosts.values():
            for other in self.names:
                self.tell(host, other, alive=True)
        self.pass_time(30)

    @property
    def now(self) -> float:
        return self.bench.now

    @property
    def mono(self) -> float:
        return self.bench.mono

    def config_of(self, name: str):
        return attrs.evolve(self.bench.config, node_name=name)

    # --- time and work -----------------------------------------------------------------------

    def commit(self, side: Bench, writes: tuple[Write, ...], who: str):
        written = side.store.commit_now(writes)
        side.pump()
        self.log += [f"{self.mono:.2f} {who}: {describe(w)}" for w in writes]
        self.check(side, who, writes)
        return written

    def work(self, steps: int) -> None:
        for _ in range(steps):
            working = [h for h in self.hosts.values() if h.works]
            lagging = [h for h in working if h.watch._buffer]
            ready = [(h, loop) for h in working for loop in h.ready_loops()]
            if not lagging and not ready:
                return
            if lagging and (not ready or self.rng.random() < 0.5):
                self.rng.choice(lagging).pump()
            else:
                host, loop = self.rng.choice(ready)
                host.step(loop)
        if steps == STEPS_MAX:
            raise Broken(f"livelock: {self.log[-20:]}")

    def pass_time(self, seconds: float) -> None:
        until = self.mono + seconds
        while True:
            self.work(STEPS_MAX)
            for host in self.hosts.values():
                self.agent(host)
            due = min([h.next_due() for h in self.hosts.values() if h.works], default=math.inf)
            due = min(due, self.due[0][0] if self.due else math.inf)
            if due > until:
                break
            self.bench.move_to(max(due, self.mono))
            while self.due and self.due[0][0] <= self.mono:
                heapq.heappop(self.due)[2]()
            for host in self.hosts.values():
                if host.works:
                    host.look()
        self.bench.move_to(until)
        self.check_owners()

    def later(self, span: tuple[float, float], what: Callable[[], None]) -> None:
        self.sequence += 1
        at = self.mono + self.rng.uniform(*span)
        heapq.heappush(self.due, (at, self.sequence, what))

    def tell(self, host: ControllerHost, name: str, *, alive: bool) -> None:
        """`host` learns of it, if it is still so then."""

        def hears() -> None:
            other = self.hosts[name]
            if host.up and (other.works and host.works) is alive:
                host.hears(name, alive=alive)

        self.later(FOUND_S if alive else HEARD_S, hears)

    # --- what happens to hosts ---------------------------------------------------------------

    def kill(self, host: ControllerHost) -> None:
        """Agent, Podman and containers together."""
        self.log.append(f"{self.mono:.2f} kill {host.name}")
        host.up = False
        host.watch.close()
        self.spread(host, alive=False)

    def revive(self, host: ControllerHost) -> None:
        self.log.append(f"{self.mono:.2f} revive {host.name}")
        host.up, host.cut, host.dead = True, False, frozenset()
        host.boot()
        self.spread(host, alive=True)

    def cut(self, host: ControllerHost) -> None:
        """It reaches nobody. Its pods run on."""
        self.log.append(f"{self.mono:.2f} cut {host.name}")
        host.cut = True
        self.spread(host, alive=False)

    def heal(self, host: ControllerHost) -> None:
        self.log.append(f"{self.mono:.2f} heal {host.name}")
        host.cut = False
        self.spread(host, alive=True)

    def spread(self, host: ControllerHost, *, alive: bool) -> None:
        for other in self.hosts.values():
            if other is host:
                continue
            self.tell(other, host.name, alive=alive)
            if not alive or other.works:
                self.tell(host, other.name, alive=alive)

    def slander(self) -> None:
        """One host takes another for dead that is not, for a while."""
        one, other = self.rng.sample(list(self.hosts.values()), 2)
        if one.works and other.works:
            self.log.append(f"{self.mono:.2f} {one.name} takes {other.name} for dead")
            one.hears(other.name, alive=False)
            self.later((0.5, 15.0), lambda: self.tell(one, other.name, alive=True))

    def all_back(self) -> None:
        for host in self.hosts.values():
            if not host.up:
                self.revive(host)
            elif host.cut:
                self.heal(host)

    # --- what node agents do -----------------------------------------------------------------

    def agent(self, host: ControllerHost) -> None:
        if not host.up:
            return
        for pod in host.snapshot.on_node(host.name):
            uid = pod.metadata.uid or ""
            if podstate.is_deleting(pod) and uid not in host.ending:
                host.ending.add(uid)
                self.later((0.0, 5.0), lambda pod=pod: self.end(host, pod))
            elif uid not in host.known:
                host.known.add(uid)
                if podstate.is_ready(pod):  # what it had before the host went down
                    self.later((0.2, 1.0), lambda pod=pod: self.run(host, pod, ready=False))
                self.later((1.0, 4.0), lambda pod=pod: self.run(host, pod, ready=True))

    def run(self, host: ControllerHost, pod: Pod, *, ready: bool) -> None:
        found = host.side.snapshot.get(Pod, "default", pod.metadata.name)
        alive = found is not None and found.metadata.uid == pod.metadata.uid
        if not alive or not host.up or podstate.is_deleting(found):
            return
        if host.cut:
            self.later((1.0, 3.0), lambda: self.run(host, pod, ready=ready))
        elif pod.metadata.uid in host.known:
            host.side.run_pod(found, ready=ready, address=self.address_of(found))
            (host.serving.add if ready else host.serving.discard)(pod.metadata.uid or "")

    def address_of(self, pod: Pod) -> str:
        """One that no other pod ever had."""
        number = self.addresses.setdefault(pod.metadata.uid or "", len(self.addresses) + 2)
        return f"10.42.{number // 250}.{number % 250 + 2}"

    def end(self, host: ControllerHost, pod: Pod) -> None:
        found = host.side.snapshot.get(Pod, "default", pod.metadata.name)
        if found is None or found.metadata.uid != pod.metadata.uid or not host.up:
            return
        if host.cut:
            self.later((1.0, 3.0), lambda: self.end(host, pod))
        else:
            host.side.commit(Delete(pod.key, uid=pod.metadata.uid))

    # --- what people do ----------------------------------------------------------------------

    def create(self, name: str) -> None:
        surge, away = self.rng.choice(((1, 0), (0, 1), (2, 1), ("25%", "25%")))
        rolling = f"{{maxSurge: {surge}, maxUnavailable: {away}}}"
        strategy = f"  strategy: {{type: RollingUpdate, rollingUpdate: {rolling}}}\n"
        text = deployment_yaml(name, replicas=self.rng.randint(1, 6), extra=strategy)
        self.bench.apply(text, service_yaml(name))

    def update(self, name: str) -> None:
        self.image += 1
        image = f"img:{self.image}"

        def change(doc: dict) -> None:
            doc["spec"]["template"]["spec"]["containers"][0]["image"] = image

        self.bench.edit(Deployment, name, change)

    def kill_pod(self) -> None:
        pods = self.bench.live()
        if pods:
            self.bench.delete(Pod, self.rng.choice(pods).metadata.name, grace_s=30)

    def act(self) -> None:
        have = [d.metadata.name for d in self.bench.snapshot.list(Deployment, "default")]
        working = [h for h in self.hosts.values() if h.works]
        gone = [h for h in self.hosts.values() if not h.works]
        acts: list[Callable[[], None]] = [self.slander, self.kill_pod]
        acts += [lambda: self.create(self.rng.choice([n for n in NAMES if n not in have]))] * (
            len(have) < len(NAMES)
        )
        if have:
            name = self.rng.choice(have)
            acts += [
                lambda: self.update(name),
                lambda: self.bench.scale(name, self.rng.randint(0, 6)),
            ]
        if len(working) > 1:
            host = self.rng.choice(working)
            acts += [lambda: self.kill(host), lambda: self.cut(host)] * 2
        if gone:
            host = self.rng.choice(gone)
            acts += [lambda: self.heal(host) if host.up else self.revive(host)] * 2
        self.rng.choice(acts)()

    # --- the run -----------------------------------------------------------------------------

    def storm(self) -> None:
        self.create("web")
        for _ in range(ACTS):
            self.act()
            self.work(self.rng.choice((0, 1, 5, 50)))
            self.pass_time(self.rng.choice((0.0, 0.3, 1.0, 3.0, 8.0, 40.0)))
        self.all_back()
        self.pass_time(REST_S)
        self.check_rest()

    def absences(self) -> None:
        """From rest: hosts go, the others carry the load, they return, and all is as before."""
        for _ in range(3):
            host = self.rng.choice(list(self.hosts.values()))
            before = {p.metadata.uid: p for p in self.bench.live()}
            cut = self.rng.random() < 0.5
            self.cut(host) if cut else self.kill(host)
            self.pass_time(self.rng.choice((20.0, 60.0, 600.0)))
            self.check_strength(host)
            self.heal(host) if cut else self.revive(host)
            self.check_return()
            self.pass_time(REST_S)
            self.check_rest()
            after = {p.metadata.uid for p in self.bench.live()}
            if lost := before.keys() - after:
                raise Broken(f"return of {host.name} cost {[before[u].key for u in lost]}")

    def false_deaths(self) -> None:
        """From rest: each host in turn takes another for dead, so that a set may have two owners.
        They replace its pods at most once within CHURN_S, instead of undoing each other's work."""
        (deployment,) = self.bench.snapshot.list(Deployment, "default")
        for one, other in permutations(list(self.hosts.values())[:3], 2):
            one.hears(other.name, alive=False)
            self.pass_time(CHURN_S - 1)
            if len(self.made) > deployment.spec.replicas:
                raise Broken(f"churn: {len(self.made)} pods while {one.name} missed {other.name}")
            one.hears(other.name, alive=True)
            self.pass_time(30)

    # --- invariants --------------------------------------------------------------------------

    def check(self, side: Bench, who: str, writes: tuple[Write, ...]) -> None:
        for host in self.hosts.values():
            for loop in host.loops.values():
                if loop._flapping:
                    raise Broken(f"{host.name} {loop.controller.name} flaps")
        for write in writes:
            if write.key.kind == "Node" and write.key.name != who.split()[0]:
                raise Broken(f"{who} wrote {write.key}")
        self.check_churn(side, writes)
        if "replicaset" in who:
            self.check_slots(side)
        if "deployment" in who:
            for d in side.snapshot.list(Deployment, "default"):
                limits = rollout.bounds(d.spec.strategy, d.spec.replicas)
                key = (side is self.bench, d.metadata.uid)
                total, before = self.size(side, d), self.sizes.get(key, 0)
                self.sizes[key] = total
                touched = any(w.key.name.startswith(f"{d.metadata.name}-") for w in writes)
                if touched and total > max(d.spec.replicas + limits.surge, before):
                    raise Broken(f"surge: {d.metadata.name} has {total} of {d.spec.replicas}")

    def size(self, side: Bench, d: Deployment) -> int:
        sets = side.snapshot.owned(ReplicaSet, d.metadata.uid)
        return sum(rs.spec.replicas or 0 for rs in sets)

    def check_slots(self, side: Bench) -> None:
        slots = Counter(
            (ref.uid, slot_of(p), p.metadata.annotations[MADE_BY])
            for p in side.live()
            if podstate.is_active(p) and (ref := p.metadata.controller_ref()) is not None
        )
        if any(n > 1 for n in slots.values()):
            raise Broken(f"slots: {slots}")

    def check_owners(self) -> None:
        working = [h for h in self.hosts.values() if h.works]
        lively = frozenset(h.name for h in working)
        still = all(
            h.view.live == lively and h.ownership.due() is None and not h.watch._buffer
            for h in working
        )
        if not still:
            return
        for obj in (*self.bench.pods(), *self.bench.snapshot.list(Deployment)):
            owners = [h.name for h in working if h.ownership.owns(root_of(obj.key, h.snapshot))]
            if len(owners) != 1:
                raise Broken(f"{obj.key} is owned by {owners}")

    def check_return(self) -> None:
        """Nobody believes what a returning host said before it went, at the cost of those that
        really serve."""
        for _ in range(int(RETURN_S / RETURN_STEP_S)):
            self.pass_time(RETURN_STEP_S)
            for d in self.bench.snapshot.list(Deployment, "default"):
                pods = self.ready_pods(d)
                real = [p for p in pods if p.metadata.uid in
                        self.hosts[p.spec.node_name or ""].serving]  # fmt: skip
                if len(real) < d.spec.replicas:
                    raise Broken(f"{d.metadata.name} fell to {len(real)} of {d.spec.replicas}")

    def check_churn(self, side: Bench, writes: tuple[Write, ...]) -> None:
        made = [w.key.name.rpartition("-")[0] for w in writes
                if isinstance(w, Create) and w.key.kind == "Pod"]  # fmt: skip
        self.made += [(self.mono, name) for name in made]
        self.made = [m for m in self.made if m[0] > self.mono - CHURN_S]
        counts = Counter(name for _, name in self.made)
        if any(n > CHURN_PODS_MAX for n in counts.values()):
            raise Broken(f"churn: {counts} within {CHURN_S} s")

    def check_strength(self, absent: ControllerHost) -> None:
        """The others run what was asked for, and nobody is sent to the absent one."""
        for d in self.bench.snapshot.list(Deployment, "default"):
            there = self.ready_pods(d, besides=absent.name)
            if len(there) != d.spec.replicas:
                raise Broken(f"without {absent.name}: {d.metadata.name} has {len(there)} ready")
            ready = self.endpoints(d.metadata.name)
            if ready != {p.status.pod_ip for p in there}:
                raise Broken(f"without {absent.name}: endpoints of {d.metadata.name} are {ready}")

    def ready_pods(self, d: Deployment, besides: str = "") -> list[Pod]:
        return [
            pod
            for rs in self.bench.snapshot.owned(ReplicaSet, d.metadata.uid)
            for pod in self.bench.snapshot.owned(Pod, rs.metadata.uid)
            if podstate.is_ready(pod) and podstate.is_active(pod) and pod.spec.node_name != besides
        ]

    def endpoints(self, name: str) -> set[str | None]:
        return {
            address
            for slice_ in self.bench.slices(name)
            for endpoint in slice_.endpoints
            if endpoint.conditions.ready
            for address in endpoint.addresses
        }

    def check_rest(self) -> None:
        for host in self.hosts.values():
            for loop in host.loops.values():
                if loop._bugs:
                    raise Broken(f"{host.name}: {loop.statistics().poison}")
            answer = behaviours.summary(host.snapshot, self.now)
            if answer.state != settled.SETTLED:
                raise Broken(f"not at rest on {host.name}: {answer.reason}")
        for d in self.bench.snapshot.list(Deployment, "default"):
            pods = [p for rs in self.bench.snapshot.owned(ReplicaSet, d.metadata.uid)
                    for p in self.bench.snapshot.owned(Pod, rs.metadata.uid)]  # fmt: skip
            if not len(pods) == len(self.ready_pods(d)) == d.spec.replicas:
                raise Broken(f"{d.metadata.name}: {len(pods)} pods of {d.spec.replicas}")
            if self.endpoints(d.metadata.name) != {p.status.pod_ip for p in pods}:
                raise Broken(f"endpoints of {d.metadata.name}: {self.endpoints(d.metadata.name)}")
        if any(not s.metadata.controller_ref() for s in self.bench.snapshot.list(EndpointSlice)):
            raise Broken("a slice nobody owns")
        revision = self.bench.store.revision()
        self.pass_time(3600)
        if self.bench.store.revision() != revision:
            raise Broken(f"writes while at rest: {self.log[-5:]}")
