"""When an agent raises its store to its own level, which keeps the previous release out."""

import shutil
from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing

from edgek.agent.peers import levels
from edgek.api.levels import ANNOTATION, LEVEL, LEVEL_MIN
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.cache import Cache
from edgek.cluster.membership import Peer, State
from edgek.cluster.replication.backlog import Behind
from edgek.cluster.store.api import Create, Delete, RaiseLevel
from edgek.cluster.store.disk.lmdb import open_store
from edgek.cluster.store.layout import node_id
from edgek.config import Config
from edgek.host.facts.health import HealthRegistry
from tests.fakes.store import MemoryStore
from tests.support import release
from tests.support.cluster.peerkit import Members

OTHER = ObjectKey("Member", "", "n2")


class Agent:
    """n1, with the Members of these names and levels in its store."""

    def __init__(self, **recorded):
        self.store, self.cache = MemoryStore(cluster_id="c", node_key="n1"), Cache()
        self.members = Members(Peer(name="n1", node_id=node_id("n1"), level=LEVEL))
        self.is_accepted = True
        for name, level in recorded.items():
            self.add(name, level)

    def add(self, name, level):
        annotations = {} if level is None else {ANNOTATION: str(level)}
        meta = {"annotations": annotations, "finalizers": ["example.org/kept"]}
        doc = {"metadata": meta, "spec": {"nodeID": node_id(name)}}
        self.store.commit_now([Create(ObjectKey("Member", "", name), doc)])

    def hear(self, name, level, state=State.ALIVE):
        self.members.show(Peer(name=name, node_id=node_id(name), level=level, state=state))

    @asynccontextmanager
    async def running(self):
        parts = self.store, self.cache, self.members, HealthRegistry()
        async with trio.open_nursery() as nursery:
            await nursery.start(levels.run, *parts, lambda: self.is_accepted)
            yield
            nursery.cancel_scope.cancel()

    async def stays_open(self):
        await trio.sleep(600)
        return self.store.level < LEVEL

    async def is_raised_at_once(self):
        await trio.testing.wait_all_tasks_blocked()
        return self.store.level == LEVEL


@pytest.mark.parametrize("recorded", [{}, {"n1": LEVEL_MIN}, {"n1": LEVEL_MIN, "away": LEVEL}])
async def test_the_store_is_raised_before_the_agent_goes_on_to_its_pods(recorded):
    agent = Agent(**recorded)
    async with agent.running():
        assert agent.store.level == LEVEL


@pytest.mark.parametrize("recorded", [{}, {"n1": LEVEL_MIN}, {"n1": LEVEL}])
async def test_it_waits_until_install_has_accepted_the_agent(autojump_clock, recorded):
    agent = Agent(**recorded)
    agent.is_accepted = False
    async with agent.running():
        assert await agent.stays_open()
        agent.is_accepted = True
        await trio.sleep(2 * levels.ACCEPTANCE_POLL_S)
        assert agent.store.level == LEVEL


@pytest.mark.parametrize("level", [None, LEVEL_MIN - 1, LEVEL_MIN])
@pytest.mark.parametrize("end", ["upgraded", "removed"])
async def test_it_waits_for_an_older_member_that_is_away(autojump_clock, level, end):
    agent = Agent(n1=LEVEL, n2=level)
    async with agent.running():
        assert await agent.stays_open()
        if end == "upgraded":
            await levels.record(agent.store, agent.store.get(OTHER), LEVEL)
        else:
            await agent.store.commit([Delete(OTHER)])  # Its finalizer keeps it.
        assert await agent.is_raised_at_once()


async def test_it_waits_for_a_member_whose_own_install_may_be_undone(autojump_clock):
    agent = Agent(n1=LEVEL, n2=LEVEL_MIN)
    agent.hear("n2", LEVEL)
    async with agent.running():
        assert await agent.stays_open()


async def test_it_waits_for_a_member_that_only_gossip_shows_to_be_older(autojump_clock):
    agent = Agent(n1=LEVEL, n2=LEVEL)
    agent.hear("n2", LEVEL_MIN)
    async with agent.running():
        assert await agent.stays_open()
        agent.hear("n2", LEVEL_MIN, State.DEAD)
        assert await agent.stays_open()


async def test_a_store_that_is_joining_waits_for_all_members(autojump_clock):
    agent = Agent()
    agent.cache.set_behind(Behind.JOINING)
    async with agent.running():
        assert await agent.stays_open()
        agent.add("n1", LEVEL)
        assert await agent.stays_open()
        agent.cache.set_behind(None)
        assert await agent.is_raised_at_once()


async def test_a_level_that_the_disk_has_refused_is_not_shown_and_is_written_later(autojump_clock):
    agent = Agent()
    agent.store.refuse("the disk is full")
    async with agent.running():
        assert await agent.stays_open()
        agent.store.refuse("")
        await trio.sleep(2 * levels.RETRY_S)
        assert agent.store.level == LEVEL


def open_in_a_release(folders):
    """Return the level of each store, or why it is refused."""
    from pathlib import Path

    import trio

    from edgek.cluster.store.disk.lmdb import open_store
    from edgek.config import Config
    from edgek.errors import StoreUnavailable

    async def level(folder):
        config = Config(node_name="n1", state_dir=Path(folder))
        try:
            async with open_store(config, cluster_id="c", node_key="n1") as store:
                return store.level
        except StoreUnavailable as error:
            return error.message

    return [trio.run(level, folder) for folder in folders]


@pytest.mark.skipif(not release.is_available(), reason="needs the released commits in git")
async def test_the_release_refuses_a_raised_store_also_after_a_power_cut(tmp_path):
    def opened(folder):
        return open_store(Config(node_name="n1", state_dir=folder), cluster_id="c", node_key="n1")

    key = ObjectKey("ConfigMap", "default", "kept")
    before, cut, closed = (tmp_path / name for name in ("before", "cut", "closed"))
    async with opened(closed) as store:
        await store.commit([Create(key, {"data": {"a": "b"}})])
        shutil.copytree(closed, before)
        databases = (closed / "store/data.mdb").read_bytes()
        await store.commit([RaiseLevel(LEVEL)])
        assert (closed / "store/data.mdb").read_bytes() == databases, "only the journal has it"
        shutil.copytree(closed, cut)

    said = release.call(release.LAST, tmp_path, open_in_a_release, [before, cut, cut, closed])
    refusal = f"the store's state has format {LEVEL}, this edgek understands {LEVEL_MIN}"
    assert said == [1, *[f"read store: {refusal}"] * 3]
    async with opened(cut) as store:
        assert (store.level, store.get(key)["data"]) == (LEVEL, {"a": "b"})
