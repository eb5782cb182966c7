"""Says what keeps a group's attempt from its next phase. The functions are pure."""

from __future__ import annotations

import re
from collections.abc import Iterator
from shlex import quote
from typing import NamedTuple

from edgek.api.advice import command
from edgek.api.apps import Deployment
from edgek.api.core import Node
from edgek.api.groups import (
    FETCHING,
    PROBATION,
    REVERTING,
    STOPPING,
    WAITING,
)
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.job import Job
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.workloadpolicy import RESTORE
from edgek.api.pod import Pod, PodSpec
from edgek.api.podspec import state as podstate
from edgek.cache import update_marks
from edgek.cache.snapshot import Snapshot
from edgek.controllers.policies import rollback_of
from edgek.controllers.storage import places
from edgek.controllers.workloads import next_images, snapshots
from edgek.updates import groups, probation
from edgek.updates.groups import Attempt, Part

# The last part of a path that holds a library or its intake. No version has its own format there.
MEDIA = re.compile(
    r"(.*[/:_. -])?(media|movies?|films?|tv|(tv)?(shows|series)|anime|videos?|music|podcasts"
    r"|(audio|e)?books|comics|photos|pictures|downloads?|torrents)/?",
    re.IGNORECASE,
)


class Wait(NamedTuple):
    """Something that an attempt waits for."""

    awaited: str
    remedy: str  # It is "" unless a person must act.


def waits(attempt: Attempt, snapshot: Snapshot) -> Iterator[Wait]:
    """Yield what keeps the attempt from its next phase, or in Probation from being rolled back."""
    group = attempt.group
    volumes = attempt.volumes(snapshot)
    if group.is_over:
        return
    hosts = attempt.hosts(snapshot) if group.claims or group.phase in (WAITING, FETCHING) else ()
    for name in (group.leader, *hosts):
        if name in snapshot.presence.away and snapshot.get(Node, "", name):
            remedy = f"bring it back; if it is gone for good, run `edgek node remove {name}`"
            yield Wait(f"node {name} is unreachable", remedy)
    for part in attempt.changed():
        if isinstance(part.workload, Deployment) and part.workload.spec.paused:
            yield Wait(
                f"{part.name} is paused", f"run `{command('rollout resume', part.workload.key)}`"
            )
        if group.phase == PROBATION and part.uid in group.judged and not part.workload.desired():
            yield _stopped(part)
    if group.phase in (WAITING, FETCHING):
        yield from _obstacles(attempt, volumes, snapshot)
    for name, volume in volumes.items():
        taken = groups.taken_of(volume, group)
        if group.phase == STOPPING and not groups.is_saved(volume, group):
            yield Wait(f"the snapshot of the claim {name} is being taken", "")
        elif group.phase == PROBATION or (group.phase == REVERTING and taken):
            why = update_marks.why_not_restorable(name, volume, taken) or groups.problem_of(
                volume, group
            )
            why = why or snapshots.why_fixed(volume, snapshot)
            if why:
                yield Wait(f"it cannot be rolled back: {why}", _waiver(attempt, name))
            elif group.phase == REVERTING:
                yield Wait(f"the claim {name} is being restored", "")
    if group.claims and group.phase not in (WAITING, FETCHING, STOPPING, PROBATION):
        for pod in (*attempt.replaced_pods(snapshot), *_job_pods(attempt, snapshot)):
            if podstate.is_deleting(pod) or groups.has_run(pod):
                yield Wait(f"pod {pod.key.name} is stopping", "")


def _job_pods(attempt: Attempt, snapshot: Snapshot) -> Iterator[Pod]:
    """Yield the pods of the Jobs that the leader has deleted or replaced."""
    names = attempt.awaited_jobs()
    group = attempt.group
    if not names:
        return
    for pod in snapshot.list(Pod, attempt.namespace):
        ref = pod.metadata.controller_ref()
        if not (ref and ref.kind == Job.KIND and names & groups.containers(pod.spec)):
            continue
        is_undone = group.phase == REVERTING and ref.uid not in group.jobs
        if (is_undone or ref.uid in group.replaced) and not podstate.is_terminal(pod):
            yield pod


def _obstacles(
    attempt: Attempt, volumes: dict[str, PersistentVolume], snapshot: Snapshot
) -> Iterator[Wait]:
    """Yield what keeps the attempt from stopping or replacing its first pod."""
    changed = attempt.changed()
    stops = bool(attempt.group.claims)
    moves = groups.only_moves_data(attempt, snapshot)
    held = (job for job in attempt.jobs(snapshot) if not job.status.conditions)
    due = {
        name for job in held for name in groups.containers(job.template().spec)
    }  # They run in it.
    for part in attempt.parts:
        key = part.workload.key
        rule = rollback_of(part.workload, snapshot) or attempt.group.rule()
        data = rule.data
        if part.changes and probation.to_update(part.workload) < part.workload.desired():
            yield Wait(f"{part.name} has a partition", f"remove it with `{command('edit', key)}`")
        if part.changes and probation.is_by_hand(part.workload):
            yield Wait(f"{part.name} has the strategy OnDelete", f"run `{command('edit', key)}`")
        if data is None and probation.has_claims(part.workload):
            yield Wait(
                f"{part.name} has a claim", "set its policy's rollback.data to Restore or Keep"
            )
        if data == RESTORE and not moves:
            yield from _unrestorable_places(attempt, part, snapshot)
        if part.workload.desired() and (stops or part.changes):
            yield from _unready_dependencies(attempt, part, due, snapshot)
    if changed and not any(part.workload.desired() for part in changed):
        yield _stopped(changed[0])
    there = {
        name for job in attempt.jobs(snapshot) for name in groups.containers(job.template().spec)
    }
    for name in sorted(attempt.awaited_jobs() - there):
        yield Wait(
            f"the Job {name}, which must run first, does not exist", "apply the project again"
        )
    for name, volume in volumes.items():
        if why := snapshots.why_fixed(volume, snapshot):
            yield Wait(
                f"edgek could not restore the claim {name}, because {why}", _waiver(attempt, name)
            )
        elif volume.metadata.annotations.keys() & {pv.HOLD, pv.MOVE, pv.INTO_FOLDER, pv.FROM_COPY}:
            yield Wait(f"the claim {name} is being moved or restored", "")
    for part in changed:
        for pod in part.pods(snapshot):
            error = next_images.unanswered(pod)
            fetching = f"the images of {part.name} are being fetched"
            if error:
                yield Wait(f"{fetching}: {error}", "correct the image, or wait for its registry")
            elif error is not None:
                yield Wait(fetching, "")


def _unrestorable_places(attempt: Attempt, part: Part, snapshot: Snapshot) -> Iterator[Wait]:
    """Yield a Wait for each place with the member's data that a rollback could not restore."""
    for place in places.of(snapshot, part.workload):
        if place.claim is None and not (place.waived or _is_media(place, part.new.spec)):
            how = "make it a claim (see `edgek help protecting-data`); or, "
            if places.is_left(place, part.new.spec):
                how = "apply this change with the images that run now first; or, "
            yield Wait(
                f"edgek could not restore {place.title()}", how + _waiver(attempt, place.name)
            )


def _unready_dependencies(
    attempt: Attempt, part: Part, due_jobs: set[str], snapshot: Snapshot
) -> Iterator[Wait]:
    """Yield a Wait for each stopped or unhealthy member without which `part` could not restart."""
    for other in attempt.dependencies(part):
        if not other.workload.desired():
            yield _stopped(other)
            continue
        may_be_up = other.changes or other.is_up(snapshot) or other.awaits("completed") & due_jobs
        if not may_be_up and other in attempt.dependencies(part, "healthy"):
            remedy = f"see `{command('why', other.workload.key)}`"
            yield Wait(f"{part.name} needs {other.name}, which is not ready", remedy)


def _stopped(part: Part) -> Wait:
    """Return the Wait for a stopped member, with the command that starts it."""
    return Wait(f"{part.name} is stopped", f"run `{command('start', part.workload.key)}`")


def _waiver(attempt: Attempt, place: str) -> str:
    """Return the advice on how to update without protecting this place."""
    return f"to go on without it, run `edgek data -n {attempt.namespace} --waive {quote(place)}`"


def _is_media(place: places.Place, spec: PodSpec) -> bool:
    """Return whether the place is named like a media library, and so needs no waiver.

    A path on a host or a share counts by its own name, or by the one in the container."""
    sources = dict[str, str]()
    for volume in spec.volumes:
        if volume.host_path:
            sources[volume.name] = volume.host_path.path
        elif volume.nfs:
            sources[volume.name] = f"{volume.nfs.server}:{volume.nfs.path}"
    mounts = (mount for container in spec.containers for mount in container.volume_mounts)
    inside = [m.mount_path for m in mounts if sources.get(m.name, "").rstrip("/") == place.name]
    return place.kind != places.IMAGE and any(map(MEDIA.fullmatch, (place.name, *inside)))
