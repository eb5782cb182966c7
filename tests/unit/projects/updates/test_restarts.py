"""Workloads restart once for a changed ConfigMap or Secret, and only if that is asked for."""

import pytest

from edgek.api.apps import Deployment, ReplicaSet
from edgek.api.core import ConfigMap, Secret
from edgek.api.kinds.pod import CONFIG_CURRENT
from edgek.api.meta import ObjectKey
from edgek.api.policies import WorkloadPolicy
from edgek.api.relations import revisions
from edgek.api.stored.restarts import STAMP
from edgek.api.stored.update_record import FAULT_PREFIX, PASSED, ROLLED_BACK, update_of, wanted
from edgek.cluster.store.api import PutStatus
from edgek.projects.updates.restarts import QUIET_S, WAIT_MAX_S
from edgek.status.behaviours.registry import explain, settled
from edgek.status.explain.loops import of_workload
from tests.support.benches.controllerkit import Bench
from tests.support.benches.restarts import policy, rest, secret, settings, web
from tests.support.benches.rollbackkit import Rollouts
from tests.support.objects.memberkit import member

R = "reloader.stakater.com/"


def started(*manifests):
    bench = Bench()
    bench.apply(*manifests)
    rest(bench)
    return bench


def restarts(bench, *manifests):
    """Return whether applying the manifests replaces the pods. It must be all of them or none."""
    before = {pod.metadata.uid for pod in bench.live()}
    bench.apply(*manifests)
    rest(bench)
    after = {pod.metadata.uid for pod in bench.live()}
    assert len(before) == len(after) > 0
    assert before == after or before.isdisjoint(after)
    return before != after


def verdict(bench, kind="Deployment"):
    return settled(
        bench.snapshot.find(ObjectKey(kind, "default", "web")), bench.snapshot, bench.now
    )


def why(bench):
    return explain(bench.deployment(), bench.snapshot, bench.now)


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet"])
def test_a_change_restarts_the_pods_and_leaves_the_spec_alone(kind):
    bench, key = (
        started(settings(), secret(), policy(), web(kind)),
        ObjectKey(kind, "default", "web"),
    )
    stored = bench.store.get(key)
    assert restarts(bench, settings("2"))
    assert restarts(bench, secret("2"))
    assert ("ConfigChanged", "Restarting the pods for a change of Secret tls") in bench.events()
    assert bench.store.get(key)["spec"] == stored["spec"]
    assert bench.store.get(key)["metadata"]["generation"] == stored["metadata"]["generation"]
    assert not restarts(
        bench, web(kind), secret("2"), settings("2", note="x"), settings("3", "other")
    )
    bench.delete(WorkloadPolicy, "all")
    assert not restarts(bench, settings("4"))
    assert not restarts(bench, policy())
    bench.log.clear()
    bench.boot()
    bench.advance(3600)
    assert [line for line in bench.log if "web" in line] == []


@pytest.mark.parametrize("kind", ["Deployment", "StatefulSet", "DaemonSet"])
def test_it_is_not_settled_until_the_restart_is_over(kind):
    bench = started(settings(), secret(), policy(), web(kind))
    bench.apply(settings("2"))
    assert verdict(bench, kind).reason == "its pods will restart for a change of ConfigMap settings"
    bench.settle()
    bench.move_to(bench.mono + QUIET_S)
    while bench.step():
        assert verdict(bench, kind).state == "Settling"
    bench.run_all()
    assert verdict(bench, kind).state == "Settled"


@pytest.mark.parametrize("order", [(0, 1, 2), (2, 0, 1), (0, 2, 1)])
def test_one_apply_is_one_rollout_in_any_order(order):
    bench = started(settings(), secret(), policy(), web())
    changes = settings("2"), secret("2"), web(image="img:2")
    for index in order:
        bench.apply(changes[index])
        bench.advance(QUIET_S * 0.75)
    rest(bench)
    assert bench.sizes() == {"1": 0, "2": 2}
    assert all(STAMP in pod.metadata.annotations for pod in bench.live())


def test_changes_that_never_pause_do_not_hold_a_rollout_up():
    bench = started(settings(), secret(), policy(), web())
    bench.apply(web(image="img:2"))
    for second in range(int(WAIT_MAX_S) + 1):
        bench.apply(settings(f"at {second}"))
        bench.advance(1)
    assert len(bench.sets()) == 2


def test_a_clock_that_is_set_back_does_not_hold_a_restart_up():
    bench = started(settings(), secret(), policy(), web())
    bench.apply(settings("2"))
    bench.settle()
    bench.now -= 3600
    bench.advance(QUIET_S)
    assert len(bench.sets()) == 2


def test_nothing_that_a_viewer_sees_depends_on_a_secrets_value():
    def seen(value):
        bench = started(settings(), secret(), policy(), web())
        assert restarts(bench, secret(value))
        return bench.doc(Deployment, "web"), bench.sets(), bench.events()

    assert seen("hunter2") == seen("hunter3")


def test_an_undo_puts_no_stamp_into_the_spec():
    bench = started(settings(), secret(), policy(), web())
    assert restarts(bench, secret("2"))
    templates = [
        revisions.template(bench.store.get(rs.key)) for rs in bench.snapshot.list(ReplicaSet)
    ]
    assert templates == [bench.doc(Deployment, "web")["spec"]["template"]] * 2


def test_the_new_uids_of_a_restored_backup_are_no_change():
    bench = started(settings(), secret(), policy(), web())
    assert restarts(bench, secret("2"))
    saved = bench.deployment()
    for cls, name in ((Deployment, "web"), (Secret, "tls")):
        bench.delete(cls, name)
    rest(bench)
    bench.apply(secret("2"), web())
    bench.edit(
        Deployment,
        "web",
        lambda doc: doc["metadata"].update(annotations=dict(saved.metadata.annotations)),
    )
    rest(bench)
    assert bench.deployment().metadata.uid != saved.metadata.uid
    assert wanted(bench.deployment()) == wanted(saved)
    assert restarts(bench, secret("3"))


def test_a_paused_deployment_restarts_when_it_is_resumed():
    bench = started(settings(), secret(), policy(), web())
    bench.edit(Deployment, "web", lambda doc: doc["spec"].update(paused=True))
    assert not restarts(bench, secret("2"))
    assert verdict(bench).reason == "paused in the middle of a rollout"
    bench.edit(Deployment, "web", lambda doc: doc["spec"].pop("paused"))
    assert restarts(bench)


def test_no_restart_while_its_pods_could_not_start():
    bench = started(policy(), web(), settings())
    assert not restarts(bench, secret())
    bench.delete(Secret, "tls")
    assert not restarts(bench, settings("2"))
    assert restarts(bench, secret())


def test_an_optional_object_restarts_when_it_appears():
    bench = started(policy(), web(optional=True), secret())
    assert restarts(bench, settings())
    bench.delete(ConfigMap, "settings")
    assert not restarts(bench)
    assert restarts(bench, secret("2"))


@pytest.mark.parametrize(
    ("has_policy", "on_workload", "on_secret", "expected"),
    [
        (False, {}, {}, ""),
        (False, {f"{R}auto": "true"}, {}, "settings tls"),
        (False, {f"secret.{R}auto": "true"}, {}, "tls"),
        (False, {f"configmap.{R}reload": "other, settings"}, {}, "settings other"),
        (
            False,
            {f"configmap.{R}reload": "set.*,oth.*", f"secret.{R}reload": "x.*"},
            {},
            "settings",
        ),
        (False, {f"secret.{R}reload": "(a+)+|tls"}, {}, "tls"),
        (False, {f"{R}search": "true"}, {f"{R}match": "true"}, "tls"),
        (False, {f"{R}auto": "true", f"secrets.exclude.{R}reload": "tls"}, {}, "settings"),
        (True, {f"{R}auto": "false"}, {}, ""),
        (True, {}, {f"{R}ignore": "true"}, "settings"),
    ],
)
def test_reloaders_annotations(has_policy, on_workload, on_secret, expected):
    first = settings(), settings(name="other"), secret(**on_secret), web(**on_workload)
    bench = started(*first, *[policy()] * has_policy)
    changes = {
        "settings": settings("2"),
        "other": settings("2", "other"),
        "tls": secret("2", **on_secret),
    }
    assert [name for name, text in changes.items() if restarts(bench, text)] == expected.split()
    assert ("record.edgek.dev" in str(bench.deployment())) == bool(expected)


def test_a_member_without_a_recorded_level_holds_up_no_restart():
    bench = Bench()
    bench.commit(member("n2"))
    bench.apply(settings(), secret(), web(**{f"{R}auto": "true"}))
    rest(bench)
    assert restarts(bench, settings("2"))


def test_why_names_the_objects_that_the_annotation_watches():
    bench = Bench()
    bench.apply(settings(), secret(), web(**{f"{R}auto": "true"}))
    rest(bench)
    assert restarts(bench, settings("2"))
    assert why(bench)[-1] == "its pods restart when ConfigMap settings or Secret tls changes"
    loop = of_workload(bench.deployment(), bench.snapshot, bench.now)
    assert loop.desired == "2 ready pods on current configuration"


def test_a_bad_configuration_is_one_attempt_and_its_correction_the_next():
    bench = started(settings(), secret(), policy(rollback={"probation": "10s"}), web())
    bench.advance(60)
    assert restarts(bench, settings("good"))
    bench.advance(60)
    good = {pod.key for pod in bench.live()}
    bench.apply(settings("bad"))
    bench.advance(QUIET_S)
    report = {f"{FAULT_PREFIX}n1": f"{update_of(bench.deployment()).number} it crashes"}
    bench.edit(Deployment, "web", lambda doc: doc["metadata"]["annotations"].update(report))
    bench.run_all()
    bench.advance(3600)
    assert update_of(bench.deployment()).state == ROLLED_BACK
    assert {pod.key for pod in bench.live()} == good
    assert len(bench.sets()) == 3
    assert "does not undo a change of ConfigMap settings or Secret tls" in why(bench)[1]
    assert why(bench)[-1] == "a change of one of those tries the template in the spec again"
    assert verdict(bench).state == "Unsettled"
    assert verdict(bench).remedy.startswith("correct the changed ConfigMap or Secret, or apply")
    bench.apply(settings("good"))
    assert verdict(bench).state == "Settling"  # `apply --wait` must not see the old failure.
    assert restarts(bench)
    bench.advance(60)
    assert update_of(bench.deployment()).state == PASSED


def test_a_rollback_names_the_values_when_the_good_template_fails_too():
    bench = Rollouts("Deployment", settings(), env_from=["settings"])
    bench.crash(bench.start(2))
    bench.run_all()
    assert verdict(bench).remedy.startswith("apply a corrected template")
    assert "a rollback does not undo a change of ConfigMap settings" in why(bench)[1]
    bench.crash(bench.first_pod(1))
    assert verdict(bench).remedy.startswith(
        "put back ConfigMap settings if it changed too, or apply"
    )


def test_why_says_that_a_pod_runs_on_older_values():
    bench = started(settings(), secret(), web())
    pod, text = bench.live()[1], "container c runs on older values of Secret tls than are stored"
    status = bench.store.get(pod.key)["status"]
    older = {"type": CONFIG_CURRENT, "status": "False", "message": text}
    bench.commit(PutStatus(pod.key, {**status, "conditions": [*status["conditions"], older]}))
    line = f"{text}; to restart it, run: edgek rollout restart deployment/web"
    assert line in why(bench)
    assert line in explain(bench.live()[1], bench.snapshot, bench.now)
    assert verdict(bench).state == "Settled"
