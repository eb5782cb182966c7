"""kill -9 at random points under load: nothing acknowledged is lost, no revision comes back."""

from __future__ import annotations

import os
import random
import select
import signal
import time
from pathlib import Path

import lmdb
import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.log import decode_entry, verify
from edgek.cluster.replication.merge import merge
from edgek.cluster.replication.registers import ObjectRecord, decode, decode_record
from edgek.cluster.store import layout
from edgek.cluster.store.api import Apply, Delete, PutEvent, PutStatus, Scale
from edgek.cluster.store.disk.databases import MAP_BYTES, MAP_BYTES_MIN, Environment
from edgek.cluster.store.disk.journaled import Journaled
from edgek.cluster.store.disk.lmdb import LmdbStore, open_store
from edgek.cluster.store.history import Meta
from edgek.config import Config

ROUNDS = 30
CLIENTS = 6
WEB = ObjectKey("Deployment", "default", "web")


def config(folder: Path) -> Config:
    return Config(node_name="n1", state_dir=folder, log_revisions_kept=300)


def key(client: int) -> ObjectKey:
    return ObjectKey("ConfigMap", "default", f"c{client}")


async def client(store: LmdbStore, i: int, start: int, acked: int) -> None:
    """Writes rising numbers to its own object (deleting it now and then), tells each one that was
    acknowledged, and changes volatile state in between."""
    n = start
    while True:
        n += 1
        writes = [Apply(key(i), {"data": {"n": str(n), "pad": "x" * random.randrange(3000)}})]
        gone = n % 7 == 0
        if gone:
            writes.append(Delete(key(i)))
        out = await store.commit(writes)
        os.write(acked, f"{i} {n} {int(gone)} {out[-1].revision}\n".encode())
        status = PutStatus(WEB, {"seen": f"{i}.{n}"})
        event = PutEvent(ObjectKey("Event", "default", f"e{i}"), {"reason": str(n)})
        (v, _) = await store.commit([status, event])
        os.write(acked, f"- 0 0 {v.revision}\n".encode())


async def load(folder: Path, start: int, acked: int) -> None:
    async with open_store(config(folder), cluster_id="c", node_key="k") as store:
        await store.commit([Apply(WEB, {"spec": {"replicas": 1}}), Scale(WEB, start)])
        os.write(acked, b"up 0 0 0\n")
        async with trio.open_nursery() as nursery:
            for i in range(CLIENTS):
                nursery.start_soon(client, store, i, start, acked)


def killed_round(folder: Path, start: int, rng: random.Random) -> list[str]:
    """Run the load in a child, kill it at a random moment; returns what was acknowledged."""
    read, write = os.pipe()
    pid = os.fork()
    if pid == 0:
        try:
            os.close(read)
            trio.run(load, folder, start, write)
        finally:
            os._exit(1)
    os.close(write)
    acked = b""
    deadline = None
    killed = False
    while True:
        wait = 10.0 if deadline is None else max(0.0, deadline - time.monotonic())
        ready, _, _ = select.select([read], [], [], wait)
        if not ready and not killed:
            os.kill(pid, signal.SIGKILL)
            killed = True
            continue
        chunk = os.read(read, 1 << 16)
        if not chunk:
            break
        acked += chunk
        if deadline is None and b"up" in acked:
            deadline = time.monotonic() + rng.uniform(0.0, 0.15)
        if deadline is not None and time.monotonic() >= deadline and not killed:
            os.kill(pid, signal.SIGKILL)
            killed = True
    os.close(read)
    os.waitpid(pid, 0)
    assert killed, "the load died by itself"
    return acked.decode().splitlines()


def check_disk(folder: Path) -> None:
    """The chain verifies from its base; log, records and tombstones agree with each other."""
    store = folder / "store"
    Journaled(Environment(store, MAP_BYTES), store).close()  # as opening recovers
    env = lmdb.open(str(store), max_dbs=16, map_size=MAP_BYTES_MIN)
    with env.begin() as txn:
        dbs = {
            name: dict(txn.cursor(env.open_db(name.encode(), txn=txn))) for name in layout.DATABASES
        }
    env.close()
    meta = Meta.load(dbs["meta"][b"state"])
    entries = [(layout.from_u64(k[-8:]), decode_entry(v)) for k, v in dbs["replication"].items()]
    assert verify(entries, meta.base_seq, meta.base_hash) == meta.head
    assert entries == [] or entries[-1][0] == meta.seq
    for _, entry in entries:  # the store holds what its log says
        delta = decode(entry.delta)
        if isinstance(delta, ObjectRecord) and entry.key in dbs["records"]:
            _, _, body = layout.decode_record_value(dbs["records"][entry.key])
            record = decode_record(body)
            assert merge(record, delta) == merge(record, record)
        elif not isinstance(delta, ObjectRecord):
            assert delta.uid.encode() in dbs["tombstones"]
    for value in dbs["records"].values():
        assert layout.decode_record_value(value)[0] <= meta.revision


async def check_open(
    folder: Path, start: int, last: dict[int, tuple[int, bool]], newest: int
) -> int:
    """What the reopened store shows; returns its revision. `start`: of the round just killed. What
    is seen now counts as told: a client may not get its turn before the next kill."""
    async with open_store(config(folder), cluster_id="c", node_key="k") as store:
        assert store.revision() > newest
        for i, (n, gone) in list(last.items()):
            doc = store.get(key(i))
            if doc is None:
                unacked = max(n, start) + 1  # may have been synced, and a delete
                assert gone or unacked % 7 == 0
                last[i] = (n, True)
            else:
                shown = int(doc["data"]["n"])
                assert shown > n or (shown == n and not gone)
                last[i] = (shown, False)
        return store.revision()


def test_nothing_acknowledged_is_lost_and_no_revision_is_given_twice(tmp_path):
    rng = random.Random(20261123)
    last: dict[int, tuple[int, bool]] = {}
    given: set[int] = set()
    newest = 0
    acknowledged = 0
    for round_ in range(ROUNDS):
        start = round_ * 100_000
        lines = killed_round(tmp_path, start, rng)
        for line in lines:
            who, n, gone, revision = line.split()
            if who == "up":
                continue
            acknowledged += 1
            assert int(revision) not in given, f"round {round_}: revision {revision} came twice"
            given.add(int(revision))
            newest = max(newest, int(revision))
            if who != "-":
                last[int(who)] = (int(n), gone == "1")
        check_disk(tmp_path)
        newest = trio.run(check_open, tmp_path, start, last, newest)
    assert acknowledged > ROUNDS
