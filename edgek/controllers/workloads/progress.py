"""Computes a Deployment's counts and its Available, Progressing and ReplicaFailure conditions.

Messages and rules follow Kubernetes (pkg/controller/deployment: progress.go, sync.go), because
`kubectl rollout status` and users read them. Progress means that a count improved on the stored
status. The deadline runs from the last progress.
"""

from __future__ import annotations

from collections.abc import Sequence

import attrs

from edgek.api.apps import Deployment, DeploymentStatus, ReplicaSet
from edgek.api.machinery import times
from edgek.api.meta import Condition, get_condition, set_condition
from edgek.controllers.workloads.rollout import Bounds, deadline_in_s

AVAILABLE, PROGRESSING, REPLICA_FAILURE = "Available", "Progressing", "ReplicaFailure"
NEW_RS_CREATED = "NewReplicaSetCreated"
NEW_RS_FOUND = "FoundNewReplicaSet"
NEW_RS_AVAILABLE = "NewReplicaSetAvailable"
RS_UPDATED = "ReplicaSetUpdated"
FETCHING = "FetchingImages"
TIMED_OUT = "ProgressDeadlineExceeded"
PAUSED, RESUMED = "DeploymentPaused", "DeploymentResumed"
MIN_AVAILABLE, MIN_UNAVAILABLE = "MinimumReplicasAvailable", "MinimumReplicasUnavailable"

NO_DEADLINE = 2**31 - 1  # Kubernetes' way to say "none"
PROGRESS_DEADLINE_S = 600  # Kubernetes' default


def deadline_s(d: Deployment) -> int:
    declared = d.spec.progress_deadline_seconds
    return PROGRESS_DEADLINE_S if declared is None else declared


def counted(
    d: Deployment,
    sets: Sequence[ReplicaSet],
    new: ReplicaSet | None,
    limits: Bounds,
    now: float,
) -> DeploymentStatus:
    """Add up the statuses of the ReplicaSets, and set the Available condition."""
    available = sum(rs.status.available_replicas or 0 for rs in sets)
    asked = sum(rs.spec.replicas or 0 for rs in sets)
    is_enough = available >= d.desired() - limits.unavailable
    condition = Condition(
        type=AVAILABLE,
        status=str(is_enough),
        reason=MIN_AVAILABLE if is_enough else MIN_UNAVAILABLE,
        message=f"Deployment {'has' if is_enough else 'does not have'} minimum availability.",
    )
    return attrs.evolve(
        d.status,
        observed_generation=d.metadata.generation,
        replicas=sum(rs.status.replicas for rs in sets),
        updated_replicas=new.status.replicas if new is not None else 0,
        ready_replicas=sum(rs.status.ready_replicas or 0 for rs in sets),
        available_replicas=available,
        unavailable_replicas=max(asked - available, 0),
        conditions=_set(d.status.conditions, condition, now),
    )


def is_complete(d: Deployment, status: DeploymentStatus) -> bool:
    """Return whether exactly the desired number of pods exist, all updated and available."""
    replicas = d.desired()
    return (
        status.updated_replicas == replicas
        and status.replicas == replicas
        and status.available_replicas == replicas
        and (status.observed_generation or 0) >= (d.metadata.generation or 0)
    )


def progressed(
    d: Deployment,
    status: DeploymentStatus,
    sets: Sequence[ReplicaSet],
    new: ReplicaSet | None,
    now: float,
) -> DeploymentStatus:
    """Return `status` with its Progressing and ReplicaFailure conditions updated."""
    if deadline_s(d) >= NO_DEADLINE:
        conditions = _without(status.conditions, PROGRESSING)
    else:
        conditions = _progressing(d, status, new, now)
    return attrs.evolve(status, conditions=with_failures(conditions, sets, now))


def _progressing(
    d: Deployment, status: DeploymentStatus, new: ReplicaSet | None, now: float
) -> tuple[Condition, ...]:
    conditions = status.conditions
    current = get_condition(conditions, PROGRESSING)
    updated = status.updated_replicas or 0
    done_before = current is not None and current.reason == NEW_RS_AVAILABLE
    if done_before and status.replicas == updated:
        return conditions
    what = (
        f'ReplicaSet "{new.metadata.name}"'
        if new is not None
        else f'Deployment "{d.metadata.name}"'
    )
    if is_complete(d, status):
        return _mark(
            conditions, "True", NEW_RS_AVAILABLE, f"{what} has successfully progressed.", now
        )
    if _is_better(d.status, status):
        conditions = _mark(conditions, "True", RS_UPDATED, f"{what} is progressing.", now)
        return _touched(conditions, now)
    if _is_stuck(d, current, now):
        return _mark(conditions, "False", TIMED_OUT, f"{what} has timed out progressing.", now)
    return conditions


def _is_better(old: DeploymentStatus, new: DeploymentStatus) -> bool:
    old_updated, new_updated = old.updated_replicas or 0, new.updated_replicas or 0
    return (
        new_updated > old_updated
        or new.replicas - new_updated < old.replicas - old_updated
        or (new.ready_replicas or 0) > (old.ready_replicas or 0)
        or (new.available_replicas or 0) > (old.available_replicas or 0)
    )


def _is_stuck(d: Deployment, current: Condition | None, now: float) -> bool:
    if current is None or current.reason == NEW_RS_AVAILABLE:
        return False
    if current.reason == TIMED_OUT:
        return True
    since = current.last_update_time or current.last_transition_time
    return since is not None and deadline_in_s(times.to_epoch(since), deadline_s(d), now) < 0


def check_in_s(d: Deployment, status: DeploymentStatus, now: float) -> float | None:
    """Return the seconds until the progress deadline must be checked, or None if it need not."""
    current = get_condition(status.conditions, PROGRESSING)
    if current is None or deadline_s(d) >= NO_DEADLINE or d.spec.paused:
        return None
    if is_complete(d, status) or current.reason in (TIMED_OUT, NEW_RS_AVAILABLE):
        return None
    since = current.last_update_time or current.last_transition_time
    if since is None:
        return None
    return max(deadline_in_s(times.to_epoch(since), deadline_s(d), now) + 1, 1.0)


def paused(d: Deployment, conditions: tuple[Condition, ...], now: float) -> tuple[Condition, ...]:
    """Set Progressing to Unknown on pause and resume, unless the rollout has timed out."""
    current = get_condition(conditions, PROGRESSING)
    if deadline_s(d) >= NO_DEADLINE or (current is not None and current.reason == TIMED_OUT):
        return conditions
    was_paused = current is not None and current.reason == PAUSED
    if d.spec.paused and not was_paused:
        return _mark(conditions, "Unknown", PAUSED, "Deployment is paused", now)
    if not d.spec.paused and was_paused:
        return _mark(conditions, "Unknown", RESUMED, "Deployment is resumed", now)
    return conditions


def found(
    d: Deployment, conditions: tuple[Condition, ...], new: ReplicaSet, created: bool, now: float
) -> tuple[Condition, ...]:
    """Record that the new ReplicaSet was created, or that an existing one has the template."""
    if deadline_s(d) >= NO_DEADLINE:
        return conditions
    name = new.metadata.name
    if created:
        return _mark(conditions, "True", NEW_RS_CREATED, f'Created new replica set "{name}"', now)
    if get_condition(conditions, PROGRESSING) is None:
        return _mark(conditions, "True", NEW_RS_FOUND, f'Found new replica set "{name}"', now)
    return conditions


def fetching(conditions: tuple[Condition, ...], now: float) -> tuple[Condition, ...]:
    """Start the progress deadline for a rollout that waits for its images."""
    return _touched(_mark(conditions, "True", FETCHING, "Fetching the new images.", now), now)


def restarted(
    conditions: tuple[Condition, ...], new: ReplicaSet, now: float
) -> tuple[Condition, ...]:
    """Restart the progress deadline after a rollback to an older ReplicaSet."""
    message = f'Found new replica set "{new.metadata.name}"'
    return _touched(_mark(conditions, "True", NEW_RS_FOUND, message, now), now)


def with_failures(
    conditions: tuple[Condition, ...], sets: Sequence[ReplicaSet], now: float
) -> tuple[Condition, ...]:
    """Report the failure of the first ReplicaSet that cannot create its pods."""
    for rs in sets:
        failure = get_condition(rs.status.conditions, REPLICA_FAILURE)
        if failure is not None and failure.status == "True":
            return _set(conditions, attrs.evolve(failure, observed_generation=None), now)
    return _without(conditions, REPLICA_FAILURE)


def _mark(
    conditions: tuple[Condition, ...], status: str, reason: str, message: str, now: float
) -> tuple[Condition, ...]:
    condition = Condition(type=PROGRESSING, status=status, reason=reason, message=message)
    return _set(conditions, condition, now)


def _set(
    conditions: tuple[Condition, ...], condition: Condition, now: float
) -> tuple[Condition, ...]:
    return set_condition(conditions, condition, times.from_epoch(now), update_time=True)


def _touched(conditions: tuple[Condition, ...], now: float) -> tuple[Condition, ...]:
    """Record that progress was made now, although the message is unchanged."""
    at = times.from_epoch(now)
    return tuple(
        attrs.evolve(c, last_update_time=at) if c.type == PROGRESSING else c for c in conditions
    )


def _without(conditions: tuple[Condition, ...], type_: str) -> tuple[Condition, ...]:
    return tuple(c for c in conditions if c.type != type_)
