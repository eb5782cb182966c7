"""nodeName in the pod template of each workload."""

import pytest

from edgek.api.meta import get_condition
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from tests.support.benches.controllerkit import Bench
from tests.support.objects.memberkit import member, node

OWN = {
    "Deployment": "selector: {matchLabels: {app: a}}, replicas: 2",
    "StatefulSet": "selector: {matchLabels: {app: a}}, serviceName: a",
    "DaemonSet": "selector: {matchLabels: {app: a}}",
    "Job": "parallelism: 1",
}


def workload(kind, node):
    group, restart = ("batch", "Never") if kind == "Job" else ("apps", "Always")
    return f"""
apiVersion: {group}/v1
kind: {kind}
metadata: {{name: a, namespace: default}}
spec: {{{OWN[kind]}, template: {{metadata: {{labels: {{app: a}}}}, spec: {{
  nodeName: {node}, restartPolicy: {restart}, containers: [{{name: c, image: "img:1"}}]}}}}}}
"""


def pods_of(kind, name):
    bench = Bench()
    bench.commit(member("n1"), *(w for n in ("n2", "n3") for w in (member(n), node(n))))
    bench.apply(workload(kind, name))
    bench.run_all()
    return bench.pods()


@pytest.mark.parametrize("kind", OWN)
def test_pods_run_only_on_the_named_node(kind):
    count = 2 if kind == "Deployment" else 1
    assert [pod.spec.node_name for pod in pods_of(kind, "n2")] == ["n2"] * count


@pytest.mark.parametrize(("kind", "count"), list(zip(OWN, (2, 1, 0, 1), strict=True)))
def test_pods_wait_for_a_missing_node(kind, count):
    pods = pods_of(kind, "gone")
    assert [pod.spec.node_name for pod in pods] == [None] * count
    for pod in pods:
        assert "node affinity" in get_condition(pod.status.conditions, "PodScheduled").message


@pytest.mark.parametrize("kind", OWN)
def test_pods_stay_off_other_nodes_while_the_named_node_is_dead(kind):
    bench = Bench()
    bench.commit(member("n1"), *(w for n in ("n2", "n3") for w in (member(n), node(n))))
    bench.apply(workload(kind, "n2"))
    bench.run_all()
    wanted = len(bench.pods())
    bench.cache.present(NodeLiveness(away={"n2": Away(bench.now)}))
    bench.advance(900)
    waiting = {pod.metadata.uid for pod in bench.pods()}
    assert {pod.spec.node_name for pod in bench.pods()} <= {"n2", None}
    assert len(waiting) <= 2 * wanted
    bench.advance(900)
    assert {pod.metadata.uid for pod in bench.pods()} == waiting, "no series of replacements"
    bench.cache.present(NodeLiveness())
    bench.run_all()
    assert [pod.spec.node_name for pod in bench.live()] == ["n2"] * wanted
