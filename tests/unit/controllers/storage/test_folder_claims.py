"""A claim that names a folder gets a static volume there."""

import json

import pytest

from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolumeclaim import FOLDER, FOLDER_NODE, PersistentVolumeClaim
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Create
from edgek.status.behaviours import registry
from tests.support.objects.storagekit import (
    claim,
    claim_yaml,
    pod,
    pod_yaml,
    refusal,
    submit,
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


def leave_newer_data(bench):
    spec = dict(bench.doc(pv.PersistentVolume, claim(bench).spec.volume_name, "")["spec"])
    bench.delete(PersistentVolumeClaim, "data")
    bench.settle()
    marks = {pv.NODE: "n3", pv.EPOCH: "2", pv.PROVISIONED_BY: "edgek.dev/local"}
    spec |= {"hostPath": {"path": "/data/local/newer"}, "storageClassName": "local"}
    meta = {"name": "newer", "annotations": marks}
    doc = {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": meta, "spec": spec}
    bench.commit(Create(ObjectKey("PersistentVolume", "", "newer"), doc))


@pytest.mark.parametrize("path", ["/srv/app/data", "/srv/app", "/srv/app/data/db"])
def test_a_new_claim_does_not_start_on_a_stale_folder(bench, path):
    leave_newer_data(bench)
    bench.apply(on_folder(path=path), pod_yaml())
    bench.settle()
    assert "may be stale" in refusal(pod(bench))
    assert "edgek delete pv newer" in refusal(pod(bench))
    claim = bench.snapshot.get(PersistentVolumeClaim, "default", "data")
    assert "which data counts" in registry.settled(claim, bench.snapshot, bench.now).remedy
    bench.delete(pv.PersistentVolume, "newer", "")
    bench.settle()
    assert pod(bench).spec.node_name == "n2"


def test_the_printed_patch_gives_it_the_newer_data(bench):
    leave_newer_data(bench)
    bench.apply(on_folder(), pod_yaml())
    bench.settle()
    assert """patch pv newer -p '{"spec":{"claimRef":{"uid":null}}}'""" in refusal(pod(bench))
    doc = json.loads(json.dumps(bench.doc(pv.PersistentVolume, "newer", "")))
    del doc["spec"]["claimRef"]["uid"]
    submit(bench, json.dumps(doc), apply=False)
    bench.settle()
    assert (claim(bench).spec.volume_name, pod(bench).spec.node_name) == ("newer", "n3")


def test_a_folder_on_an_unknown_node_gets_no_volume_elsewhere(bench):
    bench.apply(on_folder("far", node="gone"), pod_yaml(claims=["far"]))
    bench.settle()
    assert "node gone, which is not in the cluster" in refusal(pod(bench))
    assert len(volumes(bench)) == 1
