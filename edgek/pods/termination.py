"""Plans the steps that stop one container. `plan` decides which containers stop, and why.

A container first waits for its dependents (`dependency_waits.py`), outside its grace period.
The preStop hook then starts. The stop signal follows when the hook has finished and it is the
container's turn, or when the grace period ends. SIGKILL follows when the grace period has ended,
but no sooner than LAST_CHANCE_S after the stop signal.

As in Kubernetes, the grace period includes the hook. `PlanInputs.stopping` records the steps
already taken. After a restart of the agent the hook runs again, but the grace period does not start
over.

Source: Kubernetes, pkg/kubelet/kuberuntime/kuberuntime_container.go (killContainer).
"""

from __future__ import annotations

from math import inf

from edgek.api.kinds.pod_state import STOPPED
from edgek.api.pod import Pod
from edgek.host.runtime.model import Hook, ObservedContainer, RunPreStop, Signal, Stopping
from edgek.pods.plan_builder import PlanBuilder

UNWANTED = "Killing"  # the reason where nothing is wrong with the container
GRACE_S_DEFAULT = 30
LAST_CHANCE_S = 2.0  # minimum time between the stop signal and SIGKILL
STOP_MARGIN_S = 5.0  # beyond the grace period, until a container is known to have ended


def grace_s(pod: Pod) -> float:
    """Return the grace period of the deletion request, or else of the pod's spec, or else 30."""
    asked = pod.metadata.deletion_grace_period_seconds
    if asked is not None:
        return float(asked)
    spec = pod.spec.termination_grace_period_seconds
    return float(GRACE_S_DEFAULT if spec is None else spec)


def why_stopping(stopping: Stopping | None) -> str:
    """Return what was wrong with a stopping container, or "" if nothing was."""
    return "" if stopping is None or stopping.reason in (UNWANTED, STOPPED) else stopping.reason


def end(
    draft: PlanBuilder, c: ObservedContainer, reason: str, grace: float, not_before: float
) -> None:
    """Plan the next step of stopping `c`. `not_before` (monotonic) delays the stop signal but not
    the hook. With a grace period of 0 the container is killed at once."""
    now, stopping = draft.inputs.now, draft.inputs.stopping.get(c.id)
    if stopping is not None and stopping.killed:
        return
    turn_at = draft.inputs.stop_due.get(c.id, now)
    if stopping is None and grace > 0 and now < turn_at:
        draft.wakes.append(turn_at)
        return
    if stopping is None and grace > 0 and _has_hook(draft, c):
        draft.do(RunPreStop(c.name, c.id, reason, grace))
        return
    if stopping is None or stopping.pre_stop is not None:
        over = _began(draft, c, stopping) + grace
        hooked = stopping is not None and stopping.pre_stop is Hook.DUE
        due, kill = (over if hooked else min(not_before, over), False) if grace > 0 else (now, True)
    else:
        last_chance = LAST_CHANCE_S if grace > 0 else 0.0
        signalled_at = stopping.since + stopping.late_s
        due, kill = max(_began(draft, c, stopping) + grace, signalled_at + last_chance), True
    if now >= due:
        draft.do(Signal(c.name, c.id, reason, kill=kill))
    else:
        draft.wakes.append(due)


def _has_hook(draft: PlanBuilder, c: ObservedContainer) -> bool:
    spec = draft.spec(c.name)
    return spec is not None and spec.lifecycle is not None and spec.lifecycle.pre_stop is not None


def _began(draft: PlanBuilder, c: ObservedContainer, stopping: Stopping | None) -> float:
    """Return when the grace period began, or inf if it has not."""
    asked = draft.inputs.stop_due.get(c.id, draft.inputs.deleting_since)
    return min(inf if asked is None else asked, inf if stopping is None else stopping.since)
