"""A backup reads a replica only if the volume is lost, and the replica stays whole meanwhile."""

import fcntl
import io
import json
import os
import tarfile
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.cluster.store.api import Delete
from edgek.controllers.claims.replicas import copy_name
from edgek.storage.backup import volumes
from edgek.storage.copies.damage_gate import DamageGate
from tests.support.benches.replicated_claims import copied, current, replica, running
from tests.support.server.serverkit import serving, start_here

pytestmark = pytest.mark.real_clock
BASE = "/apis/edgek.dev/v1"


@asynccontextmanager
async def replica_here(place, size=1, damaged=()):
    """n1 serves, and has the replica of a volume that is on n2."""
    bench = running()
    copied(bench, "n1")
    (data := place / "7" / "data").mkdir(parents=True)
    (data / "rows").write_bytes(b"r" * size)
    copy = SimpleNamespace(name=copy_name(replica(bench), bench.snapshot), node="n1", taken_at=60)

    def giving(value):
        async def call(*_, **__):
            return value

        return call

    found = {"count": len(damaged), "first": damaged, "topmost": [], "digest": "", "claim_uid": ""}
    workers = SimpleNamespace(query=giving(found))
    copies = SimpleNamespace(list=giving([copy]), path=giving(data), workers=workers)
    context = SimpleNamespace(config=SimpleNamespace(node_name="n1"), snapshot=bench.snapshot)
    local = SimpleNamespace(copies=copies, damage=DamageGate(context, copies))
    pod_io = SimpleNamespace(start_as_root=start_here)
    async with serving(store=bench.store, pod_io=pod_io, volumes=giving(local), cluster=1) as world:
        yield world, bench, f"{BASE}/backup/replicas?volume={current(bench).key.name}"


async def test_the_replica_of_a_lost_volume_comes_with_its_time(tmp_path, monkeypatch):
    monkeypatch.setattr(volumes, "REPORT_S", 0)
    async with replica_here(tmp_path) as (world, _, path):
        client = await world.client()
        assert "is intact" in (await client.ask("GET", path)).json()["message"]
        world.cache.present(NodeLiveness(away={"n2": Away(0)}))
        head, _, body = (await client.ask("GET", path)).body.partition(b"\n")
    assert json.loads(head) == {"name": "spare", "node": "n1", "time": "1970-01-01T00:01:00Z"}
    with tarfile.open(fileobj=io.BytesIO(body)) as tar:
        assert tar.extractfile("./rows").read() == b"r"


async def test_a_damaged_replica_is_refused_and_its_files_are_named(tmp_path):
    async with replica_here(tmp_path, damaged=[("rows", "is missing")]) as (world, _, path):
        world.cache.present(NodeLiveness(away={"n2": Away(0)}))
        answer = await (await world.client()).ask("GET", path)
    assert "the replica on node n1 is damaged: 'rows' is missing" in answer.json()["message"]


async def test_it_holds_the_lock_until_the_replica_is_needed_otherwise(tmp_path):
    lock = os.open(tmp_path, os.O_RDONLY)
    async with replica_here(tmp_path, 8 << 20) as (world, bench, path):
        world.cache.present(NodeLiveness(away={"n2": Away(0)}))
        assert (await (await world.client()).begin("GET", path)).status == 200
        with pytest.raises(BlockingIOError):
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        await world.store.commit([Delete(replica(bench).key)])
        with trio.fail_after(20):
            await trio.to_thread.run_sync(fcntl.flock, lock, fcntl.LOCK_EX, abandon_on_cancel=True)
    os.close(lock)


async def test_deleting_a_member_warns_of_its_claims(tmp_path):
    async with replica_here(tmp_path) as (world, _, _):
        client = await world.client()
        assert "warning" not in (await client.ask("DELETE", f"{BASE}/members/n3")).headers
        said = (await client.ask("DELETE", f"{BASE}/members/n2")).headers["warning"]
    assert "claim default/data cannot be used without node n2" in said
    assert "the replica spare on node n1" in said
