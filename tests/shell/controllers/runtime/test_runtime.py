"""The runtime's shell on a virtual clock: commits, waits for its own writes, retries, records."""

from collections.abc import Sequence
from itertools import pairwise

import attrs
import pytest
import trio
import yaml

from edgek.api.core import ConfigMap, Event, Namespace, Node, Service
from edgek.api.decoding.decode import admit
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.api.pod import Pod
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Apply, Create, Delete, PutEvent, PutStatus, Write, Written
from edgek.controllers.networking import service
from edgek.controllers.runtime import task as runtime
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result
from edgek.controllers.runtime.writes import create, edit
from edgek.errors import Conflict, StoreUnavailable
from edgek.host.facts.health import NETWORK, RUNTIME, HealthRegistry
from tests.fakes.store import MemoryStore
from tests.support.benches.controllerkit import (
    config,
    controllers,
    deployment_yaml,
    facts,
    service_yaml,
)


def key(name):
    return ObjectKey("ConfigMap", "default", name)


def config_map(name, **data):
    return ConfigMap(metadata=ObjectMeta(name=name, namespace="default"), data=data)


class Flaky(MemoryStore):
    """Refuses the next commits with the given errors."""

    def __init__(self) -> None:
        super().__init__(clock=lambda: 1_800_000_000 + trio.current_time())
        self.refuse: list[Exception] = []

    async def commit(self, writes: Sequence[Write]):
        await trio.lowlevel.checkpoint()
        if self.refuse and not isinstance(writes[0], PutEvent):
            raise self.refuse.pop(0)
        return self.commit_now(writes)


@pytest.fixture
async def store():
    return Flaky()


async def started(nursery, store, *controllers, cache=None):
    cache = cache or Cache()
    await nursery.start(cache.run, store)

    async def run(task_status):
        await runtime.run(controllers, cache, store, lambda: 1_800_000_000 + trio.current_time(),
                          host="n1", task_status=task_status)  # fmt: skip

    return await nursery.start(run)


def watching(reconcile, **how):
    return Controller("test", reconcile, {ConfigMap: lambda obj, _: (obj.key,)}, **how)


async def settled(seconds=100):
    """Let virtual time pass."""
    await trio.sleep(seconds)


async def test_a_reconcile_sees_its_own_write_before_it_runs_again(store, nursery, autojump_clock):
    made = []

    def reconcile(snapshot, asked, now):
        if asked.name != "a":
            return DONE
        child = snapshot.get(ConfigMap, "default", "child")
        if child is None:
            made.append(now)
            return Result((create(config_map("child")),), requeue_after_s=0.01)
        return DONE

    await started(nursery, store, watching(reconcile))
    for name in ("a", "b"):
        await store.commit([create(config_map(name))])
    await settled()
    assert len(made) == 1
    nursery.cancel_scope.cancel()


async def test_existing_objects_are_reconciled_at_start(store, nursery, autojump_clock):
    seen = []
    store.commit_now([create(config_map("a")), create(config_map("b"))])

    def reconcile(snapshot, asked, now):
        seen.append(asked.name)
        return DONE

    await started(nursery, store, watching(reconcile))
    await settled(1)
    assert sorted(seen) == ["a", "b"]
    nursery.cancel_scope.cancel()


async def test_a_conflict_is_tried_again_soon_and_a_full_disk_later(store, nursery, autojump_clock):
    times = []

    def reconcile(snapshot, asked, now):
        times.append(trio.current_time())
        found = snapshot.get(ConfigMap, "default", "a")
        return (
            Result(edit(found, config_map_like(found, "done")))
            if found.data != {"k": "done"}
            else DONE
        )

    def config_map_like(found, value):
        return attrs.evolve(found, data={"k": value})

    store.refuse = [Conflict("changed"), StoreUnavailable("full"), StoreUnavailable("full")]
    await started(nursery, store, watching(reconcile))
    store.commit_now([create(config_map("a"))])
    await settled()
    gaps = [round(b - a, 3) for a, b in pairwise(times)]
    assert gaps[:3] == [0.005, 0.1, 0.2]
    assert store.get(key("a"))["data"] == {"k": "done"}
    nursery.cancel_scope.cancel()


async def test_a_bug_in_one_key_stops_nothing_and_is_named(store, nursery, autojump_clock, caplog):
    seen = []

    def reconcile(snapshot, asked, now):
        if asked.name == "bad":
            raise RuntimeError("bug")
        seen.append(asked.name)
        return DONE

    handle = await started(nursery, store, watching(reconcile))
    store.commit_now([create(config_map("bad")), create(config_map("good"))])
    await settled(10)
    store.commit_now([create(config_map("later"))])
    await settled(10)
    assert seen == ["good", "later"]
    (stats,) = handle.statistics()
    assert stats.poison == ((key("bad"), "RuntimeError: bug"),)
    assert stats.bugs >= 3
    assert "reconcile.bug" in caplog.text
    nursery.cancel_scope.cancel()


async def test_notices_become_events_that_count_up(store, nursery, autojump_clock):
    def reconcile(snapshot, asked, now):
        about = snapshot.get(ConfigMap, "default", asked.name)
        return Result(notices=(Notice(about, "Warning", "Odd", "so it is"),), requeue_after_s=10)

    await started(nursery, store, watching(reconcile))
    store.commit_now([create(config_map("a"))])
    await settled(35)
    (doc,) = store.list(Event.KIND).docs
    assert (doc["reason"], doc["count"]) == ("Odd", 4)
    assert doc["source"] == {"component": "edgek-test", "host": "n1"}
    assert doc["firstTimestamp"] < doc["lastTimestamp"]
    nursery.cancel_scope.cancel()


async def test_no_event_is_told_of_a_write_that_was_refused(store, nursery, autojump_clock):
    def reconcile(snapshot, asked, now):
        if snapshot.get(ConfigMap, "default", "b") is not None:
            return DONE
        about = snapshot.get(ConfigMap, "default", "a")
        return Result((create(config_map("b")),), (Notice(about, "Normal", "Made", "b"),))

    store.refuse = [Conflict("no"), Conflict("no")]
    await started(nursery, store, watching(reconcile))
    store.commit_now([create(config_map("a"))])
    await settled(5)
    (doc,) = store.list(Event.KIND).docs
    assert doc["count"] == 1
    nursery.cancel_scope.cancel()


async def test_requeues_follow_the_monotonic_clock_not_the_wall(nursery, autojump_clock):
    wall = [1_800_000_000.0]
    store = MemoryStore(clock=lambda: wall[0])
    seen = []

    def reconcile(snapshot, asked, now):
        seen.append((trio.current_time(), now))
        return Result(requeue_after_s=60) if len(seen) == 1 else DONE

    cache = Cache()
    await nursery.start(cache.run, store)
    store.commit_now([create(config_map("a"))])

    async def run(task_status):
        await runtime.run([watching(reconcile)], cache, store, lambda: wall[0],
                          task_status=task_status)  # fmt: skip

    await nursery.start(run)
    await settled(1)
    wall[0] -= 3600  # someone sets the clock back
    await settled(100)
    assert [round(mono - seen[0][0]) for mono, _ in seen] == [0, 60]
    assert seen[1][1] == wall[0]
    nursery.cancel_scope.cancel()


async def test_inputs_from_outside_wake_a_controller(store, nursery, autojump_clock):
    seen, wakers = [], []

    def reconcile(snapshot, asked, now):
        seen.append(asked.name)
        return DONE

    def wakes(wake):
        wakers.append(wake)
        wake(key("first"))

    handle = await started(nursery, store, watching(reconcile, wakes=wakes))
    await settled(1)
    wakers[0](key("second"))
    await settled(1)
    handle.runners["test"].poke(key("third"))
    await settled(1)
    assert seen == ["first", "second", "third"]
    nursery.cancel_scope.cancel()


async def test_one_key_is_never_with_two_workers(store, nursery, autojump_clock):
    flying, most = set(), []

    class Slow(Flaky):
        async def commit(self, writes):
            name = writes[0].key.name
            assert name not in flying
            flying.add(name)
            most.append(len(flying))
            await trio.sleep(0.5)
            flying.discard(name)
            return self.commit_now(writes)

    slow = Slow()

    def reconcile(snapshot, asked, now):
        found = snapshot.get(ConfigMap, "default", asked.name)
        count = int(found.data["n"])
        if count >= 3:
            return DONE
        return Result(edit(found, attrs.evolve(found, data={"n": str(count + 1)})))

    await started(nursery, slow, watching(reconcile, workers=4))
    slow.commit_now([create(config_map(name, n="0")) for name in ("a", "b", "c", "d", "e")])
    await settled(60)
    assert all(slow.get(key(name))["data"] == {"n": "3"} for name in "abcde")
    assert max(most) == 4
    nursery.cancel_scope.cancel()


async def test_a_slow_commit_does_not_delay_a_key_that_is_due_later(nursery, autojump_clock):
    class Slow(Flaky):
        async def commit(self, writes):
            await trio.sleep(50)
            return self.commit_now(writes)

    slow, seen = Slow(), []

    def reconcile(snapshot, asked, now):
        if asked.name == "slow":
            return Result((create(config_map("child")),))
        seen.append(trio.current_time())
        return Result(requeue_after_s=5) if len(seen) == 1 else DONE

    both = {ConfigMap: lambda obj, _: (key("timed"), key("slow"))}
    await started(nursery, slow, Controller("test", reconcile, both, workers=2))
    await settled(1)
    slow.commit_now([create(config_map("a"))])
    await settled(10)
    assert seen[-1] - seen[0] == pytest.approx(5)
    nursery.cancel_scope.cancel()


async def test_all_controllers_together_roll_a_deployment(store, nursery, autojump_clock):
    """Every controller at once, concurrently, over one cache; a fake agent runs the pods."""
    board = HealthRegistry()
    cache = Cache()
    await started(nursery, store, *controllers(config(), facts(), board), cache=cache)
    for part in (RUNTIME, NETWORK):
        board.report(part, ok=True)

    async def agent():
        with cache.changes({Pod}) as changes:
            while True:
                for changed in await changes.wait():
                    pod = cache.snapshot.get(Pod, changed.namespace, changed.name)
                    if pod is None or not pod.spec.node_name:
                        continue
                    if pod.metadata.deletion_timestamp is not None:
                        await store.commit([Delete(pod.key, uid=pod.metadata.uid)])
                    elif pod.status.phase == "Pending":
                        ready = {"type": "Ready", "status": "True"}
                        status = {"phase": "Running", "conditions": [ready]}
                        await store.commit([PutStatus(pod.key, status, uid=pod.metadata.uid)])

    nursery.start_soon(agent)
    doc = yaml.safe_load(deployment_yaml(replicas=5))
    doc["metadata"]["namespace"] = "default"
    web = ObjectKey("Deployment", "default", "web")
    for image in ("img:1", "img:2"):
        doc["spec"]["template"]["spec"]["containers"][0]["image"] = image
        await store.commit([Apply(web, admit(doc, create=True))])
        await settled(60)
        status = store.get(web)["status"]
        assert (status["updatedReplicas"], status["availableReplicas"], status["replicas"]) == (
            5,
            5,
            5,
        )
    assert {p.spec.containers[0].image for p in cache.snapshot.list(Pod)} == {"img:2"}
    revision = store.revision()
    await settled(7200)
    assert store.revision() == revision, "an idle agent writes nothing"
    await store.commit([Delete(web)])
    await settled(60)
    left = {type(obj) for obj in cache.snapshot.all()}
    assert left == {Namespace, Node}
    nursery.cancel_scope.cancel()


async def test_workers_that_commit_at_once_never_give_one_address_twice(nursery, autojump_clock):
    class Slow(Flaky):
        async def commit(self, writes):
            await trio.sleep(0.1)
            return self.commit_now(writes)

    slow, cache = Slow(), Cache()
    small = config(service_cidr="10.43.0.0/27", node_port_max=30040)
    for n in range(25):
        doc = yaml.safe_load(service_yaml(f"s{n}", extra="  type: NodePort\n"))
        doc["metadata"]["namespace"] = "default"
        slow.commit_now([Create(ObjectKey("Service", "default", f"s{n}"), admit(doc, create=True))])
    handle = await started(nursery, slow, service.make(small), cache=cache)
    await settled(5)
    specs = [s.spec for s in cache.snapshot.list(Service)]
    assert len({spec.cluster_ip for spec in specs} - {None}) == 25
    assert len({spec.ports[0].node_port for spec in specs} - {None}) == 25
    assert handle.statistics()[0].writes == 25, "nothing was given and taken back"
    nursery.cancel_scope.cancel()


def test_revisions_of_events_and_of_no_change_are_not_waited_for():
    writes = [PutEvent(key("e"), {}), Create(key("a"), {}), Create(key("b"), {})]
    written = [Written(9, {}), Written(5, {}), Written(7, {}, changed=False)]
    assert runtime.seen_revision(writes, written) == 5
    assert runtime.seen_revision([], []) == 0
