"""Jobs on part-time hosts. The controllers run on n1, and n2 is switched off at night."""

import json

import pytest

from edgek.api.core import Node
from edgek.api.kinds.job import Job
from edgek.api.kinds.node import PART_TIME
from edgek.api.kinds.pod_state import CUT_OFF
from edgek.api.pod import (
    ContainerState,
    ContainerStateRunning,
    ContainerStateTerminated,
    ContainerStatus,
)
from edgek.cluster.store.api import Bind, PutStatus
from edgek.controllers.jobs.pods import earlier_failures
from edgek.controllers.jobs.records import JobRecord
from edgek.controllers.runtime.disruptions import EVICTED, disrupt
from edgek.status.behaviours.registry import settled
from tests.support.benches.clusterkit import Cluster
from tests.support.objects.jobkit import (
    HOUR,
    active,
    conditions,
    cron_doc,
    end,
    job_doc,
    job_of,
    runs,
)

INDEXED = {"completionMode": "Indexed", "completions": 8, "parallelism": 8}
POLICY = {"rules": [{"action": "FailJob", "onExitCodes": {"operator": "In", "values": [42]}}]}


def lab(part_time="true"):
    cluster = Cluster()
    cluster.edit(Node, "n2", lambda d: d["metadata"].update(labels={PART_TIME: part_time}), "")
    return cluster


def on_n2(cluster, doc):
    doc = json.loads(json.dumps(doc))
    spec = doc["spec"].get("jobTemplate", doc)["spec"]
    spec["template"]["spec"]["nodeSelector"] = {PART_TIME: "true"}
    cluster.apply(json.dumps(doc))
    cluster.run_all()
    return cluster


def started_on_n2(cluster, **spec):
    cluster.apply(json.dumps(job_doc(**spec)))
    cluster.settle(["job"])
    cluster.commit(*(Bind(pod.key, "n2") for pod in cluster.pods()))
    cluster.run_all()
    return cluster


def night(cluster):
    cluster.away("n2")
    cluster.advance(3600)
    cluster.serve()


def end_all(cluster, pods, code, reason=None):
    for pod in pods:
        end(cluster, pod, code, reason=reason, phase="Failed", settle=False)
    cluster.everybody()
    cluster.run_all()


def restart(cluster, count, reason):
    last = ContainerState(terminated=ContainerStateTerminated(exit_code=143, reason=reason))
    running = ContainerState(running=ContainerStateRunning())
    status = ContainerStatus(name="c", state=running, last_state=last, restart_count=count)
    for pod in active(cluster):
        cluster._status(pod, ready=True, container_statuses=(status,))
    cluster.settle()


@pytest.mark.parametrize("limits", [{}, {"backoffLimitPerIndex": 1}])
@pytest.mark.parametrize("ended", [(137, CUT_OFF), (0, CUT_OFF), (137, "ContainerStatusUnknown")])
def test_pods_that_are_cut_off_cost_neither_a_retry_nor_a_delay(limits, ended):
    cluster = on_n2(lab(), job_doc(**INDEXED, **limits))
    for _ in range(3):
        end_all(cluster, active(cluster), *ended)
        assert (len(active(cluster)), job_of(cluster).status.failed) == (8, None)


@pytest.mark.parametrize(("code", "reason", "failed"), [(3, "Error", 1), (0, "Completed", None)])
def test_a_pod_that_is_cut_off_counts_if_one_of_its_containers_had_failed(code, reason, failed):
    def ended(name, **how):
        state = ContainerState(terminated=ContainerStateTerminated(**how))
        return ContainerStatus(name=name, state=state)

    cluster = on_n2(lab(), job_doc())
    early = ended("c", exit_code=code, reason=reason)
    cut_off = ended("monitor", exit_code=143, reason=CUT_OFF)
    for pod in active(cluster):
        cluster._status(pod, ready=False, phase="Failed", container_statuses=(early, cut_off))
    end_all(cluster, (), 0)
    assert job_of(cluster).status.failed == failed


def evict_all(cluster, reason):
    cluster.commit(*(write for pod in active(cluster) for write in disrupt(pod, reason)))
    cluster.everybody()
    cluster.run_all()


@pytest.mark.parametrize("limits", [{}, {"backoffLimitPerIndex": 1}])
def test_a_drain_costs_neither_a_retry_nor_a_delay(limits):
    cluster = started_on_n2(lab("false"), **INDEXED, **limits)
    for _ in range(3):
        evict_all(cluster, EVICTED)
        assert (len(active(cluster)), job_of(cluster).status.failed) == (8, None)
    assert set(map(earlier_failures, active(cluster))) == {0}


@pytest.mark.parametrize(
    ("spec", "reason"),
    [
        ({"backoffLimit": 0}, EVICTED),
        ({"backoffLimitPerIndex": 0}, EVICTED),
        ({"podFailurePolicy": POLICY}, EVICTED),
        ({}, "PreemptionByScheduler"),
    ],
)
def test_other_evictions_count(spec, reason):
    cluster = started_on_n2(lab("false"), **INDEXED, **spec)
    evict_all(cluster, reason)
    assert job_of(cluster).status.failed == 8


def test_an_earlier_failure_of_an_index_delays_no_pod_after_an_interruption():
    cluster = on_n2(lab(), job_doc(**INDEXED, backoffLimitPerIndex=1))
    end_all(cluster, active(cluster), 1)
    cluster.advance(60)
    cluster.run_all()
    end_all(cluster, active(cluster), 137, CUT_OFF)
    assert (len(active(cluster)), job_of(cluster).status.failed) == (8, 8)


@pytest.mark.parametrize(
    ("part_time", "spec", "reason"),
    [
        ("false", {}, CUT_OFF),
        ("true", {}, "Error"),
        ("true", {"backoffLimit": 0}, CUT_OFF),
        ("true", {"backoffLimitPerIndex": 0}, CUT_OFF),
        ("true", {"podFailurePolicy": POLICY}, CUT_OFF),
    ],
)
def test_other_ends_count(part_time, spec, reason):
    cluster = started_on_n2(lab(part_time), **INDEXED, **spec)
    end_all(cluster, active(cluster), 137, reason)
    assert job_of(cluster).status.failed == 8


def test_a_replaced_pod_does_not_count_on_any_host_but_its_replacement_does():
    cluster = started_on_n2(lab("false"), **INDEXED)
    night(cluster)
    end(cluster, cluster.on("n1", "n3")[0], 1, settle=False)
    cluster.advance(60)
    end_all(cluster, cluster.on("n2"), 1)
    assert (len(active(cluster)), job_of(cluster).status.failed) == (8, 1)


def test_restarts_after_a_night_do_not_count_but_those_after_a_crash_do():
    cluster = on_n2(lab(), job_doc(restart="OnFailure", backoffLimit=2))
    for count, reason in enumerate((CUT_OFF, CUT_OFF, "Error", CUT_OFF), start=1):
        restart(cluster, count, reason)
        cluster.boot()
        assert not conditions(job_of(cluster))
    restart(cluster, 5, "Error")
    assert conditions(job_of(cluster))["FailureTarget"] == "BackoffLimitExceeded"


def test_a_pod_that_restarts_in_place_is_interrupted_once_a_night():
    cluster = on_n2(lab(), job_doc(restart="OnFailure"))
    for _ in range(3):
        night(cluster)
        cluster.everybody()
        cluster.run_all()
    assert JobRecord.of(job_of(cluster)).interruptions == {0: 3}


@pytest.mark.parametrize("policy", ["Allow", "Forbid"])
def test_a_run_that_waits_for_a_part_time_host_gives_way_to_the_next(policy):
    cluster = on_n2(lab(), cron_doc(concurrencyPolicy=policy))
    cluster.away("n2")
    cluster.advance(3.5 * HOUR)
    (job,) = cluster.snapshot.list(Job)
    assert runs(cluster) == [1, 2, 3]
    cluster.everybody()
    cluster.run_all()
    assert [pod.metadata.controller_ref().uid for pod in active(cluster)] == [job.metadata.uid]


def test_a_run_that_has_begun_stays():
    cluster = on_n2(lab(), cron_doc())
    cluster.advance(HOUR)
    (begun,) = cluster.snapshot.list(Job)
    cluster.away("n2")
    cluster.advance(3 * HOUR)
    assert len(cluster.snapshot.list(Job)) == 2
    assert cluster.snapshot.find(begun.key)


def test_a_run_stays_if_no_host_suits_it():
    cluster = lab()
    cluster.away("n2")
    doc = cron_doc()
    doc["spec"]["jobTemplate"]["spec"]["template"]["spec"]["nodeSelector"] = {"no": "such"}
    cluster.apply(json.dumps(doc))
    cluster.advance(3 * HOUR)
    assert len(cluster.snapshot.list(Job)) == 3


def test_the_record_of_an_older_member_is_merged():
    cluster = on_n2(lab(), job_doc())
    end_all(cluster, active(cluster), 137, CUT_OFF)
    job = job_of(cluster)
    (text,) = (v for k, v in job.metadata.annotations.items() if k.startswith("record."))
    older = {k: v for k, v in json.loads(text).items() if k != "interruptions"}
    job.metadata.annotations["record.edgek.dev/older"] = json.dumps(older | {"failures": [[0, 1]]})
    assert (JobRecord.of(job).interruptions, JobRecord.of(job).failed) == ({0: 1}, 1)


def reject(cluster, **status):
    for pod in active(cluster):
        status = {"phase": "Failed", "reason": "OutOfpods", **status}
        cluster.commit(PutStatus(pod.key, status, uid=pod.metadata.uid))
    cluster.settle()


def bound(**spec):
    cluster = Cluster()
    cluster.apply(json.dumps(job_doc(**spec)))
    cluster.settle()
    return cluster


@pytest.mark.parametrize(
    "spec", [{"backoffLimit": 0}, {"backoffLimitPerIndex": 0}, {"podFailurePolicy": POLICY}]
)
def test_a_rejected_pod_costs_neither_a_retry_nor_a_delay(spec):
    cluster = bound(**INDEXED, **spec)
    reject(cluster)
    assert (len(active(cluster)), job_of(cluster).status.failed) == (8, None)


def test_a_pod_that_is_rejected_after_it_has_started_counts():
    cluster = bound()
    reject(cluster, startTime="2027-01-01T00:00:00Z")
    assert job_of(cluster).status.failed == 1


def test_repeated_rejections_slow_the_job_down_and_are_told():
    cluster = bound(completions=100, backoffLimit=0)
    for _ in range(100):
        reject(cluster)
        cluster.advance(1)
    assert len(cluster.pods()) == 5  # after 0, 0, 10, 20 and 40 s
    verdict = settled(job_of(cluster), cluster.snapshot, cluster.now)
    assert (verdict.state, "keeps rejecting" in verdict.reason) == ("Unsettled", True)
    cluster.advance(60)
    cluster.run_all()
    assert settled(job_of(cluster), cluster.snapshot, cluster.now).state == "Settled"
