"""Reads and records a project's attempt at a snapshot or a restore. The functions are pure.

It has the record and the phases of a group's update, but the record is on the project's history.
So it needs no workload and no policy. A project has one such attempt at a time.
"""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.restorepoint import HISTORY, ProjectHistory
from edgek.api.machinery import times
from edgek.api.remedies import advice
from edgek.api.remedies.steps import Step, Steps, edgek
from edgek.api.stored import point_requests, update_record
from edgek.api.stored.group_record import PROJECT, RESTORE, REVERTING, STOPPING, Group
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.naming import short_hash
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.storage import move
from edgek.projects import wording
from edgek.projects.updates.attempts import coverage, group_waits, groups, partial_points
from edgek.projects.updates.attempts.group_waits import Wait, unreachable
from edgek.projects.updates.attempts.groups import Attempt
from edgek.projects.updates.history import gaps_in
from edgek.projects.updates.records.empty_points import restore_command
from edgek.util.classes import evolve

POINT_PREFIX = "point-"
_IN_TRANSIT = {pv.HOLD, pv.MOVE, pv.INTO_FOLDER, pv.FROM_COPY}


def last(namespace: str, snapshot: Snapshot) -> Attempt | None:
    """Return the project's latest attempt at a snapshot or a restore, open or not."""
    history = snapshot.get(ProjectHistory, namespace, HISTORY)
    update = point_requests.attempt_of(history) if history else None
    if update is None or update.group is None:
        return None
    return Attempt(namespace, update.group, (), update.number, update.since)


def gaps(namespace: str, snapshot: Snapshot) -> tuple[str, ...]:
    """Return the spans that restores have cut out of the project's present data."""
    history = snapshot.get(ProjectHistory, namespace, HISTORY)
    return gaps_in(history) if history else ()


def under_way(namespace: str, snapshot: Snapshot) -> Attempt | None:
    """Return the project's open attempt at a snapshot or a restore, if it has one."""
    attempt = last(namespace, snapshot)
    return attempt if attempt and attempt.group.is_led else None


def open_updates(namespace: str, snapshot: Snapshot) -> list[Attempt]:
    """Return the open attempts of the project's groups."""
    records = map(update_record.group_of, groups.workloads(namespace, snapshot))
    policies = sorted({group.policy for group in records if group and group.is_led})
    attempts = (groups.recorded(namespace, policy, snapshot) for policy in policies)
    return [attempt for attempt in attempts if attempt and attempt.group.is_led]


def next_attempt(namespace: str, group: Group, snapshot: Snapshot, now: float) -> Attempt:
    """Return the attempt that follows the project's last one, with a name for its point."""
    previous = last(namespace, snapshot)
    number = previous.number + 1 if previous else 1
    group = evolve(group, snapshot=point_name(PROJECT, number, now), gaps=gaps(namespace, snapshot))
    return Attempt(namespace, group, (), number, now)


def point_name(policy: str, number: int, now: float) -> str:
    """Return the name of the point that an attempt takes, which contains the time in UTC."""
    suffix = short_hash(policy, number, now, length=4)
    return f"{POINT_PREFIX}{times.from_epoch(now):%Y%m%d-%H%M%S}-{suffix}"


def enter(
    history: ProjectHistory, attempt: Attempt, phase: str, now: float, me: str
) -> tuple[Write, ...]:
    """Return the write that records the attempt in this phase, with this node as its leader."""
    group = evolve(attempt.group, phase=phase, leader=me)
    state = phase if group.is_over else update_record.PROBATION
    update = update_record.Update(number=attempt.number, state=state, since=now, group=group)
    key = update_record.PREFIX + short_hash(me, length=10)
    return edit(history, with_annotations(history, {key: update.text()}))


def restore_id(group: Group) -> str:
    """Return the id that is recorded on a volume once this attempt has restored it."""
    return f"{group.snapshot} {group.target}"


def is_restored(volume: PersistentVolume, group: Group) -> bool:
    """Return whether the volume has been switched to the attempt's target."""
    return groups.marks_of(volume, group).restored == restore_id(group)


def waits(attempt: Attempt, snapshot: Snapshot) -> Iterator[Wait]:
    """Yield what keeps the attempt from its next phase."""
    group, namespace = attempt.group, attempt.namespace
    is_away = group.leader in snapshot.presence.away and snapshot.get(Node, "", group.leader)
    if is_away and not attempt.can_skip_node(group.leader, snapshot):
        yield unreachable(group.leader, namespace, snapshot)
    yield from group_waits.majority_waits(attempt.namespace, snapshot)
    for name, volume in attempt.volumes(snapshot).items():
        awaited = _volume_wait(name, volume, attempt, snapshot)
        if awaited and snapshot.get(Node, "", volume.node()) is None:
            claim = wording.claim_title(attempt.namespace, name, snapshot)
            yield Wait(f"the host of {claim} has been removed", _leave_out(name, attempt))
        elif awaited and volume.node() in snapshot.presence.away:
            yield unreachable(volume.node(), namespace, snapshot)
        elif awaited:
            yield awaited
    if group.phase == REVERTING:
        for update in open_updates(attempt.namespace, snapshot):
            for pod in filter(podstate.is_deleting, update.pods(snapshot)):
                if pod.spec.node_name in snapshot.presence.away:
                    yield unreachable(pod.spec.node_name or "", namespace, snapshot)
                yield Wait(f"{wording.title(pod, snapshot)} is stopping")


def most_urgent_wait(attempt: Attempt, snapshot: Snapshot) -> Wait | None:
    """Return the first wait that needs a person, or else the first of all."""
    return min(waits(attempt, snapshot), key=lambda wait: not wait.steps, default=None)


def stuck_rewind(namespace: str, snapshot: Snapshot) -> Attempt | None:
    """Return the restore that has begun to rewind and waits for a person, if there is one."""
    attempt = under_way(namespace, snapshot)
    if attempt is None or attempt.group.phase != REVERTING:
        return None
    return attempt if any(wait.steps for wait in waits(attempt, snapshot)) else None


def data_host_wait(namespace: str, snapshot: Snapshot) -> Wait | None:
    """Return the Wait for an unreachable node with data of the project's next point, if any."""
    for claim in coverage.of(namespace, snapshot).claims:
        node = claim.volume.node()
        if node in snapshot.presence.away and snapshot.get(Node, "", node):
            return unreachable(node, namespace, snapshot)
    return None


def _volume_wait(
    name: str, volume: PersistentVolume, attempt: Attempt, snapshot: Snapshot
) -> Wait | None:
    """Return the Wait for what the volume's node has yet to do in this phase, or None."""
    group = attempt.group
    if group.phase == REVERTING and name not in group.rewound:
        return None
    if problem := groups.problem_of(volume, group):
        restore = restore_command(attempt.namespace, group.target)
        suffix = f" ({advice.past_damage(str(restore))})"
        if problem.endswith(suffix):  # Releases cannot read marks with another field.
            how = " in a terminal, and answer its question"
            step = Step("run", restore, how, condition="to go on with it all the same")
            return Wait(problem.removesuffix(suffix), step)
        return Wait(problem, _steps(name, volume, attempt))
    claim = wording.claim_title(attempt.namespace, name, snapshot)
    if group.phase == STOPPING:
        doing = "prepared for the restore" if group.discards else "saved"
        return None if groups.is_saved(volume, group) else Wait(f"{claim} is being {doing}")
    state, is_stalled = move.state(volume, snapshot)
    if is_stalled:
        steps = [group_waits.claim_step(attempt.namespace, name)]
        if group.phase == REVERTING and not group.discards and group.target != group.snapshot:
            undo = restore_command(attempt.namespace, group.snapshot)
            steps.append(Step("run", undo, condition="to return to the state before this restore"))
        return Wait(f"{claim}: {state}", steps)
    is_busy = bool(volume.metadata.annotations.keys() & _IN_TRANSIT)
    if group.phase == REVERTING and (is_busy or not is_restored(volume, group)):
        return Wait(f"{claim} is being restored")
    return Wait(f"{claim} is being moved or restored") if is_busy else None


def _steps(name: str, volume: PersistentVolume, attempt: Attempt) -> Steps:
    """Return what a person can do about the problem that the volume's node has reported."""
    group = attempt.group
    goes_on = group.phase == REVERTING or not group.request
    mend = Step("remove that cause, and " + ("edgek goes on" if goes_on else "try again"))
    if group.purpose != RESTORE:
        return mend, partial_points.once_step(attempt.namespace, [name])
    if groups.marks_of(volume, group).is_unsaved:
        return mend, *_discards(attempt)
    return mend, Step("restore another point"), _leave_out(name, attempt)


def _discards(attempt: Attempt) -> Steps:
    """Return the steps that discard the present data, and that first copy it to another disk."""
    project, group = attempt.namespace, attempt.group
    discard = restore_command(project, group.target).plus("--discard-present")
    rest = Step("run that restore, and", edgek("start", "-n", project, "--all"))
    for claim in (name.lstrip("-") for name in reversed(group.rewound)):
        rest = Step("run", edgek("volume", "cp", "-n", project, f"{claim}:/", claim), then=rest)
    stop = edgek("stop", "-n", project, "--all")
    aim = "to keep its files on another disk"
    return (
        Step("run", discard, condition="to lose the present data for good"),
        Step("go to an empty folder there and run", stop, condition=aim, then=rest),
    )


def _leave_out(name: str, attempt: Attempt) -> Step:
    """Return the step that goes on without one claim."""
    leave_out = partial_points.leave_out_command(attempt.namespace, [name])
    if attempt.group.purpose != RESTORE:
        return Step("run", leave_out, " and try again", condition="to go on without it")
    return Step("run", leave_out, condition="to run the earlier versions on that data as it is")
