"""Decides which failures on probation may roll a project's data back automatically. It is pure.

Such a rewind discards what clients have written, so it needs evidence against the new version. The
limits hold for a group whose project has a history. Other failures leave the probation open.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.restorepoint import HISTORY, ProjectHistory, RestorePoint
from edgek.api.machinery import times
from edgek.api.pod import ContainerStateTerminated, ContainerStatus, Pod
from edgek.api.stored import digests
from edgek.api.stored.group_record import PROBATION
from edgek.api.stored.update_record import as_run, group_of
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.policies import policy_for
from edgek.projects import wording
from edgek.projects.updates import probation
from edgek.projects.updates.attempts import groups
from edgek.projects.updates.attempts.groups import Attempt, AttemptMember
from edgek.projects.updates.history import NO_REWIND, forbid_rewind, is_edited_file, overtaken

LATE_S = 1800.0  # This long after the deadline and the probation, nothing rewinds any more.
KILLED = (130, 137, 143)  # the exit codes after SIGINT, SIGKILL and SIGTERM
# The reasons of such an exit that show that no person caused it.
NOT_BY_A_PERSON = (podstate.CUT_OFF, "ContainerStatusUnknown", "OOMKilled")


def attempt_of(workload: Workload, snapshot: Snapshot) -> Attempt | None:
    """Return the member's attempt if that is on probation and its project has a history."""
    group = group_of(workload)
    namespace = workload.key.namespace
    if group and group.phase == PROBATION and snapshot.get(ProjectHistory, namespace, HISTORY):
        return groups.recorded(namespace, group.policy, snapshot)
    return None


def only_exits_count(attempt: Attempt, snapshot: Snapshot) -> bool:
    """Return whether only exits cause a rollback, as no policy or `edgek update` asks for more."""
    return all(
        is_edited_file(part.workload, snapshot) or _is_plain_import(part, snapshot)
        for part in attempt.changed()
    )


def _is_plain_import(part: AttemptMember, snapshot: Snapshot) -> bool:
    """Return whether the member's new images were imported, and it has no rollback policy."""
    record = digests.record_of(part.workload)
    before = digests.run_by(part.good, record).values()
    new = [own[0] for own in digests.run_by(part.new, record).values() if own not in before]
    is_imported = bool(new) and all(map(record.is_import, new))
    return is_imported and not policy_for(part.workload, "rollback", snapshot)


def why_forbidden(attempt: Attempt, snapshot: Snapshot, now: float) -> str:
    """Return why a failure of this attempt may no longer roll the data back, or ""."""
    history = snapshot.get(ProjectHistory, attempt.namespace, HISTORY)
    if attempt.group.lacks:
        names = (wording.place_name(attempt.namespace, it, snapshot) for it in attempt.group.lacks)
        return f"no restore point from before the update has {', '.join(names)}"
    if history is None or not attempt.group.claims:
        return ""
    before = snapshot.get(RestorePoint, attempt.namespace, attempt.group.snapshot)
    if before and overtaken(before):
        return "a new image had already run on the data before the update's restore point"
    point, _, reason = history.metadata.annotations.get(NO_REWIND, "").partition(" ")
    if reason and point == attempt.group.snapshot:
        return reason
    if now > attempt.since + _longest_probation_s(attempt, snapshot) + LATE_S:
        return "the update has been open for too long"
    return next(_interruptions(attempt, snapshot), "")


def forbid_if_due(attempt: Attempt, snapshot: Snapshot, now: float, me: str) -> tuple[Write, ...]:
    """Return the write that forbids a rollback of the data, if there is a reason or this node has
    rebooted. It is stored because the evidence, such as a deleted pod, may disappear."""
    history = snapshot.get(ProjectHistory, attempt.namespace, HISTORY)
    if history is None:
        return ()
    reason = why_forbidden(attempt, snapshot, now)
    if not reason and _has_rebooted(attempt, snapshot, me):
        reason = f"edgek on node {me} restarted during the probation"
    return forbid_rewind(history, attempt.group, reason) if reason else ()


def forbid_rollback_if_disk_full(
    workload: Workload, snapshot: Snapshot, me: str, is_full: Callable[[str], bool]
) -> tuple[Write, ...]:
    """Return the write that forbids a rollback of the data, if the member fails while a disk here
    with its group's data is full. A full disk also crashes a good version."""
    attempt = attempt_of(workload, snapshot)
    history = snapshot.get(ProjectHistory, workload.key.namespace, HISTORY)
    if attempt is None or history is None:
        return ()
    for claim, volume in attempt.volumes(snapshot).items():
        if volume.node() == me and not volume.is_shared() and is_full(volume.path()):
            reason = f"the disk of the claim {claim} was full during the probation"
            return forbid_rewind(history, attempt.group, reason)
    return ()


def _longest_probation_s(attempt: Attempt, snapshot: Snapshot) -> float:
    """Return the longest sum of a member's deadline and its probation."""
    sums = [0.0]
    for part in attempt.parts:
        rule = probation.rule_of(part.workload, snapshot) or attempt.group.rule()
        probation_s = rule.probation.seconds if rule.probation else 0.0
        sums.append(probation.deadline_s(part.workload, rule, snapshot) + probation_s)
    return max(sums)


def _interruptions(attempt: Attempt, snapshot: Snapshot) -> Iterator[str]:
    """Yield how a person has stopped, deleted or killed a judged member during the probation."""
    present = {workload.metadata.uid for workload in groups.workloads(attempt.namespace, snapshot)}
    if attempt.group.was_down or not present.issuperset(attempt.group.judged):
        yield "a service was taken down during the probation"
    for part in attempt.judged():
        pods = probation.pods_of(as_run(part.workload), snapshot).new
        containers = (c for pod in pods for c in podstate.container_statuses(pod))
        ends = list(_ends_since(containers, attempt.since))
        is_leaving = not part.workload.desired() or any(map(podstate.is_deleting, pods))
        if is_leaving or any(end.reason == podstate.STOPPED for end in ends):
            yield f"{part.title(snapshot)} was stopped during the probation"
        if any(map(_is_kill, ends)):
            yield f"{part.title(snapshot)} was killed during the probation"


def _ends_since(
    containers: Iterable[ContainerStatus], since: float
) -> Iterator[ContainerStateTerminated]:
    """Yield the end of each container's last run, unless it came before `since`."""
    for container in containers:
        end = container.state.terminated or container.last_state.terminated
        if end and end.finished_at and times.to_epoch(end.finished_at) >= int(since):
            yield end


def _is_kill(end: ContainerStateTerminated) -> bool:
    """Return whether a person's signal ended the run."""
    if end.reason == podstate.SIGNALLED:
        return True
    return end.exit_code in KILLED and end.reason not in NOT_BY_A_PERSON


def _has_rebooted(attempt: Attempt, snapshot: Snapshot, me: str) -> bool:
    """Return whether this agent started during the probation, and a pod here has restarted since.

    The pod's status does not tell, because a power cut can lose all trace of a young container.
    So an exit after a restart of the agent alone counts too."""
    started = snapshot.presence.started
    if started <= attempt.since:
        return False
    pods = (pod for part in attempt.judged() for pod in part.pods(snapshot))
    here = (pod for pod in pods if pod.spec.node_name == me)
    return not all(_runs_since(pod, started) for pod in here)


def _runs_since(pod: Pod, moment: float) -> bool:
    """Return whether one of the pod's containers has been running since before `moment`."""
    runs = filter(None, (c.state.running for c in podstate.container_statuses(pod)))
    return any(run.started_at and times.to_epoch(run.started_at) < int(moment) for run in runs)
