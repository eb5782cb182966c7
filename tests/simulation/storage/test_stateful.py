"""Simulated clusters with volumes, StatefulSets, DaemonSets, Jobs and CronJobs."""

import pytest

from tests.simulation.cluster import stateful_trials as trials
from tests.simulation.mutants.cluster import planted
from tests.simulation.running import sim
from tests.simulation.seeds import seeds


def test_identities_and_data_survive_storms():
    chosen = seeds(4)
    told = sim("--nodes", "3..5", "--seeds", f"{chosen[0]}..{chosen[-1]}", "--hours", "0.03")
    assert told["violations"] == []
    assert told["runs"] == len(chosen)


@pytest.mark.parametrize("trial", trials.TRIALS, ids=lambda trial: trial.__name__)
def test_a_single_accident_ends_well(trial):
    for seed in seeds(2):
        assert trials.run(seed, [trial]) == "", seed


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "trial", "checker"),
    [
        ("a home node waits for no acknowledgement", trials.unnoticed_partition, "identity"),
        ("a home node waits for no acknowledgement", trials.created_everywhere, "volumes"),
        ("a majority takes over an unbound pod", trials.binding_lost, "identity"),
        ("a home node decides on a minority", trials.clock_set_back, "identity"),
        (
            "a static volume's other node says nothing",
            trials.static_volume_moved_after_a_reunion,
            "silent",
        ),
        ("a claim's second volume is not reported", trials.claim_on_both_sides, "volumes"),
        (
            "a directory without a volume goes into the trash",
            trials.claim_lost_with_a_store,
            "data",
        ),
        ("a schedule time is forgotten with its Job", trials.paused_home, "run"),
        ("a completion is forgotten", trials.power_cut_everywhere, "completion"),
    ],
)
def test_the_right_checker_finds_a_planted_bug(name, trial, checker):
    with planted(name):
        for seed in range(4):  # A bug may break two rules, and the seed decides which comes first.
            violation = trials.run(seed, [trial])
            assert violation, seed
            if violation.startswith(f"{trial.__name__}: {checker}: "):
                return
    pytest.fail(f"another checker found it in each seed: {violation}")
