"""Replication over loopback TCP between real LMDB stores: what the shell adds to the protocol."""

from __future__ import annotations

import shutil
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, Mock

import pytest
import trio
from attrs import evolve

from edgek.api.apps import Deployment
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.cluster.membership import Alone, Peer
from edgek.cluster.replication import dialing, session, stall, task
from edgek.cluster.replication.copies import Copies
from edgek.cluster.replication.task import Replication
from edgek.cluster.replication.topology import FULL_MESH_MAX, neighbours
from edgek.cluster.store.api import Apply, Create, Delete, PutStatus, Scale
from edgek.cluster.store.disk.lmdb import LmdbStore, open_store
from edgek.cluster.store.layout import node_id
from edgek.config import Config
from edgek.errors import Diverged, StoreUnavailable
from tests.shell.cluster.replication.nodes import WEB, Node
from tests.support.cluster.replicas import dump
from tests.support.work import calls_per_step


@asynccontextmanager
async def cluster(
    tmp_path: Path, *names: str, clusters: tuple[str, ...] = (), **limits: Any
) -> AsyncIterator[list[Node]]:
    async with trio.open_nursery() as nursery:
        nodes: list[Node] = []
        for i, name in enumerate(names):
            config = Config(node_name=name, state_dir=tmp_path / name, **limits)
            ids = clusters[i] if clusters else "c"
            ready = trio.Event()
            nursery.start_soon(_open, config, name, ids, nodes, ready)
            await ready.wait()
        for node in nodes:
            await nursery.start(node.run)
        for node in nodes:
            node.views.show(*nodes)
        yield nodes
        nursery.cancel_scope.cancel()


async def _open(
    config: Config, name: str, cluster_id: str, nodes: list[Node], ready: trio.Event
) -> None:
    config.state_dir.mkdir(exist_ok=True)
    async with open_store(config, cluster_id=cluster_id, node_key=name) as store:
        nodes.append(Node(name, store, cluster_id))
        ready.set()
        await trio.sleep_forever()


async def until(done: Callable[[], bool], *nodes: Node, seconds: float = 20) -> None:
    """Wakes with every change of the stores."""
    with trio.fail_after(seconds):
        watches = [n.store.watch() for n in nodes]
        while not done():
            async with trio.open_nursery() as nursery:

                async def wake(watch: Any, scope: trio.CancelScope) -> None:
                    await watch.batch()
                    scope.cancel()

                for watch in watches:
                    nursery.start_soon(wake, watch, nursery.cancel_scope)
                nursery.start_soon(_tick, nursery.cancel_scope)
        for watch in watches:
            watch.close()


async def _tick(scope: trio.CancelScope) -> None:
    await trio.sleep(0.05)  # a status that needs no event: connected, acknowledged
    scope.cancel()


def connected(*nodes: Node) -> bool:
    return all(p.connected for n in nodes for p in n.replication.statistics().peers) and all(
        n.replication.statistics().peers for n in nodes
    )


def errors(node: Node) -> list[str]:
    return [p.error for p in node.replication.statistics().peers]


async def test_three_stores_follow_each_other(tmp_path):
    async with cluster(tmp_path, "a", "b", "c") as (a, b, c):
        await a.store.commit([Create(WEB, {"spec": {"replicas": 1}})])
        await until(lambda: b.scale() == c.scale() == 1, b, c)
        await b.store.commit([Scale(WEB, 2)])
        await until(lambda: a.scale() == c.scale() == 2, a, c)
        await c.store.commit([PutStatus(WEB, {"replicas": 2})])
        await until(lambda: "status" in (a.store.get(WEB) or {}), a)
        await a.store.commit([Delete(WEB)])
        await until(lambda: b.scale() == c.scale() == -1, b, c)
        await until(lambda: dump(a.store) == dump(b.store) == dump(c.store), a, b, c)
        stats = a.replication.statistics()
        assert [(p.name, p.connected, p.error) for p in stats.peers if p.name != "a"] == sorted(
            [("b", True, ""), ("c", True, "")], key=lambda row: node_id(row[0])
        )
        assert stats.behind == 0


async def test_a_peer_counts_as_a_copy_only_while_it_has_the_last_write(tmp_path):
    async with cluster(tmp_path, "a", "b", "c") as (a, b, c):
        await a.store.commit([Create(WEB, {"spec": {"replicas": 1}})])
        meta = ObjectMeta(name="web", namespace="default", uid=a.store.replica.uid(WEB))
        web = Deployment(metadata=meta)
        await until(lambda: a.replication.copies(web) == Copies(frozenset("bc")), a)
        with full_disk(b.store):
            await a.store.commit([Scale(WEB, 2)])
            await until(lambda: c.scale() == 2 and "c" in a.replication.copies(web).confirmed, c)
            assert a.replication.copies(web).confirmed == {"c"}
        await until(lambda: a.replication.copies(web) == Copies(frozenset("bc")), a)
        outdated = Deployment(metadata=evolve(meta, annotations={"edgek.dev/home": "a"}))
        assert not a.replication.copies(outdated).confirmed


async def test_a_stream_that_breaks_is_made_again_and_nothing_is_missing(tmp_path):
    async with cluster(tmp_path, "a", "b") as (a, b):
        await until(lambda: connected(a, b))
        for n in range(5):
            await a.store.commit([Apply(WEB, {"spec": {"replicas": n}})])
            for stream in a.streams + b.streams:
                await stream.aclose()
            a.streams.clear()
            b.streams.clear()
            await until(lambda n=n: b.scale() == n, b)


async def test_a_full_disk_stops_logs_and_no_status_and_catches_up_after(tmp_path):
    async with cluster(tmp_path, "a", "b") as (a, b):
        await a.store.commit([Create(WEB, {"spec": {"replicas": 1}})])
        await until(lambda: b.scale() == 1, b)
        with full_disk(b.store):
            await a.store.commit([Scale(WEB, 2)])
            await until(lambda: b.replication._exchange.held)
            for n in range(3):  # also over the stream that is made anew
                await a.store.commit([PutStatus(WEB, {"replicas": n})])
                await until(lambda n=n: status(b) == {"replicas": n}, b)
                await b.store.commit([PutStatus(WEB, {"readyReplicas": n})])
                await until(lambda n=n: status(a) == {"readyReplicas": n}, a)
            assert b.scale() == 1
            with pytest.raises(StoreUnavailable):
                await b.store.commit([Scale(WEB, 7)])
        await until(lambda: b.scale() == 2, b)
        await b.store.commit([Scale(WEB, 3)])
        await until(lambda: a.scale() == 3, a)


@contextmanager
def full_disk(store: LmdbStore) -> Iterator[None]:
    """Every commit of that store that needs the disk is refused."""

    def refuse(*_: object, **__: object) -> None:
        raise StoreUnavailable("commit: the disk of x refuses writes: No space left on device")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(store._journaled, "commit", refuse)
        yield


def status(node: Node) -> object:
    return (node.store.get(WEB) or {}).get("status")


async def test_who_is_dead_has_no_stream_and_who_is_back_has_one_at_once(tmp_path, monkeypatch):
    async with cluster(tmp_path, "a", "b") as (a, b):
        await until(lambda: connected(a, b))
        for node in (a, b):
            node.views.show(node)
        await until(lambda: not a.replication._streams and not b.replication._streams)
        await a.store.commit([Create(WEB, {"spec": {"replicas": 4}})])
        for pause in ("FALLBACK_S", "RETRY_S_MIN", "RETRY_S_MAX"):  # Only the first dial can help.
            monkeypatch.setattr(dialing, pause, 3600)
        for node in (a, b):
            node.views.show(a, b)
        await until(lambda: b.scale() == 4, b)


async def test_when_the_lower_id_cannot_dial_the_other_does(tmp_path, monkeypatch):
    monkeypatch.setattr(dialing, "FALLBACK_S", 0.1)
    async with cluster(tmp_path, "a", "b") as nodes:
        low, high = sorted(nodes, key=lambda n: n.id)
        await until(lambda: connected(low, high))
        low.dial = _refuse  # type: ignore[method-assign]
        low.replication._dial = _refuse
        for stream in low.streams + high.streams:
            await stream.aclose()
        await low.store.commit([Create(WEB, {"spec": {"replicas": 1}})])
        await until(lambda: high.scale() == 1, high)
        await until(lambda: connected(low, high))


async def _refuse(peer: Peer, protocol: str) -> trio.abc.Stream:
    raise OSError("no route")


async def test_who_has_started_again_is_dialed_at_once_however_often_it_failed_before(
    tmp_path, monkeypatch
):
    for name in ("RETRY_S_MIN", "RETRY_S_MAX", "FALLBACK_S"):
        monkeypatch.setattr(dialing, name, 1000.0)
    async with cluster(tmp_path, "a", "b") as (a, b):
        await until(lambda: connected(a, b), a, b)
        for node, other in ((a, b), (b, a)):
            node.blocked.add(other.name)
        for stream in (*a.streams, *b.streams):
            await trio.aclose_forcefully(stream)
        await until(lambda: not a.replication._streams and not b.replication._streams)
        for node in (a, b):
            node.blocked.clear()
            node.views.show(a, b, incarnation=1)
        await until(lambda: connected(a, b), a, b)


async def test_another_cluster_is_refused_with_a_reason(tmp_path):
    async with cluster(tmp_path, "a", "b", clusters=("c", "d")) as (a, b):
        await a.store.commit([Create(WEB, {"spec": {"replicas": 1}})])
        await until(lambda: any(p.error for p in a.replication.statistics().peers))
        await until(
            lambda: any(
                "another cluster" in p.error
                for n in (a, b)
                for p in n.replication.statistics().peers
            )
        )
        assert b.scale() == -1


@pytest.mark.parametrize(
    "garbage", [b"GET / HTTP/1.1\r\n\r\n", b"\x01\x05" + b"\xff" * 20, b"\0" * 100]
)
async def test_garbage_ends_its_stream_and_nothing_else(tmp_path, monkeypatch, garbage):
    monkeypatch.setattr(session, "SILENT_S_MAX", 3600)  # It must not be what ends the stream.
    async with cluster(tmp_path, "a", "b") as (a, b):
        await until(lambda: connected(a, b))
        stream = await trio.open_tcp_stream("127.0.0.1", a.port)
        await stream.send_all(b"f" * 16 + garbage)
        with trio.fail_after(30):
            while await stream.receive_some(65536):
                pass
        await stream.aclose()
        await b.store.commit([Create(WEB, {"spec": {"replicas": 3}})])
        await until(lambda: a.scale() == 3, a)


async def test_a_bulk_catch_up_leaves_the_loop_and_local_commits_alone(tmp_path, monkeypatch):
    async with cluster(tmp_path, "a", "b") as (a, b):
        a.views.show()
        b.views.show()
        body = {"spec": {"replicas": 1, "template": {"x": "y" * 1000}}}
        keys = [ObjectKey("Deployment", "default", f"d{n:04}") for n in range(1500)]
        await a.store.commit([Create(k, body) for k in keys])
        commit, begun, overtaken = b.store.commit, 0, []

        async def counted(writes):
            nonlocal begun
            begun += 1
            return await commit(writes)

        monkeypatch.setattr(b.store, "commit", counted)
        a.views.show(a, b)
        b.views.show(a, b)
        with trio.fail_after(120), calls_per_step() as steps:
            while b.store.statistics().objects < 1500:
                before = begun
                await commit([Apply(WEB, {"spec": {"n": len(overtaken)}})])
                overtaken.append(begun - before)
                await trio.sleep(0.01)
        assert max(steps) < 20 * len(keys), "a merge takes 170 calls for each, in its own thread"
        assert max(overtaken) <= 2, "a local commit has waited for several of the peer's"
        await until(lambda: dump(a.store) == dump(b.store), a, b, seconds=30)


async def test_an_older_copy_of_the_disk_goes_on_under_a_new_epoch(tmp_path):
    """A card image from last week is put back: nothing of either side is lost."""
    async with cluster(tmp_path, "a", "b") as (a, b):
        await a.store.commit([Create(WEB, {"spec": {"replicas": 1}})])
        await until(lambda: b.scale() == 1, b)
        store, copy = tmp_path / "a" / "store", _folder(tmp_path / "copy")
        a.store._environment.env.copy(str(copy))
        shutil.copy(store / "journal", copy / "journal")
        await a.store.commit([Scale(WEB, 2)])
        await until(lambda: b.scale() == 2, b)
        origin = a.store.replica.origin
    for name in ("data.mdb", "journal"):
        shutil.copy(copy / name, store / name)
    async with cluster(tmp_path, "a", "b") as (a, b):
        assert a.store.replica.origin == origin
        await a.store.commit([Apply(WEB, {"metadata": {"labels": {"after": "1"}}, "spec": {}})])
        await until(lambda: a.scale() == 2 and "labels" in (b.store.get(WEB) or {})["metadata"])
        assert a.store.replica.origin != origin
        assert a.replication.statistics().epochs_opened == 1
        await until(lambda: dump(a.store) == dump(b.store), a, b)
        again = a.store.replica.origin
    async with cluster(tmp_path, "a") as (a,):
        assert a.store.replica.origin == again


def _folder(path: Path) -> Path:
    path.mkdir()
    return path


async def test_a_status_is_flushed_in_time_though_others_write(tmp_path, monkeypatch):
    monkeypatch.setattr(session, "SILENT_S_MAX", 3600)
    async with cluster(tmp_path, "a", "b", status_flush_s=600) as (a, b):
        await a.store.commit([Create(WEB, {"spec": {"replicas": 1}})])
        await until(lambda: b.scale() == 1, b)
        await b.store.commit([PutStatus(WEB, {"replicas": 1})])
        await a.store.commit([Scale(WEB, 2)])
        await until(lambda: b.scale() == 2, b)
        assert b.store.replica.position(b.store.replica.origin).seq == 0
        trio.lowlevel.current_clock().jump(600)
        await until(lambda: b.store.replica.position(b.store.replica.origin).seq == 1)
        await until(lambda: dump(a.store) == dump(b.store), a, b)


async def test_alone_nothing_runs(tmp_path):
    config = Config(node_name="a", state_dir=tmp_path)
    async with open_store(config, cluster_id="c", node_key="a") as store, trio.open_nursery() as n:
        me = Peer(name="a", node_id=node_id("a"))
        replication: Replication = await n.start(
            partial(task.run, store, Alone(me), _refuse, cluster_id="c")
        )
        await store.commit([Create(WEB, {"spec": {}})])
        await trio.testing.wait_all_tasks_blocked()
        assert replication.statistics().peers == ()
        assert replication._exchange.next_timer() is None
        n.cancel_scope.cancel()


def test_the_graph_is_full_then_sparse_symmetrical_and_connected():
    for count in (1, 2, 8, 9, 20, 100, 300):
        names = [f"n{i}" for i in range(count)]
        graph = {n: neighbours(n, names) for n in names}
        assert all(n in graph[m] for n in names for m in graph[n])
        most = max(len(g) for g in graph.values())
        assert most == count - 1 if count <= FULL_MESH_MAX else most <= 6
        reached, edge, hops = {names[0]}, {names[0]}, 0
        while edge:
            edge = {m for n in edge for m in graph[n]} - reached
            reached |= edge
            hops += bool(edge)
        assert len(reached) == count
        assert hops <= 10


async def test_a_node_with_live_peers_but_no_stream_is_stalled(tmp_path, monkeypatch):
    monkeypatch.setattr(stall, "STALL_S", 0.3)
    async with cluster(tmp_path, "a", "b") as (a, b):
        await until(lambda: connected(a, b))
        assert a.stalls == b.stalls == []
        a.blocked.add("b")
        b.blocked.add("a")
        for stream in a.streams + b.streams:
            await stream.aclose()
        await until(lambda: a.stalls == b.stalls == [True])
        a.blocked.clear()
        b.blocked.clear()
        await until(lambda: a.stalls == b.stalls == [True, False], seconds=60)
        a.views.show(a)
        a.replication.drop(b.id)
        await until(lambda: not connected(a, b))
        await trio.sleep(0.5)  # longer than STALL_S
        assert a.stalls == [True, False], "a lone node is not stalled"


async def test_a_staged_backlog_is_marked_before_it_is_stored_in_parts(tmp_path, monkeypatch):
    async with cluster(tmp_path, "a", "b") as (a, b):
        a.blocked.add("b")
        b.blocked.add("a")
        keys = [ObjectKey("Deployment", "default", f"d{number}") for number in range(100)]
        await a.store.commit([Create(key, {"spec": {}}) for key in keys])
        follower = b.replication._follower = Mock(before_commit=AsyncMock())
        commit = LmdbStore.commit
        marked = []

        async def refuse_batches(store, writes):
            if store is b.store:
                if len(writes) > 1:
                    raise Diverged("a log has forked")
                marked.append(follower.before_commit.called)
            return await commit(store, writes)

        monkeypatch.setattr(LmdbStore, "commit", refuse_batches)
        a.blocked.clear()
        b.blocked.clear()
        await until(lambda: all(map(b.store.get, keys)), b)
        assert set(marked) == {True}
