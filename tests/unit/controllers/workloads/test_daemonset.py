"""DaemonSets on three nodes, with the real scheduler and store."""

import attrs
import pytest
import yaml

from edgek.api.codec import structure, unstructure
from edgek.api.core import Node
from edgek.api.decoding.decode import admit
from edgek.api.kinds.controllerrevision import REVISION_HASH, ControllerRevision
from edgek.api.kinds.daemonset import DaemonSet
from edgek.api.patch.merge import strategic_merge
from edgek.api.pod import Pod
from edgek.cluster.cache.node_liveness import Away, Back
from edgek.cluster.store.api import Create, PutStatus, Replace
from edgek.controllers.workloads import daemonset, history
from edgek.errors import Invalid
from edgek.status.behaviours.registry import explain, simulate_scheduling
from tests.support.objects.memberkit import member, node
from tests.unit.controllers.workloads.rolling import SURGE, Cluster, manifest

ALL_NEW = {"n1": ["2"], "n2": ["2"], "n3": ["2"]}


def test_every_node_gets_one_pod_including_one_that_joins():
    cluster = Cluster()
    assert cluster.state() == "Settled: available on 3 of 3 nodes"
    cluster.commit(member("witness"), member("n4"), node("n4"))
    assert cluster.state().startswith("Settling: available on 3 of 4 nodes")
    cluster.run_all()
    assert sorted(p.spec.node_name for p in cluster.pods()) == ["n1", "n2", "n3", "n4"]
    assert unstructure(cluster.ds)["status"] == {
        "observedGeneration": 1, "desiredNumberScheduled": 4, "currentNumberScheduled": 4,
        "updatedNumberScheduled": 4, "numberMisscheduled": 0, "numberReady": 4,
        "numberAvailable": 4,
    }  # fmt: skip
    cluster.log.clear()
    cluster.boot()
    cluster.advance(3600)
    assert [line for line in cluster.log if line.startswith("daemonset")] == []


def test_pods_follow_the_node_selector():
    cluster = Cluster(pod="nodeSelector: {radio: 'yes'}")
    assert cluster.state() == "Settled: no node can run it"
    assert "nodes n1, n2, n3: each does not match" in explain(cluster.ds, cluster.snapshot, 0)[-1]
    cluster.change_node("n2", {"radio": "yes"})
    assert cluster.versions() == {"n2": ["1"]}
    cluster.change_node("n2", {"radio": "no"})
    assert cluster.versions() == {}
    assert cluster.state().endswith("removing its pod from node n2")


def test_a_noschedule_taint_keeps_a_pod_and_a_noexecute_taint_removes_it():
    cluster = Cluster()
    cluster.change_node("n2", taints=[{"key": "a", "effect": "NoSchedule"}])
    cluster.change_node("n3", taints=[{"key": "a", "effect": "NoExecute"}])
    cluster.run_all()
    assert cluster.versions() == {"n1": ["1"], "n2": ["1"]}
    assert (cluster.ds.desired(), cluster.ds.status.number_misscheduled) == (1, 1)
    cluster.apply(manifest(2, pod="tolerations: [{key: a, operator: Exists}]"))
    cluster.run_all()
    assert cluster.versions() == ALL_NEW


def test_cordoned_nodes_and_nodes_under_pressure_get_pods_but_unready_ones_do_not():
    cluster = Cluster(pod="nodeSelector: {a: b}")
    cluster.change_node("n1", unschedulable=True)
    for name, ready in ("n2", "True"), ("n3", "False"):
        conditions = [
            {"type": "Ready", "status": ready},
            {"type": "DiskPressure", "status": "True"},
        ]
        status = {**cluster.doc(Node, name, "")["status"], "conditions": conditions}
        cluster.commit(PutStatus(cluster.node(name).key, status))
    cluster.apply(manifest())
    cluster.run_all()
    assert sorted(p.spec.node_name for p in cluster.pods()) == ["n1", "n2"]


def test_a_rolling_update_stops_the_old_pod_first_and_waits_for_min_ready_seconds():
    cluster = Cluster(spec="minReadySeconds: 10")
    cluster.advance(10)
    cluster.apply(manifest(2, spec="minReadySeconds: 10"))
    assert cluster.versions() == {"n2": ["1"], "n3": ["1"]}
    cluster.run_all()
    cluster.advance(9)
    assert cluster.versions() == {"n1": ["2"], "n2": ["1"], "n3": ["1"]}
    cluster.advance(1)
    assert cluster.versions() == {"n1": ["2"], "n3": ["1"]}


def test_a_percentage_rounds_up():
    cluster = Cluster()
    cluster.apply(manifest(2, "updateStrategy: {rollingUpdate: {maxUnavailable: 34%}}"))
    assert cluster.versions() == {"n3": ["1"]}


@pytest.mark.parametrize("spec", ["", SURGE])
def test_a_broken_template_reaches_one_node_and_a_corrected_one_all(spec):
    cluster = Cluster(spec=spec)
    cluster.apply(manifest("bad", spec))
    for _ in range(3):
        cluster.advance(60)
        cluster.finish_deletions()
    assert [name for name, tags in cluster.versions().items() if "bad" in tags] == ["n1"]
    cluster.apply(manifest(2, spec))
    cluster.run_all()
    assert cluster.versions() == ALL_NEW


def test_a_surge_starts_the_new_pod_first():
    cluster = Cluster(spec=SURGE)
    cluster.apply(manifest(2, SURGE))
    assert cluster.versions() == {"n1": ["1", "2"], "n2": ["1"], "n3": ["1"]}
    assert cluster.ds.status.number_available == 3
    cluster.run_pod(cluster.on("n1", "2"))
    assert cluster.versions() == {"n1": ["2"], "n2": ["1", "2"], "n3": ["1"]}


def test_on_delete_replaces_only_deleted_pods():
    cluster = Cluster()
    cluster.apply(manifest(2, "updateStrategy: {type: OnDelete}"))
    cluster.delete(Pod, cluster.on("n2").metadata.name)
    cluster.run_all()
    assert cluster.versions() == {"n1": ["1"], "n2": ["2"], "n3": ["1"]}
    assert cluster.state().endswith("2 old pods left to delete (OnDelete)")


@pytest.mark.parametrize("spec", ["", SURGE])
def test_a_pod_that_keeps_failing_backs_off_until_the_template_changes(spec):
    cluster = Cluster(spec=spec)
    cluster.apply(manifest("bad", spec))
    cluster.settle()
    cluster.finish_deletions()
    for wait_s in (0, 20, 40):
        cluster.settle()
        failed = cluster.on("n1", "bad")
        cluster.fail_pod(failed)
        if wait_s:
            cluster.advance(wait_s - 1)
            assert cluster.on("n1", "bad").key == failed.key
            assert cluster.state().startswith("Unsettled")
        cluster.advance(1)
        assert cluster.on("n1", "bad").key != failed.key
        assert cluster.versions()["n2"] == ["1"]
    cluster.fail_pod(cluster.on("n1", "bad"))
    cluster.apply(manifest(2, spec))
    cluster.run_all()
    assert cluster.versions() == ALL_NEW


@pytest.mark.parametrize("pod", ["", "tolerations: [{operator: Exists}]"])
def test_an_unreachable_node_is_left_alone_and_updated_after_it_returns(pod):
    cluster = Cluster(pod=pod)
    before = cluster.on("n2")
    cluster.presence(away={"n2": Away(cluster.now)})
    cluster.apply(manifest(2, "revisionHistoryLimit: 0", pod))
    cluster.run_all()
    cluster.advance(3600)
    assert cluster.versions() == {"n1": ["2"], "n2": ["1"], "n3": ["2"]}
    assert cluster.state() == "Settled: available on 2 of 2 nodes, not counting unreachable node n2"
    assert cluster.revisions() == {1: "1", 2: "2"}
    cluster.presence(back={"n2": Back(cluster.now, 3600)})
    cluster.run_all()
    assert cluster.on("n2") == before
    cluster.presence()
    cluster.run_all()
    assert cluster.versions() == ALL_NEW
    assert cluster.revisions() == {2: "2"}


def test_a_node_that_is_cut_off_replaces_its_own_pod():
    cluster = Cluster()
    gone = Away(cluster.now)
    cluster.presence(away={"n2": gone, "n3": gone}, cut_off=gone)
    cluster.delete(Pod, cluster.on("n1").metadata.name)
    cluster.run_all()
    assert cluster.on("n1").status.phase == "Running"


def test_a_restarting_agent_keeps_its_pod_and_is_still_counted():
    cluster = Cluster()
    cluster.presence(restarting=frozenset({"n2"}))
    cluster.apply(manifest(2))
    cluster.run_all()
    assert (cluster.versions()["n2"], cluster.ds.desired()) == (["1"], 3)
    cluster.presence()
    cluster.run_all()
    assert cluster.versions() == ALL_NEW


def test_two_owners_delete_the_same_one_of_their_two_pods():
    cluster = Cluster()
    cluster.delete(Pod, cluster.on("n2").metadata.name)

    def writes(me):
        result = daemonset.reconcile_set(cluster.ds, cluster.snapshot, cluster.now, me)
        return [write for write in result.writes if write.key.kind == "Pod"]

    cluster.commit(*writes("n1"), *writes("n3"))
    assert len(cluster.pods()) == 4
    assert len(writes("n1")) == 1
    assert writes("n1") == writes("n3")
    cluster.advance(10)
    cluster.run_all()
    assert cluster.versions() == {"n1": ["1"], "n2": ["1"], "n3": ["1"]}


def test_after_a_partition_the_running_pod_stays_and_the_pending_one_goes():
    cluster = Cluster()
    running = cluster.on("n2")
    cluster.presence(back={"n2": Back(cluster.now, 60)})
    twin = attrs.evolve(
        Pod(),
        metadata=attrs.evolve(running.metadata, name="a-twin", uid=None, resource_version=None),
        spec=attrs.evolve(running.spec, node_name=None),
    )
    cluster.commit(Create(twin.key, unstructure(twin)))
    cluster.settle(["daemonset"])
    assert cluster.on("n2") == running


def test_a_pending_pod_goes_with_its_node():
    cluster = Cluster()
    cluster.commit(node("n4"))
    cluster.settle(["daemonset"])
    cluster.delete(Node, "n4", "")
    assert "n4" not in cluster.versions()


def test_a_template_that_admission_refuses_removes_no_pod():
    cluster = Cluster()
    level = {"pod-security.kubernetes.io/enforce": "restricted"}
    cluster.apply(
        yaml.dump({"apiVersion": "v1", "kind": "Namespace",
                   "metadata": {"name": "default", "labels": level}}),
        manifest(2),
    )  # fmt: skip
    assert cluster.versions() == {"n1": ["1"], "n2": ["1"], "n3": ["1"]}
    assert cluster.state().startswith("Unsettled: FailedCreate")


def test_a_new_daemonset_adopts_orphans_without_restarting_them():
    cluster = Cluster()
    names = [pod.metadata.name for pod in cluster.pods()]
    cluster.delete(DaemonSet, "agent", add_finalizers=("orphan",))
    cluster.settle()
    cluster.apply(manifest())
    cluster.run_all()
    assert [pod.metadata.name for pod in cluster.pods()] == names
    assert cluster.revisions() == {1: "1"}
    cluster.delete(DaemonSet, "agent")
    cluster.run_all()
    assert (cluster.pods(), cluster.revisions()) == ((), {})


def test_a_revision_is_a_patch_that_restores_its_template_and_keeps_its_cause():
    cluster = Cluster(meta="annotations: {kubernetes.io/change-cause: first}")
    (first,) = cluster.snapshot.list(ControllerRevision)
    assert cluster.on("n1").metadata.labels[REVISION_HASH] == history.hash_of(first)
    cluster.apply(
        manifest(2, pod="hostname: x", meta="annotations: {kubernetes.io/change-cause: b}")
    )
    cluster.run_all()
    doc = strategic_merge(cluster.doc(DaemonSet, "agent"), unstructure(first)["data"], "DaemonSet")
    cluster.commit(Replace(cluster.ds.key, doc))
    cluster.run_all()
    assert cluster.revisions() == {2: "2", 3: "1"}
    assert cluster.snapshot.find(first.key).metadata.annotations == {history.CHANGE_CAUSE: "first"}


def test_the_oldest_revisions_are_pruned():
    cluster = Cluster()
    for version in (2, 3, 4):
        cluster.apply(manifest(version, "revisionHistoryLimit: 1"))
        cluster.run_all()
    assert cluster.revisions() == {3: "3", 4: "4"}


@pytest.mark.parametrize(
    ("text", "stay", "go", "placed"),
    [
        (manifest(), 3, 0, []),
        (manifest(2), 0, 3, ["n1", "n2", "n3"]),
        (manifest(2, "updateStrategy: {type: OnDelete}"), 3, 0, []),
        (manifest(pod="nodeSelector: {a: b}"), 0, 3, []),
    ],
)
def test_a_plan_places_one_pod_on_each_node(text, stay, go, placed):
    cluster = Cluster()
    ds = attrs.evolve(cluster.ds, spec=structure(admit(yaml.safe_load(text), create=True)).spec)
    (plan,) = filter(None, simulate_scheduling([ds], cluster.snapshot, cluster.now))
    assert (plan.stay, plan.go, sorted(plan.placed.elements())) == (stay, go, placed)


@pytest.mark.parametrize(
    ("rolling", "message"),
    [
        ("maxSurge: 1", "needs maxUnavailable to be 0"),
        ("maxUnavailable: 0%", "cannot be 0"),
        ("maxUnavailable: 101%", "at most 100%"),
        ("maxUnavailable: half", "a percentage"),
        ("maxUnavailable: -1", "maxUnavailable"),
    ],
)
def test_bad_limits_are_refused(rolling, message):
    text = manifest(spec=f"updateStrategy: {{rollingUpdate: {{{rolling}}}}}")
    with pytest.raises(Invalid, match=message):
        admit(yaml.safe_load(text), create=True)


def test_undoing_a_broken_surge_leaves_every_node_available():
    cluster = Cluster(spec=SURGE)
    cluster.apply(manifest("bad", SURGE))
    cluster.settle()
    cluster.apply(manifest(1, SURGE))
    cluster.settle()
    assert len(cluster.pods()) == 4
    assert cluster.ds.status.number_available == cluster.ds.status.updated_number_scheduled == 3
