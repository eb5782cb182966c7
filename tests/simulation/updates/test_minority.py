"""Simulated updates and restores on a server without a majority. `minority.py` lists the checks."""

import pytest

from edgek.projects.updates.attempts import sole_host
from tests.simulation.running import name_of
from tests.simulation.seeds import drawn_steps, seeds
from tests.simulation.updates import minority, trials


@pytest.mark.parametrize(
    ("trial", "accident"),
    [
        (minority.update, trials.power_cut),
        (minority.rollback, trials.power_cut),
        (minority.rollback, minority.morning),
        (minority.restore, trials.power_cut),
        (minority.snapshot, trials.crash),
    ],
    ids=name_of,
)
@pytest.mark.long
def test_a_server_leads_at_night_with_an_accident_at_any_step(trial, accident):
    """Each seed picks another step, so EDGEK_SEEDS=0..399 tries them all."""
    counts = []
    assert minority.run(0, lambda world: counts.append(trial(world))) == ""
    for step in drawn_steps(counts[0], 3):
        assert minority.run(0, trial, accident, step) == "", step


@pytest.mark.parametrize(
    "meanwhile",
    [
        minority.nothing,
        minority.failover,
        minority.new_replica,
        minority.move,
        minority.new_claim,
        minority.leave_out,
    ],
    ids=name_of,
)
def test_the_majority_leaves_the_lead_to_the_server(meanwhile):
    for seed in seeds(1):
        assert minority.run(seed, minority.both_sides, meanwhile) == "", seed


def test_the_checker_finds_a_majority_that_skips_the_server(monkeypatch):
    candidates = sole_host.candidates

    def only_on_the_server(namespace, snapshot):
        return [] if minority.SERVER in snapshot.presence.away else candidates(namespace, snapshot)

    monkeypatch.setattr(sole_host, "candidates", only_on_the_server)
    assert minority.run(0, minority.both_sides, minority.leave_out).startswith("one leader: ")


def test_the_wait_remains_for_a_project_with_a_replica():
    for seed in seeds(1):
        assert minority.run(seed, minority.with_replica) == "", seed


def test_an_edit_goes_on_once_the_dead_server_is_removed():
    for seed in seeds(1):
        assert minority.run(seed, minority.removed_server) == "", seed
