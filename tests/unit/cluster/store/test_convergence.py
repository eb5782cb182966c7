"""Whatever the order in which logs, snapshots and statuses arrive, equal logs mean equal stores."""

from __future__ import annotations

from contextlib import suppress
from random import Random

import pytest

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.foreign import START, Absorb, Adopt, Forget, ShowStatus
from edgek.cluster.store import history
from edgek.cluster.store.api import Adopted, Create, Delete, PutStatus, Replace, Scale
from edgek.cluster.store.core import COMPACT_EVERY
from edgek.errors import AlreadyExists, NotFound
from tests.fakes.store import MemoryStore
from tests.simulation.seeds import seeds
from tests.support.cluster.replicas import dump

KEYS = [ObjectKey("Deployment", "default", name) for name in ("a", "a", "a", "b")]
OWNER = {"kind": "Deployment", "name": "x", "uid": "u", "controller": True}
HISTORIES, STEPS = 10, 60  # for each seed
# With this seed, a host hears of a skewed clock before a write by that clock outlives a deletion.
FLAG_BEFORE_ITS_WRITE = 4121052


class Hosts:
    """Stores that write to a few names, and get any part of what another one has at any time."""

    def __init__(self, rng: Random) -> None:
        self.rng = rng
        self.now = 1_790_000_000.0
        self.ahead_s = {name: rng.choice((0, 0, 0, 4 * 3600)) for name in "abcd"}
        self.stores = {name: self.open(name) for name in self.ahead_s}

    def open(self, name, disk=None):
        def clock():
            return self.now + self.ahead_s[name]

        return MemoryStore(cluster_id="c", node_key=name, clock=clock, disk=disk)

    def step(self):
        self.now += 1
        name, other = self.rng.sample(sorted(self.stores), 2)
        store, peer, roll = self.stores[name], self.stores[other], self.rng.random()
        if roll < 0.45:
            with suppress(AlreadyExists, NotFound):
                store.commit_now([self.write(store)])
        elif roll < 0.75:
            self.hear(store)
        elif roll < 0.85:
            take(store, *(ShowStatus(*item) for item in peer.replica.statuses().items()))
        elif roll < 0.87:
            take(store, Forget(peer.replica.floor()))
        elif roll < 0.89:
            self.collect(store)
        elif roll < 0.96:
            snapshot(store, peer, whole=self.rng.random() < 0.8, meanwhile=self.hear)
        else:
            self.stores[name] = self.open(name, store.disk)  # a crash

    def hear(self, store):
        """Deliver a part of one log."""
        peer = self.rng.choice(list(self.stores.values()))
        if origins := sorted(peer.replica.positions()):
            pull(store, peer, self.rng.choice(origins), self.rng.choice((1, 2, 100)))

    def write(self, store):
        rng, key = self.rng, self.rng.choice(KEYS)
        value = rng.randrange(1000)
        meta = {"labels": {rng.choice("xy"): str(value)}}
        meta |= rng.choice(({}, {}, {}, {"finalizers": ["x/y"]}, {"ownerReferences": [OWNER]}))
        doc = {"metadata": meta, "spec": {"n": value}}
        if store.get(key) is None:
            return Create(key, doc)
        status = PutStatus(key, {"replicas": value}, durable=rng.random() < 0.2)
        return rng.choice((Delete(key), Replace(key, doc), Scale(key, value), status, status))

    def collect(self, store):
        """Let a store drop tombstones, which it may do once every member has what it needs."""
        self.meet()
        store.replica.note_acknowledged({o: at.seq for o, at in store.replica.positions().items()})
        store._core._grown = COMPACT_EVERY
        store.flush()
        store.replica.note_acknowledged({})

    def meet(self):
        """Deliver everything, in a random order."""
        stores = list(self.stores.values())
        while missing := [
            (store, peer, origin)
            for store in stores
            for peer in stores
            for origin, at in peer.replica.positions().items()
            if at.seq > store.replica.position(origin).seq
        ]:
            store, peer, origin = self.rng.choice(missing)
            if not pull(store, peer, origin, self.rng.choice((1, 100, 100))):
                snapshot(store, peer, whole=True)


def take(store, *writes):
    for write in writes:
        (written,) = store.commit_now([write])
        if isinstance(written, Adopted):
            take(store, *written.skewed)


def pull(store, peer, origin, count):
    after = store.replica.position(origin).seq
    rows = peer.replica.entries(origin, after, count_max=count, bytes_max=1 << 20)
    if rows:
        take(store, Adopt(origin, tuple(rows)))
    return bool(rows)


def snapshot(store, peer, *, whole, meanwhile=lambda peer: None):
    """One item at a time. A snapshot that is not `whole` breaks off after the first."""
    positions = {o: (at.seq, at.head) for o, at in peer.replica.positions().items()}
    reach = {origin: seq for origin, (seq, _) in positions.items()}
    cursor = START
    while cursor is not None:
        items, cursor = peer.replica.snapshot(cursor, count_max=1, bytes_max=1 << 20)
        take(store, Absorb(tuple(items), reach=reach))
        if not whole:
            return
        meanwhile(peer)
    take(store, Absorb((), positions, reach=reach))


def objects(store):
    """Each store writes its own tombstone for an incarnation that it saw replaced."""
    return [item for item in dump(store) if not item[2].startswith("Tombstone(")]


@pytest.mark.parametrize("seed", [*seeds(10), FLAG_BEFORE_ITS_WRITE])
def test_any_order_of_delivery_gives_one_result(seed, monkeypatch):
    monkeypatch.setattr(history, "TOMBSTONES_KEPT", 0)
    for number in range(HISTORIES):
        hosts = Hosts(Random(f"{seed} {number}"))
        for _ in range(STEPS):
            hosts.step()
        hosts.meet()
        first, *rest = map(objects, hosts.stores.values())
        for other in rest:
            assert other == first, f"history {number}"
