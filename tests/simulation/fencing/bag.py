"""Fencing without time: messages in a bag, drawn in any order, as often as the seed likes.

The world of `world.py` is realistic and therefore rarely meets the exact race that a wrong
comparison needs. Here there is one clock for all, which only moves between leases, and every
message ever sent may be delivered now, later, twice or never; processes restart between any two of
them. Checked: an identity is never held twice, its token rises with each new holder, and two lists
of one number are never decided.
"""

from __future__ import annotations

from random import Random

from edgek.cluster.fencing import messages as m
from edgek.cluster.fencing import wire
from edgek.cluster.fencing.epochs import Epoch, first
from edgek.cluster.fencing.holder import Held, Holder, Renewed
from edgek.cluster.fencing.proposer import Proposer
from edgek.cluster.fencing.record import VoterRecord
from edgek.cluster.fencing.voter import Voter, restarted
from tests.simulation.fencing.world import Broken

NODES = [f"{n:016x}" for n in range(1, 5)]
STEPS = 600
BAG_MAX = 40  # older messages are lost
LEASE_S = 2.0
POD = "pod"


class Node:
    def __init__(self, name: str, epoch: Epoch, clock: Clock, rng: Random) -> None:
        self.name, self.clock, self.rng = name, clock, rng
        self.disk = wire.encode_record(VoterRecord(epoch=epoch))
        self.start()

    def start(self) -> None:
        record = restarted(wire.decode_record(self.disk))
        self.voter = Voter(self.name, record, self.clock.now)
        self.save()
        self.holder = Holder(self.name, record.life, self.clock.now, Random(self.rng.random()))
        self.holder.learn(record.epoch, self.clock.now)
        self.proposer = Proposer(self.name, record.life, Random(self.rng.random()))
        self.proposer.learn(record.epoch, self.clock.now)

    def save(self) -> None:
        self.disk = wire.encode_record(self.voter.record)


class Clock:
    now = 1000.0


class Bag:
    """Nodes, and what was said between them."""

    def __init__(self, seed: int, voters: int) -> None:
        self.rng = Random(seed)
        self.clock = Clock()
        self.epoch = first(NODES[:voters], LEASE_S)
        self.nodes = {n: Node(n, self.epoch, self.clock, self.rng) for n in NODES}
        self.said: list[tuple[str, str, m.Message]] = []  # (from, to, what)
        self.epochs: dict[int, Epoch] = {1: self.epoch}
        self.cut: set[str] = set()  # nodes that nobody reaches
        self.doubling = self.rng.choice((0.05, 0.4))
        self.hurry = self.rng.choice((0.1, 0.3, 1.0))

    def send(self, source: str, to: str, message: m.Message) -> None:
        self.said.append((source, to, message))
        if len(self.said) > BAG_MAX:
            self.said.pop(self.rng.randrange(len(self.said)))

    def deliver(self) -> None:
        """One message that may pass, mostly of those said last, or nothing ever gets done."""
        may = [n for n, (a, b, _) in enumerate(self.said) if a == b or not {a, b} & self.cut]
        if not may:
            return
        back = int(self.rng.expovariate(self.hurry)) if self.rng.random() < 0.8 else len(may)
        at = may[-1 - back] if back < len(may) else self.rng.choice(may)
        source, to, message = self.said[at]
        if self.rng.random() >= self.doubling:
            self.said.pop(at)
        node = self.nodes[to]
        if isinstance(message, m.Request):
            self.send(to, source, node.voter.answer(message, self.clock.now))
            node.save()
        elif isinstance(message, m.Answer):
            node.holder.receive(source, message, self.clock.now)
        else:
            node.holder.receive(source, message, self.clock.now)
            node.proposer.receive(source, message, self.clock.now)
        self.settle(node)

    def settle(self, node: Node) -> None:
        now = self.clock.now
        known = (node.voter.epoch, node.holder.epoch, node.proposer.epoch)
        newest = max(known, key=lambda e: e.number)
        if node.voter.learn(newest, now):
            node.save()
        node.holder.learn(newest, now)
        node.proposer.tend(newest, node.voter.accepted_successor is not None, now)
        if self.epochs.setdefault(newest.number, newest) != newest:
            raise Broken(f"epochs: {self.epochs[newest.number]} and {newest}")
        self.flush(node)

    def flush(self, node: Node) -> None:
        now = self.clock.now
        for to, request in (*node.holder.to_send(now), *node.proposer.to_send(now)):
            self.send(node.name, to, request)


class Game:
    """One seed. How people and machines behave is drawn once, what they do next at every step."""

    def __init__(self, seed: int) -> None:
        self.bag = bag = Bag(seed, voters=3)
        rng = bag.rng
        self.voting = rng.choice((0.0, 0.02, 0.06))  # how often somebody wishes for other voters
        self.bidding = rng.choice((0.0, 0.04, 0.15))  # how often somebody wants or drops the pod
        self.ticking = rng.choice((0.01, 0.04))
        self.falling = rng.choice((0.0, 0.005, 0.02))
        self.running: dict[str, float] = {}  # node -> deadline of what runs there: the fencers'
        self.last, self.owner, self.changes = 0, "", 0

    def play(self) -> None:
        for _ in range(STEPS):
            self.step(self.bag.nodes[self.bag.rng.choice(NODES)])
            for node in self.bag.nodes.values():
                self.look(node)

    def step(self, node: Node) -> None:
        bag, rng = self.bag, self.bag.rng
        now = bag.clock.now
        if rng.random() < 0.03:
            bag.cut = set(rng.sample(NODES, rng.choice((0, 1, 2))))
        if rng.random() < self.ticking:
            bag.clock.now += LEASE_S * rng.choice((0.01, 0.2, 0.7, 1.2, 2.5))
        elif rng.random() < self.falling:
            node.start()
        elif rng.random() < self.voting and not node.proposer.busy:
            wish = rng.sample(NODES, rng.choice((1, 2, 3)))
            node.proposer.wish(wish, rng.choice((None, 2.0, 3.0)), now)
        elif rng.random() < self.bidding:
            if rng.random() < 0.4:
                self.running.pop(node.name, None)
                node.holder.drop(POD, now)
            else:
                node.holder.want(POD, 0.0, now)
        else:
            bag.deliver()
            return
        node.proposer.handle_timer(bag.clock.now)
        node.holder.handle_timer(bag.clock.now)
        bag.settle(node)

    def look(self, node: Node) -> None:
        """What the node would run now."""
        now = self.bag.clock.now
        self.running = {n: until for n, until in self.running.items() if until > now}
        if self.bag.rng.random() < 0.3:
            node.proposer.handle_timer(now)
            node.holder.handle_timer(now)
            self.bag.settle(node)
        while (event := node.holder.next_event()) is not None:
            lease = node.holder.lease(POD, now)
            if lease is None or not isinstance(event, Held | Renewed):
                continue
            if set(self.running) - {node.name}:
                raise Broken(f"twice: {node.name} and {set(self.running)}")
            self.running[node.name] = lease.deadline
            self.changes += self.owner != node.name
            if lease.token < self.last or (lease.token == self.last and self.owner != node.name):
                raise Broken(f"token: {node.name} got {lease.token} after {self.last}")
            self.last, self.owner = lease.token, node.name


def run(seed: int) -> Game:
    """Raises Broken, with the seed."""
    game = Game(seed)
    try:
        game.play()
    except Broken as broken:
        raise Broken(f"bag seed {seed}: {broken}") from broken
    return game
