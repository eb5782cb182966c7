"""Clients that write to replicating stores, and the wait for the stores to agree."""

from __future__ import annotations

from contextlib import suppress
from typing import Any

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.creations import CREATED
from edgek.cluster.replication.merge import covers, join
from edgek.cluster.replication.registers import Tombstone, WriteStamp, decode, seen
from edgek.cluster.store.api import Apply, Delete, PutStatus, Replace, Scale
from edgek.cluster.store.layout import decode_key
from edgek.errors import EdgekError
from tests.simulation.replication.replicas import ReplicationWorld, StoreHost
from tests.support.cluster.replicas import dump

ROUNDS_S = 30.0  # after heal: a few reconnects, patience and stall times


def deployment(name: str) -> ObjectKey:
    return ObjectKey("Deployment", "default", name)


def equal(world: ReplicationWorld) -> bool:
    hosts = list(world.hosts.values())
    positions = [h.store.replica.positions() for h in hosts]
    heads = [{o: (p.seq, p.head) for o, p in at.items()} for at in positions]
    return all(h == heads[0] for h in heads) and all(
        dump(h.store) == dump(hosts[0].store) for h in hosts[1:]
    )


def converge(world: ReplicationWorld, seconds: float = ROUNDS_S) -> float:
    """Runs until all are equal; how long that took."""
    start = world.now
    while world.now < start + seconds:
        world.run(0.25)
        if equal(world):
            return world.now - start
    behind = {
        h.name: {o: p.seq for o, p in h.store.replica.positions().items()}
        for h in world.hosts.values()
    }
    raise AssertionError(f"not equal {seconds} s after heal: {behind}")


class Clients:
    """People and machines, on all hosts. Remembers what was acknowledged."""

    def __init__(self, world: ReplicationWorld, *, deletes: bool) -> None:
        self.world = world
        self.rng = world.rng
        self.deletes = deletes
        self.stamps: list[
            tuple[ObjectKey, str, str, WriteStamp, str]
        ] = []  # key, uid, register, ...
        self.dead: dict[str, tuple[str, int]] = {}  # uid -> who buried it, under which seq
        self.made: list[
            tuple[ObjectKey, WriteStamp]
        ] = []  # objects that somebody was told were created
        self.count = 0

    def act(self) -> None:
        host = self.rng.choice([h for h in self.world.hosts.values() if h.up])
        key = deployment(self.rng.choice("abcdefgh"))
        with suppress(EdgekError):
            self._act(host, key)

    def _act(self, host: StoreHost, key: ObjectKey) -> None:
        self.count += 1
        roll = self.rng.random()
        if roll < 0.35:
            note = f"w{self.count}"
            meta: dict[str, Any] = {"annotations": {note: "1"}}
            if self.deletes and self.rng.random() < 0.2:
                meta["finalizers"] = ["x/y"]
            new = host.store.get(key) is None
            (w,) = host.commit(Apply(key, {"metadata": meta, "spec": {"n": self.count}}))
            if w.deleted:  # it removed the last finalizer of what was being deleted
                self._buried(host, w.doc["metadata"]["uid"])
                return
            self._note(host, key, "spec")
            self._note(host, key, f"annotations/{note}")
            if new:
                self.made.append((key, self.stamps[-1][3]))
        elif roll < 0.6:
            host.commit(Scale(key, self.count))
            self._note(host, key, "scale")
        elif roll < 0.85 or not self.deletes:
            host.commit(PutStatus(key, {"replicas": self.count}))
        elif roll < 0.93:
            uid = host.store.replica.uid(key)
            (w,) = host.commit(Delete(key))
            if w.deleted:
                self._buried(host, uid)
        else:
            doc = host.store.get(key)
            if doc is not None:
                meta = {**doc["metadata"], "finalizers": []}
                (w,) = host.commit(Replace(key, {**doc, "metadata": meta}))
                if w.deleted:
                    self._buried(host, meta["uid"])

    def _note(self, host: StoreHost, key: ObjectKey, register: str) -> None:
        record = host.store.replica.record(key)
        assert record is not None
        stamp = record.registers[register].stamp
        self.stamps.append((key, record.uid, register, stamp, host.id))

    def _buried(self, host: StoreHost, uid: str) -> None:
        at = host.store.replica
        self.dead[uid] = (at.origin, at.position(at.origin).seq)

    def lost_disk(self, host: StoreHost) -> None:
        """Its writes that nobody else has are gone, and nobody claims otherwise."""
        others = [h for h in self.world.hosts.values() if h is not host]

        def kept(stamp: WriteStamp) -> bool:
            return any(h.store.replica.position(stamp.origin).seq >= stamp.seq for h in others)

        self.stamps = [m for m in self.stamps if m[4] != host.id or kept(m[3])]
        self.made = [(key, m) for key, m in self.made if m.node != host.id or kept(m)]
        self.dead = {
            uid: (origin, seq)
            for uid, (origin, seq) in self.dead.items()
            if not origin.startswith(host.id)
            or any(h.store.replica.position(origin).seq >= seq for h in others)
        }

    def check_made(self) -> None:
        """What was created lives, unless it was deleted by somebody who had seen it."""
        for host in self.world.hosts.values():
            ended = _ended(host)
            for key, stamp in self.made:
                record = host.store.replica.record(key)
                alive = record is not None and CREATED in record.registers
                alive = alive and covers(seen(record.registers[CREATED]), stamp)
                assert alive or covers(ended.get(key, {}), stamp), f"{host.name} lost {key} {stamp}"

    def check(self) -> None:
        self.check_made()
        for host in self.world.hosts.values():
            for key, uid, register, stamp, _ in self.stamps:
                record = host.store.replica.record(key)
                if record is None or record.uid != uid:
                    assert host.store.tombstoned(uid), f"{host.name} lost {key} {uid}"
                    continue
                at = record.registers[register]
                assert covers(seen(at), stamp), f"{host.name} lost {key} {register} {stamp}"
            for uid in self.dead:
                assert host.store.tombstoned(uid)
                live = {d["metadata"]["uid"] for d in host.store.list("Deployment").docs}
                assert uid not in live, "something deleted came back"


def _ended(host: StoreHost) -> dict[ObjectKey, dict[str, int]]:
    """key -> what the deletions of that name had seen."""
    out: dict[ObjectKey, dict[str, int]] = {}
    items, _ = host.store.replica.snapshot((2, b""), count_max=1 << 30, bytes_max=1 << 40)
    for item in items:
        dead = decode(item.body)
        assert isinstance(dead, Tombstone)
        key = decode_key(item.key)
        out[key] = join(out.get(key, {}), dead.seen)
    return out


def living(world: ReplicationWorld) -> list[set[str]]:
    return [
        {d["metadata"]["name"] for d in h.store.list("Deployment").docs}
        for h in world.hosts.values()
    ]
