"""Simulated replacements of a dead host. `updates/failovers.py` lists the checks."""

from random import Random

import pytest

from tests.simulation.seeds import seeds
from tests.simulation.test_cluster_groups import long, name_of
from tests.simulation.updates import failovers, replacements, trials
from tests.simulation.updates.failovers import THREE, TWO

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("site", "trial"),
    [
        (TWO, replacements.surviving_disk),
        long(TWO, replacements.after_a_failover),
        long(TWO, replacements.failover_meanwhile),
        long(THREE, replacements.surviving_disk),
        long(THREE, replacements.failover_meanwhile),
    ],
    ids=name_of,
)
def test_a_replacement_ends_well(site, trial):
    for seed in seeds(1):
        assert failovers.run(seed, site, trial) == "", seed


@pytest.mark.long
@pytest.mark.parametrize("accident", [trials.power_cut, trials.crash], ids=name_of)
def test_a_handover_survives_an_accident_at_any_step(accident):
    """Each seed picks another step, so EDGEK_SEEDS=0..99 tries them all."""
    counts = []
    trial = replacements.surviving_disk
    assert failovers.run(0, TWO, lambda world: counts.append(trial(world))) == ""
    order = Random(0).sample(range(counts[0]), counts[0])
    chosen = seeds(3)
    for step in order[chosen.start : chosen.stop]:
        assert failovers.run(0, TWO, trial, accident, step) == "", step
