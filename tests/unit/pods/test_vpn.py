"""What is planned for the containers behind a VPN client."""

from __future__ import annotations

import pytest
from attrs import evolve

from edgek.api.codec import structure
from edgek.api.kinds.pod_state import CUT_OFF
from edgek.api.podspec.options import COMPOSE_SERVICE, DEPENDS_ON, RESTART
from edgek.host.runtime.model import (
    ContainerKind,
    CreateContainer,
    Disconnect,
    Phase,
    ProbeFacts,
    ResetSandbox,
    Signal,
    StartContainer,
    StartSandbox,
    Stopping,
)
from edgek.pods.plan import plan
from tests.support.pods.podman_rig import IMAGE, pod_document
from tests.unit.pods.planning import READY, RUNNING, container, deleted, seen

NET_ADMIN = {"capabilities": {"add": ["NET_ADMIN"]}}
DISCONNECTED = evolve(RUNNING, attached=False, disconnected=True)
STOP = Signal("app", "a0", CUT_OFF, kill=False)


def behind_vpn(goal="healthy", restart="always", context=NET_ADMIN, label=COMPOSE_SERVICE):
    doc = pod_document("vpn")
    doc["metadata"]["labels"] = {label: "vpn"}
    doc["metadata"]["annotations"] = {DEPENDS_ON: f"app:vpn={goal}", RESTART: f"vpn={restart}"}
    client = {"name": "vpn", "image": IMAGE, "securityContext": context}
    doc["spec"]["containers"] = [client, {"name": "app", "image": IMAGE}]
    return structure(doc)


def vpn(phase=Phase.RUNNING, **more):
    return container(phase, id="v0", name="vpn", exit_code=1, **more)


def app(phase=Phase.RUNNING, **more):
    return container(phase, id="a0", name="app", **more)


def test_the_network_is_disconnected_and_replaced_when_the_client_ends():
    pod = behind_vpn()
    assert plan(pod, seen(vpn(Phase.EXITED), app()), READY).actions == (Disconnect(), STOP)
    stopped = seen(vpn(Phase.EXITED), app(Phase.EXITED, reason=CUT_OFF), sandbox=DISCONNECTED)
    assert plan(pod, stopped, READY).actions == (ResetSandbox(),)
    renewed = evolve(stopped, sandbox=evolve(DISCONNECTED, phase=Phase.EXITED))
    made = plan(pod, renewed, READY)
    assert made.actions == (CreateContainer("vpn", ContainerKind.APP, 1, 1, IMAGE),)
    assert made.waiting["app"].message == "it waits for the container vpn to start"


def test_a_restarted_agent_does_not_connect_a_network_that_the_client_has_left():
    adopted = seen(vpn(Phase.EXITED), app(), sandbox=evolve(RUNNING, attached=False))
    assert plan(behind_vpn(), adopted, READY).actions == (Disconnect(), STOP)


@pytest.mark.parametrize("pod", [behind_vpn(), deleted(behind_vpn())])
def test_a_client_that_is_stopped_before_the_others_takes_the_network_along(pod):
    inputs = evolve(READY, stopping={"v0": Stopping(100.0, "its postStart hook failed")})
    assert Disconnect() in plan(pod, seen(vpn(), app()), inputs).actions
    assert Disconnect() not in plan(pod, seen(vpn(), app(Phase.EXITED)), inputs).actions


def test_a_failing_client_backs_off_and_one_that_stays_ended_holds_the_others():
    stopped = seen(vpn(Phase.EXITED, crashes=1), app(Phase.EXITED), sandbox=DISCONNECTED)
    made = plan(behind_vpn(), stopped, READY)
    assert (made.actions, made.wake_at) == ((), 110.0)
    assert made.waiting["vpn"].reason == "CrashLoopBackOff"
    assert plan(behind_vpn(), stopped, evolve(READY, now=110.0)).actions == (ResetSandbox(),)
    made = plan(behind_vpn(restart="no"), stopped, evolve(READY, now=1e6))
    assert made.actions == ()
    assert made.waiting["app"].reason == "WaitingForDependency"


@pytest.mark.parametrize(
    ("goal", "ready", "starts"),
    [("healthy", False, False), ("healthy", True, True), ("started", False, True)],
)
def test_every_start_waits_for_the_condition(goal, ready, starts):
    inputs = evolve(READY, probes={"vpn": ProbeFacts(ready=ready)})
    made = plan(
        behind_vpn(goal), seen(vpn(), app(Phase.CREATED, attempt=3, is_prepared=True)), inputs
    )
    assert made.actions == (StartContainer("app", "a0"),) * starts


def test_a_reboot_does_not_resume_the_client():
    rebooted = evolve(RUNNING, phase=Phase.CREATED, attached=False, before_reboot=True)
    both = vpn(Phase.CREATED, started_at=5.0), app(Phase.CREATED, started_at=6.0)
    made = plan(behind_vpn(), seen(*both, sandbox=rebooted), READY)
    assert made.actions == (StartSandbox(), CreateContainer("vpn", ContainerKind.APP, 1, 0, IMAGE))


@pytest.mark.parametrize("pod", [behind_vpn(context={}), behind_vpn(label="app")])
def test_other_pods_keep_their_network_and_their_other_containers(pod):
    made = plan(pod, seen(vpn(Phase.EXITED), app()), READY)
    (action,) = made.actions
    assert evolve(action, reuse="") == CreateContainer("vpn", ContainerKind.APP, 1, 1, IMAGE)
