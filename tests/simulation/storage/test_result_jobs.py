"""A Job ends no pod that only copies its results, whichever host hears of the change. Whatever else
ends a pod, its files and log come home first."""

import json

import pytest

from edgek.api.results import is_copying, pod_folder, recorded_end
from edgek.controllers.jobs import job
from tests.simulation.cluster import pods
from tests.simulation.cluster.stateful_trials import SEEN_S, expect
from tests.simulation.running import name_of
from tests.simulation.seeds import drawn_steps
from tests.simulation.storage import result_copies, results
from tests.simulation.storage.result_copies import CLAIM, sweep
from tests.simulation.storage.tasks import Patched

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


ENDINGS = {
    "the Job's deletion": "edgek delete job/fit --wait=false",
    "the pods' deletion": "edgek delete pods --all --wait=false",
    "a kill": "edgek delete pods --all --force --wait=false",
    "a suspension": """edgek patch job/fit --type merge -p '{"spec": {"suspend": true}}'""",
    "a taint": "edgek taint nodes n1 n2 n3 broken=true:NoExecute",
}


def ended(world, ending, accident, at):
    """Each pod that there is now must bring its folder home."""
    uids = {pod.metadata.uid for pod in world.pods()}
    done = {p.key for p in world.pods() if recorded_end(p).get("phase") == "Succeeded"}
    folders = {pod_folder(pod, succeeded=pod.key in done) for pod in world.pods()}
    world.copies.is_held = True
    world.do(world.other(), ENDINGS[ending])
    world.net.run(10.0)
    world.release(at, accident and (lambda machine: accident(world, machine)))
    world.await_(lambda: uids.isdisjoint(p.metadata.uid for p in world.pods()), "a pod stays")
    world.await_(lambda: len(world.agents) == len(world.staying), "a host stays away")
    world.net.run(results.AWAY_S[-1] + 2 * SEEN_S)
    lost = folders - {folder for *_, folder in world.copies.arrived}
    expect(not lost, f"lost: {sorted(lost)} never arrived")
    world.copies.check("default", CLAIM, None)


def ended_at_work(ending):
    def trial(world, accident, at):
        world.release(0, None)
        world.await_(lambda: not any(map(is_copying, world.pods())), "the first copies wait")
        world.do(world.other(), "edgek delete job/fit")
        world.await_(lambda: not world.pods(), "the first Job's pods stay")
        with Patched(((pods, "JOB_S", (1e6,)),)):
            world.do(world.other(), "edgek apply -f -", sweep(results.COMPLETIONS))
            world.net.run(SEEN_S)
            running = [pod for pod in world.pods() if pod.status.phase == "Running"]
            expect(len(running) == results.COMPLETIONS, "the second Job does not run")
            ended(world, ending, accident, at)

    return trial


@pytest.mark.long
@pytest.mark.parametrize("ending", ENDINGS)
@pytest.mark.parametrize("accident", [results.power_cut, results.partition], ids=name_of)
def test_the_files_of_a_pod_that_is_ended_arrive(ending, accident):
    for step in drawn_steps(20, 1, f"{ending} {accident.__name__}"):
        assert results.run(0, ended_at_work(ending), accident, step) == "", step


@pytest.mark.long
@pytest.mark.parametrize("accident", [results.night, results.partition], ids=name_of)
def test_finished_results_outlast_the_deletion_of_their_job(accident):
    def trial(world, accident, at):
        ended(world, "the Job's deletion", accident, at)

    for step in drawn_steps(20, 1, f"deleted {accident.__name__}"):
        assert results.run(0, trial, accident, step) == "", step


def test_the_trial_finds_a_deletion_that_does_not_wait(monkeypatch):
    monkeypatch.setattr(
        result_copies, "why_discarded", lambda pod, _: pod.metadata.deletion_timestamp
    )
    assert results.run(0, ended_at_work("a suspension")).startswith("trial: lost")
