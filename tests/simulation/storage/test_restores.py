"""Simulated recoveries from a backup, and restores into a folder. See `storage/data.py`."""

import pytest

from tests.simulation.mutants.restores import BUGS
from tests.simulation.running import name_of
from tests.simulation.seeds import drawn_steps, seeds
from tests.simulation.storage import restores
from tests.simulation.storage.tasks import Patched
from tests.simulation.updates.trials import blackout, crash, partition, power_cut


def test_a_claim_goes_on_from_a_backup_and_says_where_the_later_writes_are():
    assert restores.run(0, "volume", restores.from_a_backup) == ""


def test_a_restore_in_place_goes_on_after_a_power_cut():
    assert restores.run(0, "folder", restores.from_a_snapshot, power_cut, restores.WRITING) == ""


@pytest.mark.long
@pytest.mark.parametrize(
    ("place", "trial", "accident"),
    [
        ("volume", restores.from_a_backup, power_cut),
        ("volume", restores.from_a_backup, partition),
        ("folder", restores.from_a_backup, power_cut),
        ("folder", restores.from_a_snapshot, blackout),
        ("folder", restores.from_a_snapshot, crash),
        ("folder", restores.from_a_snapshot, restores.full_disk),
        ("folder", restores.back_after_a_failover, power_cut),
        ("folder", restores.back_after_a_failover, partition),
    ],
    ids=name_of,
)
def test_a_restore_survives_an_accident_at_any_step(place, trial, accident):
    """Each seed picks another step, so EDGEK_SEEDS=0..149 tries them all."""
    counts = []
    assert restores.run(0, place, lambda world: counts.append(trial(world))) == ""
    for step in drawn_steps(counts[0], 3):
        assert restores.run(0, place, trial, accident, step) == "", step


@pytest.mark.long
@pytest.mark.parametrize(
    ("place", "trial"),
    [
        ("volume", restores.dead_disk),
        ("volume", restores.dead_host),
        ("volume", restores.stalled_repository),
        ("volume", restores.full_repository),
        ("volume", restores.storm),
        ("folder", restores.dead_host),
        ("folder", restores.deleted_project),
        ("folder", restores.deleted_while_writing),
        ("folder", restores.failover_while_writing),
        ("folder", restores.storm),
    ],
    ids=name_of,
)
def test_an_accident_or_a_storm_ends_well(place, trial):
    for seed in seeds(1):
        assert restores.run(seed, place, trial) == "", seed


@pytest.mark.long
@pytest.mark.parametrize("name", BUGS)
def test_the_right_checker_finds_a_planted_bug(name):
    changes, (checker, *trial) = BUGS[name]
    with Patched(changes):
        assert restores.run(0, *trial).startswith(f"{checker}: ")
