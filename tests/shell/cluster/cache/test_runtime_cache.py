"""The cache over a real store core: lists, follows, relists with a diff, survives bad documents."""

import pytest
import trio

from edgek.api.core import ConfigMap
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.cache.cache import POISON_KEYS_MAX, WHOLE_EVENTS_MAX, Cache
from edgek.cluster.replication.foreign import Reopen
from edgek.cluster.store.api import Create, Delete, Event, EventType, PutEvent, Replace
from edgek.cluster.store.core import StoreLimits
from tests.fakes.store import MemoryStore


def key(name):
    return ObjectKey("ConfigMap", "default", name)


def config_map(name, value="v"):
    return {
        "apiVersion": "v1",
        "kind": "ConfigMap",
        "metadata": {"name": name, "namespace": "default"},
        "data": {"k": value},
    }


def create(*names):
    return [Create(key(name), config_map(name)) for name in names]


def held(cache):
    return {m.metadata.name: m.data["k"] for m in cache.snapshot.list(ConfigMap)}


@pytest.fixture
def store():
    return MemoryStore()


async def started(nursery, store):
    cache = Cache()
    await nursery.start(cache.run, store)
    return cache


async def test_started_means_that_everything_is_there(store, nursery):
    store.commit_now(create("a", "b"))
    cache = await started(nursery, store)
    assert held(cache) == {"a": "v", "b": "v"}
    assert cache.statistics().objects == 2


async def test_changes_arrive_in_order_with_the_previous_object(store, nursery):
    cache = await started(nursery, store)
    seen = []
    cache.observe(lambda obj, prev: seen.append((obj.data["k"], prev and prev.data["k"])))
    (made,) = store.commit_now(create("a"))
    store.commit_now([Replace(key("a"), config_map("a", "w"))])
    (gone,) = store.commit_now([Delete(key("a"))])
    await cache.wait_revision(gone.revision)
    assert seen == [("v", None), ("w", "v"), ("w", None)]
    assert held(cache) == {}
    assert cache.snapshot.tombstoned(made.doc["metadata"]["uid"])


async def test_wait_revision_waits_until_the_snapshot_has_it(store, nursery):
    cache = await started(nursery, store)
    (made,) = store.commit_now(create("a"))
    assert held(cache) == {}
    await cache.wait_revision(made.revision)
    assert held(cache) == {"a": "v"}
    assert cache.revision >= made.revision
    await cache.wait_revision(made.revision)  # at once


async def test_nobody_waits_for_a_cache_that_has_stopped(store, autojump_clock):
    with trio.fail_after(60):
        async with trio.open_nursery() as waiters:
            async with trio.open_nursery() as inner:
                cache = await started(inner, store)
                waiters.start_soon(cache.wait_revision, store.revision() + 1)
                await trio.sleep(1)
                assert waiters.child_tasks
                inner.cancel_scope.cancel()
            await cache.wait_revision(store.revision() + 2)


async def test_changes_are_keys_coalesced_and_of_the_kinds_asked_for(
    store, nursery, autojump_clock
):
    cache = await started(nursery, store)
    with cache.changes({ConfigMap}) as changes, cache.changes({Pod}) as others:
        for value in "123456":
            store.commit_now(
                [Replace(key("a"), config_map("a", value))] if value != "1" else create("a")
            )
        (last,) = store.commit_now(create("b"))
        await cache.wait_revision(last.revision)
        assert await changes.wait() == {key("a"), key("b")}
        with trio.move_on_after(10) as waited:
            await changes.wait()
        assert waited.cancelled_caught
        with trio.move_on_after(10) as waited:
            await others.wait()
        assert waited.cancelled_caught
    assert cache._changes == []


async def test_events_for_people_are_not_kept(store, nursery):
    cache = await started(nursery, store)
    doc = {"apiVersion": "v1", "kind": "Event", "metadata": {"name": "e", "namespace": "default"}}
    store.commit_now([PutEvent(ObjectKey("Event", "default", "e"), doc)])
    (last,) = store.commit_now(create("a"))
    await cache.wait_revision(last.revision)
    assert cache.statistics().objects == 1
    store.commit_now([PutEvent(ObjectKey("Event", "default", "later"), doc)])
    with trio.fail_after(5):
        await cache.wait_revision(store.revision())


async def test_a_reader_that_fell_behind_lists_again_and_tells_only_the_differences(nursery):
    store = MemoryStore(limits=StoreLimits(watch_buffer_events_max=4))
    store.commit_now(create("same", "changed", "gone"))
    cache = await started(nursery, store)
    seen = []
    cache.observe(lambda obj, prev: seen.append((obj.metadata.name, prev is not None)))
    for n in range(20):  # no await: the watch cannot keep up
        store.commit_now([Replace(key("changed"), config_map("changed", str(n)))])
    store.commit_now([Delete(key("gone"))])
    (last,) = store.commit_now(create("new"))
    await cache.wait_revision(last.revision)
    assert held(cache) == {"same": "v", "changed": "19", "new": "v"}
    assert cache.statistics().relists == 1
    assert sorted(set(seen)) == [("changed", True), ("gone", False), ("new", False)]
    assert "same" not in {name for name, _ in seen}


async def test_it_goes_on_following_after_a_relist(nursery):
    store = MemoryStore(limits=StoreLimits(watch_buffer_events_max=2))
    cache = await started(nursery, store)
    for round_ in range(3):
        for n in range(5):
            (last,) = store.commit_now(create(f"r{round_}-{n}"))
        await cache.wait_revision(last.revision)
    assert len(held(cache)) == 15


async def test_a_revision_is_waited_for_across_epochs(store, nursery):
    """Their order says nothing: half of all new epochs have lower revisions."""
    cache = await started(nursery, store)
    for epoch in range(2, 10):
        (old,) = store.commit_now(create(f"old-{epoch}"))
        store.commit_now([Reopen(epoch, common=0)])
        with trio.fail_after(5):
            await cache.wait_revision(old.revision)
            (new,) = store.commit_now(create(f"new-{epoch}"))
            await cache.wait_revision(new.revision)
        assert f"new-{epoch}" in held(cache)


async def test_a_long_listing_and_a_long_batch_give_others_a_turn(store, nursery, monkeypatch):
    monkeypatch.setattr("edgek.util.tasks.timeslice.TURN_S", 0)
    store.commit_now(create(*(f"a{n}" for n in range(100))))
    turns = 0

    async def count():
        nonlocal turns
        while True:
            await trio.lowlevel.checkpoint()
            turns += 1

    nursery.start_soon(count)
    cache = await started(nursery, store)
    assert turns >= 5
    turns = 0
    written = store.commit_now(create(*(f"b{n}" for n in range(100))))
    await cache.wait_revision(written[-1].revision)
    assert turns >= 5
    assert len(held(cache)) == 200
    nursery.cancel_scope.cancel()


def event(name, doc, revision, type_=EventType.ADDED):
    return Event(revision, type_, key(name), doc, None)


def test_a_document_that_cannot_be_read_is_named_and_the_last_good_state_kept():
    cache = Cache()
    good = config_map("a")
    good["metadata"] |= {"uid": "u1", "resourceVersion": "1"}
    cache.apply([event("a", good, 1)])
    bad = {**good, "metadata": {**good["metadata"], "creationTimestamp": 17}}
    cache.apply([event("a", bad, 2), event("b", {**config_map("b")}, 3)])
    assert held(cache) == {"a": "v", "b": "v"}
    stats = cache.statistics()
    assert [k for k, _ in stats.poison] == [key("a")]
    assert stats.poison_count == 1
    cache.apply([event("a", good, 4)])
    assert cache.statistics().poison == ()


def test_a_bad_document_of_another_incarnation_removes_the_dead_one():
    cache = Cache()
    good = config_map("a")
    good["metadata"] |= {"uid": "u1"}
    bad = config_map("a")
    bad["metadata"] |= {"uid": "u2", "creationTimestamp": 17}
    cache.apply([event("a", good, 1), event("a", bad, 2)])
    assert held(cache) == {}
    cache.apply([event("a", bad, 3, EventType.DELETED)])
    assert cache.statistics().poison == ()


def test_names_of_bad_documents_are_bounded():
    cache = Cache()
    for n in range(POISON_KEYS_MAX + 9):
        bad = config_map(f"p{n}")
        bad["metadata"] |= {"creationTimestamp": 17}
        cache.apply([event(f"p{n}", bad, n + 1)])
    assert len(cache.statistics().poison) == POISON_KEYS_MAX
    assert cache.statistics().poison_count == POISON_KEYS_MAX + 9


@pytest.mark.parametrize("count", [3, WHOLE_EVENTS_MAX + 1])
async def test_only_a_bulk_commit_is_seen_in_part(store, nursery, monkeypatch, count):
    monkeypatch.setattr("edgek.util.tasks.timeslice.TURN_S", 0)
    cache = await started(nursery, store)
    store.commit_now(create(*(f"m{n}" for n in range(count))))
    sizes = set()
    while count not in sizes:
        sizes.add(len(held(cache)))
        await trio.lowlevel.checkpoint()
    assert (sizes == {0, count}) == (count <= WHOLE_EVENTS_MAX)
