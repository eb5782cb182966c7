"""Simulated failovers by a rename. `updates/granted_replicas.py` lists the checks."""

import pytest

from tests.simulation.running import long, name_of
from tests.simulation.seeds import drawn_steps, seeds
from tests.simulation.updates import granted_replicas, trials
from tests.simulation.updates.failovers import FENCED, TWO


@pytest.mark.parametrize(
    ("site", "trial"),
    [
        (TWO, granted_replicas.renamed),
        (TWO, granted_replicas.over_a_stale_folder),
        (FENCED, granted_replicas.renamed_by_itself),
        long(FENCED, granted_replicas.beside_other_files),
        long(TWO, granted_replicas.below_the_level),
    ],
    ids=name_of,
)
def test_a_failover_ends_well(site, trial):
    for seed in seeds(1):
        assert granted_replicas.run(seed, site, trial) == "", seed


@pytest.mark.long
@pytest.mark.parametrize(
    ("trial", "accident"),
    [
        (granted_replicas.renamed, trials.power_cut),
        (granted_replicas.renamed, trials.crash),
        (granted_replicas.over_a_stale_folder, trials.power_cut),
        (granted_replicas.while_relocating, trials.power_cut),
    ],
    ids=name_of,
)
def test_a_failover_survives_an_accident_at_any_step(trial, accident):
    """Each seed picks another step, so EDGEK_SEEDS=0..99 tries them all."""
    counts = []
    assert granted_replicas.run(0, TWO, lambda world: counts.append(trial(world))) == ""
    for step in drawn_steps(counts[0], 5):
        assert granted_replicas.run(0, TWO, trial, accident, step) == "", step
