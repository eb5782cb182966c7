"""A claim gets a new volume together with its first pod."""

import pytest
import yaml

from edgek.api.apps import Deployment
from edgek.api.codec import structure_lenient
from edgek.api.core import Node
from edgek.api.decoding.decode import admit
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.storageclass import IS_DEFAULT
from edgek.api.pod import Pod
from edgek.api.stored.home import HOME
from edgek.cluster.ownership import shard_of
from edgek.controllers.claims.space import room_bytes
from edgek.controllers.scheduler.controller import reconcile_pod
from edgek.controllers.storage import claim as claim_controller
from edgek.status.behaviours import registry
from tests.support.benches.controllerkit import Bench
from tests.support.objects.storagekit import (
    GI,
    claim,
    claim_spec,
    claim_yaml,
    class_yaml,
    pod,
    pod_yaml,
    refusal,
    report,
    state,
    storage,
    three_nodes,
    volume_yaml,
    volumes,
    why,
    workload_yaml,
)


@pytest.fixture
def bench():
    return three_nodes()


def test_a_claim_is_provisioned_with_its_first_pod_and_deleted_with_its_volume():
    bench = Bench()
    bench.apply(claim_yaml())
    bench.settle()
    assert (claim(bench).status.phase, volumes(bench)) == ("Pending", ())
    bench.apply(pod_yaml())
    bench.settle(["scheduler"])
    (made,) = volumes(bench)
    name = f"pvc-{claim(bench).metadata.uid}-n1"
    assert made.metadata.name == claim(bench).spec.volume_name == name
    assert made.node() == pod(bench).spec.node_name == "n1"
    assert made.spec.host_path.path == f"/var/lib/edgek/volumes/{name}"
    bench.settle()
    assert claim(bench).status.phase == volumes(bench)[0].status.phase == "Bound"
    bench.delete(PersistentVolumeClaim, "data")
    bench.settle()
    assert claim(bench).status.phase == volumes(bench)[0].status.phase == "Bound"
    bench.delete(Pod, "app")
    bench.settle()
    assert (claim(bench), volumes(bench)) == (None, ())


def test_the_node_with_the_most_room_gets_the_volume():
    bench = three_nodes(n2=500)
    bench.apply(claim_yaml(), pod_yaml())
    bench.settle()
    assert pod(bench).spec.node_name == volumes(bench)[0].node() == "n2"


def test_a_burst_is_spread_by_the_room_that_each_claim_leaves():
    bench = three_nodes(n1=10, n2=10, n3=1)
    for name in "abc":
        bench.apply(claim_yaml(name, size="6Gi"))
    bench.settle()
    bench.apply(*(pod_yaml(name, [name]) for name in "abc"))
    bench.step(["scheduler"])
    assert len(volumes(bench)) == 3
    assert {v.node() for v in volumes(bench)} == {"n1", "n2"}


def test_used_bytes_and_other_file_systems_take_no_room():
    bench = Bench()
    disks = [storage(free=10 * GI), storage("ssd", 6 * GI, "b")]
    report(bench, storage=disks)
    bench.apply(class_yaml(), claim_yaml("a", size="6Gi"), pod_yaml("a", ["a"]))
    bench.settle()
    name = claim(bench, "a").spec.volume_name
    report(bench, volumes=[{"name": name, "fileSystem": "a", "usedBytes": 2 * GI}])
    node = bench.snapshot.get(Node, "", "n1")
    assert [room_bytes(node, it, bench.snapshot) for it in node.status.storage] == [6 * GI] * 2


def test_claims_may_ask_for_more_than_the_disk_has_and_the_node_warns_when_it_fills():
    bench = Bench()
    report(bench, storage=[storage(free=74 * GI)])
    for name in "abcdefghijkl":
        bench.apply(claim_yaml(name, size="100Gi"), pod_yaml(name, [name]))
    bench.settle()
    assert [p.spec.node_name for p in bench.pods()] == ["n1"] * 12
    for free, warns in ((74, False), (4, True)):
        report(bench, storage=[storage(free=free * GI)])
        verdict = registry.settled(bench.snapshot.get(Node, "", "n1"), bench.snapshot, bench.now)
        assert any("4 GiB are free" in it.text for it in verdict.warnings) == warns


def test_all_claims_of_a_pod_count_for_the_choice_of_its_node():
    bench = three_nodes(n1=10, n2=10, n3=12)
    bench.apply(claim_yaml("a", size="6Gi"), claim_yaml("b", size="6Gi"), pod_yaml(claims="ab"))
    bench.settle()
    assert [v.node() for v in volumes(bench)] == ["n3", "n3"]


def test_pods_that_share_a_local_claim_run_on_its_node(bench):
    bench.apply(claim_yaml(mode="ReadWriteMany"), workload_yaml(replicas=3))
    bench.settle()
    (made,) = volumes(bench)
    assert [p.spec.node_name for p in bench.live()] == [made.node()] * 3
    assert f"all its pods run on node {made.node()}" in why(bench, claim(bench))
    assert claim(bench).status.conditions[0].message == f"all its pods run on node {made.node()}"


def test_anti_affinity_does_not_send_a_pod_away_from_its_volume(bench):
    term = {
        "labelSelector": {"matchLabels": {"app": "web"}},
        "topologyKey": "kubernetes.io/hostname",
    }
    apart = {"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}}
    bench.apply(claim_yaml(), workload_yaml(replicas=3, affinity=apart))
    bench.settle()
    (made,) = volumes(bench)
    assert [p.spec.node_name for p in bench.live() if p.spec.node_name] == [made.node()]


def test_read_write_once_pod_admits_one_pod_at_a_time(bench):
    bench.apply(claim_yaml(mode="ReadWriteOncePod"))
    bench.settle()
    bench.apply(pod_yaml("a"), pod_yaml("b"))
    bench.settle()
    assert "pod a uses it" in refusal(pod(bench, "b"))
    assert shard_of(pod(bench, "b"), bench.snapshot.find) == "@n1"
    bench.delete(Pod, "a")
    bench.settle()
    assert pod(bench, "b").spec.node_name == volumes(bench)[0].node()


def test_a_pod_that_names_its_node_gets_the_volume_there(bench):
    bench.apply(claim_yaml(), claim_yaml("big", size="1Ti"))
    bench.apply(pod_yaml(claims=["data", "big"], nodeName="n3"))
    bench.settle()
    assert [v.node() for v in volumes(bench)] == ["n3", "n3"]


def test_the_default_class_and_its_topology_apply(bench):
    only = [{"matchLabelExpressions": [{"key": "kubernetes.io/hostname", "values": ["n3"]}]}]
    marked = {"annotations": {IS_DEFAULT: "true"}}
    bench.apply(class_yaml(meta=marked, allowedTopologies=only, reclaimPolicy="Retain"))
    report(bench, "n2", storage=[storage("ssd")])
    report(bench, "n3", storage=[storage("ssd", problem="mount the disk")])
    bench.apply(claim_yaml())
    bench.settle()
    assert state(bench, claim(bench)) == "Settled: waits for its first pod"
    bench.apply(pod_yaml())
    bench.settle()
    assert "n3: mount the disk" in refusal(pod(bench))
    report(bench, "n3", storage=[storage("ssd")])
    (made,) = volumes(bench)
    assert (made.node(), made.spec.storage_class_name) == ("n3", "ssd")
    assert made.spec.persistent_volume_reclaim_policy == "Retain"


@pytest.mark.parametrize(
    ("name", "remedy"),
    [
        ("gp2", "class gp2 does not exist"),
        ("longhorn", "provisioner driver.io"),
        ("", "no free volume"),
    ],
)
def test_a_class_that_cannot_provision_still_binds_a_static_volume(bench, name, remedy):
    bench.apply(class_yaml("longhorn", "driver.io"), claim_yaml(storageClassName=name), pod_yaml())
    bench.settle()
    assert state(bench, claim(bench)).startswith("Unsettled")
    assert remedy in state(bench, claim(bench))
    bench.apply(volume_yaml(storageClassName=name))
    bench.settle()
    assert (claim(bench).status.phase, len(volumes(bench))) == ("Bound", 1)


def test_a_shared_class_provisions_at_once_for_the_nodes_that_reach_it(bench):
    bench.apply(class_yaml("nas", parameters={"path": "/mnt/nas", "shared": "true"}))
    report(bench, "n2", storage=[storage("nas")])
    bench.apply(claim_yaml(mode="ReadWriteMany", storageClassName="nas"))
    bench.settle()
    (made,) = volumes(bench)
    assert (made.is_shared(), made.node()) == (True, "")
    for node in ("n2", "n3"):
        report(bench, node, volumes=[{"name": made.metadata.name}])
    bench.apply(workload_yaml(replicas=4))
    bench.settle()
    assert {p.spec.node_name for p in bench.live()} == {"n2", "n3"}


def test_only_the_home_node_of_the_claim_places_its_pod(bench):
    bench.apply(claim_yaml(meta={"annotations": {HOME: "n2"}}), workload_yaml())
    bench.settle()
    (waiting,) = bench.live()
    assert (waiting.spec.node_name, volumes(bench)) == (None, ())
    assert shard_of(waiting, bench.snapshot.find) == "@n2"
    bench.away("n2")
    bench.advance(60)
    assert claim(bench).metadata.annotations[HOME] == "n2"
    assert state(bench, claim(bench)).startswith("Settling: waiting for its home node n2")
    bench.everybody()
    bench.commit(*reconcile_pod(bench.snapshot, waiting.key, bench.now - 60, node_name="n2").writes)
    assert bench.live()[0].spec.node_name == volumes(bench)[0].node()


def test_claims_with_different_homes_go_to_one_node(bench):
    homes = (
        claim_yaml(name, {"annotations": {HOME: at}}) for name, at in (("a", "n2"), ("b", "n1"))
    )
    bench.apply(*homes, pod_yaml(claims="ab"))
    bench.settle()
    assert volumes(bench) == ()
    result = claim_controller.make("n2").reconcile(bench.snapshot, claim(bench, "a").key, bench.now)
    bench.commit(*result.writes)
    bench.settle()
    assert [v.node() for v in volumes(bench)] == [pod(bench).spec.node_name] * 2


EPHEMERAL = [{"name": "tmp", "ephemeral": {"volumeClaimTemplate": {"spec": claim_spec()}}}]


@pytest.mark.parametrize("how", [{}, {"add_finalizers": ("foregroundDeletion",)}])
def test_an_ephemeral_volume_lives_as_long_as_its_pod(bench, how):
    bench.apply(pod_yaml(volumes=EPHEMERAL))
    bench.settle()
    assert claim(bench, "app-tmp").status.phase == "Bound"
    bench.delete(Pod, "app", **how)
    bench.settle()
    assert (pod(bench), claim(bench, "app-tmp"), volumes(bench)) == (None, None, ())


def test_an_ephemeral_volume_never_uses_an_unrelated_claim(bench):
    bench.apply(claim_yaml("app-tmp"), pod_yaml(volumes=EPHEMERAL))
    bench.settle()
    assert "was not created for this pod" in refusal(pod(bench))


def test_a_pod_with_an_ephemeral_volume_is_replaced_when_its_node_is_lost():
    bench = three_nodes(n2=900)
    bench.apply(workload_yaml(volumes=EPHEMERAL))
    bench.run_all()
    assert len(bench.on("n2")) == 1
    bench.away("n2")
    bench.advance(5)
    assert len(bench.on("n1", "n3")) == 1


def test_a_dry_run_places_a_claim_that_is_larger_than_the_disk():
    bench = three_nodes(n1=1, n2=0, n3=0)
    docs = map(yaml.safe_load, (claim_yaml(size="3Gi"), workload_yaml()))
    objects = [
        structure_lenient(
            admit({**d, "metadata": {**d["metadata"], "namespace": "default"}}, create=True)
        )
        for d in docs
    ]
    (outcome,) = filter(None, registry.simulate_scheduling(objects, bench.snapshot, bench.now))
    assert not outcome.waiting


def test_a_dry_run_foresees_that_a_rolling_update_waits_for_its_own_claim(bench):
    bench.apply(claim_yaml(mode="ReadWriteOncePod"), workload_yaml())
    bench.run_all()
    doc = bench.doc(Deployment, "web")
    doc["spec"]["template"]["spec"]["containers"][0]["image"] = "img:2"
    outcomes = registry.simulate_scheduling([structure_lenient(doc)], bench.snapshot, bench.now)
    (outcome,) = filter(None, outcomes)
    assert "is ReadWriteOncePod" in outcome.stalls


def test_claims_that_a_workload_links_get_one_node():
    bench = three_nodes()
    bench.apply(*(claim_yaml(name) for name in "abcd"))
    bench.apply(workload_yaml("ab", "ab", nodeSelector={"not": "yet"}))
    bench.apply(workload_yaml("bc", "bc", nodeSelector={"not": "yet"}))
    for name in "acd":
        bench.apply(pod_yaml(name, [name]))
        bench.settle()
    a, c, d = (pod(bench, name).spec.node_name for name in "acd")
    assert a == c != d
