"""Simulated replacements of a dead host. `updates/failovers.py` lists the checks."""

import pytest

from tests.simulation.running import long, name_of
from tests.simulation.seeds import drawn_steps, seeds
from tests.simulation.updates import replacements, stores, trials
from tests.simulation.updates.failovers import THREE, TWO


@pytest.mark.parametrize(
    ("site", "trial", "takes_name"),
    [
        (TWO, replacements.disk_and_backup, True),
        long(TWO, replacements.disk_and_backup, False),
        long(THREE, replacements.surviving_disk, False),
        *(
            long(TWO, trial, takes_name)
            for trial in (
                replacements.surviving_disk,
                replacements.from_the_replica,
                replacements.after_a_failover,
                replacements.from_the_backup,
                replacements.replica_and_backup,
            )
            for takes_name in (False, True)
        ),
    ],
    ids=name_of,
)
def test_a_replacement_ends_well(site, trial, takes_name):
    for seed in seeds(1):
        assert stores.run(seed, site, trial, takes_name) == "", seed


@pytest.mark.long
def test_a_failover_outranks_a_handover_that_it_has_not_heard_of():
    for seed in seeds(1):
        assert stores.run(seed, TWO, replacements.failover_meanwhile) == "", seed


@pytest.mark.long
@pytest.mark.parametrize(
    ("trial", "accident"),
    [
        (replacements.surviving_disk, trials.power_cut),
        (replacements.from_the_replica, trials.crash),
    ],
    ids=name_of,
)
def test_a_replacement_survives_an_accident_at_any_step(trial, accident):
    """Each seed picks another step, so EDGEK_SEEDS=0..99 tries them all."""
    counts = []
    assert stores.run(0, TWO, lambda world: counts.append(trial(world, False))) == ""
    for step in drawn_steps(counts[0], 3):
        assert stores.run(0, TWO, trial, False, accident, step) == "", step
