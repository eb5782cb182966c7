"""Two sides of a partition, each with a store of its own, that meet again.

A cable is cut: the store is copied, and from then on each side writes its own copy. At the heal
the two are merged record by record with the real merge (`edgek/cluster/replication/merge.py`), as
an ideal replication would leave every node; the hosts keep their agents and see the differences.
"""

from __future__ import annotations

import copy
from random import Random

import orjson

from edgek.api.apps import Deployment
from edgek.api.meta import ObjectKey
from edgek.cluster.replication.merge import merge
from edgek.cluster.replication.registers import ObjectRecord, State, decode, encode
from edgek.cluster.store import layout
from edgek.cluster.store.history import Meta
from tests.fakes.store import MemoryStore, MemoryTxn
from tests.simulation.controllers.host import Broken
from tests.simulation.controllers.hosts import REST_S, ControllerHost, Hosts
from tests.support.benches.controllerkit import Bench


class Side(Bench):
    """What one side of the world sees: a store, and the world's clock."""

    def __init__(self, world: Split, store: MemoryStore) -> None:
        self.world = world
        self.store = store
        self.log = world.log
        self.config = world.bench.config
        self.controllers = ()
        self.boot()

    @property
    def now(self) -> float:
        return self.world.bench.now

    @property
    def mono(self) -> float:
        return self.world.bench.mono


class Split(Hosts):
    """Hosts that a cable may part."""

    def __init__(self, seed: int, size: int | None = None) -> None:
        super().__init__(seed, size or Random(seed).randint(2, 5))
        self.far: list[ControllerHost] = []
        self.forks = 0

    def part(self) -> None:
        """Some hosts on one side, the rest on the other; what each wrote so far, both have."""
        names = self.rng.sample(self.names, self.rng.randint(1, len(self.names) - 1))
        self.far = [self.hosts[n] for n in names]
        self.log.append(f"{self.mono:.2f} part {','.join(names)}")
        for host in self.hosts.values():
            host.pump()
        self.forks += 1
        side = Side(self, self.store_of(disk_of(self.bench.store), f"far-{self.forks}"))
        for host in self.far:
            self.attach(host, side)
        self.sizes = {
            (near, uid): n for (_, uid), n in self.sizes.items() for near in (True, False)
        }
        self.hear(alive=False)

    def meet(self) -> None:
        self.log.append(f"{self.mono:.2f} meet")
        merged = merged_disk(disk_of(self.bench.store), disk_of(self.far[0].side.store))
        self.forks += 1
        self.bench.watch.close()
        self.bench.store = self.store_of(merged, f"both-{self.forks}")
        self.bench.controllers = ()
        self.bench.boot()
        for host in self.hosts.values():
            self.attach(host, self.bench)
        for d in self.bench.snapshot.list(Deployment):  # what two sides made is more than one may
            self.sizes[True, d.metadata.uid] = self.size(self.bench, d)
        self.far, before = [], self.far
        self.hear(alive=True, far=before)

    def store_of(self, disk: MemoryTxn, node_key: str) -> MemoryStore:
        identity = orjson.loads(disk.get(layout.META, b"identity")[1:])
        identity["nodeKey"] = node_key
        disk.put(layout.META, b"identity", layout.encode_json(identity))
        return MemoryStore(clock=lambda: self.bench.now, node_key=node_key, disk=disk)

    def attach(self, host: ControllerHost, side: Bench) -> None:
        """Read and write that store from now on: what differs is told, as after a relist."""
        host.watch.close()
        host.side = side
        host.snapshot.tombstoned = side.store.tombstoned
        host.snapshot.is_deleted = side.store.is_deleted
        host.watch = side.store.watch(list(host.snapshot.kinds))
        for kind in host.snapshot.kinds:
            gone = {obj.key for obj in host.snapshot.all() if kind == obj.KIND}
            listing = side.store.list(kind)
            for doc in listing.docs:
                meta = doc["metadata"]
                key = ObjectKey(kind, meta.get("namespace") or "", meta["name"])
                gone.discard(key)
                host.cache._put(key, doc)
            for key in sorted(gone):
                host.cache._remove(key)
            host.cache._listed[kind] = listing.revision

    def hear(self, *, alive: bool, far: list[ControllerHost] | None = None) -> None:
        far = self.far if far is None else far
        for host in self.hosts.values():
            for other in self.hosts.values():
                if (host in far) is not (other in far):
                    self.learn(host, other.name, alive=alive)

    def learn(self, host: ControllerHost, name: str, *, alive: bool) -> None:
        def hears() -> None:
            apart = (host in self.far) is not (self.hosts[name] in self.far)
            if apart is not alive:
                host.hears(name, alive=alive)

        self.later((0.05, 1.0) if alive else (1.5, 4.0), hears)

    # --- the runs ----------------------------------------------------------------------------

    def partitions(self) -> None:
        """From rest: parted, each side at full strength, met again, and all is as before."""
        self.create("web")
        self.pass_time(60)
        for _ in range(3):
            before = {p.metadata.uid for p in self.bench.live()}
            self.part()
            self.pass_time(self.rng.choice((20.0, 60.0, 600.0)))
            near = [h for h in self.hosts.values() if h not in self.far]
            self.check_side(near)
            self.check_side(self.far)
            self.meet()
            self.pass_time(REST_S)
            self.check_rest()
            after = {p.metadata.uid for p in self.bench.live()}
            if before != after:
                raise Broken(f"meeting cost {before - after} and left {after - before}")

    def changes(self) -> None:
        """People change things on both sides; whatever stands afterwards is made true."""
        self.create("web")
        self.create("api")
        self.pass_time(60)
        for _ in range(2):
            self.part()
            self.pass_time(10)
            for side in (self.bench, self.far[0].side):
                name = self.rng.choice(("web", "api"))
                if self.rng.random() < 0.5:
                    side.scale(name, self.rng.randint(0, 5))
                else:
                    self.image += 1
                    image = f"img:{self.image}"
                    side.edit(Deployment, name, lambda d, image=image: _set_image(d, image))
                self.pass_time(self.rng.choice((0.5, 5.0, 60.0)))
            self.meet()
            self.pass_time(REST_S)
            self.check_rest()

    def check_side(self, hosts: list[ControllerHost]) -> None:
        """Each side runs by itself what was asked for."""
        side, names = hosts[0].side, {h.name for h in hosts}
        for d in side.snapshot.list(Deployment, "default"):
            ready = [
                p for p in side.live() if p.spec.node_name in names and p.status.phase == "Running"
            ]
            if len(ready) != d.spec.replicas:
                raise Broken(f"{sorted(names)} runs {len(ready)} of {d.spec.replicas}")


def _set_image(doc: dict, image: str) -> None:
    doc["spec"]["template"]["spec"]["containers"][0]["image"] = image


# --- disks -----------------------------------------------------------------------------------


def disk_of(store: MemoryStore) -> MemoryTxn:
    """A copy of all it holds, volatile state included."""
    store.flush()
    return copy.deepcopy(store.disk)


def merged_disk(ours: MemoryTxn, theirs: MemoryTxn) -> MemoryTxn:
    """`ours`, with every record and tombstone as the merge of both says."""
    meta = Meta.load(ours.get(layout.META, b"state"))
    revision = meta.revision
    for key in sorted({k for k, _ in _all(theirs, layout.RECORDS)} | set(_buried(theirs))):
        mine, other = _state(ours, key), _state(theirs, key)
        state = other if mine is None else merge(mine, other)
        if mine is not None and encode(state) == encode(mine):
            continue
        revision += 1
        _put(ours, key, state, revision)
    ours.put(layout.META, b"state", meta._replace(revision=revision, ceiling=revision).dump())
    return ours


def _put(txn: MemoryTxn, key: bytes, state: State, revision: int) -> None:
    if isinstance(state, ObjectRecord):
        txn.put(layout.RECORDS, key, layout.encode_record_value(revision, revision, encode(state)))
        return
    txn.delete(layout.RECORDS, key)
    uid = state.uid.encode()
    txn.put(layout.TOMBSTONES, uid, bytes([layout.FORMAT]) + encode(state))
    txn.put(layout.INCARNATIONS, key, layout.encode_deletion(state.n, revision))
    row = layout.encode_deletion(state.n, revision, uid + b"\0" + key)
    txn.put(layout.TOMBSTONE_INDEX, layout.u64(revision), row)


def _state(txn: MemoryTxn, key: bytes) -> State | None:
    value = txn.get(layout.RECORDS, key)
    if value is not None:
        return decode(layout.decode_record_value(value)[2])
    uid = _buried(txn).get(key)
    return None if uid is None else decode(txn.get(layout.TOMBSTONES, uid)[1:])


def _buried(txn: MemoryTxn) -> dict[bytes, bytes]:
    """key -> uid of its last tombstone."""
    found = {}
    for _, value in _all(txn, layout.TOMBSTONE_INDEX):
        uid, _, key = layout.decode_deletion(value)[2].partition(b"\0")
        found[key] = uid
    return found


def _all(txn: MemoryTxn, db: str) -> list[tuple[bytes, bytes]]:
    return list(txn.range(db, b"", b"\xff" * 64))
