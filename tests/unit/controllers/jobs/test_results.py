"""A Job's results: the field, the claim, and what may end a pod that only copies."""

import json
import re

import pytest
from attrs import evolve

from edgek.api import results
from edgek.api.core import Node
from edgek.api.decoding import decode
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.job import Job
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.api.pod import Pod
from edgek.client.failure import Failure
from edgek.client.watching import Deadline
from edgek.cluster.cache import claims
from edgek.cluster.store.api import Bind, Delete
from edgek.controllers.jobs.discarding import why_discarded
from edgek.controllers.nodes import draining
from edgek.controllers.runtime import writes
from edgek.controllers.runtime.writes import put_status
from edgek.errors import EdgekError
from edgek.procedures.hosts import blocking_drain
from edgek.status.behaviours.job import JOB
from edgek.status.behaviours.pod_why import why_lines
from edgek.status.behaviours.registry import settled
from edgek.status.printers.pod_summary import pod_status
from tests.support.benches.clusterkit import Cluster
from tests.support.benches.controllerkit import Bench
from tests.support.objects.jobkit import (
    COMPLETE,
    HOUR,
    RESULTS,
    active,
    conditions,
    cron_doc,
    job_of,
    report_copy,
    results_doc,
    runs,
    start,
)


def running(**spec):
    start(bench := Bench(), results_doc(**spec))
    return bench


def copies(bench, pod):
    report_copy(bench, pod, "False", results.COPYING)


def arrives(bench, pod):
    report_copy(bench, pod, "True", "Succeeded")


def claim_of(bench):
    return bench.snapshot.get(PersistentVolumeClaim, "default", "results")


def deployment():
    template = {
        "metadata": {"labels": {"a": "b"}},
        "spec": results_doc()["spec"]["template"]["spec"],
    }
    template["spec"]["restartPolicy"] = "Always"
    spec = {"selector": {"matchLabels": {"a": "b"}}, "template": template}
    return {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": "d"}, "spec": spec}


def bare_pod(**stated):
    spec = results_doc({"results": RESULTS["results"] | stated})["spec"]["template"]["spec"]
    return {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec}


@pytest.mark.parametrize(
    ("doc", "problem"),
    [
        (results_doc({"volumes": []}), "results.volume"),
        (
            results_doc({"volumes": [{"name": "out", "emptyDir": {"medium": "Memory"}}]}),
            "results.volume",
        ),
        (results_doc({"results": {"volume": "out", "claimName": "a/b"}}), "results.claimName"),
        (results_doc({"results": RESULTS["results"] | {"folder": "a/b"}}), "chosen by the Job"),
        (deployment(), "only in a Job"),
        (bare_pod(), "only in a Job"),
        (bare_pod(folder="../x"), "only in a Job"),
    ],
)
def test_bad_fields_are_refused(doc, problem):
    doc["metadata"]["namespace"] = "default"
    with pytest.raises(EdgekError, match=problem):
        decode.admit(doc, create=True)


def test_each_index_has_a_folder_and_a_name_that_is_used_again_gets_another():
    bench, found = Bench(), []
    for _ in range(2):
        start(bench, results_doc(completions=2, parallelism=2, completionMode="Indexed"))
        found += sorted(map(results.pod_folder, active(bench)))
        bench.delete(Job, "work")
        bench.run_all()
    assert all(re.fullmatch(r"work-\d{4}-\d{4}-\w{4}/[01]", folder) for folder in found)
    assert len(set(found)) == 4


def test_a_missing_claim_is_made_on_a_full_time_host_and_places_no_pod():
    cluster = Cluster()
    for name in ("n2", "n3"):
        node = cluster.node(name)
        cluster.commit(
            *put_status(node, evolve(node.status, storage=cluster.node().status.storage))
        )
    part_time = {"edgek.dev/part-time": "true"}
    for name in ("n2", "n3"):
        cluster.edit(Node, name, lambda d: d["metadata"].update(labels=part_time), "")
    node = cluster.node()
    small = tuple(evolve(each, free_bytes=2**31) for each in node.status.storage)
    cluster.commit(*put_status(node, evolve(node.status, storage=small)))
    start(cluster, results_doc({"nodeSelector": part_time}))
    assert claims.volume_of(claim_of(cluster), cluster.snapshot).node() == "n1"
    assert len(cluster.on("n2", "n3")) == 1


def test_the_claim_stays_while_the_job_has_pods_and_outlasts_the_job():
    bench = running()
    bench.delete(Job, "work")
    bench.run_all()
    assert claim_of(bench).status.phase == "Bound"
    start(bench, results_doc())
    bench.delete(PersistentVolumeClaim, "results")
    bench.run_all()
    assert claim_of(bench) is not None
    bench.delete(Job, "work")
    bench.run_all()
    assert claim_of(bench) is None


def test_a_job_completes_when_the_results_have_arrived():
    bench = running()
    copies(bench, pod := active(bench)[0])
    assert conditions(job_of(bench)) == {}
    assert pod_status(bench.doc(Pod, pod.key.name)) == "CopyingResults"
    assert settled(job_of(bench), bench.snapshot, bench.now).state == "Settled"
    arrives(bench, pod)
    assert conditions(job_of(bench)) == COMPLETE
    lines = "\n".join(JOB.why(job_of(bench), bench.snapshot, bench.now))
    assert f"results, under {results.pod_folder(pod).partition('/')[0]}" in lines


def delete(bench, pod):
    bench.commit(writes.delete(pod))
    bench.settle()


def interrupted(bench, pod, reason=""):
    """Its node has stopped it, and reports that it copies."""
    pod = bench.snapshot.find(pod.key)
    status = results.before_copy(evolve(pod.status, reason=reason), times.from_epoch(bench.now))
    bench.commit(*put_status(pod, status))
    bench.settle()


@pytest.mark.parametrize("policy", ["Failed", "TerminatingOrFailed"])
def test_a_pod_that_is_deleted_while_it_copies_keeps_its_success(policy):
    bench = running(podReplacementPolicy=policy, backoffLimit=0)
    copies(bench, pod := active(bench)[0])
    delete(bench, pod)
    assert (active(bench), conditions(job_of(bench))) == ([], {})
    arrives(bench, pod)
    assert conditions(job_of(bench)) == COMPLETE
    assert job_of(bench).status.failed is None


def test_a_pod_whose_results_are_given_up_has_not_succeeded():
    bench = running(podReplacementPolicy="Failed")
    copies(bench, pod := active(bench)[0])
    bench.commit(Delete(pod.key))
    bench.run_all()
    assert (job_of(bench).status.succeeded, job_of(bench).status.failed) == (None, 1)


@pytest.mark.parametrize("is_evicted", [True, False])
def test_the_replacement_of_an_interrupted_pod_needs_no_room_or_quota_of_it(is_evicted):
    bench = Bench()
    hard = {"pods": "1", "count/pods": "1"}
    quota = {"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": "q"}}
    bench.apply(json.dumps(quota | {"spec": {"hard": hard}}))
    whole = {"requests": {"cpu": str(bench.node().status.allocatable["cpu"])}}
    container = {"name": "c", "image": "img:1", "resources": whole}
    start(bench, results_doc({"containers": [container]}, podReplacementPolicy="Failed"))
    (old,) = active(bench)
    if not is_evicted:
        delete(bench, old)
    interrupted(bench, old, "Evicted" if is_evicted else "")
    bench.advance(60)
    (new,) = (pod for pod in active(bench) if pod.key != old.key)
    assert new.spec.node_name
    assert results.is_copying(bench.snapshot.find(old.key))


def test_only_a_deleted_pod_gives_up_its_results_with_its_claim():
    def why():
        return why_discarded(bench.snapshot.find(pod.key), bench.snapshot)

    for first in (Pod, PersistentVolumeClaim):
        bench = running()
        copies(bench, pod := active(bench)[0])
        deletions = [writes.delete(pod), writes.delete(claim_of(bench))]
        bench.commit(deletions.pop(first is not Pod))
        assert why() == ""
        bench.commit(*deletions)
        assert why() == "the volume results was deleted"


class Draining:
    """The API of a node with one deleted pod, whose copy advances for some seconds."""

    def __init__(self, advances_s, ends_s):
        self.now, self._advances_s, self._ends_s = 0.0, advances_s, ends_s

    def pod(self):
        copy = {"type": results.COPIED, "status": "False", "message": "the disk is full"}
        copy["lastProbeTime"] = str(int(min(self.now, self._advances_s)) // 15)
        doc = bare_pod() | {"status": {"phase": "Running", "conditions": [copy]}}
        doc["metadata"] |= {"namespace": "lab", "uid": "u"}
        return doc if self.now < self._ends_s else None

    async def ask(self, method, path, body=None, tolerated=()):
        return {"items": list(filter(None, [self.pod()])), "state": "Stays"}

    async def until(self, kind, meta, test, seconds):
        self.now += 0 if test(self.pod()) else seconds
        return test(self.pod())

    def drain(self):
        async def report(progress):
            self.last = progress.state

        blocking_drain.run(
            draining.Drain(self, report).run("n1", [self.pod()], None, Deadline(300))
        )


def test_a_drain_waits_for_as_long_as_a_copy_advances():
    (api := Draining(advances_s=HOUR, ends_s=HOUR)).drain()
    assert (api.last, api.now) == ("Drained", HOUR)


def test_a_drain_names_the_copies_that_have_not_advanced_for_a_minute():
    api = Draining(advances_s=90, ends_s=HOUR)
    with pytest.raises(Failure, match="no progress for 60s:\n  pod lab/p: the disk is full"):
        api.drain()
    assert api.now == 90 + 60


def test_a_deleted_pod_whose_results_cannot_arrive_names_the_way_out():
    bench = running()
    delete(bench, pod := active(bench)[0])
    report_copy(bench, pod, "False", results.NO_ROOM, "the disk is full")
    verdict = settled(bench.snapshot.find(pod.key), bench.snapshot, bench.now)
    assert (verdict.state, "the disk is full" in verdict.reason) == ("Unsettled", True)
    assert "--force" in str(verdict.steps[-1].command)
    assert pod_status(bench.doc(Pod, pod.key.name)) == "CopyingResults"
    lines = why_lines(bench.snapshot.find(pod.key), bench.snapshot, bench.now)
    assert f"`edgek delete pod/{pod.key.name} --force`" in "".join(lines)


def change(**spec):
    return lambda bench: bench.edit(Job, "work", lambda doc: doc["spec"].update(spec))


@pytest.mark.parametrize(
    "event", [change(suspend=True), change(parallelism=0), change(activeDeadlineSeconds=1)]
)
def test_the_job_ends_no_pod_that_only_copies(event):
    bench = running(ttlSecondsAfterFinished=0)
    copies(bench, pod := active(bench)[0])
    event(bench)
    bench.advance(HOUR)
    assert [each.key for each in active(bench)] == [pod.key]
    assert not {"Complete", "Failed"} & conditions(job_of(bench)).keys()
    assert job_of(bench).status.failed is None


def test_a_pod_whose_host_is_off_is_replaced_and_outlasts_the_ttl():
    cluster = Cluster()
    cluster.apply(json.dumps(results_doc(ttlSecondsAfterFinished=0)))
    cluster.settle(["job"])
    cluster.commit(Bind(cluster.pods()[0].key, "n2"))
    cluster.run_all()
    copies(cluster, old := cluster.pods()[0])
    cluster.away("n2")
    cluster.advance(61)
    cluster.serve()
    arrives(cluster, *cluster.on("n1", "n3"))
    cluster.advance(HOUR)
    assert conditions(job_of(cluster)) == COMPLETE
    assert [pod.key for pod in active(cluster)] == [old.key]
    cluster.everybody()
    arrives(cluster, old)
    assert job_of(cluster) is None


def test_a_pod_that_copies_frees_its_processors():
    bench = Bench()
    whole = {"requests": {"cpu": str(bench.node().status.allocatable["cpu"])}}
    container = {"name": "c", "image": "img:1", "resources": whole}
    start(bench, results_doc({"containers": [container]}, completions=2, parallelism=2))
    (first,) = (pod for pod in active(bench) if pod.spec.node_name)
    copies(bench, first)
    assert all(pod.spec.node_name for pod in active(bench))


def test_a_cron_job_replaces_no_run_that_copies():
    doc = cron_doc(concurrencyPolicy="Replace")
    doc["spec"]["jobTemplate"]["spec"] = results_doc()["spec"]
    start(bench := Bench(), doc)
    bench.advance(HOUR)
    bench.run_all()
    copies(bench, pod := active(bench)[0])
    bench.advance(HOUR)
    assert len(runs(bench)) == 1
    arrives(bench, pod)
    assert len(runs(bench)) == 2


def test_a_cron_job_starts_no_run_until_its_deleted_claim_is_gone():
    doc = cron_doc()
    doc["spec"]["jobTemplate"]["spec"] = results_doc()["spec"]
    start(bench := Bench(), doc)
    bench.advance(HOUR)
    bench.run_all()
    arrives(bench, active(bench)[0])
    bench.delete(PersistentVolumeClaim, "results")
    bench.advance(HOUR)
    assert not active(bench)
    verdict = settled(bench.snapshot.list(CronJob)[0], bench.snapshot, bench.now)
    assert (verdict.state, verdict.causes) == ("Unsettled", (claim_of(bench).key,))
    bench.delete(Job, bench.snapshot.list(Job)[0].key.name)
    bench.run_all()
    assert len(active(bench)) == 1
    assert claim_of(bench).metadata.deletion_timestamp is None
