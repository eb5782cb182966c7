"""Who checks tags and who takes updates, with real membership, ownership and controllers."""

import json

import pytest

from edgek.api import levels
from edgek.api.apps import Deployment
from edgek.api.cluster import Member
from edgek.api.stored import digests, offers
from edgek.api.stored.offers import Offer
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.errors import Conflict
from edgek.projects.updates.triggers import followed_tags, start_update
from edgek.projects.updates.triggers.tag_schedule import Rounds
from tests.simulation.cluster.stateful_trials import isolate
from tests.simulation.cluster.trials import _apply, _fair
from tests.simulation.seeds import seeds
from tests.support.benches.tagkit import deployment, policy

NAMES, PERIOD_S = ("a", "b", "c"), 120


def version(number):
    return f"sha256:{number:064x}"


class TagCluster:
    """Three projects. Each agent runs its rounds every second. The registry is a number."""

    def __init__(self, seed, size):
        world = self.world = _fair(seed, size)
        world.steady, first = False, world.agents[0]
        self.rounds, self.latest, self.asked, self.told = {}, 1, [], []
        for member in first.snapshot.list(Member):  # as `peers/levels.py` does
            marked = with_annotations(member, {levels.ANNOTATION: str(levels.LEVEL)})
            first.commit(*edit(member, marked), who="levels")
        for name in NAMES:
            selector = {"matchLabels": {"app": name}}
            doc = policy("Apply", name=name, selector=selector, schedule=f"@every {PERIOD_S}s")
            doc["spec"]["rollback"] = {"probation": "5s"}
            _apply(first, json.dumps(doc))
            _apply(first, json.dumps(deployment(name, name)))
        world.net.run(20)
        for old in first.snapshot.list(Deployment):
            record = digests.Digests(first={old.key.name: [version(1)]}, serial=99)
            first.commit(*edit(old, digests.with_record(old, record, first.name)), who="trial")
        self.run(2 * PERIOD_S, until=lambda: self.asked)
        self.run(PERIOD_S // 2 + 5)

    def run(self, seconds, until=lambda: False):
        self.asked = []
        for _ in range(seconds):
            self.world.net.run(1)
            for agent in self.world.agents:
                self.step(agent)
            busy = {
                w.key.name for agent in self.world.agents for w in agent.snapshot.list(Deployment)
                if digests.is_taken(w) and start_update.under_way(w, agent.snapshot)
            }  # fmt: skip
            assert len(busy) <= 1, "projects update one at a time"
            if until():
                return

    def step(self, agent):
        rounds, now = self.rounds.setdefault(agent, Rounds(agent.name, "sim")), agent.wall()
        if due := rounds.due(agent.snapshot, now):
            self.asked.append(agent.name)
            for w in due:
                if (old := digests.of(w)[w.key.name]) != (new := version(self.latest)):
                    offer = {w.key.name: Offer(digest=new, over=old, seen=now, is_new=True)}
                    agent.commit(*followed_tags.record(w, offer, agent.name), who="check")
            rounds.checked([w.key for w in due], {}, now)
        elif (result := rounds.act(agent.snapshot, now)).writes:
            try:
                agent.commit(*result.writes, who="rounds")
            except Conflict:
                return
            self.told += [(agent.name, notice.reason) for notice in result.notices]

    def versions(self, agent):
        return [int(digests.of(w)[w.key.name][7:], 16) for w in agent.snapshot.list(Deployment)]


@pytest.mark.parametrize("seed", seeds(1))
def test_one_node_asks_and_another_goes_on_when_it_dies(seed):
    site = TagCluster(seed, 3)
    site.latest = 2
    site.run(PERIOD_S)
    (leader,) = site.asked
    assert site.told == [(leader, "Updating"), (leader, "Updated")] * 3
    site.latest, site.told = 3, []
    site.run(PERIOD_S, until=lambda: site.told)
    site.run(1)
    site.world.stop(site.world.machines[leader], power=False)
    site.run(PERIOD_S + 50)
    assert site.asked
    assert len(set(site.asked)) == 1
    assert sorted(reason for _, reason in site.told) == ["Updated"] * 3 + ["Updating"] * 3
    for agent in site.world.agents:
        assert site.versions(agent) == [3, 3, 3]
        entries = (offers.known(w)[w.key.name] for w in agent.snapshot.list(Deployment))
        assert {entry.state for entry in entries} == {offers.UPDATED}


@pytest.mark.parametrize("size", [2, 3])
@pytest.mark.parametrize("seed", seeds(1))
def test_only_one_side_of_a_partition_updates(seed, size):
    site = TagCluster(seed, size)
    alone = site.world.rng.choice(site.world.agents)
    isolate(site.world, alone)
    site.latest = 2
    site.run(PERIOD_S)
    assert len(site.asked) == 2, "each side checks"
    takers = {name for name, reason in site.told if reason == "Updating"}
    assert len(takers) == 1
    assert size == 2 or alone.name not in takers
