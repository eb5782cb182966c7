"""What is said of a Job's failed indexes, and whose matter a failed Job is."""

import json

import pytest
from attrs import evolve

from edgek.api import codec
from edgek.api.answers.jobs import counts_of
from edgek.api.kinds.job import Job
from edgek.api.pod import ContainerState, ContainerStateTerminated, ContainerStatus
from edgek.api.remedies.steps import edgek
from edgek.cli.objects.creating.job_follow import _progress
from edgek.cluster.store.api import Create
from edgek.controllers.jobs import retries
from edgek.controllers.jobs.pods import slot_of
from edgek.controllers.settled import SETTLED, UNSETTLED, WARNING
from edgek.sources.filedrop import records
from edgek.sources.filedrop.core import Applied
from edgek.status.behaviours import registry
from edgek.status.explain import job_progress
from edgek.status.explain.failed_indexes import named
from tests.support.benches.controllerkit import Bench
from tests.support.objects.jobkit import active, cron_doc, end, job_doc, job_of, running, start

EACH = [f"--rate {n}" for n in range(12)]


def sweep(codes, **spec):
    """The indexes in `codes` exit with those, where 137 is for memory, and the others succeed."""
    bench = running(each=EACH, parallelism=12, **spec)
    for pod in active(bench):
        code = codes.get(slot_of(pod), 0)
        end(bench, pod, code, reason="OOMKilled" if code == 137 else None, settle=False)
    bench.run_all()
    return bench


def why(bench, name="work"):
    return registry.explain(job_of(bench, name), bench.snapshot, bench.now)


def verdict(bench, name="work"):
    return registry.settled(job_of(bench, name), bench.snapshot, bench.now)


def cluster(bench):
    summary = registry.summary(bench.snapshot, bench.now)
    return summary.state, [cause.state for cause in summary.causes]


def retry(bench):
    job, jobs = job_of(bench), bench.snapshot.list(Job)
    new = retries.new_retry(job, jobs, retries.still_failed(job, jobs))
    bench.advance(1)
    start(bench, {key: part for key, part in codec.unstructure(new).items() if key != "status"})
    return new.key.name


def test_failed_indexes_are_grouped_by_cause_with_a_log_for_each():
    bench = sweep({**dict.fromkeys((0, 1, 2, 3, 5, 9), 3), 7: 137}, backoffLimitPerIndex=0)
    pods = {slot_of(pod): pod.key.name for pod in bench.pods()}

    assert why(bench)[:4] == (
        "12 indexes: 5 succeeded, 7 failed (0-3, 5, 7, 9)",
        f"indexes 0-3, 5, 9 exited with code 3: edgek logs {pods[0]}",
        f"index 7 ran out of memory: edgek logs {pods[7]}",
        "  7: --rate 7",
    )
    assert verdict(bench).steps[0].command == edgek("retry", "job/work")


def test_indexes_are_counted_and_not_their_pods():
    bench = running(each=EACH, parallelism=2, backoffLimit=2)
    for _ in range(3):
        end(bench, next(pod for pod in active(bench) if slot_of(pod) == 0), 3)
        bench.advance(60)
        bench.run_all()
    for pod in active(bench):
        bench.expire(pod)
    bench.run_all()

    progress = job_progress.of(job_of(bench), bench.snapshot)

    assert job_of(bench).status.failed == 4, "three of index 0, and one that the Job has ended"
    assert (progress["failed"], progress["unfinished"], progress["queued"]) == (1, 11, 0)
    assert progress["retry"] == ["edgek", "retry", "job/work"]


def test_pods_that_wait_for_the_same_reason_share_a_line():
    bench = Bench()
    doc = job_doc(completions=30, parallelism=30, completionMode="Indexed")
    doc["spec"]["template"]["spec"]["nodeSelector"] = {"room": "none"}
    bench.apply(json.dumps(doc))
    bench.settle()

    (line,) = (line for line in why(bench) if line.startswith(("waiting for", "and for")))

    assert " and 29 more: " in line


def test_the_delay_of_an_index_is_its_own():
    bench = sweep(dict.fromkeys((2, 4, 6), 3), backoffLimitPerIndex=2)

    assert verdict(bench).reason == "index 2 failed; its next try starts in 10s"
    assert why(bench)[0] == "12 indexes: 3 waiting to try again, 9 succeeded"
    bench.advance(11)
    bench.run_all()
    assert why(bench)[0] == "12 indexes: 3 running, 9 succeeded"
    assert not any("starts in" in line for line in why(bench))


def test_follow_says_how_the_last_try_failed_and_does_not_repeat_its_counts():
    def shown(reason):
        job, answer = job_of(bench), {"causes": [], "settled": {"state": SETTLED, "reason": reason}}
        return _progress(job.key, job_progress.of(job, bench.snapshot), answer, is_live=False)

    bench = running()
    (pod,) = active(bench)
    bench._status(pod, ready=False, phase="Pending")
    assert shown("running, 0 of 1 completion") == ["work: 1 starting"]
    end(bench, *active(bench), 3)
    assert shown("") == [
        "work: 1 waiting to try again",
        f"work: the last try exited with code 3: edgek logs {pod.key.name}",
    ]


def test_an_index_on_an_absent_host_does_not_count_as_running():
    bench = running(each=EACH, parallelism=2)
    here, there = active(bench)
    there = evolve(there, spec=evolve(there.spec, node_name="n3"))

    progress = job_progress.counted(job_of(bench), [here, there], {"n3": "n3 is off"})

    assert counts_of(progress) == "1 running, 1 held up (n3 is off), 10 queued"
    assert "n3" not in progress["hosts"]


def test_a_rejected_pod_is_no_failure_and_has_no_log():
    bench = running(each=EACH, parallelism=1)
    bench._status(*active(bench), ready=False, phase="Failed", reason="OutOfcpu", start_time=None)
    bench.run_all()

    assert not any("failed" in line or "logs" in line for line in why(bench))


@pytest.mark.parametrize("spec", [{"each": ["a"], "backoffLimitPerIndex": 0}, {"backoffLimit": 0}])
def test_a_start_error_is_quoted_in_place_of_an_empty_log(spec):
    bench = running(**spec)
    ended = ContainerStateTerminated(exit_code=128, reason="StartError", message="crun: denied")
    container = ContainerStatus(name="c", state=ContainerState(terminated=ended))
    bench._status(*active(bench), ready=False, phase="Failed", container_statuses=(container,))
    bench.run_all()

    assert "crun: denied" in "".join(why(bench))
    assert "logs" not in f"{why(bench)} {verdict(bench).steps}"


def test_a_long_list_of_indexes_is_cut():
    assert named(int("01" * 5000, 2)) == "0, 2, 4, 6, 8, 10, 12, 14 and 4,992 more"


def test_a_job_asks_for_nothing_once_its_retries_have_finished_all():
    bench = sweep({4: 3, 6: 3}, backoffLimitPerIndex=0)
    first = retry(bench)
    assert (verdict(bench).state, verdict(bench).steps) == (SETTLED, ())

    for pod in active(bench):
        end(bench, pod, 3 if slot_of(pod) == 6 else 0)
    assert verdict(bench).steps[0].command == edgek("retry", f"job/{first}")
    assert cluster(bench) == (SETTLED, [WARNING])

    retry(bench)
    end(bench, *active(bench))
    for name in ("work", first):
        assert verdict(bench, name).reason.endswith("a retry has finished what was left")
        assert not job_progress.of(job_of(bench, name), bench.snapshot)["retry"]
    assert cluster(bench) == (SETTLED, [])


@pytest.mark.parametrize("origin", ["hand", "file", "cronjob"])
def test_only_a_failed_job_that_was_made_by_hand_leaves_the_cluster_settled(origin):
    bench = Bench()
    if origin == "cronjob":
        start(bench, cron_doc(job={"backoffLimit": 0}))
        bench.advance(3601)
        bench.run_all()
    else:
        start(bench, job_doc(backoffLimit=0))
    (job,) = bench.snapshot.list(Job)
    if origin == "file":
        applied = Applied("work.yaml", "hash", "/etc/edgek", {job.key: job.metadata.uid})
        bench.commit(Create(records.key_of("n1", "work.yaml"), records.document("n1", applied)))

    end(bench, *active(bench), 1)

    assert verdict(bench, job.key.name).state == UNSETTLED
    expected = (SETTLED, [WARNING]) if origin == "hand" else (UNSETTLED, [UNSETTLED])
    assert cluster(bench) == expected
