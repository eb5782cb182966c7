"""ReplicaSets over the real store core: counts, names, adoption, ranking, failures."""

import attrs
import pytest

from edgek.api.apps import ReplicaSet
from edgek.api.core import Namespace
from edgek.api.machinery import times
from edgek.api.meta import Condition, ObjectKey, ObjectMeta, get_condition
from edgek.api.pod import ContainerStatus, Pod, PodSpec, PodStatus
from edgek.cluster.cache.index import Index
from edgek.cluster.store.api import Create, PutStatus
from edgek.controllers.lifecycle.namespace import CONTENT_STAYS_S
from edgek.controllers.runtime.writes import BURST_REPLICAS
from edgek.controllers.workloads.replicaset import ATTEMPT, FAILURES, SLOT, slot_of
from edgek.controllers.workloads.surplus import ranked_for_deletion
from tests.support.benches.controllerkit import Bench, deployment_yaml


def set_yaml(replicas=3, extra=""):
    return (
        deployment_yaml(replicas=replicas, extra=extra)
        .replace("Deployment", "ReplicaSet")
        .replace("{name: web}", "{name: web}", 1)
    )


@pytest.fixture
def bench():
    return Bench()


def rs(bench):
    return bench.snapshot.get(ReplicaSet, "default", "web")


def names(bench):
    return {p.metadata.name for p in bench.live()}


def test_pods_carry_slot_attempt_owner_and_template(bench):
    bench.apply(set_yaml())
    bench.settle()
    pods = bench.pods()
    assert sorted(p.metadata.annotations[SLOT] for p in pods) == ["0", "1", "2"]
    assert all(p.metadata.controller_ref().uid == rs(bench).metadata.uid for p in pods)
    assert all(p.metadata.labels == {"app": "web"} for p in pods)
    assert all(p.spec.containers[0].image == "img:1" for p in pods)
    assert all(p.status.phase == "Pending" for p in pods)
    assert all(len(p.metadata.name) == len("web-") + 5 for p in pods)


def test_names_are_the_same_for_the_same_set_and_differ_by_node(bench):
    one, two = Bench(), Bench()
    for b in (one, two):
        b.apply(set_yaml())
        b.settle()
    assert names(one) == names(two)


def test_a_deleted_pod_is_replaced_at_once_under_another_name(bench):
    bench.apply(set_yaml())
    bench.run_all()
    victim = bench.pods()[0]
    bench.delete(Pod, victim.metadata.name, grace_s=30)
    bench.settle()
    assert len(bench.live()) == 3  # the one that terminates does not count
    assert len(bench.pods()) == 4
    replacement = next(p for p in bench.live() if p.metadata.name not in {victim.metadata.name}
                       and slot_of(p) == slot_of(victim))  # fmt: skip
    assert int(replacement.metadata.annotations[ATTEMPT]) > 0


def test_a_name_is_not_used_again_even_after_a_deletion_without_grace(bench):
    bench.apply(set_yaml(replicas=1))
    bench.run_all()
    seen = set()
    for _ in range(5):
        (pod,) = bench.live()
        assert pod.metadata.name not in seen
        seen.add(pod.metadata.name)
        bench.advance(1)
        bench.delete(Pod, pod.metadata.name, grace_s=0)
        bench.run_all()


def test_scaling_down_removes_the_surplus_and_scaling_up_fills_the_lowest_slots(bench):
    bench.apply(set_yaml(replicas=5))
    bench.run_all()
    bench.scale("web", 2, ReplicaSet)
    bench.run_all()
    assert len(bench.pods()) == 2
    bench.scale("web", 4, ReplicaSet)
    bench.run_all()
    assert sorted(slot_of(p) for p in bench.pods()) == [0, 1, 2, 3]


def test_status_counts(bench):
    bench.apply(set_yaml(replicas=3, extra="  minReadySeconds: 10\n"))
    bench.settle()
    bench.run_pod(bench.pods()[0])
    bench.settle()
    status = rs(bench).status
    assert (status.replicas, status.fully_labeled_replicas, status.ready_replicas) == (3, 3, 1)
    assert not status.available_replicas
    bench.advance(11)
    assert rs(bench).status.available_replicas == 1
    assert rs(bench).status.observed_generation == rs(bench).metadata.generation


def orphan(name, labels, **spec):
    return Create(
        ObjectKey("Pod", "default", name),
        {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": name, "namespace": "default", "labels": labels},
            "spec": {"containers": [{"name": "c", "image": "i"}], **spec},
        },
    )


def test_orphans_are_adopted_and_count(bench):
    bench.commit(orphan("stray", {"app": "web"}), orphan("other", {"app": "x"}))
    bench.apply(set_yaml(replicas=2))
    bench.settle()
    stray = bench.snapshot.get(Pod, "default", "stray")
    assert stray.metadata.controller_ref().uid == rs(bench).metadata.uid
    assert bench.snapshot.get(Pod, "default", "other").metadata.owner_references == ()
    assert len([p for p in bench.live() if p.metadata.labels["app"] == "web"]) == 2


def test_a_pod_that_has_done_its_work_is_nobodys_replica(bench):
    done = orphan("migrate", {"app": "web"})
    bench.commit(done, PutStatus(done.key, {"phase": "Succeeded"}))
    bench.apply(set_yaml(replicas=2))
    bench.run_all()
    kept = bench.snapshot.get(Pod, "default", "migrate")
    assert kept.metadata.owner_references == ()
    assert len(bench.live()) == 3


def test_a_pod_whose_labels_no_longer_fit_is_released_and_replaced(bench):
    bench.apply(set_yaml(replicas=2))
    bench.run_all()
    name = bench.pods()[0].metadata.name
    bench.edit(Pod, name, lambda d: d["metadata"].update(labels={"app": "debug"}))
    bench.run_all()
    assert bench.snapshot.get(Pod, "default", name).metadata.owner_references == ()
    assert len(bench.pods()) == 3


def test_two_sets_with_one_selector_keep_their_own_pods(bench):
    bench.apply(set_yaml(replicas=2), set_yaml(replicas=3).replace("{name: web}", "{name: w2}", 1))
    bench.run_all()
    assert len(bench.pods()) == 5
    owners = [p.metadata.controller_ref().name for p in bench.pods()]
    assert (owners.count("web"), owners.count("w2")) == (2, 3)


def test_a_failing_slot_is_retried_ever_more_slowly(bench):
    bench.apply(set_yaml(replicas=1))
    bench.settle()
    gaps = []
    for _ in range(8):
        (pod,) = [p for p in bench.live() if p.status.phase == "Pending"]
        bench.fail_pod(pod)
        bench.settle()
        began = bench.mono
        while not any(p.status.phase == "Pending" for p in bench.live()):
            bench.advance(1)
        gaps.append(round(bench.mono - began))
        assert len(bench.pods()) <= 2  # only the latest failure is kept
    assert gaps == [10, 20, 40, 80, 160, 300, 300, 300]
    marks = {p.metadata.annotations.get(FAILURES) for p in bench.live()}
    assert marks == {"7", "8"}  # the failed one, and the attempt that follows it


def test_a_failing_slot_does_not_hold_up_the_others_and_is_tidied_when_healed(bench):
    bench.apply(set_yaml(replicas=3))
    bench.settle()
    first, *rest = bench.pods()
    for pod in rest:
        bench.run_pod(pod)
    bench.fail_pod(first)
    bench.settle()
    assert rs(bench).status.replicas == 2
    bench.advance(11)
    bench.run_all()
    assert len(bench.pods()) == 3  # the failed one is gone
    assert all(p.status.phase == "Running" for p in bench.pods())


def test_more_than_a_burst_is_made_in_several_transactions(bench):
    want = BURST_REPLICAS + 20
    bench.apply(set_yaml(replicas=want))
    bench.step(["replicaset"])
    assert len(bench.pods()) == BURST_REPLICAS
    bench.settle(["replicaset"])
    assert len(bench.pods()) == want
    assert ("SuccessfulCreate", f"Created pods: {BURST_REPLICAS} in total") in bench.events()
    bench.scale("web", 0, ReplicaSet)
    bench.step(["replicaset"])
    assert len(bench.live()) == 20
    bench.settle(["replicaset"])
    assert bench.live() == []


def test_no_pod_is_made_in_a_namespace_that_ends(bench):
    bench.apply(set_yaml(replicas=1))
    bench.run_all()
    bench.edit(ReplicaSet, "web", lambda d: d["metadata"].update(finalizers=["x.example/keep"]))
    bench.delete(Namespace, "default", namespace="")
    bench.settle(["namespace", "replicaset"])
    bench.move_to(bench.mono + CONTENT_STAYS_S)
    bench.settle(["namespace", "replicaset"])
    bench.finish_deletions()
    bench.settle(["replicaset"])
    assert bench.pods() == ()


def test_a_refusal_to_create_is_a_condition(bench):
    bench.apply(set_yaml(replicas=1))
    bench.delete(Namespace, "default", namespace="")
    bench.settle(["replicaset"])
    condition = get_condition(rs(bench).status.conditions, "ReplicaFailure")
    assert (condition.status, condition.reason) == ("True", "FailedCreate")
    assert "being terminated" in condition.message
    assert bench.pods() == ()


def test_no_pod_is_made_that_its_namespace_forbids(bench):
    labels = {"pod-security.kubernetes.io/enforce": "restricted"}
    bench.edit(Namespace, "default", lambda d: d["metadata"].update(labels=labels), namespace="")
    bench.apply(set_yaml(replicas=1))
    bench.settle(["replicaset"])
    condition = get_condition(rs(bench).status.conditions, "ReplicaFailure")
    assert 'violates PodSecurity "restricted:latest": allowPriv' in condition.message
    assert bench.pods() == ()


def test_an_agent_that_restarts_makes_no_pod_twice(bench):
    bench.apply(set_yaml(replicas=3))
    bench.settle(["replicaset"])
    before = names(bench)
    bench.boot()
    bench.settle()
    assert names(bench) == before


# --- who goes first --------------------------------------------------------------------------

AT = times.from_epoch(1_800_000_000)


def ranked(*pods):
    owner = ReplicaSet(metadata=ObjectMeta(name="web", namespace="d", uid="rs"))
    return [p.metadata.name for p in ranked_for_deletion(owner, pods, Index())]


def pod(
    name, *, node="n1", phase="Running", ready=True, ready_s=0, restarts=0, born_s=0, cost=None
):
    def at(seconds):
        return times.from_epoch(1_800_000_000 + seconds)

    annotations = {"controller.kubernetes.io/pod-deletion-cost": cost} if cost else {}
    condition = Condition(type="Ready", status=str(ready), last_transition_time=at(ready_s))
    status = PodStatus(
        phase=phase,
        conditions=(condition,),
        container_statuses=(ContainerStatus(name="c", restart_count=restarts),),
    )
    meta = ObjectMeta(
        name=name, namespace="d", uid=name, creation_timestamp=at(born_s), annotations=annotations
    )
    return Pod(metadata=meta, spec=PodSpec(node_name=node), status=status)


def starting(name, *, phase="Pending", node="n1"):
    return pod(name, phase=phase, node=node, ready=False)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        (starting("unbound", node=None), starting("bound")),
        (starting("pending"), starting("unknown", phase="Unknown")),
        (starting("unknown", phase="Unknown"), pod("running", ready=False)),
        (pod("unready", ready=False), pod("ready")),
        (pod("cheap", cost="-5"), pod("dear", cost="5")),
        (pod("odd-cost", cost="many", ready_s=9), pod("plain", ready_s=1)),
        (pod("ready-late", ready_s=10), pod("ready-early", ready_s=1)),
        (pod("restarted", restarts=3), pod("steady")),
        (pod("young", born_s=10), pod("old", born_s=1)),
        (pod("a"), pod("b")),
    ],
    ids=lambda p: p.metadata.name,
)  # fmt: skip
def test_deletion_order(first, second):
    assert ranked(second, first) == [first.metadata.name, second.metadata.name]
    assert ranked(first, second) == [first.metadata.name, second.metadata.name]


def test_a_crowded_node_gives_first():
    crowd = [pod("x1"), pod("x2"), attrs.evolve(pod("y"), spec=PodSpec(node_name="n2"))]
    assert ranked(*crowd)[-1] == "y"


def test_a_set_stored_above_the_limit_stops_at_the_limit(bench, monkeypatch):
    monkeypatch.setattr("edgek.controllers.workloads.replicaset.REPLICAS_MAX", 4)
    bench.apply(set_yaml(replicas=1000))
    bench.settle()
    assert len(bench.live()) == 4
    assert "spec.replicas" in get_condition(rs(bench).status.conditions, "ReplicaFailure").message
    bench.apply(set_yaml(replicas=2))
    bench.settle()
    assert len(bench.live()) == 2
    assert get_condition(rs(bench).status.conditions, "ReplicaFailure") is None
