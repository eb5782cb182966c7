"""Admission's shell on a virtual clock: one commit, refused, delayed, crossed, cancelled."""

from __future__ import annotations

import pytest
import trio

from edgek.api.cluster import Member
from edgek.api.core import Service
from edgek.cluster.cache.cache import Cache
from edgek.controllers.ipam import member
from edgek.controllers.ipam.delegation import MemberSelf, PendingAllocations
from edgek.controllers.ipam.grant import COMMIT_S, MemberAdmission
from edgek.controllers.networking import service
from edgek.controllers.runtime import task as runtime
from edgek.errors import AlreadyExists, StoreUnavailable, Unavailable
from edgek.network.addresses.blocks import common, is_empty, returned, whole
from tests.fakes.store import MemoryStore
from tests.support.benches.controllerkit import config

CONFIG = config()
ME = MemberSelf(name="n1", node_id="a" * 16, first=True)
WHO = {"node_id": "b" * 16, "public_key": "key"}


class Slow(MemoryStore):
    """Takes `takes_s` for a commit, or refuses it."""

    takes_s = 0.0
    refuse: Exception | None = None

    async def commit(self, writes):
        await trio.sleep(self.takes_s)
        if self.refuse is not None:
            raise self.refuse
        return self.commit_now(writes)


class GrantingNode:
    def __init__(self) -> None:
        self.store = Slow(clock=lambda: 1_800_000_000 + trio.current_time())
        self.cache, self.pending = Cache(), PendingAllocations()
        self.door = MemberAdmission(CONFIG, ME, self.cache, self.store, self.pending)

    def member(self, name="n1") -> Member | None:
        return self.cache.snapshot.get(Member, "", name)


@pytest.fixture
async def world(nursery):
    made = GrantingNode()
    await nursery.start(made.cache.run, made.store)
    each = (member.make(CONFIG, ME, made.pending), service.make(CONFIG, ME, made.pending))

    async def run(task_status):
        wall = lambda: 1_800_000_000 + trio.current_time()  # noqa: E731
        await runtime.run(each, made.cache, made.store, wall, task_status=task_status)

    await nursery.start(run)
    await trio.testing.wait_all_tasks_blocked()
    assert made.member() is not None
    return made


async def test_a_newcomer_gets_its_member_and_half_of_ours(world, autojump_clock):
    doc = await world.door.admit(name="n2", **WHO)
    own, other = world.member().spec.blocks, world.member("n2").spec.blocks
    assert doc["spec"]["blocks"]["pods"] == list(other.pods)
    assert doc["spec"]["admittedBy"] == "n1"
    assert is_empty(common(own, other))
    assert returned(own, other) == whole(CONFIG)
    assert world.pending.given == {}


async def test_newcomers_at_once_are_admitted_one_after_another(world, autojump_clock):
    world.store.takes_s = 1.0
    async with trio.open_nursery() as several:
        for n in range(2, 8):
            several.start_soon(lambda n=n: world.door.admit(name=f"n{n}", **WHO))
    together = world.member().spec.blocks
    for n in range(2, 8):
        held = world.member(f"n{n}").spec.blocks
        assert is_empty(common(together, held))
        together = returned(together, held)
    assert together == whole(CONFIG)


async def test_a_refused_commit_leaves_everything_as_it_was(world, autojump_clock):
    world.store.refuse = StoreUnavailable("write: the disk is full")
    with pytest.raises(StoreUnavailable):
        await world.door.admit(name="n2", **WHO)
    assert world.pending.given == {}
    world.store.refuse = None
    await world.door.admit(name="n2", **WHO)
    with pytest.raises(AlreadyExists):
        await world.door.admit(name="n2", **WHO)


async def test_a_newcomer_that_hangs_up_is_admitted_all_the_same(world, autojump_clock):
    world.store.takes_s = 5.0
    with trio.move_on_after(1.0):
        await world.door.admit(name="n2", **WHO)
    assert world.member("n2") is not None
    assert world.pending.given == {}


async def test_a_disk_that_hangs_keeps_its_promise_from_everybody(world, autojump_clock):
    world.store.takes_s = 2 * COMMIT_S
    with pytest.raises(StoreUnavailable, match="did not respond"):
        await world.door.admit(name="n2", **WHO)
    world.store.takes_s = 0.0
    with pytest.raises(Unavailable, match="admission of n2 is not on disk"):
        await world.door.admit(name="n3", **WHO)


async def test_services_made_during_an_admission_stay_off_what_is_given(world, autojump_clock):
    from edgek.api.decoding.decode import admit
    from edgek.api.meta import ObjectKey
    from edgek.cluster.store.api import Apply

    def web(name):
        doc = {
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": name, "namespace": "default"},
            "spec": {"ports": [{"port": 80}]},
        }
        return Apply(ObjectKey("Service", "default", name), admit(doc, create=True))

    world.store.takes_s = 0.1
    async with trio.open_nursery() as several:
        several.start_soon(lambda: world.door.admit(name="n2", **WHO))
        for n in range(60):
            world.store.commit_now([web(f"s{n}")])
            await trio.sleep(0.005)
    await trio.sleep(5)
    given = world.member("n2").spec.blocks
    services = world.cache.snapshot.list(Service)
    assert all(s.spec.cluster_ip for s in services)
    from edgek.api.cluster import AddressBlocks

    used = AddressBlocks(services=tuple(f"{s.spec.cluster_ip}/32" for s in services))
    assert is_empty(common(used, given))


async def test_a_removed_member_gives_back(world, autojump_clock):
    await world.door.admit(name="n2", **WHO)
    await world.door.remove("n2")
    await trio.testing.wait_all_tasks_blocked()
    assert world.member("n2") is None
    assert world.member().spec.blocks == whole(CONFIG)
