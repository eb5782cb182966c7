"""Simulated updates of a project that updates as one. `updates/group.py` lists the checks."""

import pytest

from tests.simulation.mutants.cluster import planted
from tests.simulation.mutants.groups import BUGS
from tests.simulation.running import long, name_of
from tests.simulation.seeds import drawn_steps, seeds
from tests.simulation.updates import group, trials
from tests.simulation.updates.group import FILES, TAGS


@pytest.mark.parametrize(
    ("shape", "program", "accident"),
    [
        (TAGS, "serves-and-crashes", trials.power_cut),
        long(TAGS, "sound", trials.power_cut),
        long(TAGS, "crashes", trials.partition),
        long(FILES, "serves-and-crashes", trials.power_cut),
        long(FILES, "hangs", trials.blackout),
        long(FILES, "sound", trials.crash),
    ],
    ids=name_of,
)
@pytest.mark.long
def test_a_group_survives_an_accident_at_any_step(shape, program, accident):
    """Each seed picks another step, so EDGEK_SEEDS=0..399 tries them all."""
    counts = []
    assert group.run(0, shape, lambda world: counts.append(trials.steps(world, program))) == ""
    for step in drawn_steps(counts[0], 5):
        assert group.run(0, shape, trials.steps, program, accident, step) == "", step


@pytest.mark.parametrize(
    ("shape", "trial"),
    [
        (FILES, trials.fixed_at_once),
        long(FILES, trials.two_broken_versions),
        long(FILES, trials.registry_down),
        long(TAGS, trials.fixed_at_once),
        long(TAGS, group.database_away),
        long(FILES, group.disk_full),
        long(FILES, trials.storm),
    ],
    ids=name_of,
)
@pytest.mark.long
def test_a_group_ends_well(shape, trial):
    for seed in seeds(1):
        assert group.run(seed, shape, trial) == "", seed


@pytest.mark.long
@pytest.mark.parametrize("shape", [TAGS, FILES])
@pytest.mark.parametrize("accident", trials.ACCIDENTS, ids=name_of)
def test_an_undo_by_hand_survives_an_accident(shape, accident):
    for seed in seeds(2):
        assert group.run(seed, shape, group.undone_by_hand, accident) == "", seed


@pytest.mark.long
@pytest.mark.parametrize("name", BUGS)
def test_the_right_checker_finds_a_planted_bug(name):
    checker, *trial = BUGS[name][1]
    with planted(name):
        assert group.run(0, *trial).startswith(f"{checker}: ")
