"""StatefulSets: identity, order, updates, claims, and what happens while nodes are away."""

import pytest
import yaml

from edgek.api.codec import structure_lenient
from edgek.api.decoding.decode import admit
from edgek.api.kinds.controllerrevision import ControllerRevision
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.statefulset import POD_INDEX, POD_NAME, REVISION, StatefulSet
from edgek.api.pod import Pod
from edgek.api.policies import PodDisruptionBudget
from edgek.cluster.store.api import PutStatus
from edgek.controllers.workloads.statefulset import BROKEN_AFTER_S
from edgek.errors import Invalid
from edgek.status.behaviours.registry import explain, simulate_scheduling
from tests.support.benches.controllerkit import Bench, service_yaml
from tests.support.benches.historykit import HistoryBench
from tests.support.benches.statefulsets import (
    CLAIM,
    PARALLEL,
    claimed,
    claims,
    document,
    manifest,
    pod,
    policy,
    running,
    state,
    steps,
    sts,
)
from tests.support.objects.storagekit import report, storage


def rolling(**values):
    return {"updateStrategy": {"rollingUpdate": values}}


def images(bench):
    return [p.spec.containers[0].image[-1] for p in sorted(bench.pods(), key=lambda p: p.key)]


def why(bench):
    return "\n".join(explain(sts(bench), bench.snapshot, bench.now))


def recreate(bench, ordinal, *, ready):
    bench.settle()
    bench.finish_deletions()
    bench.settle()
    bench.run_pod(pod(bench, ordinal), ready=ready)


# --- validation ------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("changes", "place"),
    [
        ({"name": "a.b"}, "metadata.name"),
        ({"name": "a" * 53}, "metadata.name"),
        ({"serviceName": "Db"}, "spec.serviceName"),
        ({"podManagementPolicy": "Ordered"}, "spec.podManagementPolicy"),
        ({"ordinals": {"start": -1}}, "spec.ordinals.start"),
        (rolling(partition=-1), "rollingUpdate.partition"),
        (rolling(maxUnavailable=0), "rollingUpdate.maxUnavailable"),
        (rolling(maxUnavailable="101%"), "rollingUpdate.maxUnavailable"),
        ({"updateStrategy": {"type": "OnDelete", "rollingUpdate": {}}}, "rollingUpdate"),
        ({"persistentVolumeClaimRetentionPolicy": {"whenScaled": "Keep"}}, "whenScaled"),
        ({"volumeClaimTemplates": [CLAIM, CLAIM]}, "volumeClaimTemplates[1].metadata.name"),
        ({"volumeClaimTemplates": [{"spec": CLAIM["spec"]}]}, "[0].metadata.name"),
        ({"volumeClaimTemplates": [{"metadata": {"name": "d"}}]}, "[0].spec.accessModes"),
    ],
)
def test_bad_input_is_refused_with_its_place(changes, place):
    with pytest.raises(Invalid) as raised:
        admit(document(**changes), create=True)
    assert place in str(raised.value)


def test_a_container_may_mount_a_claim_template_but_no_unknown_volume():
    doc = document(volumeClaimTemplates=[CLAIM])
    container = doc["spec"]["template"]["spec"]["containers"][0]
    container["volumeMounts"] = [{"name": "data", "mountPath": "/data"}]
    assert "volumes" not in admit(doc, create=True)["spec"]["template"]["spec"]
    container["volumeMounts"][0]["name"] = "date"
    with pytest.raises(Invalid, match="volumeMounts"):
        admit(doc, create=True)


def test_an_exported_claim_template_equals_a_written_one():
    old = admit(document(volumeClaimTemplates=[CLAIM]), create=True)
    exported = {
        **CLAIM,
        "apiVersion": "v1",
        "kind": "PersistentVolumeClaim",
        "metadata": {"name": "data", "creationTimestamp": None},
        "status": {"phase": "Pending"},
    }
    new = admit(document(volumeClaimTemplates=[exported]), old=old, create=False)
    assert new["spec"] == old["spec"]


@pytest.mark.parametrize(
    "change", [PARALLEL, {"serviceName": "other"}, {"volumeClaimTemplates": [CLAIM]}]
)
def test_immutable_fields(change):
    with pytest.raises(Invalid, match=rf"spec\.{next(iter(change))}.*cannot be changed"):
        admit(document(**change), old=admit(document(), create=True), create=False)


def test_the_update_order_needs_a_stateful_set():
    targets = {"kind": "Deployment", "selector": {}}
    for bad in ({"update": {}}, {"update": {"order": "Ordinal"}, "targets": targets}):
        with pytest.raises(Invalid, match=r"spec\.update"):
            admit(policy(**bad), create=True)


# --- identity and scaling --------------------------------------------------------------------


def test_pods_have_stable_names_and_endpoints_with_host_names():
    bench = running(replicas=2, ordinals={"start": 9})
    assert "need a Service db" in why(bench)
    bench.apply(service_yaml("db", extra="  clusterIP: None\n", ports="[{port: 80}]"))
    bench.settle()
    last = pod(bench, 10)
    assert (last.spec.hostname, last.spec.subdomain) == ("db-10", "db")
    revision = sts(bench).status.update_revision
    identity = {POD_NAME: "db-10", POD_INDEX: "10", REVISION: revision}
    assert last.metadata.labels == {"app": "db", **identity}
    assert {e.hostname for s in bench.slices("db") for e in s.endpoints} == {"db-9", "db-10"}
    assert "need a Service" not in why(bench)
    assert state(bench).state == "Settled"


def test_ordered_creation_waits_until_each_pod_is_available():
    bench = Bench()
    bench.apply(manifest(minReadySeconds=5))
    assert steps(bench) == "+0"
    assert "db-1, db-2 will be created when db-0 is available" in why(bench)
    bench.run_pod(pod(bench, 0))
    bench.advance(4)
    assert steps(bench) == ""
    assert (sts(bench).status.ready_replicas, sts(bench).status.available_replicas) == (1, 0)
    bench.advance(1)
    assert steps(bench) == "+1"
    assert state(bench).state == "Settling"


def test_ordered_deletion_descends_and_waits_for_the_remaining_pods():
    bench = running(replicas=4)
    bench.scale("db", 1, StatefulSet)
    assert steps(bench) == "-3"
    bench.run_pod(pod(bench, 0), ready=False)
    bench.finish_deletions()
    assert steps(bench) == ""
    bench.run_pod(pod(bench, 0))
    assert steps(bench) == "-2"


def test_parallel_does_not_wait():
    bench = Bench()
    bench.apply(manifest(**PARALLEL))
    assert steps(bench) == "+0 +1 +2"
    bench.scale("db", 1, StatefulSet)
    assert steps(bench) == "-2 -1"


def test_a_name_is_reused_only_when_its_node_has_stopped_the_pod():
    bench = running()
    for image in ("img:2", "img:3"):
        doc = document(image)
        doc["spec"]["template"]["spec"]["terminationGracePeriodSeconds"] = 0
        bench.apply(yaml.safe_dump(doc))
        assert steps(bench) == "-2"
        bench.run_all()
        bench.log.clear()


def test_a_foreign_pod_with_its_name_is_reported_and_left_alone():
    bench = Bench()
    other = "{apiVersion: v1, kind: Pod, metadata: {name: db-0}, spec: {containers: [%s]}}"
    bench.apply(other % "{name: c, image: x}", manifest())
    assert steps(bench) == ""
    assert "not this set's" in state(bench).reason
    bench.delete(Pod, "db-0")
    assert steps(bench) == "+0"


def test_a_new_set_adopts_orphans_without_restarting_them():
    bench = running()
    uids = {p.metadata.uid for p in bench.pods()}
    bench.delete(StatefulSet, "db", add_finalizers=("orphan",))
    bench.settle()
    bench.apply(manifest())
    assert steps(bench) == ""
    assert {p.metadata.uid for p in bench.pods()} == uids
    assert state(bench).state == "Settled"


def test_a_failed_pod_is_recreated_at_once_and_then_with_a_backoff():
    bench = running(replicas=1)
    bench.fail_pod(pod(bench, 0))
    assert steps(bench) == "-0 +0"
    bench.fail_pod(pod(bench, 0))
    assert steps(bench) == ""
    assert "keeps failing" in why(bench)
    bench.advance(20)
    assert steps(bench) == "-0 +0"


def test_a_budget_counts_the_replicas():
    bench = running()
    bench.apply(
        "{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: db},"
        " spec: {maxUnavailable: 1, selector: {matchLabels: {app: db}}}}"
    )
    for replicas, allowed in ((3, 1), (4, 0)):
        bench.scale("db", replicas, StatefulSet)
        bench.settle()
        status = bench.snapshot.get(PodDisruptionBudget, "default", "db").status
        assert (status.expected_pods, status.disruptions_allowed) == (replicas, allowed)


# --- updates ---------------------------------------------------------------------------------


@pytest.mark.parametrize("spec", [{}, PARALLEL])
def test_an_update_descends_one_pod_at_a_time(spec):
    bench = running(**spec)
    bench.apply(manifest("img:2", **spec))
    assert steps(bench) == "-2"
    status = sts(bench).status
    assert (status.current_replicas, status.updated_replicas) == (2, None)
    bench.run_all()
    assert steps(bench) == "+2 -1 +1 -0 +0"
    status = sts(bench).status
    assert status.current_revision == status.update_revision
    assert (status.current_replicas, status.updated_replicas) == (3, 3)


@pytest.mark.parametrize("most", [2, "70%"])
def test_max_unavailable(most):
    bench = running(**PARALLEL)
    bench.apply(manifest("img:2", **PARALLEL, **rolling(maxUnavailable=most)))
    assert steps(bench) == "-2 -1"


def test_pods_below_the_partition_keep_their_revision_even_if_the_status_is_lost():
    spec = {"ordinals": {"start": 1}, "revisionHistoryLimit": 0}
    bench = running(**spec)
    bench.apply(manifest("img:2", **spec, **rolling(partition=2)))
    bench.run_all()
    bench.commit(PutStatus(sts(bench).key, {"replicas": 0}))
    bench.delete(Pod, "db-1")
    bench.run_all()
    assert images(bench) == ["1", "1", "2"]
    assert state(bench).state == "Settled"
    assert "partition 2 keeps pods db-1, db-2" in why(bench)
    bench.apply(manifest("img:2", **spec, **rolling(partition=0)))
    bench.run_all()
    assert images(bench) == ["2", "2", "2"]
    assert [r.revision for r in bench.snapshot.list(ControllerRevision)] == [2]


def test_on_delete_updates_only_deleted_pods():
    spec = {"updateStrategy": {"type": "OnDelete"}}
    bench = running(**spec)
    bench.apply(manifest("img:2", **spec))
    bench.delete(Pod, "db-1")
    bench.run_all()
    assert images(bench) == ["1", "2", "1"]
    assert "OnDelete: delete pods db-0, db-2" in why(bench)


def test_newest_first_begins_with_the_least_uptime():
    bench = running()
    bench.apply(yaml.safe_dump(policy(update={"order": "NewestFirst"})))
    for ordinal in (2, 0, 1):
        bench.advance(10)
        bench.run_pod(pod(bench, ordinal))
    bench.apply(manifest("img:2"))
    bench.run_all()
    assert steps(bench) == "-1 +1 -0 +0 -2 +2"


def oldest_first(*started, **spec):
    """Return a set with that policy, whose pods have started in this order."""
    bench = running(**spec)
    bench.apply(yaml.safe_dump(policy(update={"order": "OldestFirst"})))
    for ordinal in started:
        bench.advance(10)
        bench.run_pod(pod(bench, ordinal))
    return bench


@pytest.mark.parametrize(
    ("started", "spec", "wanted"),
    [
        ((1, 0, 2), {}, "-1 +1 -0 +0 -2 +2"),
        ((1, 0, 2), PARALLEL, "-1 +1 -0 +0 -2 +2"),
        ((), {}, "-2 +2 -1 +1 -0 +0"),
        ((0, 1, 2), rolling(partition=1), "-1 +1 -2 +2"),
    ],
)
def test_oldest_first_begins_with_the_most_uptime(started, spec, wanted):
    bench = oldest_first(*started, **spec)
    bench.apply(manifest("img:2", **spec))
    bench.run_all()
    assert steps(bench) == wanted


def test_a_pod_that_restarts_during_an_update_by_age_goes_last():
    bench = oldest_first(0, 1, 2)
    bench.apply(manifest("img:2"))
    bench.advance(10)
    bench.run_pod(pod(bench, 1))
    bench.run_all()
    assert steps(bench) == "-0 +0 -2 +2 -1 +1"


def test_a_stopped_pod_goes_before_the_oldest():
    spec = PARALLEL | rolling(maxUnavailable=2)
    bench = oldest_first(0, 1, 2, **spec)
    bench.commit(PutStatus(pod(bench, 1).key, {"phase": "Running"}))
    bench.apply(manifest("img:2", **spec))
    assert steps(bench).startswith("-1")


@pytest.mark.parametrize("spec", [{}, PARALLEL])
@pytest.mark.parametrize("corrected", ["1", "3"])
def test_a_stuck_rollout_goes_on_when_the_template_is_corrected(spec, corrected):
    bench = running(**spec)
    bench.apply(manifest("img:2", **spec))
    recreate(bench, 2, ready=False)
    bench.advance(300)
    assert steps(bench) == "-2 +2"
    bench.apply(manifest(f"img:{corrected}", **spec))
    assert steps(bench) == "-2"
    bench.run_all()
    assert images(bench) == [corrected] * 3


def test_a_first_pod_that_never_becomes_ready_gets_time_and_then_the_corrected_template():
    bench = Bench()
    bench.apply(manifest())
    recreate(bench, 0, ready=False)
    bench.apply(manifest("img:2"))
    bench.advance(BROKEN_AFTER_S - 1)
    assert steps(bench) == "+0"
    bench.advance(1)
    bench.run_all()
    assert steps(bench) == "-0 +0 +1 +2"


@pytest.mark.parametrize(("waiting", "expected"), [("CutOff", ""), ("CrashLoopBackOff", "-0")])
def test_only_a_pod_that_waits_after_an_error_is_replaced_out_of_turn(waiting, expected):
    bench = running()
    first = min(bench.snapshot.list(Pod), key=lambda pod: pod.metadata.name)
    HistoryBench.start_again(bench, first, 0, waiting=waiting)
    bench.apply(manifest("img:2"))
    assert steps(bench) == expected


@pytest.mark.parametrize("spec", [{}, PARALLEL])
def test_a_broken_template_does_not_spread_to_pods_that_become_unready(spec):
    bench = running(**spec)
    for image, partition in (("img:2", 1), ("img:3", 0)):
        bench.run_all()
        bench.apply(manifest(image, **spec, **rolling(partition=partition)))
    recreate(bench, 2, ready=False)
    for ordinal in (0, 1):
        bench.run_pod(pod(bench, ordinal), ready=False)
    bench.advance(300)
    assert [p.metadata.name for p in bench.live()] == [p.metadata.name for p in bench.pods()]
    assert images(bench) == ["1", "2", "3"]


# --- claims ----------------------------------------------------------------------------------


def test_a_pod_keeps_its_claim_through_deletions_and_updates():
    bench = running(**claimed("Delete", "Delete"))
    before = claims(bench)
    bench.delete(Pod, "db-0")
    bench.apply(manifest("img:2", **claimed("Delete", "Delete")))
    bench.run_all()
    assert claims(bench) == before
    assert state(bench).state == "Settled"
    assert pod(bench, 1).claim_names() == ["data-db-1"]
    assert bench.doc(PersistentVolumeClaim, "data-db-1")["metadata"]["labels"] == {"app": "db"}


@pytest.mark.parametrize("deleted", ["Retain", "Delete"])
@pytest.mark.parametrize("scaled", ["Retain", "Delete"])
def test_retention(deleted, scaled):
    bench = running(**claimed(deleted, scaled))
    bench.scale("db", 1, StatefulSet)
    bench.run_all()
    left = {"data-db-0"} if scaled == "Delete" else {"data-db-0", "data-db-1"}
    assert claims(bench).keys() == left
    bench.delete(StatefulSet, "db")
    bench.run_all()
    assert claims(bench).keys() == (set() if deleted == "Delete" else left)


def test_a_change_to_retain_also_saves_claims_that_have_no_pod():
    bench = running(**claimed("Delete"))
    for spec in (claimed("Delete", replicas=1), claimed(replicas=1)):
        bench.apply(manifest(**spec))
        bench.run_all()
    bench.delete(StatefulSet, "db")
    bench.run_all()
    assert claims(bench).keys() == {"data-db-0", "data-db-1"}


def test_a_scale_down_that_is_undone_in_time_keeps_the_claim():
    bench = running(**claimed(scaled="Delete"))
    before = claims(bench)
    for replicas in (1, 2):
        bench.scale("db", replicas, StatefulSet)
        bench.settle()
    bench.run_all()
    assert claims(bench) == before


def test_a_new_pod_does_not_get_a_claim_that_is_being_deleted():
    bench = running(**claimed())
    before = claims(bench)
    bench.delete(PersistentVolumeClaim, "data-db-0")
    bench.delete(Pod, "db-0", grace_s=30)
    bench.run_all()
    assert claims(bench)["data-db-0"] != before["data-db-0"]
    assert state(bench).state == "Settled"


def test_a_plan_knows_where_the_claims_are_and_where_new_ones_go():
    bench = running(**claimed(replicas=1))
    report(bench, storage=[storage(free=0)])
    report(bench, "n2", storage=[storage(free=3 << 19)])
    doc = admit(document("img:2", **claimed(replicas=3)), create=True)
    doc["metadata"] = bench.doc(StatefulSet, "db")["metadata"]
    *_, planned = simulate_scheduling([structure_lenient(doc)], bench.snapshot, bench.now)
    assert (planned.stay, planned.go, planned.placed) == (0, 1, {"n1": 1, "n2": 2})
    assert not planned.waiting
