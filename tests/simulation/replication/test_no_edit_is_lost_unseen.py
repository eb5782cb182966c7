"""Under partitions and crashes, each accepted write is kept, knowingly undone or shown as lost.

Each write adds a key of its own to a ConfigMap. A key is undone knowingly if a person removes it,
deletes the object that shows it, or dismisses or restores a conflict that shows it.
"""

from __future__ import annotations

from collections import defaultdict
from itertools import count

import pytest

from edgek.api import levels
from edgek.api.meta import ObjectKey
from edgek.cluster.replication import digests
from edgek.cluster.replication.registers import LOST
from edgek.cluster.store.api import Delete, Restore
from tests.simulation.replication.clients import equal
from tests.simulation.replication.editing import CONFLICTS, MAPS, MERGE, Agent, Site, config_map
from tests.simulation.seeds import seeds

NAMES = ("a", "b", "c")


def keys_of(value) -> set[str]:
    return set((value or {}).get("data") or ())


class People:
    def __init__(self, site: Site, *, deletes: bool) -> None:
        self.site, self.rng, self.deletes = site, site.rng, deletes
        self.accepted: dict[str, set[str]] = defaultdict(set)
        self.undone: set[str] = set()
        self._numbers = count()

    async def act(self, agent: Agent) -> None:
        name, roll = self.rng.choice(NAMES), self.rng.random()
        if roll < 0.8:
            await self._add(agent, name)
        elif roll < 0.86 and (present := sorted(agent.data(name))):
            key = self.rng.choice(present)
            self.undone.add(key)
            await agent.ask("PATCH", f"{MAPS}/{name}", {"data": {key: None}}, MERGE)
        elif roll < 0.9:
            labels = {"unrelated": str(next(self._numbers))}
            await agent.ask("PATCH", f"{MAPS}/{name}", {"metadata": {"labels": labels}}, MERGE)
        elif roll < 0.97:
            await self._deal_with_a_conflict(agent)
        elif self.deletes:
            await agent.ask("DELETE", f"{MAPS}/{name}")

    async def _add(self, agent: Agent, name: str) -> None:
        key = f"k{next(self._numbers)}"
        status = await agent.add_key(name, key)
        if status == 404:
            status, _ = await agent.ask("POST", MAPS, config_map(name, {key: "x"}))
        if status < 300:
            self.accepted[name].add(key)

    async def _deal_with_a_conflict(self, agent: Agent) -> None:
        if rows := (await agent.ask("GET", CONFLICTS))[1]["items"]:
            row = self.rng.choice(rows)
            version = self.rng.choice([row["kept"], *row["lost"]])
            body = {**row, "id": version["id"], "replaces": row["kept"]["id"]}
            await agent.ask("POST", CONFLICTS, body)

    def watch_over(self, agent: Agent) -> None:
        """Note what a deletion, a dismissal or a restore gives up, as its host shows it then."""
        store = agent.host.store
        commit = store.commit_now

        def noting(writes):
            given_up = [self._given_up(agent, write) for write in writes]
            written = commit(writes)
            self.undone.update(*given_up)
            return written

        store.commit_now = noting

    def _given_up(self, agent: Agent, write) -> set[str]:
        if not isinstance(write, Delete | Restore):
            return set()
        found = [c for c in agent.host.store.replica.conflicts(write.key) if c.register == "spec"]
        lost = set().union(*(keys_of(conflict.lost.value) for conflict in found))
        present = set(agent.data(write.key.name))
        if isinstance(write, Delete):
            earlier = [it for it in agent.host.store.replica.deleted_edits() if it.key == write.key]
            values = [it.lost["spec"].value for it in earlier if "spec" in it.lost]
            return present.union(lost, *map(keys_of, values))
        if found and write.stamp == found[0].kept.stamp:
            return lost - present
        restored = [c.lost.value for c in found if c.lost.stamp == write.stamp and not c.is_earlier]
        return present - keys_of(restored[0]) if restored else set()

    def check(self) -> None:
        for agent in self.site.agents:
            listed = self.site.ask(agent, "GET", CONFLICTS)[1]
            counted = {row["name"] for row in listed["dropped"]}
            for name, accepted in self.accepted.items():
                rows = [
                    row
                    for row in (*listed["items"], *listed["deleted"])
                    if (row["name"], row["register"]) == (name, "spec")
                ]
                lost = [it for row in rows for it in row["lost"] if it["byPerson"]]
                shown = set().union(*(keys_of(it["value"]) for it in lost))
                missing = accepted - set(agent.data(name)) - self.undone
                assert missing <= shown or name in counted, (agent.name, name, missing - shown)


def storm(site: Site, people: People, seconds: float) -> None:
    rng, world = site.rng, site.world
    end = world.now + seconds
    while world.now < end:
        site.run(rng.expovariate(4))
        serving = [agent for agent in site.agents if agent.is_serving]
        with site.tasks:
            for agent in rng.sample(serving, rng.randint(1, min(2, len(serving)))):
                agent.nursery.start_soon(people.act, agent)
        roll = rng.random()
        if roll < 0.06:
            cut_off = rng.sample(site.agents, rng.randrange(1, len(site.agents)))
            world.partition(agent.host for agent in cut_off)
        elif roll < 0.12:
            world.cut.clear()
        elif roll < 0.14 and len(serving) > 1:
            site.run(rng.random() * 0.01)  # It may die with a yes, or with a write that it keeps.
            site.crash(rng.choice(serving))
        elif roll < 0.24:
            restart_all(site, people)
    restart_all(site, people)
    site.heal()
    assert equal(world)
    assert site.slowest_s <= 2.01
    hashes = [hashes_of(agent) for agent in site.agents]
    assert all(found == hashes[0] for found in hashes)


def restart_all(site: Site, people: People) -> None:
    for agent in site.agents:
        if not agent.host.up:
            site.restart(agent)
            people.watch_over(agent)


def hashes_of(agent: Agent) -> dict[bytes, str]:
    bodies, _ = agent.host.store.replica.records(b"", count_max=1000, bytes_max=1 << 30)
    return {key: digests.of_record(body) for key, body in bodies.items()}


def people_of(site: Site, *, deletes: bool = False) -> People:
    people = People(site, deletes=deletes)
    site.create(*NAMES)
    for agent in site.agents:
        people.watch_over(agent)
    return people


@pytest.mark.parametrize("seed", seeds(60))
def test_every_accepted_write_is_kept_knowingly_undone_or_shown_as_lost(seed):
    with Site(seed, 2 + seed % 4, delay_s=0.01) as site:
        people = people_of(site, deletes=seed % 3 == 2)
        storm(site, people, 30)
        people.check()
        assert sum(map(len, people.accepted.values())) > 30


@pytest.mark.parametrize("seed", seeds(20))
def test_nothing_of_level_8_is_stored_until_the_released_member_is_upgraded(seed):
    with Site(seed, 3, released=1, delay_s=0.01) as site:
        people = people_of(site)
        storm(site, people, 20)
        for agent in site.agents:
            records = [agent.host.store.replica.record(ObjectKey("ConfigMap", "default", name))
                       for name in NAMES]  # fmt: skip
            assert not any(LOST in record.registers for record in records)

        upgraded = site.agents[-1]
        site.crash(upgraded)
        upgraded.level = levels.LEVEL
        restart_all(site, people)
        site.record_level(upgraded)
        site.run(5)
        people.accepted.clear()
        storm(site, people, 20)
        people.check()
