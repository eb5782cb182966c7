"""Simulated restores of a project from a replica or a backup. See `updates/stores.py`."""

import pytest

from tests.simulation.running import long, name_of
from tests.simulation.seeds import drawn_steps, seeds
from tests.simulation.updates import failovers, stores, trials
from tests.simulation.updates.failovers import THREE, TWO


@pytest.mark.parametrize(
    ("site", "trial"),
    [
        (TWO, stores.lost_host),
        long(THREE, stores.lost_host),
        long(TWO, stores.interrupted),
        long(TWO, stores.backup_before_a_failover),
        long(TWO, stores.backup_of_an_undone_version),
        long(TWO, stores.from_a_backup),
        long(TWO, stores.from_a_replica),
        long(THREE, stores.point_left_behind),
    ],
    ids=name_of,
)
def test_a_restore_ends_well(site, trial):
    for seed in seeds(1):
        assert stores.run(seed, site, trial) == "", seed


@pytest.mark.long
@pytest.mark.parametrize(
    ("site", "trial", "accident"),
    [
        (TWO, stores.lost_host, trials.power_cut),
        (TWO, stores.lost_host, failovers.host_returns),
        (THREE, stores.from_a_backup, trials.power_cut),
        (THREE, stores.from_a_replica, trials.partition),
        (TWO, stores.from_a_replica, trials.crash),
    ],
    ids=name_of,
)
def test_a_restore_survives_an_accident_at_any_step(site, trial, accident):
    """Each seed picks another step, so EDGEK_SEEDS=0..199 tries them all."""
    counts = []
    assert stores.run(0, site, lambda world: counts.append(trial(world))) == ""
    for step in drawn_steps(counts[0], 3):
        assert stores.run(0, site, trial, accident, step) == "", step
