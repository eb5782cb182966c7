"""Does the simulation of many hosts see bugs? Each planted one must break it."""

import pytest

from tests.simulation.controllers.host import Broken
from tests.simulation.controllers.hosts import REST_S, Hosts
from tests.simulation.controllers.partition import Split
from tests.simulation.mutants.controllers import MUTANTS

SEEDS = 25


@pytest.mark.long
@pytest.mark.parametrize("name", MUTANTS)
def test_a_planted_bug_is_found(name, monkeypatch, caplog):
    for place, attribute, replacement in MUTANTS[name]:
        monkeypatch.setattr(place, attribute, replacement)
    for seed in range(SEEDS):
        if breaks(seed):
            return
    raise AssertionError(f"{SEEDS} seeds live with this bug: {name}")


@pytest.mark.long
@pytest.mark.parametrize("seed", range(3))
def test_without_a_bug_nothing_breaks(seed):
    assert not breaks(seed)


def breaks(seed):
    try:
        world = Hosts(seed)
        world.create("web")
        world.pass_time(60)
        world.false_deaths()
        world.pass_time(REST_S)
        world.absences()
        Split(seed).partitions()
        Hosts(seed).storm()
    except Broken:
        return True
    return False
