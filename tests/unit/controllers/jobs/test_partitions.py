"""Jobs and CronJobs while nodes are unreachable. The controllers run on n1, one of three nodes."""

import json

import pytest
from attrs import evolve

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.job import Job
from edgek.api.pod import Pod
from edgek.api.stored.home import HOME
from edgek.cluster.cache.node_liveness import present_pod
from edgek.cluster.store.api import Bind
from edgek.controllers.jobs.pods import new_pod
from edgek.controllers.jobs.records import CronRecord, JobRecord
from edgek.controllers.partition.lease_slots import FENCED, identity
from edgek.controllers.runtime.writes import create
from edgek.status.behaviours.registry import settled
from edgek.status.printers.pod_summary import pod_status
from tests.support.benches.clusterkit import Cluster
from tests.support.benches.controllerkit import START
from tests.support.objects.jobkit import (
    COMPLETE,
    HOUR,
    active,
    conditions,
    cron,
    cron_doc,
    end,
    failed,
    job_doc,
    job_of,
    runs,
    start,
)


def lost_on_n2(*before, for_s=61, **spec):
    cluster = Cluster()
    cluster.apply(*before, json.dumps(job_doc(**spec)))
    cluster.settle(["job"])
    cluster.commit(Bind(cluster.pods()[0].key, "n2"))
    cluster.run_all()
    (old,) = cluster.pods()
    cluster.away("n2")
    cluster.advance(for_s)
    cluster.serve()
    return cluster, old


def names(pods):
    return [pod.metadata.name for pod in pods]


def test_a_pod_is_replaced_after_a_minute():
    cluster, old = lost_on_n2(for_s=50)
    assert names(cluster.pods()) == names([old])
    assert "is replaced in" in settled(job_of(cluster), cluster.snapshot, cluster.now).reason
    cluster.advance(11)
    assert len(cluster.on("n1", "n3")) == 1


def test_lost_after_replaces_the_minute():
    cluster, _ = lost_on_n2(
        "{apiVersion: edgek.dev/v1, kind: WorkloadPolicy, metadata: {name: p},"
        " spec: {targets: {selector: {}}, lostAfter: 5s}}",
        for_s=6,
    )
    assert len(cluster.on("n1", "n3")) == 1


def test_a_lost_pod_is_replaced_and_goes_on_if_its_node_returns():
    cluster, old = lost_on_n2()
    assert (len(cluster.on("n1", "n3")), job_of(cluster).status.active) == (1, 1)
    cluster.everybody()
    cluster.run_all()
    assert (names(cluster.pods()), job_of(cluster).status.failed) == (names([old]), None)


def test_a_completion_on_both_sides_counts_once():
    cluster, old = lost_on_n2(completions=2)
    end(cluster, cluster.on("n1", "n3")[0], settle=False)
    end(cluster, old, settle=False)
    cluster.everybody()
    cluster.run_all()
    assert (job_of(cluster).status.succeeded, len(active(cluster))) == (1, 1)


def test_a_finished_pod_on_an_unreachable_node_is_still_shown_as_finished():
    cluster, old = lost_on_n2()
    end(cluster, old, reason="Completed")
    shown = present_pod(cluster.doc(Pod, old.metadata.name), cluster.snapshot.presence)
    assert pod_status(shown) == "Completed"
    assert settled(cluster.pods()[0], cluster.snapshot, cluster.now).state == "Settled"


@pytest.mark.parametrize(("was_there", "shown"), [(True, "Unknown"), (False, "Pending")])
def test_a_pod_without_a_report_is_pending_only_if_its_node_went_first(was_there, shown):
    cluster = Cluster()
    if not was_there:
        cluster.away("n2")
        cluster.advance(5)
    cluster.apply(json.dumps(job_doc()))
    cluster.settle(["job"])
    (pod,) = cluster.pods()
    cluster.commit(Bind(pod.key, "n2"))
    if was_there:
        cluster.advance(5)
        cluster.away("n2")
    stored = cluster.doc(Pod, pod.metadata.name)
    assert pod_status(stored) == "Pending"
    assert pod_status(present_pod(stored, cluster.snapshot.presence)) == shown


def test_a_job_fails_without_its_lost_pod_which_ends_when_its_node_returns():
    cluster, old = lost_on_n2(activeDeadlineSeconds=200)
    cluster.advance(200)
    cluster.expire(cluster.on("n1", "n3")[0])
    cluster.settle()
    assert conditions(job_of(cluster)) == failed("DeadlineExceeded")
    kept = cluster.snapshot.find(old.key)
    assert (kept.spec.active_deadline_seconds, kept.metadata.deletion_timestamp) == (1, None)
    assert not job_of(cluster).status.active


def test_a_job_finishes_without_its_lost_pod():
    cluster, _ = lost_on_n2()
    end(cluster, cluster.on("n1", "n3")[0], settle=False)
    cluster.settle()
    assert conditions(job_of(cluster)) == COMPLETE


@pytest.mark.parametrize("spec", [{"backoffLimit": 0}, {"podReplacementPolicy": "Failed"}])
def test_a_job_that_must_not_overlap_waits_until_the_node_is_removed(spec):
    cluster, old = lost_on_n2(**spec)
    cluster.advance(HOUR)
    assert names(cluster.pods()) == names([old])
    assert "does not replace it" in settled(job_of(cluster), cluster.snapshot, cluster.now).reason
    cluster.delete(Member, "n2", "")
    cluster.delete(Node, "n2", "")
    cluster.advance(10)
    if "backoffLimit" in spec:
        assert (conditions(job_of(cluster)), cluster.pods()) == (failed("BackoffLimitExceeded"), ())
    else:
        assert len(cluster.on("n1", "n3")) == len(cluster.pods()) == 1


def test_a_fenced_replacement_needs_the_lease_of_the_lost_pod():
    cluster, old = lost_on_n2(
        "{apiVersion: edgek.dev/v1, kind: WorkloadPolicy, metadata: {name: p},"
        " spec: {targets: {kind: Job, selector: {}}, onPartition: witness}}"
    )
    (new,) = cluster.on("n1", "n3")
    assert identity(new) == identity(old) == "Job/default/work/0"
    assert FENCED in new.metadata.annotations


def test_another_nodes_record_neither_doubles_nor_undoes_a_result():
    cluster = Cluster()
    start(cluster, job_doc(completions=4, parallelism=2))
    stale = JobRecord.of(job_of(cluster))
    for pod in cluster.pods():
        end(cluster, pod)
    cluster.commit(*evolve(stale, succeeded=0b0110).write(job_of(cluster), "n2"))
    cluster.run_all()
    assert (job_of(cluster).status.succeeded, len(active(cluster))) == (3, 1)


@pytest.mark.parametrize("finished", [False, True])
def test_a_pod_that_a_former_home_node_created_is_never_bound(finished):
    cluster = Cluster()
    start(cluster, job_doc(completions=2, parallelism=2))
    if finished:
        for pod in cluster.pods():
            end(cluster, pod)
    else:
        end(cluster, cluster.pods()[0])
    strays = [new_pod(job_of(cluster), n, 0, n, "n2", cluster.snapshot) for n in (0, 1)]
    cluster.commit(*map(create, strays))
    cluster.settle(["scheduler"])
    cluster.move_to(cluster.mono + 60)
    cluster.settle(["scheduler"])
    assert len(cluster.snapshot.on_node("")) == 2
    cluster.settle()
    assert len(cluster.pods()) == 2


def test_a_minority_starts_no_run_and_catches_up_once():
    cluster = Cluster()
    start(cluster, cron_doc())
    cluster.away("n2", "n3")
    cluster.advance(3.5 * HOUR)
    assert runs(cluster) == []
    assert "majority" in settled(cron(cluster), cluster.snapshot, cluster.now).reason
    cluster.everybody()
    cluster.settle()
    assert runs(cluster) == [3]


def test_a_majority_takes_over_and_does_not_repeat_the_last_run():
    cluster = Cluster()
    start(cluster, cron_doc())
    cluster.edit(CronJob, "tick", lambda doc: doc["metadata"]["annotations"].update({HOME: "n3"}))
    cluster.advance(1.5 * HOUR)
    cluster.commit(*CronRecord(START + HOUR).write(cron(cluster), "n3"))  # Its Job is gone.
    cluster.away("n3")
    cluster.advance(HOUR)
    assert (runs(cluster), len(cluster.snapshot.list(Job))) == ([2], 1)
