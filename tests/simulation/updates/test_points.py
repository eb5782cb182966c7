"""Simulated snapshots and restores of a project. `updates/points.py` lists the checks."""

import pytest

from tests.simulation.mutants.cluster import planted
from tests.simulation.mutants.points import BUGS
from tests.simulation.running import long, name_of
from tests.simulation.seeds import drawn_steps, seeds
from tests.simulation.updates import points, trials
from tests.simulation.updates.group import FILES, TAGS
from tests.simulation.updates.points import COMPOSE, ONE_HOST


@pytest.mark.parametrize(
    ("shape", "trial", "accident"),
    [
        (COMPOSE, points.there_and_back, trials.power_cut),
        long(COMPOSE, points.there_and_back, points.down_and_up),
        long(COMPOSE, points.there_and_back, points.stop_and_start),
        long(TAGS, points.there_and_back, trials.partition),
        long(ONE_HOST, points.there_and_back, trials.blackout),
        long(COMPOSE, points.removed_folder, trials.power_cut),
        long(ONE_HOST, points.removed_folder, trials.crash),
        long(FILES, points.snapshot_by_hand, trials.power_cut),
        long(ONE_HOST, points.snapshot_by_hand, trials.crash),
        long(FILES, points.failed_update, trials.power_cut),
        long(COMPOSE, points.failed_update, points.down_and_up),
        long(ONE_HOST, points.failed_update, points.stop_and_start),
        long(COMPOSE, points.second_upgrade, trials.power_cut),
    ],
    ids=name_of,
)
@pytest.mark.long
def test_a_project_survives_an_accident_at_any_step(shape, trial, accident):
    """Each seed picks another step, so EDGEK_SEEDS=0..399 tries them all."""
    counts = []
    assert points.run(0, shape, lambda world: counts.append(trial(world))) == ""
    for step in drawn_steps(counts[0], 5):
        assert points.run(0, shape, trial, accident, step) == "", step


@pytest.mark.parametrize(
    ("shape", "trial"),
    [
        (ONE_HOST, points.database_runs_on),
        (COMPOSE, points.second_upgrade),
        (COMPOSE, points.damaged_point),
        (COMPOSE, points.no_room),
        (COMPOSE, points.old_tag),
        long(FILES, points.old_tag),
        long(TAGS, points.second_upgrade),
        long(ONE_HOST, points.restore_on_probation),
        long(FILES, points.present_does_not_fit),
        long(TAGS, points.slow_host),
        long(COMPOSE, points.moved_claim),
    ],
    ids=name_of,
)
def test_a_project_ends_well(shape, trial):
    for seed in seeds(1):
        assert points.run(seed, shape, trial) == "", seed


@pytest.mark.parametrize("unsaved", ["removed", "discarded"])
@pytest.mark.parametrize("shape", [COMPOSE, ONE_HOST])
def test_a_restore_waits_for_the_pods_on_data_that_it_does_not_save(shape, unsaved):
    for seed in seeds(1):
        assert points.run(seed, shape, points.slow_stop, unsaved) == "", seed


@pytest.mark.long
@pytest.mark.parametrize("accident", trials.ACCIDENTS, ids=name_of)
def test_the_old_tag_waits_for_a_choice_through_an_accident(accident):
    for seed in seeds(2):
        assert points.run(seed, COMPOSE, points.old_tag, accident) == "", seed


@pytest.mark.long
@pytest.mark.parametrize("returns_after_s", [0.0, 2.0, 60.0])
def test_an_edit_skips_the_host_that_would_lead_it_only_by_choice(returns_after_s):
    for seed in seeds(1):
        assert points.run(seed, points.DB_LEADS, points.skipped_host, returns_after_s) == "", seed


@pytest.mark.long
@pytest.mark.parametrize("lone_is_first", [False, True])
def test_both_sides_of_a_partition_create_the_history(lone_is_first):
    for seed in seeds(1):
        assert points.run(seed, points.NO_HISTORY, points.two_histories, lone_is_first) == "", seed


@pytest.mark.long
@pytest.mark.parametrize("name", BUGS)
def test_the_right_checker_finds_a_planted_bug(name):
    checker, *trial = BUGS[name][1]
    with planted(name):
        assert points.run(0, *trial).startswith(f"{checker}: ")
