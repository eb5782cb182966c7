"""The Job controller, on the real store and cache."""

import pytest

from edgek.api.kinds.job import COMPLETION_INDEX, Job
from edgek.api.pod import ContainerStatus, Pod
from edgek.cluster.store.api import PutStatus
from edgek.status.behaviours import registry as behaviours
from tests.support.objects.jobkit import (
    COMPLETE,
    active,
    conditions,
    end,
    failed,
    job_doc,
    job_of,
    running,
    start,
)


def state(bench):
    return behaviours.summary(bench.snapshot, bench.now).state


def test_pods_run_in_parallel_until_enough_have_succeeded():
    bench = running(completions=3, parallelism=2)
    assert (job_of(bench).status.active, job_of(bench).status.ready) == (2, 2)
    assert state(bench) == "Settled"
    for left in (2, 1, 0):
        end(bench, active(bench)[0])
        assert len(active(bench)) == left
    job = job_of(bench)
    assert (conditions(job), job.status.succeeded, len(bench.pods())) == (COMPLETE, 3, 3)
    assert job.status.completion_time is not None
    assert not any(pod.metadata.finalizers for pod in bench.pods())
    assert state(bench) == "Settled"


def test_a_work_queue_starts_nothing_after_its_first_success():
    bench = running(parallelism=2)
    end(bench, active(bench)[0])
    assert (len(active(bench)), conditions(job_of(bench))) == (1, {})
    end(bench, active(bench)[0], 1)
    assert (len(bench.pods()), conditions(job_of(bench))) == (2, COMPLETE)


def test_an_indexed_job_tells_each_pod_its_index():
    bench = running(completions=5, parallelism=5, completionMode="Indexed")
    for index, pod in enumerate(bench.pods()):
        assert pod.metadata.name.startswith(f"work-{index}-")
        assert pod.spec.hostname == f"work-{index}"
        assert pod.metadata.labels[COMPLETION_INDEX] == str(index)
        variables = [(v.name, v.value) for v in pod.spec.containers[0].env]
        assert variables == [("JOB_COMPLETION_INDEX", str(index))]
        end(bench, pod, int(index == 1))
    assert job_of(bench).status.completed_indexes == "0,2-4"
    bench.advance(10)
    assert [pod.spec.hostname for pod in active(bench)] == ["work-1"]


def test_retries_back_off_until_the_limit():
    bench = running(backoffLimit=3)
    for delay_s in (10, 20, 40):
        end(bench, active(bench)[0], 1)
        assert state(bench) == "Settling"
        bench.boot()
        bench.advance(delay_s - 1)
        assert not active(bench)
        bench.advance(1)
    end(bench, active(bench)[0], 1)
    bench.advance(1000)
    job = job_of(bench)
    assert (conditions(job), job.status.failed) == (failed("BackoffLimitExceeded"), 4)
    assert [key for key, _ in behaviours.summary(bench.snapshot, bench.now).objects] == [job.key]
    assert any("exit code 1" in line for line in behaviours.explain(job, bench.snapshot, bench.now))


def test_restarts_count_under_on_failure_and_the_job_fails_once_its_pod_has_stopped():
    bench = running(restart="OnFailure", backoffLimit=2)
    for restarts, expected in ((1, {}), (2, {"FailureTarget": "BackoffLimitExceeded"})):
        statuses = (ContainerStatus(name="c", restart_count=restarts),)
        bench._status(bench.pods()[0], ready=False, container_statuses=statuses)
        bench.settle()
        assert conditions(job_of(bench)) == expected
    assert job_of(bench).status.terminating == 1
    bench.run_all()
    assert conditions(job_of(bench)) == failed("BackoffLimitExceeded")
    assert (job_of(bench).status.failed, phases(bench)) == (1, ["Failed"])


def phases(bench):
    return sorted(pod.status.phase for pod in bench.pods())


def test_a_failed_job_keeps_the_pods_that_have_a_log_and_names_the_one_that_crashed():
    bench = running(completions=3, parallelism=2, backoffLimit=0)
    crashed, other = active(bench)
    bench.edit(Job, "work", lambda doc: doc["spec"].update(parallelism=3))
    bench.settle()
    assert phases(bench) == ["Pending", "Running", "Running"]
    end(bench, crashed, 1, settle=False)
    bench.advance(5)
    end(bench, other, 143)
    job = job_of(bench)
    assert (conditions(job), job.status.failed) == (failed("BackoffLimitExceeded"), 3)
    assert phases(bench) == ["Failed", "Failed"]
    assert crashed.key.name in behaviours.settled(job, bench.snapshot, bench.now).remedy


def test_a_result_outlives_its_pod_and_a_lost_status():
    bench = running(completions=2)
    first = active(bench)[0]
    end(bench, first, settle=False)
    bench.delete(Pod, first.metadata.name)  # before the controller has seen the result
    bench.run_all()
    assert job_of(bench).status.succeeded == 1
    end(bench, active(bench)[0])
    before = job_of(bench).status
    bench.delete(Pod, bench.pods()[0].metadata.name)
    bench.commit(PutStatus(job_of(bench).key, {"active": 1}))
    bench.boot()
    bench.advance(100)
    assert (job_of(bench).status, bench.pods()) == (before, ())


def test_the_deadline_stops_the_pods_and_starts_again_after_a_suspension():
    bench = running(activeDeadlineSeconds=100)
    bench.advance(90)
    bench.edit(Job, "work", lambda doc: doc["spec"].update(suspend=True))
    bench.run_all()
    bench.advance(500)
    assert (conditions(job_of(bench)), bench.pods()) == ({"Suspended": "JobSuspended"}, ())
    assert (job_of(bench).status.failed, state(bench)) == (None, "Settled")
    bench.edit(Job, "work", lambda doc: doc["spec"].update(suspend=False))
    bench.run_all()
    bench.advance(99)
    assert (len(active(bench)), conditions(job_of(bench))) == (1, {})
    bench.advance(1)
    bench.run_all()
    assert (conditions(job_of(bench)), phases(bench)) == (failed("DeadlineExceeded"), ["Failed"])


def test_the_ttl_removes_a_finished_job_but_not_because_the_clock_is_in_1970():
    bench = running(ttlSecondsAfterFinished=100)
    end(bench, active(bench)[0])
    finished, bench.now = bench.now, 60.0
    bench.advance(1000)
    assert job_of(bench) is not None
    bench.now = finished + 100
    bench.advance(60)
    assert (job_of(bench), bench.pods()) == (None, ())


@pytest.mark.parametrize("finalizers", [(), ("foregroundDeletion",), ("orphan",)])
def test_deleting_a_job_releases_its_pods(finalizers):
    bench = running()
    bench.delete(Job, "work", add_finalizers=finalizers)
    bench.run_all()
    assert job_of(bench) is None
    assert [p.metadata.finalizers for p in bench.pods()] == ([()] if "orphan" in finalizers else [])


def change_pod(bench, **meta):
    (pod,) = bench.pods()
    bench.edit(Pod, pod.key.name, lambda doc: doc["metadata"].update(meta))
    bench.run_all()


@pytest.mark.parametrize("also", [{}, {"finalizers": []}])
def test_an_orphan_is_adopted_again_and_its_result_counts(also):
    bench = running()
    change_pod(bench, ownerReferences=[], **also)
    (pod,) = bench.pods()
    assert pod.metadata.controller_ref().uid == job_of(bench).metadata.uid
    end(bench, pod)
    assert (conditions(job_of(bench)), len(bench.pods())) == (COMPLETE, 1)


def test_a_pod_that_lost_its_labels_is_released_and_replaced():
    bench = running()
    change_pod(bench, labels={})
    (released,) = (pod.metadata for pod in bench.pods() if not pod.metadata.labels)
    assert (released.owner_references, released.finalizers, len(active(bench))) == ((), (), 2)


def test_a_manual_selector_adopts_only_pods_that_a_job_has_made():
    spec = {"manualSelector": True, "selector": {"matchLabels": {"job-name": "work"}}}
    heir = job_doc("heir", **spec)
    heir["spec"]["template"]["metadata"] = {"labels": {"job-name": "work"}}
    for change, pods in (({}, 1), ({"annotations": {}}, 2)):
        bench = running()
        bench.delete(Job, "work", add_finalizers=("orphan",))
        bench.run_all()
        change_pod(bench, **change)
        start(bench, heir)
        assert (len(active(bench)), job_of(bench, "heir").status.active) == (pods, 1)
