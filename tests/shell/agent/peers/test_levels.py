"""Feature levels on Members, in the store, in a join and on replication streams."""

from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing

from edgek.agent.peers import admission, levels, newcomer
from edgek.api.levels import ANNOTATION, LEVEL, LEVEL_MIN, has_lock_out
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.cache import Cache
from edgek.cluster.membership import Peer, State
from edgek.cluster.replication.foreign import Absorb, Adopt
from edgek.cluster.store.api import Apply, Create, Delete, PutStatus
from edgek.cluster.store.layout import node_id
from edgek.errors import Conflict, Forbidden
from edgek.host.facts.health import HealthRegistry
from edgek.host.install import acceptance
from tests.fakes.store import MemoryStore
from tests.support import release
from tests.support.cluster.peerkit import Members, line, make_host, running

POD = ObjectKey("Pod", "default", "tuned")
# A path with a colon has the level of this version.
SPEC = {
    "containers": [{"name": "a", "image": "a"}],
    "volumes": [{"name": "a", "hostPath": {"path": "/dev/0:1"}}],
}
NEWER = Create(POD, {"spec": SPEC})


def member(name):
    return ObjectKey("Member", "", name)


def store_of(name, **more):
    return MemoryStore(cluster_id="c", node_key=name, **more)


async def found(store, name, level=None):
    """Create the Member of that store's own node."""
    annotations = {} if level is None else {ANNOTATION: str(level)}
    doc = {"metadata": {"annotations": annotations}, "spec": {"nodeID": node_id(name)}}
    await store.commit([Create(member(name), doc)])


@asynccontextmanager
async def keeping(is_accepted=lambda: True, before=None, other=LEVEL_MIN):
    """n1 keeps the records of itself and of n2, which is recorded with the `other` level."""
    store, health = store_of("n1"), HealthRegistry()
    members = Members(Peer(name="n1", node_id=node_id("n1")))
    current = {"annotations": {ANNOTATION: str(other)}}
    await found(store, "n1", before)
    await store.commit([Create(member("n2"), {"metadata": current, "spec": {"nodeID": "2"}})])
    async with trio.open_nursery() as nursery:
        await nursery.start(levels.run, store, Cache(), members, health, is_accepted)
        await trio.testing.wait_all_tasks_blocked()
        yield store, members, health
        nursery.cancel_scope.cancel()


async def test_a_member_records_its_level_and_the_lock_out_and_then_writes_nothing(autojump_clock):
    async with keeping() as (store, _, health):
        assert levels.recorded(store.get(member("n1"))) == LEVEL
        assert store_of("n1", disk=store.disk).level == LEVEL_MIN
        for stated in ("9", str(LEVEL)):
            meta = {"annotations": {ANNOTATION: stated}}
            doc = {"metadata": meta, "spec": {"nodeID": node_id("n1")}}
            await store.commit([Apply(member("n1"), doc)])
            await trio.sleep(1)
            own = store.get(member("n1"))
            assert (levels.recorded(own), has_lock_out(own)) == (LEVEL, True)
        revision = store.revision()
        await trio.sleep(3600)
        assert store.revision() == revision
        assert not health.parts


@pytest.mark.parametrize("before", [None, 3, LEVEL_MIN])
async def test_until_install_accepts_the_agent_its_record_and_store_stay(autojump_clock, before):
    answers = [False]
    async with keeping(lambda: answers[-1], before) as (store, _, health):
        await trio.sleep(600)
        own = store.get(member("n1"))
        assert own["metadata"]["annotations"] == {ANNOTATION: str(before or 1)}
        assert (has_lock_out(own), store.level) == (False, 1)
        assert "sudo edgek install" in health.parts[levels.INSTALL_PART].message
        answers.append(True)
        await trio.sleep(1)
        assert (levels.recorded(store.get(member("n1"))), store.level) == (LEVEL, LEVEL_MIN)
        assert health.parts[levels.INSTALL_PART].ok


async def test_a_lock_out_that_a_full_disk_has_refused_is_written_later(autojump_clock):
    answers = [False]
    async with keeping(lambda: answers[-1], LEVEL_MIN) as (store, _, _):
        store.refuse("the disk is full")
        answers.append(True)
        await trio.sleep(60)
        assert not has_lock_out(store.get(member("n1")))
        store.refuse("")
        await trio.sleep(2 * levels.RETRY_S)
        assert has_lock_out(store.get(member("n1")))


async def test_a_downgrade_is_recorded_by_whoever_sees_it(autojump_clock):
    async with keeping(lambda: False, other=LEVEL) as (store, members, health):
        for stale in ({"state": State.DEAD}, {"restarting": True}, {"node_id": "another"}):
            members.show(Peer(**{"name": "n2", "node_id": "2", **stale}))
            await trio.sleep(60)
            assert levels.recorded(store.get(member("n2"))) == LEVEL
        members.show(Peer(name="n2", node_id="2", level=LEVEL_MIN))
        await trio.sleep(60)
        assert levels.recorded(store.get(member("n2"))) == LEVEL_MIN
        assert health.parts[levels.PART].ok


@pytest.mark.parametrize("is_accepted", [False, True])
async def test_a_member_older_than_the_previous_release_is_cut_off_and_reported(is_accepted):
    async with keeping(lambda: is_accepted) as (store, members, health):
        members.show(Peer(name="n2", node_id="2", level=LEVEL_MIN - 1))
        ours, theirs = trio.testing.memory_stream_pair()
        stream = levels.GuardedStream(ours, "n2", store, members)
        with pytest.raises(trio.BrokenResourceError, match="n2 is not known to have"):
            await stream.send_all(b"a")
        await theirs.send_all(b"b")
        with pytest.raises(trio.BrokenResourceError, match="n2 is not known to have"):
            await stream.receive_some()
        await trio.testing.wait_all_tasks_blocked()
        assert "Upgrade edgek on n2" in health.parts[levels.PART].message


async def test_the_previous_release_gets_nothing_more_once_a_newer_feature_is_used():
    async with keeping() as (store, members, health):
        members.show(Peer(name="n2", node_id="2", level=LEVEL_MIN))
        ours, theirs = trio.testing.memory_stream_pair()
        stream = levels.GuardedStream(ours, "n2", store, members)
        await stream.send_all(b"a")
        await store.commit([NEWER])
        with pytest.raises(trio.BrokenResourceError, match="n2 is not known to have"):
            await stream.send_all(b"b")
        members.show(Peer(name="n2", node_id="2", level=LEVEL_MIN, adrift=True))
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
    first.commit_now([NEWER])
    origin = first.replica.origin
    rows = first.replica.entries(origin, 0, count_max=100, bytes_max=1 << 20)
    by_log.commit_now([Adopt(origin, tuple(rows))])
    items, _ = first.replica.snapshot((0, b""), count_max=100, bytes_max=1 << 20)
    by_snapshot.commit_now([Absorb(tuple(items))])  # A later commit takes it to the disk.
    by_snapshot.flush()
    first.commit_now([Delete(POD)])
    for name, store in zip("abc", (first, by_log, by_snapshot), strict=True):
        assert store.level == store_of(name, disk=store.disk).level == LEVEL


async def test_another_members_lock_out_leaves_a_store_open_to_its_previous_version():
    async with keeping() as (store, _, _):
        origin = store.replica.origin
        rows = store.replica.entries(origin, 0, count_max=100, bytes_max=1 << 20)
    other = store_of("n2")
    other.commit_now([Adopt(origin, tuple(rows))])
    assert has_lock_out(other.get(member("n1")))
    assert other.level == 1


async def test_a_host_older_than_the_previous_release_never_joins(tmp_path, monkeypatch):
    n1, n2 = (make_host(tmp_path / name, name) for name in ("n1", "n2"))
    async with running(n1):
        monkeypatch.setattr(newcomer, "LEVEL", LEVEL_MIN - 1)
        with pytest.raises(Forbidden, match="too old for this cluster"):
            await n2.cluster.join(line(n1), "")
        assert n1.store.get(member("n2")) is None


async def test_this_version_joins_beside_an_older_member_only_if_that_is_kept_out(
    tmp_path, monkeypatch
):
    n1, old, n3 = (make_host(tmp_path / name, name) for name in ("n1", "old", "n3"))
    async with running(n1):
        await n1.knows(old)
        with monkeypatch.context() as released:  # A release states its lowest member's level.
            released.setattr(admission.levels, "common", lambda *_: LEVEL_MIN - 1)
            with pytest.raises(Forbidden, match="has a member older than"):
                await n3.cluster.join(line(n1), "")
        assert n1.store.get(member("n3")) is None
        await n3.cluster.join(line(n1), "")


async def test_the_previous_release_joins_until_a_newer_feature_is_used(tmp_path, monkeypatch):
    n1, n2, n3 = (make_host(tmp_path / name, name) for name in ("n1", "n2", "n3"))
    async with running(n1):
        token = line(n1, uses=2)
        monkeypatch.setattr(newcomer, "LEVEL", LEVEL_MIN)
        await n2.cluster.join(token, "")
        assert levels.recorded(n1.store.get(member("n2"))) == LEVEL_MIN
        await n1.store.commit([NEWER])
        with pytest.raises(Forbidden, match="too old for this cluster"):
            await n3.cluster.join(token, "")
        monkeypatch.undo()
        await n3.cluster.join(token, "")
        assert levels.recorded(n1.store.get(member("n3"))) == LEVEL


async def test_a_host_whose_install_may_be_undone_does_not_join(tmp_path, monkeypatch):
    n1, n2 = (make_host(tmp_path / name, name) for name in ("n1", "n2"))
    monkeypatch.setattr(acceptance, "is_accepted", lambda: False)
    async with running(n1):
        with pytest.raises(Conflict, match="has not accepted this version"):
            await n2.cluster.join(line(n1), "")
        assert n1.store.get(member("n2")) is None


async def test_newer_objects_are_not_imported_beside_an_older_member(tmp_path):
    n1, old, n3 = (make_host(tmp_path / name, name) for name in ("n1", "old", "n3"))
    async with running(n1):
        await n1.knows(old)
        await n3.store.commit([NEWER])
        with pytest.raises(Forbidden, match=f"objects on this host need feature level {LEVEL}"):
            await n3.cluster.join(line(n1), "import")
        assert n1.store.get(member("n3")) is None


def adopt_in_a_release(origin, rows):
    """Return the level of a store that gets these log entries, and the Member as it is decoded."""
    from edgek.api import codec
    from edgek.api.meta import ObjectKey
    from edgek.cluster.replication.foreign import Adopt
    from tests.fakes.store import MemoryStore

    store = MemoryStore(cluster_id="c", node_key="released")
    store.commit_now([Adopt(origin, tuple((seq, bytes.fromhex(row)) for seq, row in rows))])
    decoded = codec.structure_lenient(store.get(ObjectKey("Member", "", "n1")))
    return store.level, decoded.spec.node_id


@pytest.mark.skipif(not release.is_available(), reason="needs the released commits in git")
async def test_the_lock_out_raises_the_store_of_the_previous_release(tmp_path):
    async with keeping() as (store, _, _):
        origin = store.replica.origin
        rows = store.replica.entries(origin, 0, count_max=100, bytes_max=1 << 20)
    sent = [(seq, row.hex()) for seq, row in rows]
    said = release.call(release.LAST, tmp_path, adopt_in_a_release, origin, sent)
    assert said == [LEVEL_MIN, node_id("n1")]
