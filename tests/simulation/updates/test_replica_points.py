"""Simulated passes of a project's replicas. See `updates/replica_points.py`."""

import pytest

from edgek.storage.copies import staged
from tests.simulation.running import name_of
from tests.simulation.seeds import drawn_steps, seeds
from tests.simulation.updates import replica_points as trials
from tests.simulation.updates.failovers import TWO, run
from tests.simulation.updates.trials import blackout, crash, partition, power_cut


@pytest.mark.parametrize(
    "trial",
    [
        trials.half_a_switch,
        trials.failing_claim,
        pytest.param(trials.shutdown, marks=pytest.mark.long),
        pytest.param(trials.shutdown_on_probation, marks=pytest.mark.long),
        pytest.param(trials.shutdown_with_a_busy_claim, marks=pytest.mark.long),
        pytest.param(trials.long_probation, marks=pytest.mark.long),
    ],
    ids=name_of,
)
def test_the_replicas_stay_one_point(trial):
    for seed in seeds(1):
        assert run(seed, TWO, trial) == "", seed


@pytest.mark.long
@pytest.mark.parametrize(
    "accident", [power_cut, blackout, crash, partition, trials.full_disk], ids=name_of
)
def test_a_failover_finds_one_instant_after_an_accident_at_any_step_of_a_pass(accident):
    """Each seed picks another step, so EDGEK_SEEDS=0..49 tries them all."""
    counts = []
    assert run(0, TWO, lambda world: counts.append(trials.during_a_pass(world))) == ""
    for step in drawn_steps(counts[0], 4, accident.__name__):
        assert run(0, TWO, trials.during_a_pass, accident, step) == "", step


@pytest.mark.long
def test_the_checker_finds_a_switch_that_is_not_finished(monkeypatch):
    monkeypatch.setattr(staged, "_half_switched", lambda *_: {})
    assert run(0, TWO, trials.half_a_switch).startswith("one instant: ")
