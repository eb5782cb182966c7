"""Several members on a virtual clock: who works on what, and what the cache says of who is away."""

import attrs
import pytest
import trio

from edgek.api.core import ConfigMap, Node
from edgek.api.meta import ObjectKey, ObjectMeta, get_condition
from edgek.cluster.cache import liveness_task
from edgek.cluster.cache.cache import Cache
from edgek.cluster.cache.node_liveness import AWAY_REASON, BACK_S, START_GRACE_S
from edgek.cluster.store.api import Delete, PutStatus
from edgek.controllers.runtime import task as runtime
from edgek.controllers.runtime.types import DONE, Controller, Result
from edgek.controllers.runtime.writes import create, edit
from tests.fakes.store import MemoryStore
from tests.support.objects.memberkit import Fleet, member, node

WALL = 1_800_000_000.0
NAMES = [f"m{n}" for n in range(40)]


def wall():
    return WALL + trio.current_time()


@pytest.fixture
async def store():
    made = MemoryStore(clock=wall)
    made.commit_now([member("n1"), member("n2"), node("n1"), node("n2")])
    return made


class MemberRuntime:
    """The runtime of one node over a store that all share."""

    def __init__(self, name, *others):
        self.name, self.done, self.cache = name, [], Cache()
        self.fleet = Fleet(name, *others)

    def reconcile(self, snapshot, key, now):
        found = snapshot.get(ConfigMap, "default", key.name)
        if found is None or found.data.get("by"):
            return DONE
        self.done.append(key.name)
        return Result(edit(found, attrs.evolve(found, data={"by": self.name}), expected=True))

    async def start(self, nursery, store, *, local=False):
        await nursery.start(self.cache.run, store)

        async def attend(task_status):
            await liveness_task.run(self.fleet, self.cache, wall, task_status=task_status)

        async def work(task_status):
            control = Controller(
                "test", self.reconcile, {ConfigMap: lambda obj, _: (obj.key,)}, local=local
            )
            await runtime.run(
                [control], self.cache, store, wall, membership=self.fleet, task_status=task_status
            )

        await nursery.start(attend)
        await nursery.start(work)


def config_maps(*names):
    return [create(ConfigMap(metadata=ObjectMeta(name=n, namespace="default"))) for n in names]


def owners(store):
    found = (store.get(ObjectKey("ConfigMap", "default", name)) for name in NAMES)
    return [doc.get("data", {}).get("by") for doc in found]


async def test_two_members_share_the_keys_and_do_none_twice(store, nursery, autojump_clock):
    one, two = MemberRuntime("n1", "n2"), MemberRuntime("n2", "n1")
    for host in (one, two):
        await host.start(nursery, store)
    store.commit_now(config_maps(*NAMES))
    await trio.sleep(START_GRACE_S + 1)
    assert set(owners(store)) == {"n1", "n2"}
    assert sorted(one.done + two.done) == sorted(NAMES)
    nursery.cancel_scope.cancel()


async def test_what_a_dead_member_owned_is_taken_up_once_the_view_is_still(
    store, nursery, autojump_clock
):
    one = MemberRuntime("n1", "n2")
    await one.start(nursery, store)
    await trio.sleep(START_GRACE_S + 1)
    store.commit_now(config_maps(*NAMES))
    await trio.sleep(10)
    assert set(owners(store)) == {"n1", None}
    one.fleet.kill("n2")
    await trio.sleep(runtime.SETTLE_S - 0.1)
    assert set(owners(store)) == {"n1", None}
    await trio.sleep(0.2)
    assert set(owners(store)) == {"n1"}
    nursery.cancel_scope.cancel()


async def test_a_member_that_cannot_write_decides_nothing(store, nursery, autojump_clock):
    one = MemberRuntime("n1", "n2")
    await one.start(nursery, store)
    store.commit_now(config_maps(*NAMES))
    await trio.sleep(START_GRACE_S + 10)
    assert set(owners(store)) == {"n1", None}
    full = {"type": "StoreReady", "status": "False", "reason": "DiskRefusesWrites"}
    store.commit_now([PutStatus(ObjectKey("Node", "", "n2"), {"conditions": [full]})])
    await trio.sleep(runtime.SETTLE_S - 0.1)
    assert set(owners(store)) == {"n1", None}
    await trio.sleep(0.2)
    assert set(owners(store)) == {"n1"}
    nursery.cancel_scope.cancel()


async def test_what_a_newcomer_owns_is_let_go_of_at_once(store, nursery, autojump_clock):
    one = MemberRuntime("n1", "n2")
    await one.start(nursery, store)
    await trio.sleep(START_GRACE_S + 1)
    one.fleet.add("n3")
    store.commit_now(config_maps(*NAMES))
    await trio.sleep(60)
    mine = owners(store).count("n1")
    assert 0 < mine < len(NAMES) / 2
    nursery.cancel_scope.cancel()


async def test_a_lone_node_does_everything_at_once(nursery, autojump_clock):
    store = MemoryStore(clock=wall)
    one = MemberRuntime("n1")
    await one.start(nursery, store)
    store.commit_now(config_maps(*NAMES))
    await trio.testing.wait_all_tasks_blocked()
    assert trio.current_time() == 0
    assert set(owners(store)) == {"n1"}
    nursery.cancel_scope.cancel()


async def test_keys_of_a_local_controller_are_everybodys(store, nursery, autojump_clock):
    one = MemberRuntime("n1", "n2")
    await one.start(nursery, store, local=True)
    store.commit_now(config_maps(*NAMES))
    await trio.sleep(0.1)
    assert set(owners(store)) == {"n1"}
    nursery.cancel_scope.cancel()


def ready(cache, name="n2"):
    return get_condition(cache.snapshot.get(Node, "", name).status.conditions, "Ready")


async def test_the_cache_tells_who_went_and_who_came_back(store, nursery, autojump_clock):
    one = MemberRuntime("n1", "n2")
    await one.start(nursery, store)
    told, attended = [], []
    one.cache.observe(lambda obj, prev: told.append((obj.metadata.name, prev is not None)))
    revision = store.revision()
    with one.cache.attending(attended.append):
        one.fleet.kill("n2")
        await trio.testing.wait_all_tasks_blocked()
        assert ready(one.cache).reason == AWAY_REASON
        assert told == [("n2", True)]
        one.fleet.revive("n2")
        await trio.testing.wait_all_tasks_blocked()
        assert ready(one.cache).reason == "NodeReturned"
        await trio.sleep(BACK_S + 0.1)
    assert ready(one.cache).reason == "AgentReady"
    assert attended == [frozenset(("n2",))] * 3
    assert store.revision() == revision, "nothing of it is stored"
    nursery.cancel_scope.cancel()


async def test_members_nobody_ever_heard_of_and_members_that_are_removed(
    store, nursery, autojump_clock
):
    one = MemberRuntime("n1")  # gossip has not found n2 yet
    await one.start(nursery, store)
    await trio.sleep(START_GRACE_S - 0.1)
    assert ready(one.cache).status == "True"
    await trio.sleep(0.2)
    assert ready(one.cache).status == "Unknown"
    store.commit_now([Delete(ObjectKey("Member", "", "n2"))])
    await trio.testing.wait_all_tasks_blocked()
    assert ready(one.cache).status == "True"
    nursery.cancel_scope.cancel()


async def test_a_node_written_while_its_host_is_away_is_presented_too(
    store, nursery, autojump_clock
):
    one = MemberRuntime("n1", "n2")
    await one.start(nursery, store)
    one.fleet.kill("n2")
    await trio.testing.wait_all_tasks_blocked()
    store.commit_now([Delete(ObjectKey("Node", "", "n2"))])
    doc = dict(store.get(ObjectKey("Node", "", "n2")) or {})
    assert doc["metadata"]["deletionTimestamp"]
    await trio.testing.wait_all_tasks_blocked()
    assert one.cache.snapshot.get(Node, "", "n2").metadata.deletion_timestamp is not None
    assert ready(one.cache).status == "Unknown"
    nursery.cancel_scope.cancel()


async def test_a_clock_that_is_set_is_heard_of_at_once(store, nursery, autojump_clock, monkeypatch):
    told = []

    async def listen(changed):
        told.append(changed)
        await trio.sleep_forever()

    monkeypatch.setattr("edgek.util.tasks.clock_jump.run", listen)
    one = MemberRuntime("n1", "n2", "n3")
    await one.start(nursery, store)
    one.fleet.kill("n2")
    await trio.sleep(60)
    before = one.cache.snapshot.presence.away["n2"].since
    monkeypatch.setattr(f"{__name__}.WALL", WALL + 7200)
    told[0]()
    await trio.testing.wait_all_tasks_blocked()
    assert one.cache.snapshot.presence.away["n2"].since == before + 7200
    nursery.cancel_scope.cancel()
