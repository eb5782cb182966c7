"""A Job ends no pod that only copies its results, whichever host hears of the change."""

import json

import pytest

from edgek.controllers.jobs import job
from tests.simulation.cluster.stateful_trials import SEEN_S, expect
from tests.simulation.running import name_of
from tests.simulation.storage import results
from tests.simulation.storage.result_copies import CLAIM

CHANGES = {
    "suspension": {"suspend": True},
    "surplus": {"parallelism": 0},
    "deadline": {"activeDeadlineSeconds": 1, "ttlSecondsAfterFinished": 0},
}


def changed_meanwhile(change):
    def trial(world, accident, _):
        copying = {pod.metadata.uid for pod in world.pods()}
        patch = json.dumps({"spec": CHANGES[change]})
        world.do(world.other(), f"edgek patch job/fit --type merge -p '{patch}'")
        world.net.run(SEEN_S)
        kept = {p.metadata.uid for p in world.pods() if not p.metadata.deletion_timestamp}
        expect(kept == copying, "ended: a pod that only copies was deleted")
        world.release(3, accident and (lambda machine: accident(world, machine)))
        world.net.run(results.AWAY_S[-1] + SEEN_S)
        world.calm()
        world.net.run(2 * SEEN_S)
        world.copies.check("default", CLAIM, results.COMPLETIONS)

    return trial


@pytest.mark.long
@pytest.mark.parametrize("change", CHANGES)
@pytest.mark.parametrize("accident", [results.night, results.partition], ids=name_of)
def test_all_results_arrive_after_a_change_of_the_job(change, accident):
    assert results.run(0, changed_meanwhile(change), accident) == ""


def test_the_trial_finds_a_job_that_ends_such_a_pod(monkeypatch):
    monkeypatch.setattr(job, "is_copying", lambda pod: False)
    assert results.run(0, changed_meanwhile("suspension")).startswith("trial: ended")
