"""Whole clusters of real cores under virtual time: see `ClusterWorld`.

Everything is there that an agent is made of (`agent.py`), but Podman, the network and the
clocks. One seed is one history: `run(seed, ...)` replays it.

Checked throughout
    risen        nothing that a disk has seen buried lives there again
    addresses    no two running pods have one address; pod blocks of members do not overlap, nor
                 do what they may hand out; no two Services share a clusterIP or a nodePort
    twice        of a fenced Deployment no more pods run than it has seats, on all hosts together
    limit        no queue is over its limit
    bug          no reconcile raises, no document is unreadable, nobody meets a clone of himself
    available    no controller deletes a ready pod that its workload needs (`availability.py`)
    and what `ledger.py` lists for StatefulSets, Jobs and volumes, and
    `storage/data.py` for the data in those
After each storm, when the weather has cleared and all are back
    agreed       everybody sees everybody within AGREE_S, and from then on nobody who is there is
                 taken for dead
    rest         within REST_S all stores are equal, each Deployment runs what was asked for, its
                 endpoints are its pods, everything is Settled, and then nothing is written
    lost         every acknowledged write is in every store, or covered, or its object was deleted
    undead       nothing whose deletion was acknowledged lives anywhere
    newer        a field that only a newer edgek knows is where it was written
"""

from __future__ import annotations

import os
import re
import traceback
from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import lru_cache
from hashlib import blake2b
from itertools import combinations
from random import Random
from tempfile import TemporaryDirectory

from attrs import frozen

from edgek.agent.peers.directory import Pin
from edgek.api.cluster import AddressBlocks, Member
from edgek.api.core import Node, Service
from edgek.api.meta import ObjectKey
from edgek.cluster.store import adopt, history
from edgek.cluster.store.layout import node_id
from edgek.controllers.ipam.delegation import own_blocks
from edgek.controllers.storage import places, retention
from edgek.errors import Unavailable
from edgek.network.addresses import blocks
from edgek.storage.local import trash
from tests.simulation.cluster import released
from tests.simulation.cluster.agent import PORT, START, Agent, Machine
from tests.simulation.cluster.availability import Availability
from tests.simulation.cluster.job_queue import JobQueue
from tests.simulation.cluster.leases import Leases
from tests.simulation.cluster.ledger import Ledger
from tests.simulation.cluster.operators import Operators
from tests.simulation.cluster.part_time import PartTime
from tests.simulation.cluster.people import People
from tests.simulation.cluster.pods import Pods
from tests.simulation.cluster.rest import at_rest, equal, positions
from tests.simulation.cluster.shortages import Shortages
from tests.simulation.controllers.host import Broken
from tests.simulation.net import SimNetwork, Weather
from tests.simulation.storage import data
from tests.simulation.storage.drive import FREE_BYTES, Drive

STORMS_S = (60.0, 180.0, 400.0, 1200.0)
ACTS = 25  # of one storm, on average: what happens quickly in a short one lasts in a long one
FENCED_SHARE = 0.4  # of lives have a Deployment that must not run twice
QUEUE_HOURS = 0.25  # A shorter life has no time for a queue of Jobs.
AGREE_S = 60.0
REST_S = 1200.0  # a rollout with back-off, and a Deployment's pods that wait for it
STILL_S = 330.0  # nothing was written for so long: no back-off is longer, so nothing will be
QUIET_S = 60.0
CHECK_S = 2.0
HEADLESS = "None"  # as a clusterIP
DECODED_KEPT = 512  # entries that some host has yet to hear of
LINES = int(os.environ.get("EDGEK_SIM_LINES", "60"))  # of the log, kept for whoever reads a failure
_CLOSING = list[ExitStack]()  # of `small_limits`, in which every stateful world lives


class ClusterWorld:
    PODS, LEDGER, DATA = Pods, Ledger, data.Data  # `updates/world.py` extends them.

    def __init__(self, seed: int, size: int, *, stateful: bool = False) -> None:
        """With `stateful`, people also use volumes, StatefulSets, DaemonSets and Jobs."""
        self.stateful = stateful
        self.perform = None  # does the jobs of the certificate controllers, if a trial sets it
        self.directory = _CLOSING[-1].enter_context(_scratch()) if stateful else ""
        if stateful:
            _CLOSING[-1].callback(self._end_agents)
        self.rng = Random(f"cluster {seed}")
        weather = Weather(
            loss=self.rng.choice((0.0, 0.01, 0.05)),
            duplicate=self.rng.choice((0.0, 0.02)),
            tail=self.rng.choice((0.001, 0.02)),
            tail_s=self.rng.choice((0.2, 1.0)),
            echo=self.rng.choice((0.0, 0.01)),
        )
        self.net = SimNetwork(Random(self.rng.random()), weather)
        self.stormy, self.fair = weather, Weather()
        self.is_calm = False  # nothing more goes wrong
        self.steady = False  # all is well, and has been for a while
        self.machines: dict[str, Machine] = {}  # by name
        self._at: dict[str, Machine] = {}  # by place
        self.named: dict[str, tuple[Pin, ...]] = {}  # each host's peers.json, by its node id
        self.conflicts: set[object] = set()
        self.makers: dict[ObjectKey, set[str]] = {}  # who has created an object of that name
        self.buried: set[str] = set()  # uids that some store has shown to be dead
        self.log: deque[str] = deque(maxlen=LINES)
        self._hash = blake2b(digest_size=8)
        self._born = 0
        self.queue: JobQueue | None = None  # Half of the long stateful lives have one.
        self.counting_down = None  # gets each line of the trace until a planned accident is due
        self.shortages: Shortages | None = None  # Some lives have them.
        self.part_time: PartTime | None = None  # Others have these.
        self.people = People(self)
        self.leases = Leases(self)
        self.availability = Availability(self)
        self.ledger = self.LEDGER(self)
        self.data = self.DATA(self)
        self.operators = Operators(self) if stateful else None
        self.found()
        while len(self.machines) < size:
            self.net.run(1.0)
            with suppress(Unavailable):  # whoever is asked may not have heard of his own admission
                self.admit()
        self.net.run(15.0)
        self._check_often()

    # --- the trace -------------------------------------------------------------------------------

    def note(self, line: str) -> None:
        told = f"{self.net.now:.4f} {line}"
        self._hash.update(told.encode())
        self.log.append(told)
        if self.counting_down is not None:
            self.counting_down(line)

    def trace_hash(self) -> str:
        return self._hash.hexdigest()

    # --- machines --------------------------------------------------------------------------------

    @property
    def staying(self) -> list[Machine]:
        return [m for m in self.machines.values() if not m.removed]

    @property
    def agents(self) -> list[Agent]:
        return [m.agent for m in self.machines.values() if m.agent is not None]

    def wall(self, machine: Machine) -> float:
        if machine.clock_s:
            self.data.clocks_jumped = self.net.now
        return max(0.0, START + self.net.now + machine.clock_s)

    def _end_agents(self) -> None:
        for machine in self.machines.values():
            self.stop(machine, power=False)

    def agent_at(self, place: str) -> Agent | None:
        found = self._at.get(place)
        return None if found is None else found.agent

    def machine(self) -> Machine:
        self._born += 1
        made = Machine(f"n{self._born}", f"10.0.0.{self._born}")
        made.drive = Drive(self, made) if self.stateful else None
        self._at[made.place] = made
        return made

    def found(self) -> None:
        first = self.machine()
        first.founder = True
        self.machines[first.name] = first
        self.start(first)

    def admit(self, by: Agent | None = None) -> None:
        """Somebody lets a newcomer in. Raises what he raises. Not one who runs on an older copy of
        his disk: he may give away once more what he gave."""
        able = [a for a in self.agents if not a.machine.restored] or self.agents
        by = by or self.rng.choice(able)
        new = self.machine()
        by.admit(new.name, node_id(new.name))
        kept, given = (by.snapshot.get(Member, "", n) for n in (by.name, new.name))
        if kept and given and not blocks.is_empty(_common(kept.spec.blocks, given.spec.blocks)):
            raise Broken(f"addresses: {by.name} keeps what it gives {new.name}")
        new.seeds = (by.place,)
        self.machines[new.name] = new
        self.start(new)

    def replace(self, old: Machine, by: Agent) -> Machine:
        """Admit a new host with the name of a removed one, and return it. It is not started."""
        new = self.machine()
        new.name, new.seeds = old.name, (by.place,)
        by.admit(new.name, node_id(new.key))
        self.machines[new.name] = new
        return new

    def start(self, machine: Machine) -> None:
        self.note(f"start {machine.name}")
        self.net.down.discard(machine.place)
        machine.agent = Agent(self, machine)
        if self.queue is not None:
            self.queue.started(machine.agent)
        machine.agent.gossip()

    def cut_off_jobs(self, machine: Machine) -> None:
        """The host ends its Jobs' containers, because it shuts down or loses power."""
        for uid in [uid for uid, box in machine.containers.items() if box.is_job()]:
            del machine.containers[uid]
            machine.exited[uid] = "Failed"
            machine.cut_off.add(uid)

    def stop(self, machine: Machine, *, power: bool) -> None:
        """Its agent ends without a word; with `power`, the machine and its containers too."""
        agent = machine.agent
        if agent is None:
            return
        self.note(f"{'power off' if power else 'kill'} {machine.name}")
        self.steady = False
        agent.gone, machine.agent = True, None
        if power:
            self.net.down.add(machine.place)
            self.cut_off_jobs(machine)
            self.availability.loses_power(machine)
            machine.containers.clear()
            machine.disk = agent.store.disk
            agent.links.go_dark()
        else:
            for link in agent.links.open.values():
                agent.links.hang_up(link)
        if agent.volumes is not None:
            agent.volumes.tasks.kill()

    def shut_down(self, machine: Machine, away_s: float) -> None:
        """The host stops its pods and its agent in good order, and is switched off."""
        agent = machine.agent

        def switch_off() -> None:
            agent.store.close()
            self.stop(machine, power=True)
            self.start_later(machine, 1.0 if self.is_calm else away_s)

        if agent is not None and not agent.volumes.closing:
            self.note(f"shut down {machine.name}")
            agent.volumes.shut_down(switch_off)

    def upgrade(self, machine: Machine, away_s: float) -> None:
        """Its agent says that it will be back, ends in good order, and a newer one starts."""
        agent = machine.agent
        if agent is None:
            return
        self.note(f"upgrade {machine.name}")
        agent.core.pause(agent.config.restart_believed_s, self.net.now)
        agent.gossip()
        agent.store.close()
        self.stop(machine, power=False)
        machine.version += 1
        self.start_later(machine, away_s)

    def start_later(self, machine: Machine, seconds: float) -> None:
        def start() -> None:
            if machine.agent is None and not machine.removed:
                self.start(machine)

        self.net.after(seconds, start)

    def remove(self, machine: Machine, by: Agent) -> None:
        """`edgek node remove`, of a host that has been carried away."""
        self.stop(machine, power=True)
        machine.containers.clear()  # also where its agent was away already
        machine.removed = True
        by.remove(machine.name)

    # --- packets ---------------------------------------------------------------------------------

    def datagram(self, agent: Agent, item) -> None:
        source, target = (agent.place, PORT), item.address[0]

        def deliver() -> None:
            there = self.agent_at(target)
            if there is not None:
                there.core.receive(item.data, source, self.net.now)
                there.gossip()

        self.net.send(agent.place, target, deliver)

    def call(self, agent: Agent, call) -> None:
        place, source = call.address[0], (agent.place, PORT)

        def serve() -> None:
            there = self.agent_at(place)
            answer = there.core.serve(call.data, source, self.net.now) if there else None
            if there is None or answer is None:
                self.net.after(0.001, failed, agent.place)
                return
            there.gossip()
            self.net.stream(place, agent.place, lambda: answered(answer), failed)

        def answered(answer: bytes) -> None:
            if not agent.gone:
                agent.core.answered(call.number, answer, call.address, self.net.now)
                agent.gossip()

        def failed() -> None:
            if not agent.gone:
                agent.core.failed(call.number, "not reached", self.net.now)
                agent.gossip()

        self.net.stream(agent.place, place, serve, failed)

    def heal_links(self) -> None:
        self.net.heal()
        for agent in self.agents:
            agent.links.healed()

    # --- the run ---------------------------------------------------------------------------------

    def live(self, hours: float) -> None:
        """Storms of a minute or many, each followed by rest, for so many virtual hours in all."""
        end = self.net.now + hours * 3600
        if self.rng.random() < FENCED_SHARE:
            self.people.fence(self.rng.choice(self.agents))
        if self.operators is not None:
            self.operators.begin()
        while self.net.now < end:
            self.storm(min(self.rng.choice(STORMS_S), max(STORMS_S[0] / 2, end - self.net.now)))
            self.calm()
            if self.queue is not None:
                self.queue.clear()
        if self.queue is not None:
            self.queue.round()
            self.calm()

    def storm(self, seconds: float) -> None:
        self.net.weather = self.stormy
        self.steady = self.is_calm = False
        end = self.net.now + seconds
        while self.net.now < end:
            self.net.run(self.rng.expovariate(ACTS / seconds))
            self.people.act()
            if self.queue is not None:
                self.queue.act()
            if self.shortages is not None:
                self.shortages.act()
            if self.part_time is not None:
                self.part_time.act()

    def calm(self) -> None:
        """The weather clears, everybody is back, and all must come to rest."""
        self.note("calm")
        self.is_calm = True
        self.net.weather = self.fair
        self.heal_links()
        self._within(REST_S, lambda: not any(a.volumes and a.volumes.closing for a in self.agents))
        for machine in self.staying:
            machine.clock_s = machine.sync_s = 0.0
            if machine.drive is not None:
                machine.drive.free = FREE_BYTES
                machine.drive.mount()
            if machine.agent is None:
                self.start(machine)
        if self.shortages is not None:
            self.shortages.end()
        self.net.run(self.net.pauses_s)
        self.agree()
        self._await_rest()
        for machine in self.staying:
            machine.restored = False
        self.steady = True
        self._check_quiet()
        self.people.check()
        if self.stateful:
            self.data.rest()
        self.ledger.rest()

    def agree(self) -> None:
        names = {m.name for m in self.staying}
        if not self._within(AGREE_S, lambda: all(a.view.live == names for a in self.agents)):
            told = {a.name: sorted(a.view.live) for a in self.agents}
            raise Broken(f"agreed: not all see {sorted(names)} after {AGREE_S} s: {told}")

    def _await_rest(self) -> None:
        end, at, moved_s = self.net.now + REST_S, positions(self), self.net.now
        while why := self._repair() or at_rest(self):
            before, at = at, positions(self)  # People's commands take time, too.
            if at != before:
                moved_s = self.net.now
            if self.net.now > min(end, moved_s + STILL_S):
                raise Broken(f"rest: {why}")
            self.net.run(1.0)

    def _repair(self) -> str:
        """Let people repair what only they can. Return why the cluster is not at rest, or ""."""
        if self.operators is None:
            return ""
        at = positions(self)
        if any(each != at[0] for each in at):
            return f"stores are not equal: {at}"
        return self.operators.repair()

    def _within(self, seconds: float, holds) -> bool:
        end = self.net.now + seconds
        while self.net.now < end:
            if holds():
                return True
            self.net.run(1.0)
        return holds()

    def _check_quiet(self) -> None:
        """At rest nothing is written; what a timer was set for before may still come once."""
        for _ in range(10):
            before = positions(self)
            self.net.run(QUIET_S)
            if positions(self) == before and equal(self):
                return
        raise Broken(f"rest: still writing after {10 * QUIET_S} s: {list(self.log)[-5:]}")

    # --- invariants ------------------------------------------------------------------------------

    def check_view(self, agent: Agent, before: frozenset[str]) -> None:
        """Of that agent, who saw these live before."""
        wronged = (before - agent.view.live) & {a.name for a in self.agents}
        if self.steady and wronged:
            raise Broken(f"agreed: {agent.name} takes {sorted(wronged)} for dead in fair weather")

    def _check_often(self) -> None:
        self.check()
        self.net.after(CHECK_S, self._check_often)

    def check(self) -> None:
        for agent in self.agents:
            agent.check_limits()
            _check_services(agent)
            self.ledger.check(agent)
            self.data.check_stopped(agent)
        seen: dict[str, str] = {}
        for machine in self.machines.values():
            for box in machine.containers.values():
                here = f"{box.key.name} on {machine.name}"
                if box.address in seen:
                    raise Broken(f"addresses: {here} and {seen[box.address]} have {box.address}")
                seen[box.address] = here
        held = [(a.name, _holds(a)) for a in self.agents if not a.machine.restored]
        for (one, mine), (other, theirs) in combinations(held, 2):
            both = _common(mine, theirs)
            if not blocks.is_empty(both):
                raise Broken(f"addresses: {one} and {other} both may hand out {both}")
        self._check_pod_blocks()

    def _check_pod_blocks(self) -> None:
        seen: dict[str, str] = {}
        for agent in [a for a in self.agents if not a.machine.restored]:
            doc = agent.store.get(ObjectKey(Node.KIND, "", agent.name))
            block = doc.get("spec", {}).get("podCIDR") if doc else None
            if block and seen.setdefault(block, agent.name) != agent.name:
                raise Broken(f"addresses: {agent.name} and {seen[block]} use {block}")


_common = lru_cache(DECODED_KEPT)(blocks.common)  # they seldom change


def _holds(agent: Agent) -> AddressBlocks:
    """What its allocators would choose from. They take in news of Members before they do."""
    if any(event.key.kind == Member.KIND for event in agent.watch._buffer):
        return AddressBlocks()
    return own_blocks(agent.snapshot, agent.config, agent.me, agent.ledger) or AddressBlocks()


def _check_services(agent: Agent) -> None:
    addresses: dict[object, str] = {}
    for service in agent.snapshot.list(Service):
        name = service.metadata.name
        taken = [p.node_port for p in service.spec.ports if p.node_port]
        for value in [v for v in (service.spec.cluster_ip, *taken) if v and v != HEADLESS]:
            if addresses.setdefault(value, name) != name:
                raise Broken(f"addresses: {agent.name}: {name} and {addresses[value]} have {value}")


@frozen
class Outcome:
    seed: int
    nodes: int
    hours: float  # virtual
    trace_hash: str
    broken: str = ""  # what was violated; "": nothing
    log: tuple[str, ...] = ()


def run(
    seed: int, nodes: tuple[int, int], hours: float, stateful: bool = False, short: bool = False
) -> Outcome:
    """One life. Any exception but Broken is a violation too: the cores must not raise.

    With `short`, hosts also run short of disk space, memory and process IDs. Every third
    stateful life has part-time hosts, and half of those have members of the last release."""
    size = Random(f"size {seed}").randint(*nodes)
    with small_limits():
        return _run(seed, size, hours, stateful, short)


@contextmanager
def small_limits() -> Iterator[None]:
    """So few log entries are kept that an absence of minutes ends in a snapshot. And an entry that
    all hosts adopt is decoded once: states are never mutated, and equal bytes mean equal states.
    The worlds that were made in the block end with it."""
    limits = (
        (history, "REPLICATION_LOG_KEPT", 200),
        (history, "FOREIGN_LOG_KEPT_MIN", 200),
        *((module, "KEEP_S", data.KEEP_S) for module in (retention, trash)),
        *((module, "LEAST_S", data.LEAST_S) for module in (retention, trash)),
        (places, "_SYSTEM", re.compile("/")),  # Simulated folders are below /proc.
        (adopt, "decode", lru_cache(DECODED_KEPT)(adopt.decode)),
    )
    before = [getattr(module, name) for module, name, _ in limits]
    for module, name, value in limits:
        setattr(module, name, value)
    _CLOSING.append(ExitStack())
    try:
        yield
    finally:
        _CLOSING.pop().close()
        for (module, name, _), value in zip(limits, before, strict=True):
            setattr(module, name, value)


def _scratch() -> TemporaryDirectory[str]:
    return TemporaryDirectory(
        prefix="edgek-sim-", dir="/dev/shm" if os.path.isdir("/dev/shm") else None
    )


def _run(seed: int, size: int, hours: float, stateful: bool, short: bool) -> Outcome:
    world: ClusterWorld | None = None
    broken = ""
    try:
        world = ClusterWorld(seed, size, stateful=stateful)
        world.shortages = Shortages(world, seed) if short else None
        if stateful and seed % 3 == 2:
            world.part_time = PartTime(world, seed)
            _CLOSING[-1].enter_context(released.rules(world))
        if stateful and hours >= QUEUE_HOURS and seed % 4 < 2:
            world.queue = JobQueue(world, seed)
        world.live(hours)
    except Exception as error:
        broken = f"{type(error).__name__}: {error}"
        if not isinstance(error, Broken):
            broken += " " + "".join(traceback.format_tb(error.__traceback__)[-4:])
    if world is None:
        return Outcome(seed, size, 0.0, "", broken)
    return Outcome(seed, size, world.net.now / 3600, world.trace_hash(), broken, tuple(world.log))
