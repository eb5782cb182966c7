"""One simulated machine and the life of one agent on it: all of the real cores, wired as the daemon
wires them.

    Machine   what survives the agent: the disk, the containers, the clock's error
    Agent     store, gossip, replication, cache, presence, ownership, controllers; ends with the
              process, and whatever still calls it then finds it `gone`

A reconcile takes no time; between turns of an agent a few milliseconds pass, and the seed says how
much it gets done in one, in which order, so that its cache lags behind its store. A commit takes
none either, unless the machine's disk is slow (`disk.py`).
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING

import attrs
from attrs import define, field

from edgek.agent.peers.directory import Directory, Pin
from edgek.agent.wiring import registry as wiring
from edgek.agent.wiring.host import Host
from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.meta import Object, ObjectKey
from edgek.api.stored import failovers
from edgek.cluster.cache.cache import Cache
from edgek.cluster.cache.node_liveness import LivenessTracker
from edgek.cluster.gossip.broadcast import QUEUE_MAX
from edgek.cluster.gossip.events import Changed, Clone, NameClash
from edgek.cluster.gossip.messages import Alive
from edgek.cluster.gossip.outbox import Datagram
from edgek.cluster.gossip.probe import PROBES_MAX
from edgek.cluster.gossip.settings import LAN
from edgek.cluster.gossip.swim import Swim
from edgek.cluster.replication.backlog import Behind
from edgek.cluster.replication.copies import copies
from edgek.cluster.replication.exchange import Exchange
from edgek.cluster.replication.foreign import Progress
from edgek.cluster.replication.stall import StallDetector
from edgek.cluster.replication.wire import Awaited
from edgek.cluster.store.api import Create, Delete, Write, Written
from edgek.cluster.store.core import StoreLimits
from edgek.cluster.store.layout import TOMBSTONES
from edgek.controllers.ipam.delegation import MemberSelf, PendingAllocations, admission, removal
from edgek.controllers.runtime.loop import Loop
from edgek.controllers.runtime.sharding import Ownership, eligible_owners, unable
from edgek.controllers.runtime.task import SETTLE_S
from edgek.errors import EdgekError
from edgek.host.facts.advertised_key import AdvertisedKey
from edgek.host.facts.health import NETWORK, RUNTIME, STORE, HealthRegistry
from tests.fakes.store import MemoryStore, MemoryTxn
from tests.simulation.cluster.disk import Disk
from tests.simulation.cluster.links import Links
from tests.simulation.cluster.pods import Container
from tests.simulation.cluster.volumes import Volumes
from tests.simulation.controllers.host import Broken
from tests.simulation.storage.drive import STATE, Drive
from tests.support.benches.controllerkit import config, describe, facts

if TYPE_CHECKING:
    from tests.simulation.cluster.world import ClusterWorld

START = 1_800_000_000.0  # wall time of a world's beginning
PORT = 7946
TURN_S = 0.02  # at most, between something happening and the agent's turn
STEPS = (1, 4, 16, 64)  # reconciles of one turn
LIMITS = StoreLimits(log_revisions_kept=100_000, watch_buffer_events_max=100_000)


@define(eq=False)
class Machine:
    """`buried`: uids whose tombstone this disk has shown; `seeds`: addresses it has noted."""

    name: str
    place: str
    founder: bool = False
    disk: MemoryTxn | None = None
    epoch: int = 0
    clock_s: float = 0.0
    sync_s: float = 0.0  # what its disk takes for a commit, on average
    version: int = 1  # of edgek; from 2 on it writes fields that nobody here knows
    release: str = ""  # the commit whose rules it follows; see `released.py`
    removed: bool = False
    walled: bool = False  # gossip gets through, streams do not
    restored: bool = False  # runs on an older copy of its disk; until the next rest
    restored_life: int = 0  # the first of its agents on that copy, or on no disk
    copy: MemoryTxn | None = None  # of its disk, some time ago
    agent: Agent | None = None
    containers: dict[str, Container] = field(factory=dict)
    exited: dict[str, str] = field(factory=dict)  # the phase in which a Job's pod ended, by uid
    cut_off: set[str] = field(factory=set)  # those of them that ended with their host
    drive: Drive | None = None  # for volumes
    ran: set[str] = field(factory=set)  # the uids of the pods that it has started
    images_of: dict[str, bool] = field(factory=dict)  # copied, by project: whether it still ran
    epochs: dict[str, int] = field(factory=dict)  # the highest that this disk has shown, by claim
    buried: set[str] = field(factory=set)
    seeds: tuple[str, ...] = ()
    grants: tuple = ()
    key: str = field(default=attrs.Factory(lambda self: self.name, takes_self=True))
    behind: Behind | None = None  # how its next agent starts, by the files of `CatchingUp`
    awaited: Awaited = field(factory=dict)  # what those files hold
    bytes_per_s: float = math.inf  # what each stream of replication brings to it

    @property
    def first(self) -> bool:
        """As `edgek.cluster.security.trust.Trust.founder`."""
        return self.founder and not self.seeds


class NoVoters:
    """No pod of these worlds needs a lease (`fencing/world.py` is about those)."""

    def outlook(self) -> None:
        return None

    def voters_known(self) -> tuple[str, ...]:
        return ()

    def is_first_list(self) -> bool:
        return False

    def widen(self, names: object) -> None:
        pass

    def listen(self, changed: object) -> None:
        pass


class Alarm:
    """A timer that can be set earlier; of an agent that is gone it never rings."""

    def __init__(self, agent: Agent, ring: Callable[[], None]) -> None:
        self._agent, self._ring = agent, ring
        self._at = math.inf

    def set(self, due: float | None) -> None:
        if due is None or due == math.inf or due >= self._at:
            return
        self._at = due
        self._agent.world.net.when(due, lambda: self._rings(due), self._agent.place)

    def _rings(self, due: float) -> None:
        if self._at == due and not self._agent.gone:
            self._at = math.inf
            self._ring()


class TurnCache(Cache):
    """It follows the store in its agent's turns."""

    def __init__(self, wake: Callable[[], None]) -> None:
        super().__init__()
        self._wake = wake

    async def wait_revision(self, revision: int) -> None:
        if revision != self.revision:
            self._wake()
        await super().wait_revision(revision)


class Agent:
    def __init__(self, world: ClusterWorld, machine: Machine) -> None:
        self.world, self.machine = world, machine
        self.name, self.place = machine.name, machine.place
        self.gone = False
        self.started_s = world.net.now
        self.waking: AbstractContextManager[None] = nullcontext()  # see `storage.tasks.Tasks`
        self.shunned: frozenset[str] = frozenset()
        self._turning = False
        self._current = False  # as the exchange last said
        self._looked: tuple[object, ...] = ()  # what the last look at the members was based on
        self._works = Alarm(self, self.wake)
        self._syncs = Alarm(self, self._sync_timer)
        self._gossips = Alarm(self, self._gossip_timer)
        self.disk = Disk(self)
        self._committing: Counter[Loop] = Counter()  # workers that wait for the disk
        self._open_store()
        self._open_cache()
        self._join_gossip()
        self._open_controllers()
        self.pods = world.PODS(self)
        self.volumes = Volumes(self, partial(Alarm, self)) if world.stateful else None
        if self.volumes is not None:
            self.waking = self.volumes.tasks
        self.links = Links(self)
        self.look()
        self.wake()

    @property
    def now(self) -> float:
        return self.world.net.now

    def wall(self) -> float:
        return self.world.wall(self.machine)

    # --- start, in the daemon's order ------------------------------------------------------------

    def _open_store(self) -> None:
        machine = self.machine
        machine.epoch += 1
        self.store = MemoryStore(
            cluster_id="sim", node_key=machine.key, clock=self.wall, mono=lambda: self.now,
            limits=LIMITS, epoch=machine.epoch * 1000, disk=machine.disk,
        )  # fmt: skip
        machine.disk = self.store.disk
        self.node_id = self.store.replica.node
        rng = Random(self.world.rng.random())
        if machine.seeds and not self.store.list(Member.KIND).docs:
            machine.behind = Behind.JOINING
        self.exchange = Exchange(
            self.store.replica, "sim", rng, behind=machine.behind, awaited=machine.awaited
        )
        self.store.replica.listen(self._progress)

    def _open_cache(self) -> None:
        self.cache = TurnCache(self.wake)
        self.snapshot = self.cache.snapshot
        self.cache.set_behind(self.machine.behind)
        named = partial(self.world.named.get, self.node_id, ())
        self.directory = Directory(self.store, named, self.cache.is_joining)
        self.snapshot.tombstoned = self.store.tombstoned
        self.snapshot.is_deleted = self.store.is_deleted
        self.snapshot.copies = lambda obj: copies(
            self.store.replica.record_of(obj), self.exchange, self.view
        )
        kinds = [cls.KIND for cls in self.cache._classes]
        self.watch = self.store.watch(kinds)
        for kind in kinds:
            listing = self.store.list(kind)
            for doc in listing.docs:
                meta = doc["metadata"]
                key = ObjectKey(kind, meta.get("namespace") or "", meta["name"])
                self._check_risen(meta["uid"], key)
                self.cache._put(key, doc)
            self.cache._listed[kind] = listing.revision

    def _join_gossip(self) -> None:
        rng = Random(self.world.rng.random())
        me = Alive(
            node_id=self.node_id, instance=self.world.rng.getrandbits(64), born_ms=self._born_ms(),
            gossip_port=PORT, name=self.name, address=self.place, version=str(self.machine.version),
        )  # fmt: skip
        seeds = [(s, PORT) for s in self.machine.seeds]
        self.core = Swim(me, LAN, rng, self.now, seeds)
        self.view = self.core.view()

    def _born_ms(self) -> int:
        own = self.snapshot.get(Member, "", self.name)
        at = own.metadata.creation_timestamp if own is not None else None
        return int(at.timestamp() * 1000) if at is not None else 0

    def _open_controllers(self) -> None:
        self.config = attrs.evolve(config(), node_name=self.name, state_dir=Path(STATE))
        self.ledger = PendingAllocations(recovering=self.exchange.is_recovering)
        self.me = MemberSelf(name=self.name, node_id=self.node_id, first=self.machine.first)
        board = self.board = HealthRegistry()
        place = self.place
        host = Host(
            self.config, facts(), board, lambda: place, me=self.me, allocations=self.ledger,
            advertised_key=AdvertisedKey(), voters=NoVoters(), grants=lambda: self.machine.grants,
            perform=lambda job, done: self.world.perform(self, job, done),
        )  # fmt: skip
        others = any(m.metadata.name != self.name for m in self.snapshot.list(Member))
        expects = others or bool(self.machine.seeds)
        self.drift = StallDetector()
        self.lookout = LivenessTracker(self.name, self.now)
        self.ownership = Ownership(
            self.name, SETTLE_S, self.now, alone=not expects, current=not expects
        )
        self.snapshot.owns = lambda obj: self.ownership.owns_object(obj, self.snapshot)
        self.loops = [Loop(c, self.snapshot) for c in wiring.controllers(host)]
        self.watching = {
            kind: [loop for loop in self.loops if loop.watches(kind)]
            for kind in self.snapshot.kinds
        }
        self.cache.observe(self._observe)
        for loop in self.loops:
            loop.ownership = self.ownership
            loop.sync(self.now)
            if loop.controller.wakes is not None:
                loop.controller.wakes(partial(self._nudge, loop))
        for part in (RUNTIME, STORE, NETWORK):
            board.report(part, ok=True, version="podman://5" * (part == RUNTIME))

    def _nudge(self, loop: Loop, key: ObjectKey) -> None:
        loop.queue.add(key, self.now)
        if self.world.stateful or self.world.perform:  # Both report between two turns.
            self.wake()

    # --- turns -----------------------------------------------------------------------------------

    def wake(self) -> None:
        if not self._turning and not self.gone:
            self._turning = True
            self.world.net.after(self.world.rng.uniform(0, TURN_S), self._turn, self.place)

    def notice(self) -> None:
        """A stream brought something: most of it is between the streams' ends, and no news."""
        if self.watch._buffer or self.watch._error or self.exchange.current is not self._current:
            self._current = self.exchange.current
            self.wake()

    def _turn(self) -> None:
        self._turning = False
        if self.gone:
            return
        self.pump()
        self.look()
        self._release()
        now = self.now
        for _ in range(self.world.rng.choice(STEPS)):
            ready = [loop for loop in self._free() if loop.queue.is_due(now)]
            if not ready:
                break
            self._step(self.world.rng.choice(ready))
        self.pods.follow()
        if self.volumes is not None:
            self.volumes.follow()
        self.drain()
        self._arm()

    def hold(self, *, commits: bool = False) -> None:
        """As `CatchingUp.show`, and with `commits` as its `before_commit`."""
        replaying = self.exchange.backlog.replaying_peers()
        if replaying != self.cache.presence.replaying:
            self.wake()
            with self.waking:
                self.cache.set_replaying(replaying)
        self.cache.set_awaited(self.exchange.backlog.awaited_members())
        behind = self.exchange.backlog.behind
        if behind and commits and self.exchange.backlog.must_finish:
            self.machine.behind = self.machine.behind or Behind.INTERRUPTED
            self.machine.awaited = self.exchange.backlog.awaited
        if behind is not self.cache.presence.behind:
            self.wake()
            if behind:
                with self.waking:
                    self.cache.set_behind(behind)

    def _release(self) -> None:
        """As `Replication.note_members` and `CatchingUp.run`. The cache must be up to date."""
        if self.cache.presence.behind:
            members = self.snapshot.list(Member)
            ids = {m.spec.node_id for m in members if not m.metadata.deletion_timestamp}
            backlog = self.exchange.backlog
            backlog.set_members(ids, self.now)
            self.cache.set_awaited(backlog.awaited_members())
            if not backlog.behind:
                self.machine.behind, self.machine.awaited = None, {}
            was_joining = self.cache.is_joining()
            with self.waking:
                self.cache.set_behind(backlog.behind)
            if was_joining:
                self._shun()
                if not self.cache.is_joining():
                    self.links.follow_anew()

    def _free(self) -> list[Loop]:
        """Those that have a worker who does not wait for the disk."""
        busy = self._committing
        loops = self.loops
        if self.cache.presence.behind:
            loops = [loop for loop in loops if not loop.is_paused()]
        return [o for o in loops if busy[o] < o.controller.workers] if busy else loops

    def _arm(self) -> None:
        now = self.now
        dues = [loop.queue.next_due(now) for loop in self._free()]
        dues += [self.ownership.due(), self.lookout.due(), self.drift.due()]
        due = min((d for d in dues if d is not None), default=math.inf)
        if due <= now or self.watch._buffer:
            self.wake()
        else:
            self._works.set(due)

    def pump(self) -> None:
        events, self.watch._buffer = self.watch._buffer, []
        with self.waking:
            if self.watch._error is not None:
                self._relist()
                self.cache._listings += 1
                self.cache._advance(self.store.revision(), anew=True)
            else:
                self.cache.apply(events)
                self.cache._advance(self.store.revision())

    def _relist(self) -> None:
        """As `Cache.run` after Compacted: a new epoch ends every watch. No other reason counts."""
        if not self.exchange.reopens:
            raise Broken(f"limit: the watch of {self.name} overflowed")
        self.world.note(f"{self.name} lists again")
        self.watch.close()
        kinds = [cls.KIND for cls in self.cache._classes]
        self.watch = self.store.watch(kinds)
        for kind in kinds:
            gone = {obj.key for obj in self.snapshot.all() if kind == obj.KIND}
            listing = self.store.list(kind)
            for doc in listing.docs:
                meta = doc["metadata"]
                key = ObjectKey(kind, meta.get("namespace") or "", meta["name"])
                gone.discard(key)
                self.cache._put(key, doc)
            for key in sorted(gone):
                self.cache._remove(key)
            self.cache._listed[kind] = listing.revision

    def _observe(self, obj: Object, prev: Object | None) -> None:
        now = self.now
        for loop in self.watching[obj.KIND]:
            loop.observe(obj, prev, now)
        if obj.KIND in (Member.KIND, Node.KIND):
            self._looked = ()
        uid = obj.metadata.uid or ""
        if self.snapshot.find(obj.key) is None:
            if self.store.tombstoned(uid):
                self.machine.buried.add(uid)
                self.world.buried.add(uid)
        else:
            self._check_risen(uid, obj.key)

    def _check_risen(self, uid: str, key: ObjectKey) -> None:
        if uid in self.machine.buried:
            raise Broken(f"risen: {key} ({uid}) is back on {self.name}, where it was buried")

    def _step(self, loop: Loop) -> None:
        now = self.now
        while (key := loop.take(now)) is not None and not loop.is_owned(key):
            loop.finish(key, now)  # of many keys in a row most may be others'
        if key is None:
            return
        result = loop.reconcile(key, self.wall(), now)
        if result is not None and loop.controller.name == "gc":
            self._check_collected(result.writes)
        if result is not None and result.writes and self.disk.is_slow:
            self._committing[loop] += 1
            self.disk.later(lambda: self._carry_out_late(loop, key, result, now))
            return
        if result is not None:
            self._carry_out(loop, key, result)
        loop.finish(key, now)
        if loop._bugs:
            raise Broken(f"bug: {self.name} {loop.statistics().poison}")

    def _carry_out_late(self, loop: Loop, key: ObjectKey, result, decided_at: float) -> None:
        self._committing -= Counter((loop,))
        self._carry_out(loop, key, result, self.now - decided_at)
        loop.finish(key, self.now)
        self.wake()

    def _carry_out(self, loop: Loop, key: ObjectKey, result, waited_s: float = 0.0) -> None:
        wrote = 0
        if result.writes:
            try:
                written = self.commit(*result.writes, who=loop.controller.name, waited_s=waited_s)
            except EdgekError as error:
                loop.failed(key, error, self.now)
                return
            wrote = sum(w.changed for w in written)
            self.pump()
        loop.succeeded(key, result, self.now, wrote=wrote)

    def commit(self, *writes: Write, who: str, waited_s: float = 0.0) -> list[Written]:
        """The writes have waited `waited_s` for the disk. Raises what the store raises."""
        written = self.store.commit_now(writes)
        if any(w.changed for w in written):
            self.world.availability.committed(self, writes, who, waited_s)
            for write in writes:
                self.world.note(f"{self.name} {who}: {describe(write)}")
                self.world.ledger.committed(self, write)
                if self.world.queue is not None:
                    self.world.queue.committed(self, write)
                if isinstance(write, Create):
                    self.world.makers.setdefault(write.key, set()).add(self.name)
            self.wake()
        self.drain()
        return written

    def _check_collected(self, writes: tuple[Write, ...]) -> None:
        """Garbage is what somebody deleted the owner of, not what lacks one here."""
        for write in writes:
            obj = self.snapshot.find(write.key) if isinstance(write, Delete) else None
            for ref in obj.metadata.owner_references if obj is not None else ():
                held = [o for o in self.snapshot.all() if o.metadata.uid == ref.uid]
                going = any(o.metadata.deletion_timestamp is not None for o in held)
                if not going and self.store.disk.get(TOMBSTONES, ref.uid.encode()) is None:
                    raise Broken(f"absence: {self.name} deletes {write.key} for want of {ref.name}")

    # --- who is there ----------------------------------------------------------------------------

    def look(self) -> None:
        now = self.now
        dues = [
            d for d in (self.ownership.due(), self.lookout.due(), self.drift.due()) if d is not None
        ]
        replaying = self.exchange.backlog.replaying_peers()
        off = failovers.off_among(self.snapshot.list(Member))
        looks_at = self.view, self.exchange.current, self.exchange.linked, replaying, off
        if self._looked == looks_at and now < min(dues, default=math.inf):
            return
        self._looked = looks_at
        if self.exchange.current:
            self.ownership.catch_up(now)
        self.ownership.see(eligible_owners(self.view, unable(self.snapshot), replaying), now)
        if self.ownership.settle(now):
            for loop in self.loops:
                loop.sync(now)
        members = [m.metadata.name for m in self.snapshot.list(Member)]
        with self.waking:
            seen = self.lookout.look(self.view, members, wall=self.wall(), mono=now, said_off=off)
            self.cache.present(seen)
        self._drift()
        self._shun()

    def clock_was_set(self) -> None:
        """As `edgek.cluster.cache.liveness_task`, which the kernel tells."""
        self._looked = ()
        self.look()
        self.wake()

    def _drift(self) -> None:
        """As `Replication.watch_drift`."""
        before, expected = self.drift.stalled, any(not p.restarting for p in self.view.others())
        linked, alone = self.exchange.linked, self.view.alone
        if self.drift.look(linked=linked, expected=expected, now=self.now, alone=alone) != before:
            self.core.drift(self.drift.stalled, self.now)
            self.gossip()

    def _shun(self) -> None:
        """As `edgek.agent.clustering.RemovedMembers`."""
        if self.cache.is_joining():
            return
        self.world.named[self.node_id] = self._pins()
        members = self.snapshot.list(Member)
        staying = {m.spec.node_id for m in members if m.metadata.deletion_timestamp is None}
        leaving = {m.spec.node_id for m in members} - staying
        known = {m.metadata.name for m in members}
        buried = {
            p.node_id for p in self.view.others()
            if p.name not in known and self.store.is_deleted(ObjectKey(Member.KIND, "", p.name))
        }  # fmt: skip
        ids = (self.shunned | leaving | buried) - staying
        if ids != self.shunned:
            self.shunned = frozenset(ids)
            self.core.refuse(self.shunned, self.now)
            self.gossip()

    def _pins(self) -> tuple[Pin, ...]:
        """The members that it would name to a newcomer, or save in peers.json."""
        if self.cache.is_joining():
            return (Pin(self.name, self.node_id, "key"), *self.world.named[self.node_id])
        staying = (m for m in self.snapshot.list(Member) if not m.metadata.deletion_timestamp)
        return tuple(Pin(m.metadata.name, m.spec.node_id, "key") for m in staying)

    # --- gossip ----------------------------------------------------------------------------------

    def gossip(self) -> None:
        """The shell's part: send, take events, set the alarm."""
        for item in self.core.to_send():
            if isinstance(item, Datagram):
                self.world.datagram(self, item)
            else:
                self.world.call(self, item)
        changed = False
        while (event := self.core.next_event()) is not None:
            if isinstance(event, Changed):
                changed = True
            elif isinstance(event, Clone | NameClash) and event.mine:
                raise Broken(f"gossip: {self.name}: {event}")
        if changed:
            before, self.view = self.view.live, self.core.view()
            self.world.check_view(self, before)
            self.links.keep()
            if self.volumes is not None:
                self.volumes.view_changed()
            self.machine.seeds = tuple(a for a, _ in self.core.known_addresses())
            self.world.note(f"{self.name} sees {','.join(sorted(self.view.live))}")
            self.wake()
        self._gossips.set(self.core.get_timer())

    def _gossip_timer(self) -> None:
        due = self.core.get_timer()
        if due is None or due > self.now:  # what it was set for has been cancelled
            self._gossips.set(due)
            return
        self.core.handle_timer(self.now)
        self.gossip()

    # --- replication -----------------------------------------------------------------------------

    def _progress(self, progress: Progress) -> None:
        self.exchange.progress(progress, self.now)
        if progress.reopened:
            self.world.people.reissued(self)

    def drain(self) -> None:
        """Whatever moves a timer of the exchange wakes a stream, too."""
        if not self.gone:
            self.hold()
        if not self.gone and (self.exchange.woken or self.exchange.failed):
            self.links.drain()
            self._syncs.set(self.exchange.next_timer())

    def _sync_timer(self) -> None:
        due = self.exchange.next_timer()
        if due is not None and due <= self.now:
            self.exchange.handle_timer(self.now)
            ids = {m.spec.node_id for m in self.snapshot.list(Member)} - {self.node_id}
            self.store.replica.note_acknowledged(self.exchange.acknowledged(ids))
            self.links.drain()
            due = self.exchange.next_timer()
        self._syncs.set(due)

    # --- members ---------------------------------------------------------------------------------

    def admit(self, name: str, node_id: str) -> None:
        """Raises what admission and the store raise."""
        self.pump()
        given, writes = admission(
            self.snapshot, self.config, self.me, self.ledger,
            name=name, node_id=node_id, public_key="",
        )  # fmt: skip
        self.ledger.given[name] = given
        try:
            self.commit(*writes, who=f"admit {name}")
            self.world.named[node_id] = self._pins()
            self.pump()
        finally:
            del self.ledger.given[name]

    def remove(self, name: str) -> None:
        self.pump()
        writes = removal(self.snapshot, name, self.name, self.ledger)
        self.commit(*writes, who=f"remove {name}")
        node = ObjectKey(Node.KIND, "", name)
        if self.store.get(node) is not None:
            self.commit(Delete(node), who=f"remove {name}")

    # --- checking --------------------------------------------------------------------------------

    def check_limits(self) -> None:
        self.links.check_limits()
        if len(self.core._news) > QUEUE_MAX or len(self.core._prober._probes) > PROBES_MAX:
            raise Broken(f"limit: gossip of {self.name}: {self.core.statistics()}")
        for loop in self.loops:
            if loop.queue._overflowed:
                raise Broken(f"limit: the queue of {self.name} {loop.controller.name} overflowed")
        poison = self.cache.statistics().poison
        if poison:
            raise Broken(f"bug: {self.name} cannot read {poison}")
