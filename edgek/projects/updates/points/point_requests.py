"""Records requests for a project's snapshot or restore, and reports their progress. It is pure."""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api.kinds.restorepoint import HISTORY, ImageVersion, ProjectHistory
from edgek.api.stored.group_record import (
    PROJECT,
    RESTORE,
    REVERTING,
    SNAPSHOT,
    STOPPING,
    SWITCHING,
    WAITING,
    Group,
)
from edgek.api.stored.point_requests import (
    CANCEL_PREFIX,
    PROGRESS_PREFIX,
    PointRequest,
    open_requests,
    requests_of,
)
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.projects.updates.attempts import group_waits, project_attempts
from edgek.projects.updates.attempts.group_waits import NOTHING, Wait
from edgek.projects.updates.attempts.groups import Attempt
from edgek.projects.updates.attempts.leader_choice import leading_node
from edgek.projects.updates.history import overtaken
from edgek.util.classes import frozen

ENDED_MAX = 8  # requests whose outcome can still be read


@frozen
class RequestState:
    """The progress of a request. It has ended once `request.outcome` is set."""

    request: PointRequest
    phase: str = ""  # of its attempt; Waiting before that, and "" afterwards
    wait: Wait = NOTHING
    copied_bytes: int = 0


def ask_snapshot(
    history: ProjectHistory, id: str, now: float, next_images: Iterable[ImageVersion] = ()
) -> tuple[Write, ...]:
    """Return the write that asks for a restore point, or nothing if that request is open.

    With `next_images`, it is the point before an update to those images."""
    request = PointRequest(id=id, purpose=SNAPSHOT, asked_at=now, next_images=tuple(next_images))
    return _ask(history, request)


def ask_restore(
    history: ProjectHistory,
    id: str,
    now: float,
    target: str,
    *,
    discards: bool = False,
    is_confirmed: bool = False,
) -> tuple[Write, ...]:
    """Return the write that asks to go back to the point `target`."""
    request = PointRequest(
        id=id,
        purpose=RESTORE,
        asked_at=now,
        target=target,
        discards=discards,
        is_confirmed=is_confirmed,
    )
    return _ask(history, request)


def cancel(history: ProjectHistory, id: str) -> tuple[Write, ...]:
    """Return the write that withdraws a request. A restore that has begun to rewind goes on."""
    return edit(history, with_annotations(history, {CANCEL_PREFIX + id: "true"}))


def record_outcome(history: ProjectHistory, ended: PointRequest) -> tuple[Write, ...]:
    """Return the write that stores a request's outcome, and forgets the oldest outcomes."""
    others = [other for other in requests_of(history) if other.outcome]
    kept = {CANCEL_PREFIX + other.id for other in open_requests(history) if other.id != ended.id}
    notes = (CANCEL_PREFIX, PROGRESS_PREFIX)
    spent = [
        key for key in history.metadata.annotations if key.startswith(notes) and key not in kept
    ]
    spent += (key for other in others[:-ENDED_MAX] for key in other.annotations())
    return edit(history, with_annotations(history, dict.fromkeys(spent) | ended.annotations()))


def state_of(namespace: str, id: str, snapshot: Snapshot) -> RequestState | None:
    """Return the state of a request, or None if the project does not have it."""
    history = snapshot.get(ProjectHistory, namespace, HISTORY)
    requests = requests_of(history) if history else ()
    request = next((request for request in requests if request.id == id), None)
    if history is None or request is None:
        return None
    if request.outcome:
        return RequestState(request)
    attempt = project_attempts.under_way(namespace, snapshot)
    if attempt is None:
        return RequestState(request, WAITING, _wait_before_attempt(request, namespace, snapshot))
    wait = project_attempts.most_urgent_wait(attempt, snapshot) or NOTHING
    if attempt.group.request != id:
        earlier = Wait(f"an earlier {attempt.group.purpose.lower()} is under way")
        return RequestState(request, WAITING, earlier)
    copied_bytes = _copied_bytes(history, attempt)
    return RequestState(request, attempt.group.phase, wait, copied_bytes)


def points_in_use(namespace: str, snapshot: Snapshot) -> set[str]:
    """Return the names of the points that an open request or attempt takes or may go back to.

    That includes an update which a one-off container has begun."""
    history = snapshot.get(ProjectHistory, namespace, HISTORY)
    names = {request.target for request in open_requests(history)} if history else set()
    names.update(mark.point for mark in (overtaken(history) if history else ()))
    own = project_attempts.under_way(namespace, snapshot)
    for attempt in filter(None, (own, *project_attempts.open_updates(namespace, snapshot))):
        names |= {attempt.group.snapshot, attempt.group.target}
    return names - {""}


def blocking_update(namespace: str, snapshot: Snapshot) -> Attempt | None:
    """Return an update that is working on the data or the pods, which requests wait for."""
    for attempt in project_attempts.open_updates(namespace, snapshot):
        if attempt.group.phase in (STOPPING, SWITCHING, REVERTING) or not attempt.is_whole:
            return attempt
    return None


def leader_for(request: PointRequest, namespace: str, snapshot: Snapshot, me: str) -> str:
    """Return the node that is to begin the attempt for a request."""
    unbegun = Attempt(namespace, Group(policy=PROJECT, purpose=request.purpose), ())
    return leading_node(unbegun, snapshot, me)


def _ask(history: ProjectHistory, request: PointRequest) -> tuple[Write, ...]:
    """Return the write that stores the request, unless one with its id is open."""
    if any(other.id == request.id for other in open_requests(history)):
        return ()
    return edit(history, with_annotations(history, request.annotations()))


def _wait_before_attempt(request: PointRequest, namespace: str, snapshot: Snapshot) -> Wait:
    """Return what keeps the attempt for a request from beginning."""
    leader = leader_for(request, namespace, snapshot, "")
    if leader in snapshot.presence.away:
        return group_waits.unreachable(leader, namespace, snapshot)
    if update := blocking_update(namespace, snapshot):
        return next(group_waits.waits(update, snapshot), Wait("an update is under way"))
    return next(group_waits.majority_waits(namespace, snapshot), NOTHING)


def _copied_bytes(history: ProjectHistory, attempt: Attempt) -> int:
    """Return the sum of the bytes that the nodes have reported as copied for the attempt."""
    annotations = history.metadata.annotations
    reports = (text.split() for key, text in annotations.items() if key.startswith(PROGRESS_PREFIX))
    return sum(int(size) for number, size in reports if number == str(attempt.number))
