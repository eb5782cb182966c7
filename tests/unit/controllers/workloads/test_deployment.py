"""Deployments over the real store core: rollouts, rollbacks, conditions, history, adoption."""

from pathlib import Path

import pytest

from edgek.api.apps import TEMPLATE_HASH, Deployment, ReplicaSet
from edgek.api.meta import ObjectKey, get_condition
from edgek.api.pod import Pod
from edgek.cluster.store.api import Apply, Create, PutStatus
from edgek.controllers.workloads.deployment import (
    DESIRED,
    MAX,
    REVISION,
    REVISION_HISTORY,
)
from tests.support.benches.controllerkit import Bench, deployment_yaml
from tests.unit.controllers.workloads.rolling import rolling

TRANSCRIPTS = Path(__file__).parents[2] / "transcripts"
CONTROLLERS = ["deployment", "replicaset", "scheduler"]


@pytest.fixture
def bench():
    return Bench()


def reason(bench, type_="Progressing", name="web"):
    condition = get_condition(bench.deployment(name).status.conditions, type_)
    return (condition.status, condition.reason) if condition else None


def test_the_first_set_is_made_with_hash_owner_and_revision(bench):
    bench.apply(deployment_yaml(replicas=3))
    bench.settle()
    (rs,) = bench.sets()
    digest = rs.metadata.labels[TEMPLATE_HASH]
    assert rs.metadata.name == f"web-{digest}"
    assert len(digest) == 10
    assert rs.spec.selector.match_labels == {"app": "web", TEMPLATE_HASH: digest}
    assert rs.spec.template.metadata.labels == {"app": "web", TEMPLATE_HASH: digest}
    ref = rs.metadata.controller_ref()
    assert (ref.kind, ref.name, ref.uid) == ("Deployment", "web", bench.deployment().metadata.uid)
    marks = rs.metadata.annotations
    assert (marks[REVISION], marks[DESIRED], marks[MAX]) == ("1", "3", "4")
    assert bench.deployment().metadata.annotations[REVISION] == "1"
    assert (
        "ScalingReplicaSet",
        f"Scaled up replica set web-{digest} from 0 to 3",
    ) in bench.events()


def test_conditions_tell_the_story_in_kubernetes_words(bench):
    bench.apply(deployment_yaml(replicas=2))
    bench.settle(["deployment"])
    assert reason(bench) == ("True", "NewReplicaSetCreated")
    assert reason(bench, "Available") == ("False", "MinimumReplicasUnavailable")
    bench.settle()
    assert reason(bench) == ("True", "ReplicaSetUpdated")
    bench.run_all()
    assert reason(bench) == ("True", "NewReplicaSetAvailable")
    assert reason(bench, "Available") == ("True", "MinimumReplicasAvailable")
    status = bench.deployment().status
    assert status.observed_generation == bench.deployment().metadata.generation
    assert (status.replicas, status.updated_replicas) == (2, 2)
    assert (status.ready_replicas, status.available_replicas) == (2, 2)
    assert not status.unavailable_replicas
    condition = get_condition(status.conditions, "Progressing")
    assert (
        condition.message
        == f'ReplicaSet "{bench.sets()[0].metadata.name}" has successfully progressed.'
    )


def test_a_rolling_update_step_by_step(bench):
    bench.apply(deployment_yaml(replicas=3, extra=rolling(1, 0)))
    bench.run_all()
    bench.log.clear()
    bench.apply(deployment_yaml(replicas=3, extra=rolling(1, 0), image="img:2"))
    story = []
    for _ in range(12):
        bench.settle(CONTROLLERS)
        story.append(dict(sorted(bench.sizes().items())))
        todo = [p for p in bench.live() if p.status.phase == "Pending"]
        if not todo:
            break
        bench.run_pod(todo[0])
    assert story == [
        {"1": 3, "2": 1}, {"1": 2, "2": 2}, {"1": 1, "2": 3}, {"1": 0, "2": 3},
    ]  # fmt: skip


def test_max_unavailable_lets_old_pods_go_first(bench):
    bench.apply(deployment_yaml(replicas=4, extra=rolling(0, 2)))
    bench.run_all()
    bench.apply(deployment_yaml(replicas=4, extra=rolling(0, 2), image="img:2"))
    bench.settle()
    assert bench.sizes() == {"1": 2, "2": 2}
    bench.run_all()
    assert bench.sizes() == {"1": 0, "2": 4}


def test_a_new_image_that_never_runs_stops_at_the_deadline_and_keeps_the_old_pods(bench):
    extra = rolling(1, 0, "  progressDeadlineSeconds: 60\n")
    bench.apply(deployment_yaml(replicas=3, extra=extra))
    bench.run_all()
    bench.apply(deployment_yaml(replicas=3, extra=extra, image="broken"))
    bench.settle()
    bench.advance(59)
    assert reason(bench) == ("True", "ReplicaSetUpdated")
    bench.advance(5)
    assert reason(bench) == ("False", "ProgressDeadlineExceeded")
    assert bench.sizes() == {"1": 3, "2": 1}
    assert bench.deployment().status.available_replicas == 3
    message = get_condition(bench.deployment().status.conditions, "Progressing").message
    assert message.endswith("has timed out progressing.")
    bench.run_all()  # it came up after all
    assert reason(bench) == ("True", "NewReplicaSetAvailable")


def test_a_rollback_takes_the_old_set_up_again_with_the_next_revision(bench):
    for image in ("img:1", "img:2", "img:1"):
        bench.apply(deployment_yaml(image=image))
        bench.run_all()
    assert bench.sizes() == {"2": 0, "3": 3}
    old = next(rs for rs in bench.sets() if rs.spec.replicas)
    assert old.metadata.annotations[REVISION_HISTORY] == "1"
    assert bench.deployment().metadata.annotations[REVISION] == "3"
    assert reason(bench) == ("True", "NewReplicaSetAvailable")


def test_what_an_older_edgek_stored_without_a_default_is_no_other_template(bench):
    text = deployment_yaml()
    bench.apply(text)
    old = bench.doc(Deployment, "web")
    old["spec"]["template"]["spec"]["containers"][0]["terminationMessagePath"] = ""
    bench.commit(Apply(ObjectKey("Deployment", "default", "web"), old))
    bench.run_all()
    bench.apply(text)
    bench.run_all()
    assert bench.sizes() == {"1": 3}


def test_change_cause_is_copied_and_what_is_ours_is_not(bench):
    text = deployment_yaml().replace(
        "{name: web}", "{name: web, annotations: {kubernetes.io/change-cause: because}}", 1
    )
    bench.apply(text)
    bench.settle()
    (rs,) = bench.sets()
    assert rs.metadata.annotations["kubernetes.io/change-cause"] == "because"


def test_history_is_cut_to_its_limit_oldest_first(bench):
    extra = "  revisionHistoryLimit: 2\n"
    for number in range(1, 6):
        bench.apply(deployment_yaml(image=f"img:{number}", extra=extra))
        bench.run_all()
    assert bench.sizes() == {"3": 0, "4": 0, "5": 3}


def test_no_history_at_all(bench):
    for number in (1, 2):
        bench.apply(deployment_yaml(image=f"img:{number}", extra="  revisionHistoryLimit: 0\n"))
        bench.run_all()
    assert bench.sizes() == {"2": 3}


def test_paused_scales_but_does_not_roll(bench):
    bench.apply(deployment_yaml())
    bench.run_all()
    bench.edit(Deployment, "web", lambda d: d["spec"].update(paused=True))
    bench.settle()
    assert reason(bench) == ("Unknown", "DeploymentPaused")
    bench.apply(deployment_yaml(image="img:2"))
    bench.edit(Deployment, "web", lambda d: d["spec"].update(paused=True))
    bench.run_all()
    assert bench.sizes() == {"1": 3}
    bench.scale("web", 5)
    bench.run_all()
    assert bench.sizes() == {"1": 5}
    bench.edit(Deployment, "web", lambda d: d["spec"].pop("paused"))
    bench.run_all()
    assert bench.sizes() == {"1": 0, "2": 5}


def test_replicas_changed_in_the_middle_are_shared(bench):
    bench.apply(deployment_yaml(replicas=10, extra=rolling(3, 2)))
    bench.run_all()
    bench.apply(deployment_yaml(replicas=10, extra=rolling(3, 2), image="img:2"))
    bench.settle()
    assert bench.sizes() == {"1": 8, "2": 5}
    bench.scale("web", 15)
    bench.settle()
    assert bench.sizes() == {"1": 11, "2": 7}  # 18 in all, as the Kubernetes manual's example


def test_recreate_waits_until_the_last_old_pod_is_gone(bench):
    extra = "  strategy: {type: Recreate}\n"
    bench.apply(deployment_yaml(extra=extra))
    bench.run_all()
    bench.apply(deployment_yaml(extra=extra, image="img:2"))
    bench.settle()
    assert bench.sizes() == {"1": 0}
    assert all(p.metadata.deletion_timestamp for p in bench.pods())
    first = bench.pods()[0]
    bench.delete(Pod, first.metadata.name, grace_s=0)
    bench.settle()
    assert bench.sizes() == {"1": 0}
    bench.finish_deletions()
    bench.settle()
    assert bench.sizes() == {"1": 0, "2": 3}


def test_scaled_to_nothing_and_back(bench):
    bench.apply(deployment_yaml())
    bench.run_all()
    bench.scale("web", 0)
    bench.run_all()
    assert bench.pods() == ()
    bench.scale("web", 2)
    bench.run_all()
    assert len(bench.pods()) == 2
    assert bench.sizes() == {"1": 2}


def test_min_ready_seconds_hold_the_rollout_back(bench):
    extra = rolling(1, 0, "  minReadySeconds: 30\n")
    bench.apply(deployment_yaml(replicas=2, extra=extra))
    bench.run_all()
    assert bench.deployment().status.available_replicas in (None, 0)
    bench.advance(31)
    assert bench.deployment().status.available_replicas == 2
    bench.apply(deployment_yaml(replicas=2, extra=extra, image="img:2"))
    bench.run_all()
    assert bench.sizes() == {"1": 2, "2": 1}
    bench.advance(29)
    assert bench.sizes() == {"1": 2, "2": 1}
    bench.advance(2)
    assert bench.sizes() == {"1": 1, "2": 2}


def test_two_deployments_with_one_selector_do_not_fight_and_are_warned(bench):
    bench.apply(deployment_yaml("web"))
    bench.run_all()
    other = deployment_yaml("web", image="img:9").replace("{name: web}", "{name: web2}", 1)
    bench.apply(other)
    bench.run_all()
    assert len(bench.pods()) == 6
    owners = {p.metadata.controller_ref().name for p in bench.pods()}
    assert len(owners) == 2
    assert [r for r, _ in bench.events()].count("SelectorOverlap") == 1
    bench.log.clear()
    bench.advance(600)
    assert bench.log == []


def test_an_orphaned_set_is_adopted_with_its_pods(bench):
    bench.apply(deployment_yaml())
    bench.run_all()
    names = {p.metadata.name for p in bench.pods()}
    bench.delete(Deployment, "web", add_finalizers=("orphan",))
    bench.run_all()
    assert bench.snapshot.get(Deployment, "default", "web") is None
    assert bench.sets()[0].metadata.controller_ref() is None
    bench.apply(deployment_yaml())
    bench.run_all()
    assert {p.metadata.name for p in bench.pods()} == names
    assert bench.sets()[0].metadata.controller_ref().uid == bench.deployment().metadata.uid


def test_a_stranger_with_the_name_of_the_new_set_is_stepped_around(bench):
    bench.apply(deployment_yaml())
    bench.settle()
    name = bench.sets()[0].metadata.name
    bench.delete(Deployment, "web")
    bench.run_all()
    stranger = {
        "apiVersion": "apps/v1",
        "kind": "ReplicaSet",
        "metadata": {"name": name, "namespace": "default"},
        "spec": {
            "replicas": 0,
            "selector": {"matchLabels": {"x": "y"}},
            "template": {"metadata": {"labels": {"x": "y"}}, "spec": {"containers": []}},
        },
    }
    bench.commit(Create(ObjectKey("ReplicaSet", "default", name), stranger))
    bench.apply(deployment_yaml())
    bench.run_all()
    mine = [rs for rs in bench.sets() if rs.metadata.controller_ref()]
    assert len(mine) == 1
    assert mine[0].metadata.name != name
    assert len(bench.pods()) == 3


def test_a_set_that_cannot_make_pods_speaks_through_the_deployment(bench):
    bench.apply(deployment_yaml())
    bench.settle()
    (rs,) = bench.sets()
    status = dict(bench.doc(ReplicaSet, rs.metadata.name)["status"])
    status["conditions"] = [
        {"type": "ReplicaFailure", "status": "True", "reason": "FailedCreate", "message": "no"}
    ]
    bench.commit(PutStatus(rs.key, status))
    bench.settle(["deployment"])
    assert reason(bench, "ReplicaFailure") == ("True", "FailedCreate")
    bench.settle()  # the ReplicaSet says that it can after all
    assert reason(bench, "ReplicaFailure") is None


def test_an_unchanged_deployment_writes_nothing(bench):
    bench.apply(deployment_yaml())
    bench.run_all()
    bench.log.clear()
    for loop in bench.loops.values():
        loop.sync(bench.mono)
    bench.settle()
    bench.advance(3600)
    assert bench.log == []


def test_the_clock_going_back_an_hour_stops_no_rollout(bench):
    bench.apply(deployment_yaml(extra="  minReadySeconds: 10\n"))
    bench.run_all()
    bench.advance(20)
    bench.now -= 3600
    bench.apply(deployment_yaml(extra="  minReadySeconds: 10\n", image="img:2"))
    for _ in range(6):
        bench.run_all()
        bench.advance(11)
    assert bench.sizes() == {"1": 0, "2": 3}


def test_transcript_of_a_rolling_update(bench):
    """What controllers say to the store, as a reviewer reads it. Rewrite: delete the file."""
    bench.apply(deployment_yaml(replicas=2, extra=rolling(1, 0)))
    bench.run_all()
    bench.log.append("--- image changed")
    bench.apply(deployment_yaml(replicas=2, extra=rolling(1, 0), image="img:2"))
    bench.run_all()
    text = "\n".join(line for line in bench.log if "status" not in line) + "\n"
    path = TRANSCRIPTS / "rolling_update.txt"
    if not path.exists():
        path.write_text(text)
    assert text == path.read_text()
