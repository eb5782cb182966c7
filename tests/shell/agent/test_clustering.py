"""What the agent reads of who is there, and who is not spoken to any more."""

from __future__ import annotations

from types import SimpleNamespace

import pytest
import trio
import trio.testing

from edgek.agent import clustering as module
from edgek.agent.clustering import (
    Clustering,
    ClusterTasks,
    LiveMembership,
    RemovedMembers,
    record_address,
)
from edgek.api.cluster import Member, MemberSpec
from edgek.api.codec import unstructure
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.cluster.cache.cache import Cache
from edgek.cluster.cache.node_liveness import NodeLiveness
from edgek.cluster.membership import Alone, Peer, State, View
from edgek.cluster.replication.backlog import Behind
from edgek.cluster.security.clone_detection import PLACE, SETTLED_S, is_elsewhere
from edgek.cluster.store.api import Create, Delete
from edgek.config import Config
from edgek.controllers.runtime.sharding import eligible_owners
from edgek.network.addresses.external import announcers
from tests.fakes.store import MemoryStore
from tests.support.benches.controllerkit import Bench
from tests.support.objects.memberkit import node


def peer(name: str, node_id: str = "", **more) -> Peer:
    return Peer(name=name, node_id=node_id or name * 8, address="192.0.2.1", **more)


class Source(Alone):
    """A membership that a test moves."""

    def __init__(self, *peers: Peer) -> None:
        super().__init__(peers[0])
        self.told = []
        self.show(*peers)

    def listen(self, listener) -> None:
        self.told.append(listener)

    def show(self, *peers: Peer) -> None:
        self._view = View(me=peers[0].name, peers={p.name: p for p in peers})
        for listener in self.told:
            listener(self._view)


def test_listeners_stay_when_somebody_comes():
    membership, seen = LiveMembership(peer("a")), []
    membership.listen(lambda view: seen.append(set(view.live)))
    assert membership.view.live == {"a"}
    source = Source(peer("a"), peer("b"))
    membership.follow(source)
    assert membership.view.live == {"a", "b"}
    source.show(peer("a"), peer("b", state=State.DEAD))
    assert seen == [{"a", "b"}, {"a"}]


def test_a_removed_host_decides_and_announces_nothing_for_as_long_as_nobody_answers():
    membership, source = LiveMembership(peer("a")), Source(peer("a"), peer("b"))
    membership.follow(source)

    def acts() -> tuple[bool, bool]:
        bench = Bench()
        bench.commit(node("a"))
        view = membership.view
        return "a" in eligible_owners(view), "a" in announcers(bench.snapshot, view)

    membership.hear_removed("c")  # who has not heard yet that it has joined anew
    source.show(peer("a"), peer("b", state=State.DEAD))
    assert acts() == (True, True), "a partition"
    membership.hear_removed("b")
    assert acts() == (False, False)
    source.show(peer("a"), peer("b"))
    assert acts() == (True, True)


@pytest.mark.parametrize(
    ("others", "current_after_s", "waited_s"),
    [("b", 2, 3), ("b", 30, 31), ("b", 999, 60), ("", 999, 10)],
)
async def test_a_host_waits_to_catch_up_unless_it_is_alone(
    others, current_after_s, waited_s, autojump_clock
):
    current, start = trio.Event(), trio.current_time()

    async def replicate():
        await trio.sleep(current_after_s)
        current.set()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(replicate)
        await module.catch_up(current, Cache(), Source(peer("a"), *map(peer, others)), settle_s=1)
        nursery.cancel_scope.cancel()
    assert trio.current_time() - start == pytest.approx(waited_s)


@pytest.mark.parametrize(("heard_after_s", "waited_s"), [(4, 5), (999, 11)])
async def test_a_host_that_has_caught_up_waits_for_a_member_that_has_not_answered(
    heard_after_s, waited_s, autojump_clock
):
    bench, current, start = Bench(), trio.Event(), trio.current_time()
    bench.commit(node("c"))
    bench.cache.present(NodeLiveness(unknown=frozenset("c")))
    current.set()

    async def hear():
        await trio.sleep(heard_after_s)
        bench.cache.present(NodeLiveness())

    async with trio.open_nursery() as nursery:
        nursery.start_soon(hear)
        await module.catch_up(current, bench.cache, Source(peer("a"), peer("b")), settle_s=1)
        nursery.cancel_scope.cancel()
    assert trio.current_time() - start == pytest.approx(waited_s)


class Gossip(Source):
    def __init__(self, *peers: Peer) -> None:
        super().__init__(*peers)
        self.refused: frozenset[str] = frozenset()

    def refuse(self, ids) -> None:
        self.refused = frozenset(ids)


class Streams:
    def __init__(self) -> None:
        self.dropped: list[str] = []

    def drop(self, node_id: str) -> None:
        self.dropped.append(node_id)


class RemovalWatcher:
    """A store with its cache, gossip and streams, as far as `RemovedMembers` uses them."""

    def __init__(self, *peers: Peer) -> None:
        self.store, self.cache = MemoryStore(), Cache()
        self.cache.snapshot.tombstoned = self.store.tombstoned
        self.gossip, self.streams = Gossip(*peers), Streams()
        parts = ClusterTasks(self.gossip, self.streams)
        self.removed = RemovedMembers(self.cache, self.store, self.gossip, parts)

    def admit(self, name: str, node_id: str = "", *finalizers: str) -> None:
        meta = ObjectMeta(name=name, finalizers=finalizers)
        member = Member(metadata=meta, spec=MemberSpec(node_id=node_id or name * 8))
        self.commit(Create(member.key, unstructure(member)))

    def remove(self, name: str) -> None:
        self.commit(Delete(ObjectKey("Member", "", name)))

    def commit(self, write) -> None:
        with self.store.watch(["Member"]) as watch:
            self.store.commit_now([write])
            self.cache.apply(watch._buffer)
        self.removed.look()


def test_a_removed_member_is_spoken_to_no_more():
    host = RemovalWatcher(peer("a"), peer("b"))
    host.admit("a")
    host.admit("b")
    assert not host.gossip.refused
    host.remove("b")
    assert host.gossip.refused == {"b" * 8}
    assert host.streams.dropped == ["b" * 8]


def test_one_that_leaves_but_has_not_given_back_its_addresses_is_gone_already():
    host = RemovalWatcher(peer("a"), peer("b"))
    host.admit("b", "", "edgek.dev/blocks")
    host.remove("b")
    assert host.store.get(ObjectKey("Member", "", "b")) is not None
    assert host.gossip.refused == {"b" * 8}


def test_a_host_that_was_admitted_elsewhere_just_now_is_heard():
    host = RemovalWatcher(peer("a"), peer("new"))
    host.admit("a")
    assert not host.gossip.refused


def test_a_host_that_joins_again_is_another_and_the_old_one_stays_out():
    host = RemovalWatcher(peer("a"), peer("b"))
    host.admit("b")
    host.remove("b")
    host.admit("b", "again")
    assert host.gossip.refused == {"b" * 8}
    host.gossip.show(peer("a"), peer("b", "again"))
    host.removed.look()
    assert host.gossip.refused == {"b" * 8}
    assert host.streams.dropped == ["b" * 8], "once"


async def test_a_joining_host_refuses_nobody_for_the_history_that_it_replays(nursery):
    host = RemovalWatcher(peer("a", "again"), peer("b"))
    host.cache.set_behind(Behind.JOINING)
    nursery.start_soon(host.removed.look_once_joined)
    host.admit("a")
    host.remove("a")
    host.admit("a", "again")
    host.admit("b")
    host.remove("b")
    assert not host.streams.dropped
    host.cache.set_behind(None)
    await trio.testing.wait_all_tasks_blocked()
    assert host.gossip.refused == {"b" * 8}


class Place:
    """An `AddressWatch` that a test moves."""

    def __init__(self, address: str) -> None:
        self.address = address
        self._listeners = []

    def listen(self, listener) -> None:
        self._listeners.append(listener)

    def move(self, address: str) -> None:
        self.address = address
        for listener in self._listeners:
            listener(address)


class Settling(Source):
    stayed = 0

    def stay(self) -> None:
        self.stayed += 1


async def test_a_place_is_kept_once_it_was_a_members_for_long(tmp_path, nursery, autojump_clock):
    place, gossip = Place("10.0.0.2"), Settling(peer("a"))
    nursery.start_soon(record_address, tmp_path, place, gossip)
    await trio.sleep(10 * SETTLED_S)
    assert not (tmp_path / PLACE).exists(), "a lone node is no member anywhere"
    gossip.show(peer("a"), peer("b"))
    await trio.sleep(SETTLED_S / 2)
    gossip.show(peer("a"), peer("b"), peer("c"))
    place.move("10.0.0.3")
    await trio.sleep(SETTLED_S - 1)
    assert not (tmp_path / PLACE).exists()
    await trio.sleep(2)
    assert not is_elsewhere(tmp_path, "10.0.0.3")
    assert is_elsewhere(tmp_path, "10.0.0.2")
    assert gossip.stayed == 1
    await trio.sleep(10 * SETTLED_S)
    assert gossip.stayed == 1
    place.move("10.0.0.4")
    await trio.sleep(SETTLED_S + 1)
    assert not is_elsewhere(tmp_path, "10.0.0.4")
    nursery.cancel_scope.cancel()


class Running(Source):
    """What `Clustering.pause` needs of gossip."""

    def __init__(self) -> None:
        super().__init__(peer("a"), peer("b"))
        self.paused = []

    async def pause(self, seconds: float) -> None:
        self.paused.append(seconds)


@pytest.mark.parametrize(
    ("stopping", "believed_s", "paused"),
    [(False, 60.0, [60.0]), (True, 60.0, []), (False, 0.0, [])],
)
async def test_a_restart_is_announced_but_no_shutdown(monkeypatch, stopping, believed_s, paused):
    async def host_is_stopping() -> bool:
        return stopping

    monkeypatch.setattr(module, "host_is_stopping", host_is_stopping)
    running = Running()
    config = Config(node_name="a", restart_believed_s=believed_s)
    await Clustering.pause(SimpleNamespace(config=config, parts=ClusterTasks(gossip=running)))
    assert running.paused == paused
    await Clustering.pause(SimpleNamespace(config=config, parts=ClusterTasks()))
