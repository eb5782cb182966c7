"""ReplicationController, and with it the code that must not assume a ReplicaSet."""

import pytest
import yaml

from edgek.api.decoding.decode import admit
from edgek.api.kinds.replicationcontroller import ReplicationController
from edgek.api.policies import PodDisruptionBudget
from edgek.api.workload import OnNodeLost
from edgek.controllers.nodes.disk_pressure import leaving
from edgek.controllers.partition.lease_slots import identity
from edgek.errors import Invalid
from edgek.status.behaviours.registry import explain, settled
from tests.support.benches.controllerkit import Bench

RC = """\
apiVersion: v1
kind: ReplicationController
metadata: {name: web, namespace: default}
spec:
  replicas: 3
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: c, image: "img:1"}]}
"""


def running(*before):
    bench = Bench()
    bench.apply(*before, RC)
    bench.run_all()
    return bench


def test_the_selector_and_the_labels_default_to_the_template_labels():
    doc = admit(yaml.safe_load(RC), create=True)
    assert doc["spec"]["selector"] == doc["metadata"]["labels"] == {"app": "web"}


def test_without_any_labels_it_is_refused():
    with pytest.raises(Invalid, match=r"spec\.selector"):
        admit(yaml.safe_load(RC.replace("{app: web}", "{}")), create=True)


def test_new_template_labels_do_not_silently_orphan_the_pods():
    old = admit(yaml.safe_load(RC), create=True)
    with pytest.raises(Invalid, match=r"spec\.template\.metadata\.labels"):
        admit(yaml.safe_load(RC.replace("app: web", "app: other")), old=old, create=False)


def test_it_adopts_a_matching_pod_and_reports_its_state():
    bench = running(
        "{apiVersion: v1, kind: Pod, metadata: {name: old, labels: {app: web}},"
        " spec: {containers: [{name: c, image: 'img:1'}]}}"
    )
    assert [p.metadata.controller_ref().kind for p in bench.pods()] == ["ReplicationController"] * 3
    assert "old" in [p.metadata.name for p in bench.pods()]
    rc = bench.snapshot.get(ReplicationController, "default", "web")
    assert settled(rc, bench.snapshot, bench.now).reason == "3 of 3 pods available"
    assert explain(rc, bench.snapshot, bench.now)[0].startswith("3 pods desired, 3 current")


def test_a_budget_sees_a_missing_replica():
    bench = running(
        "{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web},"
        " spec: {maxUnavailable: 1, selector: {matchLabels: {app: web}}}}"
    )
    bench.scale("web", 4, ReplicationController)
    bench.settle(["disruption"])
    status = bench.snapshot.get(PodDisruptionBudget, "default", "web").status
    assert (status.expected_pods, status.disruptions_allowed) == (4, 0)


def test_a_policy_for_the_kind_gives_its_pods_lease_slots():
    bench = running(
        "{apiVersion: edgek.dev/v1, kind: WorkloadPolicy, metadata: {name: once},"
        " spec: {onPartition: witness, targets: {kind: ReplicationController, selector: {}}}}"
    )
    slots = {f"ReplicationController/default/web/{n}" for n in range(3)}
    assert {identity(pod) for pod in bench.pods()} == slots


@pytest.mark.parametrize("rule", OnNodeLost)
def test_only_pods_that_are_replaced_leave_a_full_disk(rule, monkeypatch):
    bench = running()
    monkeypatch.setattr(ReplicationController, "ON_NODE_LOST", rule)
    assert len(leaving(bench.node(), bench.snapshot)) == (3 if rule is OnNodeLost.REPLACE else 0)
