"""Decides which failures on probation may rewind a project by themselves. The functions are pure.

A rewind takes back what clients have written, so it needs evidence against the new version. These
limits hold for a group whose project has a history. Any other failure leaves the probation open.
"""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api import records
from edgek.api.groups import PROBATION
from edgek.api.kinds.restorepoint import HISTORY, ProjectHistory
from edgek.api.machinery import times
from edgek.api.pod import ContainerStatus
from edgek.api.podspec import state as podstate
from edgek.api.updates import as_run, group_of, update_of
from edgek.api.workload import Workload
from edgek.cache.snapshot import Snapshot
from edgek.controllers.policies import CUT_OFF
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.store.api import Write
from edgek.updates import groups, probation
from edgek.updates.groups import Attempt
from edgek.updates.history import is_edited_file

# On a ProjectHistory: "POINT REASON", once no failure may rewind the project to that point.
NO_REWIND = f"{records.PREFIX}no-rewind"
LATE_S = 1800.0  # This long after the deadline and the probation, nothing rewinds any more.
KILLED = (130, 137, 143)  # the exit codes after SIGINT, SIGKILL and SIGTERM


def attempt_of(workload: Workload, snapshot: Snapshot) -> Attempt | None:
    """Return the member's attempt if that is on probation and its project has a history."""
    group = group_of(workload)
    namespace = workload.key.namespace
    if group and group.phase == PROBATION and snapshot.get(ProjectHistory, namespace, HISTORY):
        return groups.recorded(namespace, group.policy, snapshot)
    return None


def needs_exits(attempt: Attempt, snapshot: Snapshot) -> bool:
    """Return whether only exits rewind: neither a policy nor `edgek update` has asked for more."""
    return all(is_edited_file(part.workload, snapshot) for part in attempt.changed())


def why_off(attempt: Attempt, snapshot: Snapshot, now: float) -> str:
    """Return why no failure of this attempt on probation rewinds its data any more, or ""."""
    history = snapshot.get(ProjectHistory, attempt.namespace, HISTORY)
    if attempt.group.lacks:
        return f"no restore point from before the update has {', '.join(attempt.group.lacks)}"
    if history is None or not attempt.group.claims:
        return ""
    point, _, reason = history.metadata.annotations.get(NO_REWIND, "").partition(" ")
    if reason and point == attempt.group.snapshot:
        return reason
    if now > attempt.since + _allowed_s(attempt, snapshot) + LATE_S:
        return "the update has been open for too long"
    return next(_interruptions(attempt, snapshot), "")


def keep_off(attempt: Attempt, snapshot: Snapshot, now: float) -> tuple[Write, ...]:
    """Return the write that makes `why_off` outlast its evidence, such as a deleted pod."""
    history = snapshot.get(ProjectHistory, attempt.namespace, HISTORY)
    reason = why_off(attempt, snapshot, now)
    if not (history and reason):
        return ()
    text = f"{attempt.group.snapshot} {reason}"
    return edit(history, with_annotations(history, {NO_REWIND: text}))


def _allowed_s(attempt: Attempt, snapshot: Snapshot) -> float:
    """Return the longest sum of a member's deadline and its probation."""
    sums = [0.0]
    for part in attempt.parts:
        rule = probation.rule_of(part.workload, snapshot) or attempt.group.rule()
        probation_s = rule.probation.seconds if rule.probation else 0.0
        sums.append(probation.deadline_s(part.workload, rule, snapshot) + probation_s)
    return max(sums)


def _interruptions(attempt: Attempt, snapshot: Snapshot) -> Iterator[str]:
    """Yield what has stopped a judged member from outside since the probation began."""
    for part in attempt.parts:
        update = update_of(part.workload)
        if update is None or part.uid not in attempt.group.judged:
            continue
        created = part.workload.metadata.creation_timestamp
        is_recreated = created is not None and times.to_epoch(created) > update.since
        pods = probation.pods_of(as_run(part.workload), snapshot).new
        if is_recreated or not part.workload.desired() or any(map(podstate.is_deleting, pods)):
            yield f"{part.name} was stopped during the probation"
        for container in (c for pod in pods for c in podstate.container_statuses(pod)):
            if how := _outside_end(container, update.since, snapshot.presence.changed):
                yield f"{part.name} {how} during the probation"


def _outside_end(container: ContainerStatus, since: float, watched_since: float) -> str:
    """Return how the container's last run was ended from outside after `since`, or "".

    `watched_since` is when this agent started, or when a host last came or went."""
    end = container.state.terminated or container.last_state.terminated
    if end is None:
        return ""
    running = container.state.running
    moment = end.finished_at or (running.started_at if running else None)
    if moment is None or times.to_epoch(moment) < int(since):
        return ""
    was_unwatched = since < watched_since and times.to_epoch(moment) < watched_since
    if was_unwatched or end.finished_at is None or end.reason == "ContainerStatusUnknown":
        return "went down with its host"
    is_killed = end.exit_code in KILLED and end.reason not in (CUT_OFF, "OOMKilled")
    return "was killed" if is_killed else ""
