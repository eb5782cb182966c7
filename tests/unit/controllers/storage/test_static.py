"""Claims bind volumes that a person created."""

from itertools import permutations

import pytest
import yaml

from edgek.api.decoding.decode import admit
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.pod import Pod
from edgek.api.stored.home import HOME
from edgek.cluster.replication.foreign import Adopt
from edgek.controllers.storage import claim as claim_controller
from edgek.errors import EdgekError, Invalid
from tests.fakes.store import MemoryStore
from tests.support.benches.controllerkit import Bench
from tests.support.objects.storagekit import (
    claim,
    claim_yaml,
    class_yaml,
    on,
    pod,
    pod_yaml,
    refusal,
    report,
    state,
    submit,
    three_nodes,
    volume,
    volume_yaml,
    volumes,
    why,
    workload_yaml,
)


@pytest.fixture
def bench():
    return three_nodes()


NFS = {"nfs": {"server": "nas", "path": "/media"}, "mode": "ReadWriteMany"}


def test_the_smallest_fitting_volume_is_chosen(bench):
    for name, size in (("small", "1Gi"), ("fits", "3Gi"), ("large", "9Gi")):
        bench.apply(volume_yaml(name, size, on=["n2"]))
    bench.apply(volume_yaml("mode", "2Gi", "ReadOnlyMany", on=["n2"]))
    bench.apply(volume_yaml("class", "2Gi", on=["n2"], storageClassName="x"))
    bench.apply(claim_yaml(size="2Gi", storageClassName=""))
    bench.settle()
    assert (claim(bench).spec.volume_name, volume(bench, "fits").node()) == ("fits", "n2")
    assert str(claim(bench).status.capacity["storage"]) == "3Gi"


@pytest.mark.parametrize(
    ("of_volume", "of_claim", "static"),
    [
        ({}, {"volumeName": "disk"}, True),
        ({"meta": {"labels": {"a": "b"}}}, {"selector": {"matchLabels": {"a": "b"}}}, True),
        ({"claimRef": {"namespace": "default", "name": "data"}}, {}, True),
        ({"claimRef": {"namespace": "default", "name": "other"}}, {}, False),
        ({}, {}, False),
    ],
)
def test_a_claim_without_a_class_binds_only_a_volume_meant_for_it(
    bench, of_volume, of_claim, static
):
    bench.apply(volume_yaml(**of_volume), claim_yaml(**of_claim), pod_yaml())
    bench.settle()
    assert claim(bench).status.phase == "Bound"
    assert (claim(bench).spec.volume_name == "disk") == static


def test_a_host_path_stays_on_the_node_of_its_first_pod(bench):
    bench.apply(volume_yaml(), claim_yaml(volumeName="disk"))
    bench.settle()
    assert state(bench, claim(bench)) == "Settled: waits for its first pod"
    bench.apply(pod_yaml(**on("n3")))
    bench.settle()
    bench.delete(Pod, "app")
    bench.apply(pod_yaml(**on("n2")))
    bench.settle()
    assert "volume disk, which is on n3" in refusal(pod(bench))


def test_local_volumes_are_taken_one_each_in_a_burst(bench):
    bench.apply(
        class_yaml("own", "kubernetes.io/no-provisioner", volumeBindingMode="WaitForFirstConsumer")
    )
    for node in ("n2", "n3"):
        bench.apply(volume_yaml(node, on=[node], local={"path": "/d"}, storageClassName="own"))
    bench.apply(*(claim_yaml(name, storageClassName="own") for name in "abc"))
    bench.settle()
    assert {v.status.phase for v in volumes(bench)} == {"Available"}
    bench.apply(*(pod_yaml(name, [name]) for name in "abc"))
    bench.settle()
    assert {pod(bench, n).spec.node_name for n in "ab"} == {"n2", "n3"}
    assert all(claim(bench, n).spec.volume_name == pod(bench, n).spec.node_name for n in "ab")
    assert "no free volume" in refusal(pod(bench, "c"))


def test_of_two_claims_that_chose_one_volume_the_loser_chooses_again(bench):
    bench.apply(volume_yaml(**NFS), volume_yaml("spare", "2Gi", **NFS))
    bench.settle()
    marks = {"annotations": {HOME: "n1"}}
    bench.apply(*(claim_yaml(n, marks, mode="ReadWriteMany", storageClassName="") for n in "ab"))
    decide = claim_controller.make("n1").reconcile
    results = [decide(bench.snapshot, claim(bench, n).key, bench.now) for n in "ab"]
    bench.commit(*results[0].writes, *results[1].writes)
    assert [claim(bench, n).spec.volume_name for n in "ab"] == ["disk", "disk"]
    bench.settle()
    assert [claim(bench, n).spec.volume_name for n in "ab"] == ["disk", "spare"]
    assert [claim(bench, n).status.phase for n in "ab"] == ["Bound", "Bound"]


def test_only_the_home_node_of_a_volume_gives_it_away(bench):
    bench.apply(volume_yaml(meta={"annotations": {HOME: "n2"}}, **NFS))
    bench.apply(claim_yaml(mode="ReadWriteMany", volumeName="disk"))
    bench.away("n2")
    bench.advance(60)
    assert volume(bench).spec.claim_ref is None
    assert "waiting for its home node n2" in state(bench, claim(bench))


def test_an_idle_volume_is_taken_over_from_a_home_node_that_is_away(bench):
    bench.apply(volume_yaml(meta={"annotations": {HOME: "n2"}}))
    bench.away("n2")
    bench.settle()
    assert (volume(bench).metadata.annotations[HOME], volume(bench).status.phase) == (
        "n1",
        "Available",
    )


def test_pods_of_an_nfs_volume_go_only_to_nodes_that_have_it_mounted(bench):
    bench.apply(volume_yaml(**NFS), claim_yaml(mode="ReadWriteMany", volumeName="disk"))
    for node in ("n1", "n2", "n3"):
        report(bench, node, volumes=[{"name": "disk", "problem": "add it to fstab"}])
    bench.apply(workload_yaml(replicas=2))
    bench.settle()
    assert (
        state(bench, claim(bench)) == "Unsettled: node n1 cannot use volume disk: add it to fstab"
    )
    assert "add it to fstab" in refusal(bench.live()[0])
    report(bench, "n3", volumes=[{"name": "disk"}])
    assert len(bench.on("n3")) == 2
    assert state(bench, claim(bench)).startswith("Settled")


def test_read_write_once_keeps_the_pods_of_a_shared_volume_on_one_node(bench):
    bench.apply(volume_yaml(nfs=NFS["nfs"]), claim_yaml(volumeName="disk"))
    for node in ("n1", "n2", "n3"):
        report(bench, node, volumes=[{"name": "disk"}])
    bench.apply(workload_yaml(replicas=3))
    bench.settle()
    (node,) = {p.spec.node_name for p in bench.live()}
    assert node


def test_a_pod_that_waits_for_an_unreachable_user_of_its_volume_names_the_remedy(bench):
    bench.apply(volume_yaml(nfs=NFS["nfs"]), claim_yaml(volumeName="disk"))
    for node in ("n1", "n2", "n3"):
        report(bench, node, volumes=[{"name": "disk"}])
    bench.apply(pod_yaml("old", nodeName="n2"))
    bench.settle()
    bench.away("n2")
    bench.apply(pod_yaml())
    bench.settle()
    assert "`edgek delete pod old -n default --force`" in refusal(pod(bench))


def test_a_free_volume_without_a_class_says_how_to_bind_it(bench):
    bench.apply(volume_yaml(), claim_yaml(), pod_yaml())
    bench.settle()
    assert claim(bench).spec.volume_name.startswith("pvc-")
    assert "`volumeName: disk`" in why(bench, volume(bench))


@pytest.mark.parametrize("policy", ["Retain", "Delete"])
@pytest.mark.parametrize(
    "remove", [lambda s: s.pop("claimRef"), lambda s: s["claimRef"].pop("uid")]
)
def test_a_released_volume_is_kept_and_reused_only_on_request(bench, policy, remove):
    disk = volume_yaml(on=["n2"], persistentVolumeReclaimPolicy=policy)
    bench.apply(disk, claim_yaml(volumeName="disk"))
    bench.settle()
    bench.delete(PersistentVolumeClaim, "data")
    bench.settle()
    submit(bench, disk)
    bench.apply(claim_yaml(volumeName="disk"))
    bench.settle()
    assert volume(bench).status.phase == "Released"
    assert "belonged to an earlier claim" in state(bench, claim(bench))
    doc = bench.doc(PersistentVolume, "disk", "")
    remove(doc["spec"])
    submit(bench, doc, apply=False)
    bench.settle()
    assert volume(bench).claim_uid() == claim(bench).metadata.uid


def test_applying_or_replacing_with_the_manifest_keeps_the_binding(bench):
    disk = volume_yaml(claimRef={"namespace": "default", "name": "data"})
    for text in (disk, claim_yaml(), pod_yaml()):
        submit(bench, text)
    bench.settle()

    def both():
        return [
            (o.spec, o.metadata.annotations.keys() - {HOME}, o.metadata.finalizers)
            for o in (claim(bench), volume(bench))
        ]

    before = both()
    assert claim(bench).status.phase == "Bound"
    for apply in (True, False):
        for text in (disk, volume_yaml(), claim_yaml()):
            submit(bench, text, apply=apply)
            assert both() == before
    with pytest.raises(EdgekError, match="is bound to"):
        submit(bench, volume_yaml(claimRef={"namespace": "default", "name": "other"}))
    with pytest.raises(Invalid, match="hostPath: cannot be changed"):
        submit(bench, volume_yaml(hostPath={"path": "/elsewhere"}))
    with pytest.raises(Invalid, match="volumeName: cannot be changed"):
        submit(bench, claim_yaml(volumeName="other"))


@pytest.mark.parametrize(
    ("text", "error"),
    [
        (volume_yaml(persistentVolumeReclaimPolicy="Recycle"), "never wipes"),
        (volume_yaml(local={"path": "/d"}), "spec.nodeAffinity.required"),
        (volume_yaml(hostPath={"path": "/a/../b"}), "spec.hostPath.path"),
        (volume_yaml(hostPath={"path": "/a", "type": "Socket"}), "a volume is a directory"),
        (volume_yaml(hostPath={"path": "/a"}, **NFS), "spec: "),
        (volume_yaml(nfs={"server": "", "path": "/a"}), "spec.nfs.server"),
        (volume_yaml(claimRef={"name": "a"}), "spec.claimRef.namespace"),
        (class_yaml(provisioner=""), "provisioner is required"),
        (class_yaml(parameters={"pth": "/a"}), "parameters.pth"),
        (class_yaml(parameters={"path": "a"}), "parameters.path"),
        (class_yaml(parameters={"shared": "true"}), "parameters.path"),
    ],
)
def test_bad_input_is_refused_with_its_place(text, error):
    with pytest.raises(Invalid, match=error):
        admit(yaml.safe_load(text), create=True)


def test_the_same_file_on_five_hosts_makes_no_conflict(bench):
    """Four more hosts create the objects before they hear of the binding, and apply them again."""
    texts = (volume_yaml(claimRef={"namespace": "default", "name": "data"}), claim_yaml())
    hosts = [bench, *(Bench() for _ in range(4))]
    for n, host in enumerate(hosts[1:]):
        host.store = MemoryStore(clock=lambda: bench.now + 1, node_key=f"other{n}")
        host.boot()
    for _ in range(2):
        for host in hosts:
            for text in texts:
                submit(host, text)
        bench.apply(pod_yaml())
        for _ in range(2):
            bench.settle()
            for host, other in permutations(hosts, 2):
                source, origin = other.store.replica, other.store.replica.origin
                after = host.store.replica.position(origin).seq
                rows = source.entries(origin, after, count_max=1000, bytes_max=1 << 30)
                host.commit(Adopt(origin, tuple(rows)))
    for host in hosts:
        assert list(host.store.replica.all_conflicts()) == []
        assert volume(host).claim_uid() == claim(host).metadata.uid
        assert (claim(host).spec.volume_name, volume(host).node()) == (
            "disk",
            pod(bench).spec.node_name,
        )
