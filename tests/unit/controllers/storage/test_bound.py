"""A bound claim through deletion, expansion, lost nodes and partitions."""

import pytest

from edgek.agent.peers import imports
from edgek.api.apps import Deployment
from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PROTECTION, SELECTED_NODE, PersistentVolumeClaim
from edgek.api.meta import ObjectKey
from edgek.api.registry import KINDS
from edgek.api.stored.home import HOME
from edgek.cluster.security.pending import AGREED_FILE, IMPORT_FILE
from edgek.cluster.store.api import Create, Delete
from edgek.controllers.nodes.disk_pressure import leaving
from edgek.controllers.partition.failover import may_fail_over
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.errors import EdgekError
from edgek.procedures.replace.handover import name_for
from edgek.status.behaviours import registry
from edgek.status.printers.describe import describe
from tests.support.benches.controllerkit import Bench
from tests.support.objects.storagekit import (
    GI,
    claim,
    claim_yaml,
    class_yaml,
    manifest,
    on,
    pod,
    pod_yaml,
    refusal,
    report,
    state,
    submit,
    three_nodes,
    volumes,
    why,
    workload_yaml,
)


@pytest.fixture
def bench():
    """A Deployment whose pod runs on n2, with the volume of its claim."""
    made = three_nodes(n2=500)
    made.apply(claim_yaml(), workload_yaml())
    made.run_all()
    assert volumes(made)[0].node() == "n2"
    return made


def test_a_claim_is_protected_before_its_first_reconcile(bench):
    submit(bench, claim_yaml("new"))
    assert claim(bench, "new").metadata.finalizers == (PROTECTION,)


def test_a_claim_in_use_stays_and_names_its_pods(bench):
    (running,) = bench.live()
    bench.delete(PersistentVolumeClaim, "data")
    bench.delete(PersistentVolume, volumes(bench)[0].metadata.name, "")
    bench.apply(pod_yaml())
    submit(bench, claim_yaml())
    bench.settle()
    assert running.metadata.name in state(bench, claim(bench))
    assert running.metadata.name in why(bench, claim(bench))
    assert "grace period" not in why(bench, claim(bench))
    assert "until its claim default/data is deleted" in state(bench, volumes(bench)[0])
    assert "is being deleted" in refusal(pod(bench))
    bench.delete(Deployment, "web")
    bench.run_all()
    assert (claim(bench), volumes(bench)) == (None, ())


def test_a_volume_whose_claim_is_merely_unknown_is_kept(bench):
    copy_of(bench, "n3", name="unseen", uid="not-replicated-yet")
    bench.advance(60)
    assert len(volumes(bench)) == 2


def test_expansion_needs_no_room_and_goes_only_upward(bench):
    submit(bench, claim_yaml(size="600Gi"))
    bench.settle()
    assert str(claim(bench).status.capacity["storage"]) == "600Gi"
    assert claim(bench).status.conditions == ()
    with pytest.raises(EdgekError, match="cannot shrink"):
        submit(bench, claim_yaml(size="4Gi"))
    bench.apply(class_yaml("local"))
    with pytest.raises(EdgekError, match="cannot be expanded"):
        submit(bench, claim_yaml(size="700Gi"))


def test_a_claim_of_any_size_may_hold_more_than_it_asks_for(bench):
    submit(bench, claim_yaml(meta={"annotations": {"edgek.dev/any-size": "true"}}))
    report(bench, "n2", volumes=[{"name": claim(bench).spec.volume_name, "usedBytes": 9 * GI}])
    assert state(bench, claim(bench)).startswith("Settled")


def test_a_claim_shows_what_its_node_reports(bench):
    seen = {
        "name": claim(bench).spec.volume_name,
        "path": "/ssd/x",
        "locks": True,
        "sizeEnforced": False,
    }
    report(bench, "n2", volumes=[{**seen, "usedBytes": 3 * GI // 2}])
    assert "Unsettled: its volume holds 1.5 GiB, more than 1Gi" in state(bench, claim(bench))
    for obj in (claim(bench), volumes(bench)[0]):
        kind = KINDS.of(type(obj))
        of_kind = registry.behaviour_of(kind).describe
        page = describe(kind, of_kind, bench.store.get(obj.key), bench.store, bench.now)
        features = "locks: yes, hard links: unknown, reflinks: unknown, size enforced: no"
        for fact in ("n2", "/ssd/x", "1.5 GiB (of 1Gi)", features):
            assert fact in page
            assert fact in why(bench, obj)
    told = volumes(bench)[0].status.features
    assert (told["locks"], told["sizeEnforced"], told["hardLinks"]) == ("True", "False", "Unknown")
    report(bench, "n2", volumes=[{**seen, "problem": "the disk is missing"}])
    assert "the disk is missing" in state(bench, claim(bench))


def test_a_pod_waits_for_the_node_of_its_volume(bench):
    (running,) = bench.live()
    bench.away("n2")
    bench.advance(3600)
    assert bench.live() == [running]
    assert "because its volume is there" in state(bench, running)
    bench.scale("web", 2)
    bench.settle()
    (second,) = (p for p in bench.live() if p != running)
    assert "on node n2, which is unreachable" in refusal(second)
    bench.scale("web", 0)
    bench.settle()
    assert bench.live() == []


def test_a_claim_is_unsettled_since_its_node_left(bench):
    bench.advance(3600)
    bench.away("n2")
    bench.advance(60)
    assert registry.settled(claim(bench), bench.snapshot, bench.now).since_s == pytest.approx(60)


def test_a_fenced_pod_moves_only_without_a_local_volume(bench):
    spec = {"targets": {"selector": {}}, "onPartition": "witness"}
    bench.apply(manifest("WorkloadPolicy", "fence", "edgek.dev/v1", spec=spec))
    bench.apply(pod_yaml(), pod_yaml("free", (), **on("n2")))
    bench.run_all()
    bench.away("n2")
    assert [may_fail_over(pod(bench, n), bench.snapshot) for n in ("app", "free")] == [False, True]


def test_evictions_do_not_churn_a_pod_that_cannot_leave(bench):
    assert leaving(bench.node("n2"), bench.snapshot) == []
    toleration = {"key": "k", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 5}
    bench.apply(pod_yaml(tolerations=[toleration]))
    bench.run_all()
    taints = [{"key": "k", "effect": "NoExecute"}]
    bench.edit(Node, "n2", lambda doc: doc.update(spec={"taints": taints}), "")
    bench.advance(60)
    bench.run_all()
    assert bench.on("n1", "n2", "n3") == [pod(bench)]


def test_the_claim_of_a_removed_node_is_lost(bench):
    bench.delete(Member, "n2", "")
    bench.delete(Node, "n2", "")
    bench.advance(60)
    assert claim(bench).status.phase == "Lost"
    assert "join that host again" in state(bench, claim(bench))
    assert [v.node() for v in volumes(bench)] == ["n2"]
    assert "was removed" in refusal(bench.live()[0])


def test_an_unfinished_replacement_is_the_one_remedy_for_the_removed_node_s_claim(bench):
    bench.delete(Member, "n2", "")
    bench.delete(Node, "n2", "")
    bench.apply(manifest("ConfigMap", name_for("n2"), meta={"namespace": "kube-system"}))
    bench.advance(60)
    verdict = registry.settled(claim(bench), bench.snapshot, bench.now)
    assert "`edgek node add USER@HOST --replace n2`" in verdict.remedy
    assert "recover" not in verdict.reason + verdict.remedy


def test_a_claim_whose_volume_was_forced_away_gets_no_empty_one(bench):
    name = claim(bench).spec.volume_name
    bench.delete(PersistentVolume, name, "")
    bench.edit(PersistentVolume, name, lambda doc: doc["metadata"].pop("finalizers"), "")
    bench.apply(pod_yaml())
    bench.settle()
    assert (claim(bench).status.phase, volumes(bench)) == ("Lost", ())
    assert "does not exist" in refusal(pod(bench))


@pytest.mark.parametrize(("unwanted", "kept"), [("n2", "n3"), ("n3", "n2")])
def test_a_claim_with_two_volumes_waits_until_one_is_deleted(bench, unwanted, kept):
    copy_of(bench, "n3")
    bench.apply(pod_yaml())
    bench.advance(60)
    assert state(bench, claim(bench)).startswith("Unsettled: both sides of a partition")
    assert "edgek volume recover default/data" in refusal(pod(bench))
    names = {v.node(): v.metadata.name for v in volumes(bench)}
    bench.delete(PersistentVolume, names[unwanted], "")
    bench.run_all()
    assert (
        [v.metadata.name for v in volumes(bench)]
        == [claim(bench).spec.volume_name]
        == [names[kept]]
    )
    assert claim(bench).metadata.annotations[SELECTED_NODE] == kept
    assert [p.spec.node_name for p in bench.live()] == [kept, kept]


def copy_of(bench, node, **claim_ref):
    """Add the volume that the other side of a partition made."""
    doc = bench.doc(PersistentVolume, claim(bench).spec.volume_name, "")
    doc["metadata"]["name"] = name = f"pvc-other-{node}"
    doc["metadata"]["annotations"][pv.NODE] = node
    doc["spec"]["claimRef"].update(claim_ref)
    bench.commit(Create(ObjectKey(PersistentVolume.KIND, "", name), doc))


async def test_claims_keep_their_volumes_when_their_host_joins_a_cluster(tmp_path):
    alone, joined = Bench(), three_nodes()
    alone.apply(claim_yaml("a"))
    alone.delete(PersistentVolumeClaim, "a")  # The uid then differs between the two stores.
    alone.apply(*(claim_yaml(name) for name in "ab"), pod_yaml(claims="ab"))
    alone.settle()
    imports.save(tmp_path, imports.user_objects(alone.store), ("n1", "n3"))
    (tmp_path / AGREED_FILE).rename(tmp_path / IMPORT_FILE)
    await imports.apply_saved(tmp_path, joined.store, joined.config)
    joined.pump()
    joined.settle()
    for name in "ab":
        assert claim(joined, name).spec.volume_name == claim(alone, name).spec.volume_name
        assert claim(joined, name).status.phase == "Bound"
    assert {v.claim_uid() for v in volumes(joined)} == {claim(joined, n).metadata.uid for n in "ab"}
    assert [v.node() for v in volumes(joined)] == ["n3", "n3"]


def test_a_volume_that_became_retain_waits_for_its_node_until_that_is_removed():
    cluster = three_nodes()
    cluster.apply(claim_yaml(), pod_yaml(**on("n3")))
    cluster.settle()
    (made,) = volumes(cluster)
    doc = cluster.store.get(made.key)
    retained = {**doc, "spec": {**doc["spec"], "persistentVolumeReclaimPolicy": "Retain"}}
    submit(cluster, retained, apply=False)
    cluster.commit(Delete(pod(cluster).key), Delete(claim(cluster).key), Delete(made.key))
    cluster.settle()
    assert "until node n3 has recorded the reclaim policy" in why(cluster, *volumes(cluster))
    cluster.commit(Delete(ObjectKey("Member", "", "n3")))
    cluster.settle()
    assert not volumes(cluster)


def test_only_its_home_node_deletes_the_volume_of_a_deleted_claim():
    """That node may have a claim of the same name, which outlives the deletion."""
    cluster = three_nodes()
    cluster.apply(claim_yaml(), pod_yaml(**on("n3")))
    cluster.settle()
    (made,) = volumes(cluster)
    home = made.metadata.annotations[HOME]
    cluster.commit(*edit(made, with_annotations(made, {HOME: "n3"})))
    cluster.commit(Delete(pod(cluster).key), Delete(claim(cluster).key))
    cluster.settle()
    (kept,) = volumes(cluster)
    assert (kept.status.phase, kept.metadata.deletion_timestamp) == ("Released", None)
    cluster.commit(*edit(kept, with_annotations(kept, {HOME: home})))
    cluster.settle()
    assert not volumes(cluster)


def test_join_import_takes_a_claim_that_a_statefulset_owns():
    alone = Bench()
    owners = {"kept": ("apps/v1", "StatefulSet"), "ephemeral": ("v1", "Pod")}
    for name, (version, kind) in owners.items():
        owner = {"apiVersion": version, "kind": kind, "name": "db", "uid": "1"}
        alone.apply(claim_yaml(name, {"ownerReferences": [owner]}))
    assert [d["metadata"]["name"] for d in imports.user_objects(alone.store)] == ["kept"]
