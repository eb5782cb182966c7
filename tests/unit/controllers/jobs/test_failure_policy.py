"""podFailurePolicy, limits per index, successPolicy, and pods that are deleted while they run."""

import json

import pytest

from edgek.api.core import Node
from edgek.api.kinds.job import Job
from edgek.api.pod import Pod
from tests.support.benches.controllerkit import Bench, facts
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

IGNORE_DISRUPTIONS = {
    "rules": [{"action": "Ignore", "onPodConditions": [{"type": "DisruptionTarget"}]}]
}
INDEXED = {"completionMode": "Indexed", "completions": 3, "parallelism": 3}


def on_exit(action, *values, operator="In"):
    return {"action": action, "onExitCodes": {"operator": operator, "values": values}}


@pytest.mark.parametrize(
    ("code", "count", "ends"), [(1, 1, {}), (2, None, {}), (3, 1, failed("PodFailurePolicy"))]
)
def test_the_first_matching_rule_decides(code, count, ends):
    rules = [on_exit("Ignore", 2), on_exit("FailJob", 1, operator="NotIn")]
    bench = running(podFailurePolicy={"rules": rules})
    end(bench, active(bench)[0], code)
    bench.advance(10)
    assert (job_of(bench).status.failed, conditions(job_of(bench))) == (count, ends)
    assert len(active(bench)) == (not ends)


def taint(bench):
    taints = [{"key": "k", "effect": "NoExecute"}]
    bench.edit(Node, "n1", lambda doc: doc.setdefault("spec", {}).update(taints=taints), "")


def preempt(bench):
    spec = {"priorityClassName": "high", "containers": [{"name": "c", "image": "i"}]}
    bench.apply(
        "{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 9}",
        json.dumps({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"}, "spec": spec}),
    )


def shut_down(bench):
    end(bench, active(bench)[0], 0, reason="CutOff")


def delete(bench):
    bench.delete(Pod, active(bench)[0].metadata.name, grace_s=30)


@pytest.mark.parametrize(
    ("cause", "count"), [(taint, 0), (preempt, 0), (shut_down, 0), (delete, 1)]
)
def test_what_counts_as_a_disruption(cause, count):
    bench = Bench(host=facts(pods=1))
    start(bench, job_doc(podFailurePolicy=IGNORE_DISRUPTIONS))
    cause(bench)
    bench.run_all()
    status = job_of(bench).status
    assert (status.active, status.succeeded, status.failed or 0) == (None, None, count)


@pytest.mark.parametrize(("policy", "early"), [("TerminatingOrFailed", 1), ("Failed", 0)])
def test_the_replacement_policy_says_whether_a_terminating_pod_is_replaced(policy, early):
    bench = running(podReplacementPolicy=policy)
    delete(bench)
    bench.advance(20)
    assert (len(active(bench)), job_of(bench).status.terminating) == (early, 1)
    bench.finish_deletions()
    bench.advance(10)
    assert (len(bench.pods()), job_of(bench).status.failed) == (1, 1)


def test_an_index_fails_alone():
    policy = {"rules": [on_exit("FailIndex", 9)]}
    bench = running(**INDEXED, backoffLimitPerIndex=1, podFailurePolicy=policy)
    for pod, code in zip(bench.pods(), (0, 1, 9), strict=True):
        end(bench, pod, code)
    assert (job_of(bench).status.failed_indexes, active(bench)) == ("2", [])
    bench.advance(10)
    (retry,) = active(bench)
    end(bench, retry, 1)
    job = job_of(bench)
    assert (job.status.failed_indexes, job.status.failed) == ("1,2", 3)
    assert conditions(job) == failed("FailedIndexes")


def test_too_many_failed_indexes_stop_the_others():
    bench = running(**INDEXED, backoffLimitPerIndex=0, maxFailedIndexes=0)
    end(bench, bench.pods()[0], 1)
    assert (conditions(job_of(bench)), active(bench)) == (failed("MaxFailedIndexesExceeded"), [])


def test_a_success_policy_stops_the_other_pods():
    bench = running(**INDEXED, successPolicy={"rules": [{"succeededIndexes": "0"}]})
    end(bench, bench.pods()[1])
    assert conditions(job_of(bench)) == {}
    end(bench, bench.pods()[0])
    job = job_of(bench)
    assert conditions(job) == dict.fromkeys(COMPLETE, "SuccessPolicy")
    assert (job.status.failed, active(bench)) == (None, [])


def test_scaling_down_is_no_failure():
    bench = running(**INDEXED)
    bench.edit(Job, "work", lambda doc: doc["spec"].update(parallelism=2, completions=2))
    bench.run_all()
    assert [pod.spec.hostname for pod in bench.pods()] == ["work-0", "work-1"]
    bench.edit(Job, "work", lambda doc: doc["spec"].update(parallelism=1))
    bench.run_all()
    assert (len(bench.pods()), job_of(bench).status.failed) == (1, None)
