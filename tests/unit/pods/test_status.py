"""What is said of a pod, in Kubernetes' words."""

from __future__ import annotations

import pytest
from attrs import evolve

from edgek.api.pod import PodStatus
from edgek.host.runtime.model import (
    ContainerKind,
    Hook,
    ObservedContainer,
    ObservedPod,
    Phase,
    ProbeFacts,
    Sandbox,
    WaitingReason,
)
from edgek.pods.reporting.status import StatusInputs, end_reason, qos_class, signal_of, status
from tests.support.pods.podman_rig import IMAGE, make_pod

SANDBOX = Sandbox(id="pod", phase=Phase.RUNNING)
NOW = 1_790_000_000.0


def container(phase: Phase = Phase.RUNNING, **more) -> ObservedContainer:
    given = {"id": "c0", "name": "main", "kind": ContainerKind.APP, "attempt": 0, "started_at": NOW,
             "image": IMAGE, "image_id": "sha256:1"}  # fmt: skip
    return ObservedContainer(**{**given, "phase": phase, **more})


def said(*containers: ObservedContainer, pod=None, **more) -> PodStatus:
    given = {"now": NOW, "host_ip": "192.0.2.1", "addresses": ("10.42.0.2", "fd00::2"),
             "waiting": {}, "probes": {"main": ProbeFacts()}}  # fmt: skip
    seen = ObservedPod(sandbox=SANDBOX, containers=containers)
    return status(pod or make_pod(), seen, StatusInputs(**{**given, **more}))


def conditions(of: PodStatus) -> dict[str, str]:
    return {c.type: c.status for c in of.conditions}


def test_nothing_yet():
    made = said(waiting={"main": WaitingReason("ErrImagePull", "no route")})
    assert made.phase == "Pending"
    (main,) = made.container_statuses
    assert main.state.waiting is not None
    assert (main.state.waiting.reason, main.state.waiting.message) == ("ErrImagePull", "no route")
    assert (main.ready, main.restart_count, main.started) == (False, 0, False)
    assert conditions(made) == {
        "PodScheduled": "True", "Initialized": "True", "ContainersReady": "False",
        "Ready": "False",
    }  # fmt: skip


def test_a_container_waits_for_its_post_start_hook_and_says_since_when():
    (main,) = said(container(post_start=Hook.DUE)).container_statuses
    assert main.state.waiting.reason == "ContainerCreating"
    assert main.state.waiting.message.endswith("hook has been running since 2026-09-21T14:13:20Z")


def test_a_container_whose_post_start_hook_failed_is_not_ready_while_it_stops():
    (main,) = said(container(post_start=Hook.FAILED, hook_error="no user")).container_statuses
    assert (main.ready, main.state.waiting.reason) == (False, "PostStartHookError")
    assert main.state.waiting.message.endswith("no user")


def test_running_and_ready():
    made = said(container())
    assert made.phase == "Running"
    assert (made.pod_ip, made.host_ip) == ("10.42.0.2", "192.0.2.1")
    assert [ip.ip for ip in made.pod_ips] == ["10.42.0.2", "fd00::2"]
    (main,) = made.container_statuses
    assert main.container_id == "podman://c0"
    assert (main.ready, main.started, main.image_id) == (True, True, "sha256:1")
    assert set(conditions(made).values()) == {"True"}


@pytest.mark.parametrize(
    ("probe", "started", "ready"),
    [
        (ProbeFacts(started=False, ready=False), False, False),
        (ProbeFacts(started=True, ready=False), True, False),
        (ProbeFacts(started=False, ready=True), False, False),
    ],
)
def test_probes_decide_readiness_not_the_phase(probe, started, ready):
    made = said(container(), probes={"main": probe})
    assert made.phase == "Running"
    assert made.container_statuses[0].started is started
    assert made.container_statuses[0].ready is ready
    assert conditions(made)["Ready"] == "False"


def test_a_crash_loop_is_a_running_pod_with_its_last_end():
    ended = container(Phase.EXITED, exit_code=139, finished_at=NOW + 5, attempt=4)
    made = said(ended, waiting={"main": WaitingReason("CrashLoopBackOff", "back-off 80s")})
    assert made.phase == "Running"
    (main,) = made.container_statuses
    assert main.state.waiting is not None
    last = main.last_state.terminated
    assert last is not None
    assert (last.exit_code, last.signal, last.reason) == (139, 11, "Error")
    assert main.restart_count == 4


def test_the_previous_end_is_kept_while_the_next_attempt_runs():
    before = container(Phase.EXITED, exit_code=1, reason="OOMKilled", message="too big")
    made = said(before, container(id="c1", attempt=1))
    (main,) = made.container_statuses
    assert main.state.running is not None
    assert main.last_state.terminated is not None
    assert main.last_state.terminated.reason == "OOMKilled"
    assert main.last_state.terminated.message == "too big"


@pytest.mark.parametrize(("code", "phase"), [(0, "Succeeded"), (1, "Failed")])
def test_the_end_of_a_pod(code, phase):
    made = said(container(Phase.EXITED, exit_code=code), finished=True)
    assert made.phase == phase
    assert conditions(made)["Ready"] == "False"
    assert made.conditions[-1].reason == ("PodFailed" if code else "PodCompleted")


def test_the_end_is_final():
    pod = evolve(make_pod(), status=PodStatus(phase="Failed", reason="OutOfpods", message="m"))
    made = said(pod=pod)
    assert (made.phase, made.reason, made.message) == ("Failed", "OutOfpods", "m")


@pytest.mark.parametrize(
    ("planned", "shown"), [("ContainerCreating", "PodInitializing"), ("ErrImagePull",) * 2]
)
def test_an_init_container_waits_with_kubelets_reason(planned, shown):
    pod = make_pod(initContainers=[{"name": "one", "image": IMAGE}])
    (one,) = said(pod=pod, waiting={"one": WaitingReason(planned, "why")}).init_container_statuses
    assert (one.state.waiting.reason, one.state.waiting.message) == (shown, "why")


def test_init_containers():
    inits = [{"name": "one", "image": IMAGE}]
    pod = make_pod(initContainers=inits)
    one = container(id="i", name="one", kind=ContainerKind.INIT)
    made = said(one, pod=pod, waiting={"main": WaitingReason("PodInitializing", "")})
    assert made.phase == "Pending"
    assert conditions(made)["Initialized"] == "False"
    made = said(evolve(one, phase=Phase.EXITED), container(), pod=pod)
    assert made.phase == "Running"
    assert made.init_container_statuses[0].ready
    assert conditions(made)["Initialized"] == "True"


def test_transition_times_move_only_with_the_status():
    first = said(container())
    again = said(container(), pod=evolve(make_pod(), status=first), now=NOW + 100)
    assert again == first
    unready = said(
        container(), pod=evolve(make_pod(), status=first), now=NOW + 100,
        probes={"main": ProbeFacts(ready=False)},
    )  # fmt: skip
    assert unready.conditions[-1].last_transition_time != first.conditions[-1].last_transition_time


@pytest.mark.parametrize(
    ("resources", "qos"),
    [
        ({}, "BestEffort"),
        ({"requests": {"cpu": "1"}}, "Burstable"),
        ({"limits": {"cpu": "1", "memory": "1Mi"}}, "Guaranteed"),
        ({"limits": {"cpu": "1", "memory": "1Mi"}, "requests": {"cpu": "1000m"}}, "Guaranteed"),
        ({"limits": {"cpu": "1", "memory": "1Mi"}, "requests": {"cpu": "500m"}}, "Burstable"),
        ({"limits": {"cpu": "1"}}, "Burstable"),
        ({"limits": {"pids": "10", "ephemeral-storage": "1Gi"}}, "BestEffort"),
        ({"limits": {"cpu": "0"}}, "BestEffort"),
    ],
)
def test_qos_class(resources, qos):
    assert qos_class(make_pod(container={"resources": resources})) == qos


def test_reasons_and_signals():
    assert [end_reason(0, oom=False), end_reason(2, oom=False), end_reason(137, oom=True)] == [
        "Completed", "Error", "OOMKilled",
    ]  # fmt: skip
    assert [signal_of(c) for c in (0, 1, 128, 137, 143, 255)] == [None, None, None, 9, 15, None]


def test_a_pod_with_a_sidecar_waits_for_its_start_and_needs_it_ready():
    pod = make_pod(initContainers=[{"name": "proxy", "image": IMAGE, "restartPolicy": "Always"}])
    proxy = container(id="p", name="proxy", kind=ContainerKind.SIDECAR)
    early = said(proxy, pod=pod, probes={"proxy": ProbeFacts(started=False, ready=False)})
    assert (early.phase, conditions(early)["Initialized"]) == ("Pending", "False")
    unready = {"main": ProbeFacts(), "proxy": ProbeFacts(ready=False)}
    made = said(proxy, container(), pod=pod, probes=unready)
    assert (made.phase, conditions(made)["Initialized"]) == ("Running", "True")
    assert conditions(made)["Ready"] == "False"
    ready = said(proxy, container(), pod=pod, probes=dict.fromkeys(("main", "proxy"), ProbeFacts()))
    assert set(conditions(ready).values()) == {"True"}
    assert ready.init_container_statuses[0].ready


def test_the_image_id_names_repository_and_digest():
    made = said(container(), digests={"sha256:1": ("localhost/busybox@sha256:2",)}.get)
    assert made.container_statuses[0].image_id == "localhost/busybox@sha256:2"


@pytest.mark.parametrize(("phase", "count"), [(Phase.CREATED, 0), (Phase.RUNNING, 1)])
def test_a_restart_counts_once_the_new_container_has_started(phase, count):
    ended, new = container(Phase.EXITED, exit_code=1), container(phase, id="c1", attempt=1)
    (main,) = said(ended, new).container_statuses
    assert (main.restart_count, main.container_id) == (count, f"podman://c{count}")
    assert (main.state.terminated, main.last_state.terminated.exit_code) == (None, 1)


def test_the_others_stay_initializing_when_an_init_container_has_failed_for_good():
    pod = make_pod(restartPolicy="Never", initContainers=[{"name": "init", "image": IMAGE}])
    failed = container(Phase.EXITED, name="init", kind=ContainerKind.INIT, exit_code=1)
    made = said(failed, pod=pod, finished=True)
    assert made.phase == "Failed"
    assert made.container_statuses[0].state.waiting.reason == "PodInitializing"
