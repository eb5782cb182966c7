"""Simulated failovers of a whole project. `updates/failovers.py` lists the checks."""

import pytest

from tests.simulation.running import long, name_of
from tests.simulation.seeds import drawn_steps, seeds
from tests.simulation.updates import failovers, stale_folders, trials
from tests.simulation.updates.failovers import FENCED, THREE, TWO


@pytest.mark.parametrize(
    ("site", "trial"),
    [
        (TWO, failovers.one_cause),
        (TWO, failovers.dead_spare),
        (TWO, failovers.during_an_update),
        (TWO, stale_folders.copied_once),
        (FENCED, failovers.by_itself),
        (FENCED, failovers.damaged_replica),
        long(TWO, failovers.into_its_folders),
        long(TWO, failovers.there_and_back),
        long(TWO, stale_folders.without_room_in_the_trash),
        long(TWO, failovers.all_move_back),
        long(TWO, failovers.alone_after_a_boot),
        long(TWO, failovers.only_cut_off),
        long(THREE, failovers.one_cause),
        long(THREE, failovers.during_an_update),
    ],
    ids=name_of,
)
def test_a_failover_ends_well(site, trial):
    for seed in seeds(1):
        assert failovers.run(seed, site, trial) == "", seed


@pytest.mark.long
@pytest.mark.parametrize("trial", [failovers.dead_host, failovers.into_its_folders], ids=name_of)
@pytest.mark.parametrize(
    ("site", "accident"),
    [
        (TWO, trials.power_cut),
        (TWO, trials.crash),
        (TWO, failovers.host_returns),
        (THREE, trials.partition),
    ],
    ids=name_of,
)
def test_a_failover_survives_an_accident_at_any_step(site, accident, trial):
    """Each seed picks another step, so EDGEK_SEEDS=0..99 tries them all."""
    counts = []
    assert failovers.run(0, site, lambda world: counts.append(trial(world))) == ""
    for step in drawn_steps(counts[0], 5):
        assert failovers.run(0, site, trial, accident, step) == "", step


@pytest.mark.long
def test_a_failover_into_stale_folders_survives_a_power_cut_at_any_step():
    trial = stale_folders.copied_once
    counts = []
    assert failovers.run(0, TWO, lambda world: counts.append(trial(world))) == ""
    for step in drawn_steps(counts[0], 4):
        assert failovers.run(0, TWO, trial, trials.power_cut, step) == "", step
