"""A claim that names a folder gets a static volume there."""

import pytest

from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolumeclaim import FOLDER, FOLDER_NODE, PersistentVolumeClaim
from edgek.api.meta import ObjectKey
from edgek.controllers.storage import folder_claims
from edgek.store.api import Create
from tests.support.storagekit import (
    claim,
    claim_yaml,
    manifest,
    pod,
    pod_spec,
    pod_yaml,
    refusal,
    three_nodes,
    volumes,
)


def on_folder(name="data", path="/srv/app/data", node="n2"):
    return claim_yaml(name, {"annotations": {FOLDER: path, FOLDER_NODE: node}})


@pytest.fixture
def bench():
    bench = three_nodes()
    bench.apply(on_folder())
    bench.settle()
    return bench


def test_its_pods_go_to_the_folder(bench):
    bench.apply(pod_yaml("a"), pod_yaml("b"))
    bench.settle()
    (volume,) = volumes(bench)
    assert (volume.is_folder(), volume.node(), volume.path()) == (True, "n2", "/srv/app/data")
    assert volume.spec.persistent_volume_reclaim_policy == "Retain"
    assert [pod(bench, name).spec.node_name for name in "ab"] == ["n2", "n2"]


def test_a_claim_that_is_made_again_gets_the_folder_again(bench):
    bench.delete(PersistentVolumeClaim, "data")
    bench.settle()
    assert len(volumes(bench)) == 1
    bench.apply(on_folder())
    bench.settle()
    (volume,) = volumes(bench)
    assert (claim(bench).status.phase, volume.path()) == ("Bound", "/srv/app/data")
    assert volume.claim_uid() == claim(bench).metadata.uid


@pytest.mark.parametrize("path", ["/srv/app/data", "/srv/app", "/srv/app/data/db"])
def test_a_new_claim_does_not_start_on_a_stale_folder(bench, path):
    spec = dict(bench.doc(pv.PersistentVolume, claim(bench).spec.volume_name, "")["spec"])
    bench.delete(PersistentVolumeClaim, "data")
    bench.settle()
    marks = {pv.NODE: "n3", pv.EPOCH: "2", pv.PROVISIONED_BY: "edgek.dev/local"}
    spec |= {"hostPath": {"path": "/data/local/newer"}, "storageClassName": "local"}
    meta = {"name": "newer", "annotations": marks}
    doc = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": meta, "spec": spec}
    bench.commit(Create(ObjectKey("PersistentVolume", "", "newer"), doc))
    bench.apply(on_folder(path=path), pod_yaml())
    bench.settle()
    assert "may be stale" in refusal(pod(bench))
    assert "edgek delete pv newer" in refusal(pod(bench))
    bench.delete(pv.PersistentVolume, "newer", "")
    bench.settle()
    assert pod(bench).spec.node_name == "n2"


def test_a_folder_on_an_unknown_node_gets_no_volume_elsewhere(bench):
    bench.apply(on_folder("far", node="gone"), pod_yaml(claims=["far"]))
    bench.settle()
    assert "node gone, which is not in the cluster" in refusal(pod(bench))
    assert len(volumes(bench)) == 1


@pytest.mark.parametrize(
    ("namespace", "path", "node", "is_shared"),
    [
        ("other", "/srv/app/data/tv", "n2", True),
        ("other", "/srv/app/data", "n1", False),
        ("other", "/srv", "n2", False),
        ("default", "/srv/app/data", "n2", False),
    ],
)
def test_a_folder_that_another_project_mounts_is_shared(bench, namespace, path, node, is_shared):
    spec = pod_spec(nodeName=node) | {"volumes": [{"name": "v", "hostPath": {"path": path}}]}
    bench.apply(
        manifest("Namespace", "other"),
        manifest("Pod", "p", meta={"namespace": namespace}, spec=spec),
    )
    assert bool(folder_claims.why_shared(volumes(bench)[0], bench.snapshot)) == is_shared


def test_two_projects_can_claim_one_folder_which_is_then_shared(bench):
    meta = {"namespace": "other", "annotations": {FOLDER: "/srv/app/data", FOLDER_NODE: "n2"}}
    bench.apply(manifest("Namespace", "other"), claim_yaml(meta=meta))
    bench.settle()
    reasons = {folder_claims.why_shared(each, bench.snapshot) for each in volumes(bench)}
    assert {reason.split()[7] for reason in reasons} == {"other,", "default,"}
