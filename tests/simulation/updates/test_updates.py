"""Simulated updates to healthy and broken versions. `updates/world.py` lists the checks."""

import pytest

from tests.simulation.mutants.cluster import planted
from tests.simulation.mutants.updates import BUGS
from tests.simulation.running import name_of
from tests.simulation.seeds import drawn_steps, seeds
from tests.simulation.updates import trials
from tests.simulation.updates.world import FOLDERS, SHAPES


@pytest.mark.parametrize(
    ("shape", "program", "accident"),
    [
        ("deployment", "flaps", trials.partition),
        ("daemonset", "stumbles", trials.power_cut),
        ("statefulset", "hangs", trials.crash),
        ("deployment-with-data", "sound", trials.power_cut),
        ("deployment-with-data", "crashes", trials.power_cut),
        ("statefulset-with-data", "serves-and-crashes", trials.blackout),
        pytest.param(FOLDERS, "serves-and-crashes", trials.power_cut, marks=pytest.mark.long),
    ],
    ids=name_of,
)
@pytest.mark.long
def test_an_update_survives_an_accident_at_any_step(shape, program, accident):
    """Each seed picks another step, so EDGEK_SEEDS=0..299 tries them all."""
    counts = []
    assert trials.run(0, shape, lambda world: counts.append(trials.steps(world, program))) == ""
    for step in drawn_steps(counts[0], 1):
        assert trials.run(0, shape, trials.steps, program, accident, step) == "", step


@pytest.mark.parametrize("trial", trials.TRIALS, ids=name_of)
def test_a_single_accident_ends_well(trial):
    for seed in seeds(1):
        assert trials.run(seed, [*SHAPES][-1 - seed % len(SHAPES)], trial) == "", seed


@pytest.mark.parametrize(
    ("shape", "accident"),
    [("deployment-with-data", trials.long_power_cut), ("statefulset-with-data", trials.partition)],
    ids=name_of,
)
def test_an_undo_with_data_survives_an_accident_and_a_restart(shape, accident):
    for seed in seeds(1):
        assert trials.run(seed, shape, trials.undone_by_hand, accident) == "", seed


@pytest.mark.long
def test_a_rollback_undoes_a_changed_secret_on_every_host():
    for seed in seeds(1):
        assert trials.run(seed, [*SHAPES][seed % len(SHAPES)], trials.changed_secret) == "", seed


def test_a_pod_that_hangs_gives_way_before_a_sound_one_whose_agent_is_away():
    def trial(world):
        world.apply(world.agents[0], "hangs:2")
        world.net.run(5.0)
        away = next(m for m in world.staying if any(b.ready for b in m.containers.values()))
        world.upgrade(away, 90.0)
        world.apply(next(m.agent for m in world.staying if m.agent), "hangs:3")
        world.net.run(90.0)
        world.calm()

    for seed in seeds(1):
        assert trials.run(seed, "deployment", trial) == "", seed


@pytest.mark.parametrize("shape", [*SHAPES, pytest.param(FOLDERS, marks=pytest.mark.long)])
def test_updates_survive_a_storm(shape):
    for seed in seeds(1):
        assert trials.run(seed, shape, trials.storm) == "", seed


@pytest.mark.long
@pytest.mark.parametrize("name", BUGS)
def test_the_right_checker_finds_a_planted_bug(name):
    checker, *trial = BUGS[name][1]
    with planted(name):
        assert trials.run(0, *trial).startswith(f"{checker}: ")
