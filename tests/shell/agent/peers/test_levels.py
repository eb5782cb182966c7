"""Feature levels on Members, in the store, in a join and on replication streams."""

from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing

from edgek.agent.peers import levels, newcomer
from edgek.api.levels import ANNOTATION, LEVEL
from edgek.api.meta import ObjectKey
from edgek.cluster.membership import Peer, State
from edgek.cluster.replication.foreign import Absorb, Adopt
from edgek.cluster.store.api import Apply, Create, Delete, PutStatus
from edgek.errors import Forbidden
from edgek.host.facts.health import HealthRegistry
from tests.fakes.store import MemoryStore
from tests.support.cluster.peerkit import Members, line, make_host, running

POD = ObjectKey("Pod", "default", "tuned")
SPEC = {
    "containers": [{"name": "a", "image": "a"}],
    "securityContext": {"sysctls": [{"name": "net.ipv4.tcp_syncookies", "value": "1"}]},
}
TUNED = Create(POD, {"spec": SPEC})


def member(name):
    return ObjectKey("Member", "", name)


def store_of(name, **more):
    return MemoryStore(cluster_id="c", node_key=name, **more)


@asynccontextmanager
async def keeping():
    """n1 keeps the records of itself and of n2, which is recorded with this agent's level."""
    store, members, health = store_of("n1"), Members(Peer(name="n1", node_id="1")), HealthRegistry()
    current = {"annotations": {ANNOTATION: str(LEVEL)}}
    await store.commit([Create(member("n1"), {"spec": {"nodeID": "1"}})])
    await store.commit([Create(member("n2"), {"metadata": current, "spec": {"nodeID": "2"}})])
    async with trio.open_nursery() as nursery:
        await nursery.start(levels.run, store, members, health)
        await trio.testing.wait_all_tasks_blocked()
        yield store, members, health
        nursery.cancel_scope.cancel()


async def test_a_member_records_its_level_and_then_writes_nothing(autojump_clock):
    async with keeping() as (store, _, _):
        assert levels.recorded(store.get(member("n1"))) == LEVEL
        await store.commit([Apply(member("n1"), {"metadata": {"annotations": {ANNOTATION: "9"}},
                                                 "spec": {"nodeID": "1"}})])  # fmt: skip
        await trio.sleep(1)
        assert levels.recorded(store.get(member("n1"))) == LEVEL
        revision = store.revision()
        await trio.sleep(3600)
        assert store.revision() == revision


async def test_a_downgrade_is_recorded_by_whoever_sees_it(autojump_clock):
    async with keeping() as (store, members, health):
        for stale in ({"state": State.DEAD}, {"restarting": True}, {"node_id": "another"}):
            members.show(Peer(**{"name": "n2", "node_id": "2", **stale}))
            await trio.sleep(60)
            assert levels.recorded(store.get(member("n2"))) == LEVEL
        members.show(Peer(name="n2", node_id="2"))
        await trio.sleep(60)
        assert levels.recorded(store.get(member("n2"))) == 1
        assert levels.PART not in health.parts


async def test_a_member_that_is_too_old_gets_nothing_more_and_is_reported():
    async with keeping() as (store, members, health):
        members.show(Peer(name="n2", node_id="2"))
        ours, theirs = trio.testing.memory_stream_pair()
        stream = levels.GuardedStream(ours, "n2", store, members)
        await stream.send_all(b"a")
        await store.commit([TUNED])
        with pytest.raises(trio.BrokenResourceError, match="n2 is not known to have"):
            await stream.send_all(b"b")
        members.show(Peer(name="n2", node_id="2", adrift=True))
        await trio.testing.wait_all_tasks_blocked()
        assert "Upgrade edgek on n2" in health.parts[levels.PART].message
        members.show(Peer(name="n2", node_id="2", level=LEVEL))
        await stream.send_all(b"c")
        assert await theirs.receive_some() == b"ac"
        await trio.testing.wait_all_tasks_blocked()
        assert health.parts[levels.PART].ok


def test_a_store_is_marked_by_the_commit_that_brings_a_newer_object():
    first, by_log, by_snapshot = store_of("a"), store_of("b"), store_of("c")
    plain = ObjectKey("Pod", "default", "plain")
    first.commit_now([Create(plain, {"spec": {}}), PutStatus(plain, {"phase": "Running"})])
    assert first.level == 1
    first.commit_now([TUNED])
    origin = first.replica.origin
    rows = first.replica.entries(origin, 0, count_max=100, bytes_max=1 << 20)
    by_log.commit_now([Adopt(origin, tuple(rows))])
    items, _ = first.replica.snapshot((0, b""), count_max=100, bytes_max=1 << 20)
    by_snapshot.commit_now([Absorb(tuple(items))])  # A later commit takes it to the disk.
    by_snapshot.flush()
    first.commit_now([Delete(POD)])
    for name, store in zip("abc", (first, by_log, by_snapshot), strict=True):
        assert store.level == store_of(name, disk=store.disk).level == 2


async def test_an_older_host_joins_until_a_newer_feature_is_used(tmp_path, monkeypatch):
    n1, n2, n3 = (make_host(tmp_path / name, name) for name in ("n1", "n2", "n3"))
    async with running(n1):
        token = line(n1, uses=2)
        monkeypatch.setattr(newcomer, "LEVEL", 1)
        await n2.cluster.join(token, "")
        assert levels.recorded(n1.store.get(member("n2"))) == 1
        await n1.store.commit([TUNED])
        with pytest.raises(Forbidden, match="too old for this cluster"):
            await n3.cluster.join(token, "")
        monkeypatch.undo()
        await n3.cluster.join(token, "")
        assert levels.recorded(n1.store.get(member("n3"))) == LEVEL


async def test_newer_objects_are_not_imported_beside_an_older_member(tmp_path):
    n1, old, n3 = (make_host(tmp_path / name, name) for name in ("n1", "old", "n3"))
    async with running(n1):
        await n1.knows(old)
        await n3.store.commit([TUNED])
        with pytest.raises(Forbidden, match="objects on this host need feature level 2"):
            await n3.cluster.join(line(n1), "import")
        assert n1.store.get(member("n3")) is None
