"""The plans for a pod that keeps its containers."""

import pytest
from attrs import evolve

from edgek.api.kinds.pod_state import CUT_OFF, STOPPED
from edgek.api.podspec.options import COMPOSE_SERVICE, RESTART, STOP
from edgek.host.runtime.model import (
    ContainerKind,
    CreateContainer,
    Phase,
    Release,
    Signal,
    StartContainer,
    StartSandbox,
)
from edgek.pods.plan import plan
from tests.support.pods.podman_rig import IMAGE, make_pod
from tests.unit.pods.planning import READY, RUNNING, container, seen

EXITED = evolve(RUNNING, phase=Phase.EXITED, pid=0, attached=False)


def service(rule="always", *, stop=False, label=COMPOSE_SERVICE):
    pod = make_pod()
    marks = {RESTART: f"main={rule}"} | ({STOP: "true"} if stop else {})
    return evolve(pod, metadata=evolve(pod.metadata, labels={label: "main"}, annotations=marks))


def again(attempt=1, crashes=0, reuse="c0"):
    return CreateContainer("main", ContainerKind.APP, attempt, crashes, IMAGE, reuse)


def test_only_a_compose_container_that_still_exists_is_reused():
    crashed = container(Phase.EXITED, exit_code=1)
    anew = (again(crashes=1, reuse=""),)
    assert plan(service(), seen(crashed), READY).actions == (again(crashes=1),)
    assert plan(service(label="app"), seen(crashed), READY).actions == anew
    assert plan(service(), seen(evolve(crashed, removed=True)), READY).actions == anew


def test_no_start_skips_the_checks():
    after_boot = container(Phase.CREATED, started_at=5.0)
    assert plan(service(), seen(after_boot), READY).actions == (again(),)
    checked = seen(evolve(after_boot, is_prepared=True))
    assert plan(service(), checked, READY).actions == (StartContainer("main", "c0"),)


def test_an_exited_sandbox_starts_again_once_nothing_runs_in_it():
    (kill,) = plan(service(), seen(container(), sandbox=EXITED), READY).actions
    assert kill.kill
    ended = container(Phase.EXITED, reason=CUT_OFF)
    assert plan(service(), seen(ended, sandbox=EXITED), READY).actions == (StartSandbox(), again())


def test_a_stop_signals_and_then_releases_once():
    pod, ended = service(stop=True), seen(container(Phase.EXITED, reason=STOPPED))
    assert plan(pod, seen(container()), READY).actions == (Signal("main", "c0", STOPPED),)
    assert plan(pod, ended, evolve(READY, busy=frozenset({"container main"}))).actions == ()
    assert plan(pod, ended, READY).actions == (Release(),)
    assert plan(pod, ended, evolve(READY, released=True)).actions == ()
    assert plan(service(), ended, evolve(READY, busy=frozenset({Release.target}))).actions == ()
    assert plan(service(stop=True, label="app"), seen(container()), READY).actions == ()


@pytest.mark.parametrize("rule", ["always", "no", "unset", "on-failure:2"])
def test_a_start_after_a_stop_is_like_a_first_start(rule):
    stopped = container(Phase.EXITED, reason=STOPPED, exit_code=143, attempt=5, reruns=5, crashes=4)
    assert plan(service(rule), seen(stopped), READY).actions == (again(6),)
    due = seen(container(Phase.CREATED, attempt=6, reruns=6, earlier=stopped, is_prepared=True))
    made = plan(service(rule), due, evolve(READY, unmet={"main": "it waits for db"}))
    assert (made.actions, made.waiting["main"].message) == ((), "it waits for db")
