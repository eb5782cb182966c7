"""Says what keeps a group's attempt from its next phase. The functions are pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from edgek.api import parsed_texts
from edgek.api.apps import Deployment
from edgek.api.core import Node
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.kinds.workloadpolicy import RESTORE
from edgek.api.meta import Object
from edgek.api.pod import Pod
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import Step, Steps, edgek, remedy_of, steps_of
from edgek.api.stored.group_record import FETCHING, PROBATION, REVERTING, STOPPING, WAITING
from edgek.cluster.cache import part_time, update_marks
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.partition import home
from edgek.controllers.policies import rollback_of
from edgek.controllers.settled import Explanation
from edgek.controllers.storage import move, places
from edgek.controllers.workloads import next_images, snapshots
from edgek.projects import origins, wording
from edgek.projects.updates import history, probation
from edgek.projects.updates.attempts import coverage, data_kinds, groups, partial_points, sole_host
from edgek.projects.updates.attempts.groups import Attempt, AttemptMember
from edgek.projects.updates.records import empty_points
from edgek.util.classes import evolve, field, frozen

_MOVE_FIRST = Step("apply this change with the images that run now first")
_HELP = edgek("help", "data")
_COVER = Step("see", _HELP, condition="to have it in restore points")


@frozen
class Wait:
    """Something that an attempt waits for, in the nouns of the project's owner."""

    awaited: str
    steps: Steps = field(default=(), converter=steps_of)  # none unless a person must act
    told: Explanation | None = (
        None  # Its `happened` is a clause, which takes the place of `awaited`.
    )

    @property
    def remedy(self) -> str:
        return remedy_of(self.steps)


NOTHING = Wait("")


def waits(attempt: Attempt, snapshot: Snapshot) -> Iterator[Wait]:
    """Yield what keeps the attempt from its next phase, or in Probation from being rolled back."""
    group = attempt.group
    volumes = attempt.volumes(snapshot)
    if group.is_over:
        return
    hosts = attempt.hosts(snapshot) if group.claims or group.phase in (WAITING, FETCHING) else ()
    if group.phase not in (PROBATION, REVERTING):
        skipped = groups.skipped_hosts(attempt, snapshot)
        hosts = [name for name in hosts if name not in skipped]
    for name in (group.leader, *hosts):
        is_away = name in snapshot.presence.away and snapshot.get(Node, "", name)
        if is_away and not attempt.can_skip_node(name, snapshot):
            yield _host_wait(name, attempt, snapshot)
    yield from majority_waits(attempt.namespace, snapshot)
    for part in attempt.changed():
        if isinstance(part.workload, Deployment) and part.workload.spec.paused:
            resume = Step("run", command("rollout resume", part.workload.key))
            yield Wait(f"{part.title(snapshot)} is paused", resume)
        if group.phase == PROBATION and part.uid in group.judged and not part.workload.desired():
            yield _stopped_wait(part, snapshot)
    if group.phase in (WAITING, FETCHING):
        yield from _obstacles(attempt, volumes, snapshot)
    if group.phase == PROBATION and group.purpose and _is_rewind_forbidden(attempt, snapshot):
        return  # No snapshot is needed, so `down -v` may have replaced a volume.
    for name, volume in volumes.items():
        claim = wording.claim_title(attempt.namespace, name, snapshot)
        taken = groups.snapshot_record(volume, group)
        if group.phase == STOPPING and not groups.is_saved(volume, group):
            yield Wait(f"the snapshot of {claim} is being taken")
        elif group.phase == PROBATION or (group.phase == REVERTING and taken and not group.purpose):
            why = update_marks.why_not_restorable(name, volume, taken) or groups.problem_of(
                volume, group
            )
            why = why or snapshots.why_fixed(volume, snapshot)
            if why:
                risk = "; a rollback then starts the older version on the newer data"
                yield Wait(f"it cannot be rolled back: {why}", _waiver(attempt, name, risk))
            elif group.phase == REVERTING:
                yield Wait(f"{claim} is being restored")
        elif group.phase == REVERTING and pv.FROM_COPY in volume.metadata.annotations:
            state, is_stalled = move.state(volume, snapshot)
            steps = [claim_step(attempt.namespace, name)] if is_stalled else []
            yield Wait(f"{claim} is being restored: {state}", steps)
    if group.claims and group.phase not in (WAITING, FETCHING, STOPPING, PROBATION):
        for pod in (*attempt.replaced_pods(snapshot), *_job_pods(attempt, snapshot)):
            if podstate.is_deleting(pod) or groups.has_run(pod):
                yield Wait(f"{wording.title(pod, snapshot)} is stopping")


def _host_wait(node: str, attempt: Attempt, snapshot: Snapshot) -> Wait:
    """Return the Wait for an unreachable node. An edit may go on without the data there."""
    wait = unreachable(node, attempt.namespace, snapshot)
    group = attempt.group
    if not group.purpose or group.phase not in (WAITING, FETCHING) or node == group.leader:
        return wait
    there = [name for name, volume in attempt.volumes(snapshot).items() if volume.node() == node]
    others = tuple(name for name in group.claims if name not in there)
    without = evolve(attempt, group=evolve(group, claims=others))
    if node not in groups.skipped_hosts(without, snapshot):
        return wait
    return evolve(wait, steps=(*wait.steps, partial_points.once_step(attempt.namespace, there)))


def withdrawal(attempt: Attempt, snapshot: Snapshot) -> Wait | None:
    """Return the Wait of an old version that was put back during the probation, if there is one.

    It is not among the `waits`, because a failure is still rolled back meanwhile."""
    group = attempt.group
    part = next((part for part in attempt.parts if part.uid in group.withdrawn), None)
    if part is None or group.phase != PROBATION:
        return None
    key = part.workload.key
    keep = command("rollout accept", key)
    if wording.service_of(part.workload, snapshot):
        keep = wording.update(part.workload).plus("--accept")
    rewind = command("rollout undo", key, "--with-data")
    if group.purpose:
        rewind = empty_points.restore_command(attempt.namespace, group.snapshot)
    caveat = empty_points.restore_warning(attempt.namespace, group.snapshot, snapshot)
    steps = (
        Step("run", keep, condition="to run the old version on the data as it is"),
        Step("run", rewind, caveat, condition="to rewind the data to before the update"),
    )
    awaited = (
        f"{part.title(snapshot)} is to get its old version back, but the new one may have changed "
        "the data"
    )
    return Wait(awaited, steps, Explanation(awaited, "The new version keeps running."))


def _is_rewind_forbidden(attempt: Attempt, snapshot: Snapshot) -> bool:
    """Return whether the project's history forbids a rewind to the attempt's point."""
    own = history.of(attempt.namespace, snapshot)
    note = own.metadata.annotations.get(history.NO_REWIND, "") if own else ""
    return note.startswith(f"{attempt.group.snapshot} ")


def may_lead(obj: Object, snapshot: Snapshot) -> bool:
    """Return whether this node is up to date enough to advance the attempt recorded on `obj`.

    One of two hosts goes on when it loses the other. In a project with a history it also does so
    after it has started alone, unless the other may have promoted a replica."""
    namespace = obj.key.namespace
    may_act_alone = history.of(namespace, snapshot) and not snapshot.has(VolumeReplica, namespace)
    if may_act_alone and home.is_tied(snapshot):
        return True
    return not home.may_be_stale(obj, snapshot) or sole_host.may_lead(namespace, snapshot)


def majority_waits(namespace: str, snapshot: Snapshot) -> Iterator[Wait]:
    """Yield a Wait if a project that has a history cannot reach a majority of the cluster."""
    own = history.of(namespace, snapshot)
    if own and home.lacks_majority(own, snapshot) and not may_lead(own, snapshot):
        presence, absent = snapshot.presence, part_time.absent(snapshot)
        node = min(presence.away, key=lambda name: (name in presence.off, name in absent, name))
        if node in absent:
            remedy = f"switch on enough of {', '.join(sorted(absent))} for a majority of all hosts"
            yield Wait("part-time hosts are off, and too few hosts are left to decide", remedy)
            return
        wait = unreachable(node, namespace, snapshot)
        yield evolve(wait, awaited=f"{wait.awaited}, and too few hosts are left to decide")


def unreachable(node: str, namespace: str, snapshot: Snapshot) -> Wait:
    """Return the Wait for a node that does not answer."""
    noun = "host" if wording.has_compose(snapshot, namespace) else "node"
    awaited = f"{noun} {node} is unreachable"
    if node in part_time.absent(snapshot):
        return Wait(awaited, f"switch on the part-time host {node}")
    name = node.lstrip("-")  # It may come from an edited record.
    failover = Step("go on without it with", edgek("node", "failover", name))
    remove = Step("then run", edgek("node", "remove", name), condition="if it is gone for good")
    if node in snapshot.presence.off:  # The failover has been done, and has not ended this wait.
        return Wait(awaited, (Step("bring it back"), evolve(remove, sentence="run")))
    return Wait(awaited, (Step("bring it back"), failover, remove))


def claim_step(namespace: str, name: str) -> Step:
    """Return the step that shows why the restore of a claim has stalled."""
    return Step("see", edgek("why", f"pvc/{name}", "-n", namespace))


def _job_pods(attempt: Attempt, snapshot: Snapshot) -> Iterator[Pod]:
    """Yield the pods of the Jobs that the leader has deleted or replaced."""
    names = attempt.awaited_jobs()
    group = attempt.group
    if not names:
        return
    for pod in snapshot.list(Pod, attempt.namespace):
        ref = pod.metadata.controller_ref()
        if not (ref and ref.kind == Job.KIND and names & groups.container_names(pod.spec)):
            continue
        is_undone = group.phase == REVERTING and ref.uid not in group.jobs
        if (is_undone or ref.uid in group.replaced) and not podstate.is_terminal(pod):
            yield pod


def _obstacles(
    attempt: Attempt, volumes: dict[str, PersistentVolume], snapshot: Snapshot
) -> Iterator[Wait]:
    """Yield what keeps the attempt from stopping or replacing its first pod."""
    changed = attempt.changed()
    yield from _unrestorable_data(attempt, snapshot)
    if not groups.is_edit(attempt, snapshot):
        yield from _unfit_members(attempt, snapshot)
    for name, volume in volumes.items():
        claim = wording.claim_title(attempt.namespace, name, snapshot)
        if why := snapshots.why_fixed(volume, snapshot):
            yield Wait(f"edgek could not restore {claim}, because {why}", _waiver(attempt, name))
        elif attempt.group.purpose and not snapshot.get(Node, "", volume.node()):
            once = partial_points.once_step(attempt.namespace, [name])
            steps = claim_step(attempt.namespace, name), once
            yield Wait(f"the host of {claim} has been removed", steps)
        elif volume.metadata.annotations.keys() & {pv.HOLD, pv.MOVE, pv.INTO_FOLDER, pv.FROM_COPY}:
            yield Wait(f"{claim} is being moved or restored")
        elif partial_points.awaits_space(attempt, volume, snapshot):
            problem = groups.marks_of(volume, attempt.group).problem.partition(": ")[2]
            leave_out = partial_points.no_space_step(attempt, volume)
            yield Wait(problem, (Step("it goes on by itself once there is room"), leave_out))
    for part in changed:
        for pod in part.pods(snapshot):
            if (error := next_images.unanswered(pod)) is not None:
                yield _image_wait(part, error, snapshot)


def _image_wait(part: AttemptMember, error: str, snapshot: Snapshot) -> Wait:
    """Return the Wait for a member's new images. `error` is that of the last pull, or ""."""
    fetching = f"the images of {part.title(snapshot)} are being fetched"
    if not error:
        return Wait(fetching)
    service = wording.service_of(part.workload, snapshot)
    if not service:
        steps = Step("correct the image"), Step("wait for its registry")
        return Wait(f"{fetching}: {error}", steps)
    said, hint = parsed_texts.split_hint(error)
    wait = Step(hint) if hint else Step("wait for its registry", condition="if the name is right")
    failed = f"the image of service {service} could not be pulled"
    told = Explanation(
        failed, "The earlier version stays, and edgek keeps trying.", (said,), service
    )
    correct = origins.at_source(wording.edit("correct the image", part.workload), snapshot)
    return Wait(f"{fetching}: {error}", (correct, wait), told)


def _unfit_members(attempt: Attempt, snapshot: Snapshot) -> Iterator[Wait]:
    """Yield a Wait for each member or Job that would keep the update from being judged."""
    changed = attempt.changed()
    jobs = attempt.jobs(snapshot)
    due = _container_names(job for job in jobs if not job.status.conditions)  # They run in it.
    for part in attempt.parts:
        edit = command("edit", part.workload.key)
        if part.changes and probation.pods_to_update(part.workload) < part.workload.desired():
            yield Wait(
                f"{part.title(snapshot)} has a partition",
                origins.at_source(Step("remove it with", edit), snapshot),
            )
        if part.changes and probation.uses_on_delete(part.workload):
            yield Wait(
                f"{part.title(snapshot)} has the strategy OnDelete",
                origins.at_source(Step("run", edit), snapshot),
            )
        if _data_mode(attempt, part, snapshot) is None and probation.has_claims(part.workload):
            remedy = "set its policy's rollback.data to Restore or Keep"
            yield Wait(f"{part.title(snapshot)} has a claim", remedy)
        if part.workload.desired() and (attempt.group.claims or part.changes):
            yield from _unready_dependencies(attempt, part, due, snapshot)
    if changed and not any(part.workload.desired() for part in changed):
        yield _stopped_wait(changed[0], snapshot)
    for name in sorted(attempt.awaited_jobs() - _container_names(jobs)):
        noun = "service" if wording.has_compose(snapshot, attempt.namespace) else "the Job"
        awaited = f"{noun} {name}, which must run first, does not exist"
        yield Wait(awaited, "apply the project again")


def _container_names(jobs: Iterable[Job]) -> set[str]:
    return {name for job in jobs for name in groups.container_names(job.template().spec)}


def _data_mode(attempt: Attempt, part: AttemptMember, snapshot: Snapshot) -> str | None:
    """Return what a rollback does to the member's data: Restore, Keep, or None if it is not set."""
    return (rollback_of(part.workload, snapshot) or attempt.group.rule()).data


def _unrestorable_data(attempt: Attempt, snapshot: Snapshot) -> Iterator[Wait]:
    """Yield a Wait for the members' data that a rollback could not restore, except for media."""
    if groups.only_moves_data(attempt, snapshot):
        return
    restored = [part for part in attempt.parts if _data_mode(attempt, part, snapshot) == RESTORE]
    if not history.of(attempt.namespace, snapshot):
        for part in restored:
            yield from _unrestorable_places(attempt, part, snapshot)
        return
    specs = {part.workload.key: part.new.spec for part in restored}
    if restored:
        specs |= {job.key: job.template().spec for job in attempt.jobs(snapshot)}
    unanswered = coverage.of(attempt.namespace, snapshot).unanswered()
    lacks = [lack for lack in unanswered if specs.keys() & lack.place.users]
    if not lacks:
        return
    steps = (*partial_points.lack_steps(attempt.namespace, lacks), _COVER)
    for place in (lack.place for lack in lacks):
        if all(places.is_left(place, specs[key]) for key in specs.keys() & place.users):
            steps = (_MOVE_FIRST, *partial_points.lack_steps(attempt.namespace, lacks))
    named = (f"{wording.place_title(it.place, snapshot)}, because {it.why}" for it in lacks)
    yield Wait(f"its restore point would lack {'; and '.join(named)}", steps)


def lacking(namespace: str, snapshot: Snapshot) -> Wait:
    """Return the Wait for a point that would lack places which the owner has not left out."""
    lacks = coverage.of(namespace, snapshot).unanswered()
    named = "; and ".join(lack.sentence() for lack in lacks)
    steps = partial_points.lack_steps(namespace, lacks)
    return Wait(f"the restore point would lack {named}", steps)


def _unrestorable_places(
    attempt: Attempt, part: AttemptMember, snapshot: Snapshot
) -> Iterator[Wait]:
    """Yield a Wait for each place that a rollback without restore points could not restore."""
    for place in places.of(snapshot, part.workload):
        if place.claim is None and not (place.waived or data_kinds.is_media(place, part.new.spec)):
            how = Step("make it a claim; see", _HELP)
            if places.is_left(place, part.new.spec):
                how = _MOVE_FIRST
            title = wording.place_title(place, snapshot)
            yield Wait(f"edgek could not restore {title}", (how, _waiver(attempt, place.name)))


def _unready_dependencies(
    attempt: Attempt, part: AttemptMember, due_jobs: set[str], snapshot: Snapshot
) -> Iterator[Wait]:
    """Yield a Wait for each stopped or unhealthy member without which `part` could not restart."""
    for other in attempt.dependencies(part):
        if not other.workload.desired():
            yield _stopped_wait(other, snapshot)
            continue
        may_be_up = other.changes or other.is_up(snapshot) or other.awaits("completed") & due_jobs
        if not may_be_up and other in attempt.dependencies(part, "healthy"):
            logs = wording.compose_command("logs", other.workload, snapshot)
            awaited = f"{part.title(snapshot)} needs {other.title(snapshot)}, which is not ready"
            yield Wait(awaited, Step("see", logs or command("why", other.workload.key)))


def _stopped_wait(part: AttemptMember, snapshot: Snapshot) -> Wait:
    """Return the Wait for a stopped member, with the command that starts it."""
    start = Step("run", wording.start(part.workload, snapshot))
    return Wait(f"{part.title(snapshot)} is stopped", start)


def _waiver(attempt: Attempt, place: str, risk: str = "") -> Step:
    """Return the step that updates without protecting this place."""
    waive = edgek("data", "-n", attempt.namespace, "--waive", place)
    return Step("run", waive, risk, condition="to go on without it")
