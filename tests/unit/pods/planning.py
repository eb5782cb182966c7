"""Pods and containers in the states that a plan starts from."""

from __future__ import annotations

from datetime import UTC, datetime

from attrs import evolve

from edgek.api.pod import Pod
from edgek.host.runtime.model import (
    ContainerKind,
    Image,
    ObservedContainer,
    ObservedPod,
    Phase,
    PlanInputs,
    Sandbox,
)
from tests.support.pods.podman_rig import IMAGE

HERE = {IMAGE: Image("sha256:1")}
READY = PlanInputs(now=100.0, address="10.42.0.2", prepared=True, images=HERE)
RUNNING = Sandbox(id="pod", infra_id="infra", phase=Phase.RUNNING, pid=1, attached=True)


def container(phase: Phase = Phase.RUNNING, **more) -> ObservedContainer:
    given_ = {"id": "c0", "name": "main", "kind": ContainerKind.APP, "attempt": 0, "sandbox": "pod",
              "since": 100.0}  # fmt: skip
    return ObservedContainer(**{**given_, "phase": phase, **more})


def seen(*containers: ObservedContainer, sandbox: Sandbox | None = RUNNING) -> ObservedPod:
    return ObservedPod(sandbox=sandbox, containers=containers)


def deleted(pod: Pod, grace_s: int = 30) -> Pod:
    meta = evolve(
        pod.metadata,
        deletion_timestamp=datetime(2026, 1, 1, tzinfo=UTC),
        deletion_grace_period_seconds=grace_s,
    )
    return evolve(pod, metadata=meta)
