"""A seeded world of fencing: voters, holders, fencers, bad networks and clocks within their bound.

The real cores (voter, holder, proposer) exchange real frames over a simulated network. True time
is the heap's; every host has a CLOCK_BOOTTIME of its own that runs fast or slow within the bound
and starts again at 0 after a reboot. The seed decides everything.

What happens: messages are lost, doubled and late (heavy tail); links break both ways or one way;
agents pause (their fencer goes on), crash and restart; fencers crash and reload what they knew;
machines are suspended and reboot; everybody wants every identity and drops it at times; the voter
list is changed while all that goes on.

Checked all the time: an identity never runs on two hosts at once; a fencing token rises with each
new holder; two hosts never know two voter lists of one number. Left out, because it is the named
residue: a fencer that is dead while its agent is dead or paused, too.
At the end everything heals, one host wants each identity, and it must run there within a bound.
"""

from __future__ import annotations

import hashlib
import heapq
from collections.abc import Callable
from random import Random

from edgek.cluster.fencing import messages as m
from edgek.cluster.fencing import wire
from edgek.cluster.fencing.epochs import NONE, Epoch, first
from edgek.cluster.fencing.holder import Held, Holder, Lost, Renewed, Stopping
from edgek.cluster.fencing.proposer import Proposer
from edgek.cluster.fencing.record import VoterRecord
from edgek.cluster.fencing.times import DRIFT
from edgek.cluster.fencing.voter import Voter, restarted

CLUSTER = "00000000-0000-4000-8000-00000000fe2c"
STORM_S = 90.0
LEASES_S = (2.0, 3.0, 5.0)  # short, so that much happens in a storm
EVENTS_MAX = 400_000  # of one run: a world that talks without end is broken, too


class Broken(AssertionError):
    """An invariant does not hold."""


class FencedHost:
    """One machine: its clock, its disk, its agent's cores, its fencer and what runs on it."""

    def __init__(self, world: FencingWorld, number: int) -> None:
        self.world = world
        self.name = f"{number:016x}"
        rng = world.rng
        self.rate = rng.choice((1 - DRIFT, 1 + DRIFT, 1.0, rng.uniform(1 - DRIFT, 1 + DRIFT)))
        self.booted_at = -rng.uniform(0, 1e5)
        self.disk = wire.encode_record(VoterRecord())
        self.wanted: set[str] = set()
        self.running: dict[str, int] = {}  # identity -> token of the lease it was started under
        self.fenced: dict[str, float] = {}  # the fencer's memory: identity -> deadline, its clock
        self.fencer_up = True
        self.up = False  # the agent
        self.paused = False  # the agent
        self.suspended = False  # the machine
        self.inbox: list[Callable[[], None]] = []  # what a paused agent finds when it goes on
        self.timer_version = 0

    def now(self) -> float:
        """CLOCK_BOOTTIME here."""
        return (self.world.now - self.booted_at) * self.rate

    def at(self, local: float) -> float:
        """True time at which this clock shows `local`."""
        return self.booted_at + local / self.rate

    @property
    def awake(self) -> bool:
        return self.up and not self.paused and not self.suspended

    # --- the agent -------------------------------------------------------------------------

    def start(self, found: Epoch | None = None) -> None:
        now = self.now()
        record = restarted(wire.decode_record(self.disk))
        self.up = True
        self.voter = Voter(self.name, record, now)
        if found is not None:
            self.voter.learn(found, now)
        self.save()
        rng = self.world.rng
        self.holder = Holder(self.name, record.life, now, Random(rng.random()))
        self.proposer = Proposer(self.name, record.life, Random(rng.random()))
        for identity in sorted(self.wanted):
            self.holder.want(identity, self.world.grace_s, now)
        self.pump()

    def save(self) -> None:
        self.disk = wire.encode_record(self.voter.record)

    def crash(self) -> None:
        self.up, self.paused = False, False
        self.inbox.clear()

    def do(self, what: Callable[[], None]) -> None:
        """In the agent: now, or when it goes on, or never."""
        if self.awake:
            what()
            self.pump()
        elif self.up:
            self.inbox.append(what)

    def proceed(self) -> None:
        self.fencer_turn()
        if self.awake:
            inbox, self.inbox = self.inbox, []
            for what in inbox:
                what()
                self.pump()
            self.pump()

    def pump(self) -> None:
        now = self.now()
        self.holder.hold_back(not self.fencer_up, now)
        self.share_epoch(now)
        self.holder.handle_timer(now)
        self.proposer.handle_timer(now)
        for core in (self.holder, self.proposer):
            for to, request in core.to_send(now):
                self.world.send(self, to, request)
        while (event := self.holder.next_event()) is not None:
            self.on_event(event)
        self.arm_timer()

    def share_epoch(self, now: float) -> None:
        newest = max(
            (self.voter.epoch, self.holder.epoch, self.proposer.epoch), key=lambda e: e.number
        )
        if self.voter.learn(newest, now):
            self.save()
        self.holder.learn(newest, now)
        self.proposer.tend(newest, self.voter.accepted_successor is not None, now)
        self.world.check_epoch(newest)

    def arm_timer(self) -> None:
        self.timer_version += 1
        version = self.timer_version
        times = [t for t in (self.holder.get_timer(), self.proposer.get_timer()) if t is not None]
        if times:
            due = self.at(max(min(times), self.now())) + 1e-6  # never a rounding error early
            self.world.at(due, lambda: self.on_timer(version))

    def on_timer(self, version: int) -> None:
        if version == self.timer_version:
            self.do(lambda: None)

    def on_event(self, event: object) -> None:
        match event:
            case Held(lease) | Renewed(lease):
                if self.fencer_up:
                    self.fence(lease.identity, lease.deadline)
                self.may_run(lease.identity)
            case Stopping(identity):
                grace_s = self.world.rng.uniform(0, 2 * self.world.grace_s)
                self.world.later(grace_s, lambda: self.stop(identity))
            case Lost():
                pass  # the deadline is known to whoever kills

    def may_run(self, identity: str) -> None:
        lease = self.holder.lease(identity, self.now())
        if (
            lease is not None
            and lease.stop_at > self.now()
            and self.fenced.get(identity, 0) >= lease.deadline
            and self.fencer_up
            and identity in self.wanted
            and identity not in self.running
        ):
            self.world.check_start(self, identity, lease.token)
            self.running[identity] = lease.token

    def stop(self, identity: str) -> None:
        if self.running.pop(identity, None) is not None:
            self.world.note("stop", self.name, identity)

    def want(self, identity: str) -> None:
        self.wanted.add(identity)
        self.holder.want(identity, self.world.grace_s, self.now())

    def drop(self, identity: str) -> None:
        """Its pod is stopped first, then fenced no more, then the lease goes back."""
        self.wanted.discard(identity)
        self.stop(identity)
        self.fenced.pop(identity, None)
        self.holder.drop(identity, self.now())

    def receive(self, sender: str, frame: bytes) -> None:
        message = wire.decode(CLUSTER, frame[4:])
        now = self.now()
        if isinstance(message, m.Request):
            response = self.voter.answer(message, now)
            self.save()
            self.world.send(self, sender, response)
        elif isinstance(message, m.Answer):
            self.holder.receive(sender, message, now)
        else:
            self.holder.receive(sender, message, now)
            self.proposer.receive(sender, message, now)

    # --- the fencer --------------------------------------------------------------------------

    def fence(self, identity: str, deadline: float) -> None:
        self.fenced[identity] = deadline
        self.world.at(self.at(deadline), self.fencer_turn)

    def fencer_turn(self) -> None:
        """Also the agent's, which knows every deadline and takes over while the fencer is away."""
        if self.suspended or not (self.fencer_up or self.awake):
            return
        for identity, deadline in self.fenced.items():
            if deadline <= self.now() + 1e-9:
                self.stop(identity)

    # --- the machine ---------------------------------------------------------------------------

    def reboot(self) -> None:
        self.crash()
        self.suspended = False
        self.running.clear()
        self.fenced.clear()
        self.fencer_up = True
        self.booted_at = self.world.now


class FencingWorld:
    def __init__(self, seed: int) -> None:
        self.rng = rng = Random(seed)
        self.now = 0.0
        self.heap: list[tuple[float, int, Callable[[], None]]] = []
        self.sequence = 0
        self.lease_s = rng.choice(LEASES_S)
        self.grace_s = rng.choice((0.0, 0.3, 30.0))
        self.loss = rng.choice((0.0, 0.01, 0.1))
        self.slow = rng.choice((0.01, 0.1, 0.3))  # of messages that are late
        self.blocked: set[tuple[str, str]] = set()
        self.calm = False
        self.hosts = {
            h.name: h for h in (FencedHost(self, n) for n in range(1, rng.randint(3, 6) + 1))
        }
        self.identities = [f"pod-{n}" for n in range(rng.randint(1, 2))]
        self.epochs: dict[int, Epoch] = {}
        self.tokens: dict[str, tuple[int, str]] = {}  # identity -> (token, host) started last
        self.starts = 0
        self.trace = hashlib.blake2b(digest_size=8)
        names = sorted(self.hosts)
        self.epoch = first(names[: rng.choice((1, 2, 3, 3, 3, len(names)))], self.lease_s)
        self.sendings = 0

    # --- the run -----------------------------------------------------------------------------

    def run(self) -> None:
        for host in self.hosts.values():
            host.start(self.epoch if host.name in self.epoch.voters else None)
            for identity in self.identities:
                if self.rng.random() < 0.8:
                    host.do(lambda h=host, i=identity: h.want(i))
        self.at(0.0, self.chaos)
        self.advance(STORM_S)
        self.heal()
        self.check_alive()

    def advance(self, until: float) -> None:
        while self.heap and self.heap[0][0] <= until:
            if self.sequence > EVENTS_MAX:
                raise Broken("liveness: it talks without end")
            self.now, _, what = heapq.heappop(self.heap)
            what()
        self.now = until

    def at(self, when: float, what: Callable[[], None]) -> None:
        self.sequence += 1
        heapq.heappush(self.heap, (max(when, self.now), self.sequence, what))

    def later(self, seconds: float, what: Callable[[], None]) -> None:
        self.at(self.now + seconds, what)

    def note(self, *words: object) -> None:
        self.trace.update(f"{self.now:.6f} {words}\n".encode())

    # --- the network -------------------------------------------------------------------------

    def send(self, source: FencedHost, to: str, message: m.Message) -> None:
        self.sendings += 1
        frame = wire.encode(CLUSTER, message)
        target = self.hosts[to]
        if target is source:
            self.later(1e-6, lambda: target.do(lambda: target.receive(source.name, frame)))
            return
        copies = 1 if self.calm else self.rng.choice((1, 1, 1, 1, 2))
        for _ in range(copies):
            if self.calm or self.rng.random() >= self.loss:
                self.later(self.delay(), lambda: self.deliver(source, target, frame))

    def deliver(self, source: FencedHost, target: FencedHost, frame: bytes) -> None:
        if (source.name, target.name) not in self.blocked:
            target.do(lambda: target.receive(source.name, frame))

    def delay(self) -> float:
        if self.calm or self.rng.random() >= self.slow:
            return self.rng.uniform(0.0005, 0.01)
        return min(self.rng.paretovariate(0.7) * 0.05, 3 * self.lease_s)

    # --- what goes wrong -----------------------------------------------------------------------

    def chaos(self) -> None:
        if self.calm:
            return
        self.rng.choice(
            (self.cut, self.cut, self.cut_one_way, self.mend, self.mend, self.pause, self.crash,
             self.crash, self.kill_fencer, self.suspend, self.reboot, self.change_mind,
             self.change_mind, self.change_voters, self.restart_many)
        )()  # fmt: skip
        self.later(self.rng.expovariate(1.2 / self.lease_s), self.chaos)

    def any_host(self) -> FencedHost:
        """Mostly one that runs something: there it matters."""
        busy = [h for h in self.hosts.values() if h.running]
        return self.rng.choice(busy if busy and self.rng.random() < 0.6 else [*self.hosts.values()])

    def span(self) -> float:
        return self.rng.choice((0.1, 0.5, 1.0, 1.3, 3.0)) * self.lease_s

    def cut(self) -> None:
        alone = {self.any_host().name}
        if self.rng.random() < 0.4:
            alone = {n for n in self.hosts if self.rng.random() < 0.5}
        self.blocked |= {
            (a, b) for a in self.hosts for b in self.hosts if (a in alone) != (b in alone)
        }

    def cut_one_way(self) -> None:
        one = self.any_host().name
        inward = self.rng.random() < 0.5
        self.blocked |= {(n, one) if inward else (one, n) for n in self.hosts if n != one}

    def mend(self) -> None:
        self.blocked.clear()

    def pause(self) -> None:
        host = self.any_host()
        if host.awake and host.fencer_up:
            host.paused = True
            self.later(self.span(), lambda: self.go_on(host))

    def go_on(self, host: FencedHost) -> None:
        host.paused = False
        host.proceed()

    def suspend(self) -> None:
        host = self.any_host()
        if host.awake and host.fencer_up:
            host.suspended = True
            self.later(self.span(), lambda: self.wake(host))

    def wake(self, host: FencedHost) -> None:
        host.suspended = False
        host.proceed()

    def crash(self) -> None:
        host = self.any_host()
        if host.awake and host.fencer_up:
            host.crash()
            self.later(self.rng.choice((0.05, self.span())), lambda: self.start(host))

    def restart_many(self) -> None:
        for host in self.hosts.values():
            if host.awake and host.fencer_up and self.rng.random() < 0.7:
                host.crash()
                self.later(self.rng.uniform(0.05, 0.3), lambda h=host: self.start(h))

    def reboot(self) -> None:
        host = self.any_host()
        host.reboot()
        self.later(self.span(), lambda: self.start(host))

    def start(self, host: FencedHost) -> None:
        if not host.up:
            host.start()

    def kill_fencer(self) -> None:
        host = self.any_host()
        if host.awake and host.fencer_up:
            host.fencer_up = False
            host.do(lambda: None)
            self.later(self.span(), lambda: self.restart_fencer(host))

    def restart_fencer(self, host: FencedHost) -> None:
        host.fencer_up = True
        host.fencer_turn()
        host.do(lambda: self.rearm(host))

    def rearm(self, host: FencedHost) -> None:
        for identity in sorted(host.wanted):
            lease = host.holder.lease(identity, host.now())
            if lease is not None:
                host.fence(identity, lease.deadline)

    def change_mind(self) -> None:
        host, identity = self.any_host(), self.rng.choice(self.identities)
        if identity in host.wanted and host.fencer_up:
            host.do(lambda: host.drop(identity))
            if self.rng.random() < 0.5:
                host.do(lambda: host.want(identity))
        else:
            host.do(lambda: host.want(identity))

    def change_voters(self) -> None:
        names = sorted(self.hosts)
        host = self.rng.choice([*self.hosts.values()])
        voters = self.rng.sample(names, self.rng.choice((1, 2, 3, 3)))
        lease_s = self.rng.choice((None, None, *LEASES_S))

        def wish() -> None:
            if host.proposer.epoch.number:
                host.proposer.wish(voters, lease_s, host.now())

        host.do(wish)

    # --- the end -------------------------------------------------------------------------------

    def heal(self) -> None:
        self.calm = True
        self.blocked.clear()
        for host in self.hosts.values():
            host.fencer_up, host.suspended, host.paused = True, False, False
            host.proceed()
            self.start(host)
        for number, identity in enumerate(self.identities):
            chosen = sorted(self.hosts)[number]
            for host in self.hosts.values():
                if host.name == chosen:
                    host.do(lambda h=host, i=identity: h.want(i))
                else:
                    host.do(lambda h=host, i=identity: h.drop(i))

    def check_alive(self) -> None:
        """A change that somebody left is finished in at most PATIENCE_S and some attempts; a
        voter is silent, and a lease of the storm alive, for `longest` at most."""
        began = self.now
        longest = max(LEASES_S) * (1 + DRIFT) / (1 - DRIFT)
        self.advance(began + 180 + 4 * longest)
        settled = {h.voter.epoch for h in self.hosts.values() if h.voter.epoch != NONE}
        newest = max(settled, key=lambda e: e.number)
        if newest.joint or any(h.proposer.busy for h in self.hosts.values()):
            raise Broken(f"liveness: the voter list is not settled: {newest}")
        for number, identity in enumerate(self.identities):
            host = self.hosts[sorted(self.hosts)[number]]
            if host.holder.epoch == NONE:  # nobody ever told it, as joining will
                host.do(lambda h=host: h.holder.learn(newest, h.now()))
                self.advance(self.now + 2 * longest)
            if identity not in host.running:
                raise Broken(f"liveness: {identity} does not run on {host.name}: {newest}")

    # --- checks --------------------------------------------------------------------------------

    def check_start(self, host: FencedHost, identity: str, token: int) -> None:
        self.starts += 1
        self.note("start", host.name, identity, token)
        for other in self.hosts.values():
            # A suspended machine executes nothing; its fencer is first when it wakes.
            if identity in other.running and other is not host and not other.suspended:
                raise Broken(f"twice: {identity} on {host.name} and {other.name} at {self.now:.3f}")
        last, owner = self.tokens.get(identity, (0, ""))
        if token < last or (token == last and owner != host.name):
            raise Broken(f"token: {identity} got {token} after {last}")
        self.tokens[identity] = token, host.name

    def check_epoch(self, epoch: Epoch) -> None:
        known = self.epochs.setdefault(epoch.number, epoch)
        if known != epoch:
            raise Broken(f"epochs: {known} and {epoch}")


def run(seed: int) -> FencingWorld:
    """One world, from start to rest. Raises Broken, with the seed."""
    world = FencingWorld(seed)
    try:
        world.run()
    except Broken as broken:
        raise Broken(f"seed {seed}: {broken}") from broken
    return world
