"""Lives of two to five hosts. A failure names its seed: `Hosts(seed).storm()` replays it."""

import pytest

from tests.simulation.controllers.hosts import Hosts
from tests.simulation.controllers.partition import Split
from tests.simulation.seeds import seeds

SEEDS = seeds(12)


@pytest.mark.parametrize("seed", SEEDS)
def test_hosts_that_come_and_go_come_to_rest(seed):
    live(Hosts, seed, Hosts.storm)


@pytest.mark.parametrize("seed", SEEDS)
def test_an_absence_costs_no_healthy_pod(seed):
    live(Hosts, seed, lambda world: (world.create("web"), world.pass_time(60), world.absences()))


@pytest.mark.parametrize("seed", SEEDS)
def test_both_sides_of_a_partition_run_what_was_asked_for_and_meet_as_they_parted(seed):
    live(Split, seed, Split.partitions)


@pytest.mark.parametrize("seed", SEEDS)
def test_what_people_change_on_both_sides_is_made_true_once_they_meet(seed):
    live(Split, seed, Split.changes)


def test_a_seed_replays_exactly():
    logs = []
    for _ in range(2):
        world = Split(7)
        world.changes()
        logs.append(world.log)
    assert logs[0] == logs[1]
    assert len(logs[0]) > 50


def live(cls, seed, run):
    world = cls(seed)
    try:
        run(world)
    except BaseException as error:
        error.add_note(f"seed {seed}; {len(world.names)} hosts; last lines:")
        for line in world.log[-40:]:
            error.add_note(f"  {line}")
        raise
