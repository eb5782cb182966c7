"""What a restore makes of a backup's objects, committed to a store of another cluster."""

import pytest

from edgek.api.codec import structure_lenient
from edgek.api.kinds import persistentvolume as pv
from edgek.api.meta import ObjectKey
from edgek.api.registry import KINDS
from edgek.api.stored.home import HOME
from edgek.client.failure import Failure
from edgek.errors import BadRequest, NotFound
from edgek.procedures.backups.archive import Backup
from edgek.procedures.backups.restore import _only_claim
from edgek.storage.backup import plan as planning
from tests.fakes.store import MemoryStore

BORN = "2026-03-01T00:00:00Z"


def doc(kind, name, namespace="shop", owner=None, meta=None, **rest):
    row = KINDS.by_name[kind]
    metadata = {
        "name": name,
        "uid": f"uid-{kind}-{name}",
        "creationTimestamp": BORN,
        **(meta or {}),
    }
    if row.namespaced:
        metadata["namespace"] = namespace
    if owner:
        of, called = owner.split("/")
        ref = {"apiVersion": "v1", "kind": of, "name": called, "uid": f"uid-{of}-{called}"}
        metadata["ownerReferences"] = [{**ref, "controller": True}]
    return {"apiVersion": row.api_version, "kind": kind, "metadata": metadata, **rest}


def claim_and_volume(name, marks, owner=None):
    ref = {"namespace": "shop", "name": name, "uid": f"uid-PersistentVolumeClaim-{name}"}
    spec = {
        "claimRef": ref, "hostPath": {"path": f"/old/pv-{name}"}, "storageClassName": "fast",
        "persistentVolumeReclaimPolicy": "Delete",
    }  # fmt: skip
    return (
        doc("PersistentVolume", f"pv-{name}", meta={"annotations": marks}, spec=spec),
        doc("PersistentVolumeClaim", name, owner=owner, spec={"volumeName": f"pv-{name}"}),
    )


UNUSED = {pv.NODE: "old", pv.PROVISIONED_BY: "edgek", pv.EPOCH: "3"}
USED = {**UNUSED, pv.CREATED: "true", pv.HOLD: "it is being moved"}
RECORD = {"record.edgek.dev/a": "{}", HOME: "old"}
DOCS = [
    doc("ReplicaSet", "web-1", owner="Deployment/web"),
    doc("Deployment", "web"),
    doc("Pod", "web-1-a", owner="ReplicaSet/web-1", spec={}),
    doc("Pod", "bare", spec={"nodeName": "old"}, status={"phase": "Running"}),
    doc("Pod", "done", spec={}, status={"phase": "Succeeded"}),
    doc("Job", "once", meta={"annotations": RECORD}),
    doc("ConfigMap", "filedrop-old-1", "kube-system"),
    doc("ConfigMap", "other", "default"),
    doc("ConfigMap", "doomed", "leaving"),
    doc("Namespace", "leaving", meta={"deletionTimestamp": BORN}),
    doc("Namespace", "shop"),
    doc("Node", "old"),
    *claim_and_volume("db", USED),
    {
        **claim_and_volume("db", USED)[0],
        "metadata": doc("PersistentVolume", "replaced")["metadata"],
    },
    *claim_and_volume("lost", USED),
    *claim_and_volume("fresh", UNUSED),
    *claim_and_volume("static", {pv.NODE: "old"}),
    *claim_and_volume("scratch", USED, owner="Pod/web-1-a"),
]


async def restore(store, namespace="", docs=DOCS, token="t"):
    plan = planning.make(
        docs, node="new", namespace=namespace, with_data={"pv-db", "pv-scratch"},
        existing=store.get, directory=lambda name, _: f"/{name}", token=token,
    )  # fmt: skip
    if plan.writes:
        await store.commit(plan.writes)
    return plan


def get(store, kind, name, namespace="shop"):
    return store.get(ObjectKey(kind, namespace if KINDS.by_name[kind].namespaced else "", name))


async def test_only_what_controllers_do_not_make_again_is_restored():
    store = MemoryStore()
    plan = await restore(store)
    assert sorted(w.key.name for w in plan.writes if "Volume" not in w.key.kind) == [
        "bare", "once", "other", "shop", "web", "web-1",
    ]  # fmt: skip
    owner = get(store, "Deployment", "web")["metadata"]
    assert (
        get(store, "ReplicaSet", "web-1")["metadata"]["ownerReferences"][0]["uid"] == owner["uid"]
    )
    assert owner["creationTimestamp"] == BORN
    assert get(store, "PersistentVolume", "pvc-t-0-new")["metadata"]["creationTimestamp"] != BORN
    assert get(store, "Job", "once")["metadata"]["annotations"] == {**RECORD, HOME: "new"}
    assert "nodeName" not in get(store, "Pod", "bare")["spec"]


async def test_a_volume_moves_here_only_with_its_data():
    store = MemoryStore()
    plan = await restore(store)
    found = {}
    for claim in store.list("PersistentVolumeClaim").docs:
        volume = structure_lenient(get(store, "PersistentVolume", claim["spec"]["volumeName"]))
        marks = volume.metadata.annotations
        assert volume.claim_uid() == claim["metadata"]["uid"]
        assert pv.HOLD not in marks
        found[claim["metadata"]["name"]] = (
            volume.node(), volume.spec.host_path.path, marks.get(pv.EPOCH), pv.CREATED in marks,
        )  # fmt: skip
    assert found == {
        "db": ("new", "/fast/pvc-t-0-new", "4", True),
        "fresh": ("new", "/fast/pv-fresh", "4", False),
        "lost": ("old", "/old/pv-lost", "3", True),
        "static": ("old", "/old/pv-static", None, True),
    }
    assert (list(plan.filled), len(plan.warnings)) == (["pv-db"], 2)
    assert len(store.list("PersistentVolume").docs) == 4


async def test_a_namespace_replaces_nothing():
    store = MemoryStore()
    await restore(store, "shop")
    assert get(store, "ConfigMap", "other", "default") is None
    again = await restore(store, "shop", token="u")
    assert (again.writes, again.filled) == ([], {})
    assert ObjectKey("PersistentVolumeClaim", "shop", "db") in again.kept


async def test_an_unknown_namespace_or_kind_is_refused():
    with pytest.raises(NotFound):
        await restore(MemoryStore(), "shpo")
    with pytest.raises(BadRequest, match="does not know that kind"):
        await restore(MemoryStore(), docs=[{**DOCS[1], "kind": "Novelty"}])


@pytest.mark.parametrize("namespace", ["", "shop"])
@pytest.mark.parametrize("owner", ["Cluster/elsewhere", "Node/old"])
async def test_an_owner_that_cannot_come_back_takes_no_data_along(namespace, owner):
    """Manifests from another cluster name owners that never existed in this one."""
    docs = [
        doc("Namespace", "shop"),
        doc("Node", "old"),
        doc("Secret", "password", owner="SealedSecret/password"),
        *claim_and_volume("db", USED, owner=owner),
    ]
    store = MemoryStore()
    plan = await restore(store, namespace, docs)
    assert list(plan.filled) == ["pv-db"]
    assert get(store, "Secret", "password")


@pytest.mark.parametrize("kind", ["BackupSchedule", "GitSource"])
async def test_what_would_act_at_once_comes_back_suspended(kind):
    saved = doc(kind, "site", spec={"secretRef": {"name": "keys"}})
    plan = await restore(store := MemoryStore(), docs=[saved])
    assert get(store, kind, "site")["spec"] == {"secretRef": {"name": "keys"}, "suspend": True}
    assert f"to resume it: edgek patch {kind.lower()}/site -p " in plan.notes[0]


async def test_one_claim_comes_back_alone_and_without_its_owner():
    found = Backup({"created": BORN}, {}, DOCS, [], [{"name": "pv-scratch"}], [])
    plan = await restore(store := MemoryStore(), "shop", _only_claim(found, "shop/scratch").objects)
    assert [w.key.name for w in plan.writes] == ["shop", "scratch", "pvc-t-0-new"]
    assert not get(store, "PersistentVolumeClaim", "scratch")["metadata"].get("ownerReferences")
    for name in ("shop/lost", "other/scratch"):
        with pytest.raises(Failure, match=f"has no data of claim {name}"):
            _only_claim(found, name)
