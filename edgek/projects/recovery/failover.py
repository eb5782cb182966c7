"""Builds the commit that fails a project over to copies of its lost volumes. It is pure.

That one commit switches the claims, ends the project's open update or restore, and gives the
services the images that ran on the copies' data.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

from edgek.api.kinds.persistentvolume import ACCOUNTED_UNTIL, PersistentVolume
from edgek.api.kinds.restorepoint import RestorePoint, RestorePointSpec, WorkloadVersion
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.api.stored.group_record import PROJECT, RESTORE, ROLLED_BACK, Group
from edgek.api.stored.point_requests import REFUSED, open_requests
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.storage import losses, places
from edgek.controllers.storage import switch as switching
from edgek.controllers.storage.losses import Gap, Loss
from edgek.projects.project import Project
from edgek.projects.recovery import displaced, new_home
from edgek.projects.updates import history
from edgek.projects.updates.attempts import project_attempts
from edgek.projects.updates.attempts.groups import Attempt
from edgek.projects.updates.leaders import rewind
from edgek.projects.updates.records import versions
from edgek.util.classes import evolve

# The numbers of the records exceed all that the lost host may have recorded unheard.
AHEAD = 100


def switch(
    namespace: str,
    successors: Sequence[PersistentVolume],
    ran: Sequence[WorkloadVersion],
    since: float,
    cause: str,
    snapshot: Snapshot,
    now: float,
    me: str,
    *,
    is_final: bool = False,
) -> tuple[Write, ...]:
    """Return the commit of the failover. Raises Conflict if a claim is gone or was switched since.

    `ran` has the versions that ran on the copies' data, as far as they are known. `since` is the
    time of that data, and `cause` a clause that says what has happened."""
    until = since if is_final else max(now, since + 1)
    writes = [*switching.switch(successors, snapshot, keep=True, gap=Gap(cause, until, until))]
    writes += displaced.record(successors, snapshot)
    names = [key.name for volume in successors if (key := volume.claim_key())]
    if not is_final:
        gap = Gap(cause, since, until, reason=losses.FAILOVER)
        writes += _report_losses(namespace, names, gap, snapshot)
    writes += _abort_requests(namespace, snapshot, now, me)
    writes += switching.replace(_backing_off(namespace, snapshot))
    older = older_versions(namespace, names, ran, snapshot)
    updates = project_attempts.open_updates(namespace, snapshot)
    if older or any(set(names).intersection(update.group.claims) for update in updates):
        point = RestorePoint(
            metadata=ObjectMeta(name=f"failover-{int(now)}", namespace=namespace),
            spec=RestorePointSpec(
                taken_at=times.from_epoch(since),
                workloads=tuple((versions.present(namespace, snapshot) | older).values()),
            ),
        )
        group = Group(policy=PROJECT, purpose=RESTORE, rewound=tuple(names), target=point.key.name)
        writes += rewind.in_one_commit(
            Attempt(namespace, group, ()), point, AHEAD, snapshot, now, me
        )
    return tuple(writes)


def older_versions(
    namespace: str, names: Collection[str], ran: Sequence[WorkloadVersion], snapshot: Snapshot
) -> dict[ObjectKey, WorkloadVersion]:
    """Return the versions in `ran` to which a failover of the claims `names` reverts.

    A mere edit stays. So does the image of a workload that may reach data which is not replaced."""
    if not (history.of(namespace, snapshot) or project_attempts.open_updates(namespace, snapshot)):
        return {}
    written = (p for p in places.of(snapshot, namespace=namespace) if p.volume and not p.read_only)
    staying = {place.name for place in written}.difference(names)
    present = versions.present(namespace, snapshot)
    older = {}
    for version in ran:
        key = version.key_in(namespace)
        own = {place.name for place in places.written_by(namespace, version.template.spec)}
        if key not in present or (staying and (own & staying or own.isdisjoint(names))):
            continue
        if not all(history.is_among(image, version.images) for image in present[key].images):
            older[key] = version
    return older


def is_only_read(place: places.WorkloadPlace, snapshot: Snapshot) -> bool:
    """Return whether nothing writes to a claim, and a workload says that it mounts it read-only."""
    for workload in Project(place.namespace, snapshot).workloads() if place.read_only else ():
        spec = new_home.template_of(workload).spec
        sources = {volume.name: volume.persistent_volume_claim for volume in spec.volumes}
        for mount in (m for container in spec.every_container for m in container.volume_mounts):
            source = sources.get(mount.name)
            if source and source.claim_name == place.name:
                return True
    return False


def _report_losses(
    namespace: str, names: Collection[str], gap: Gap, snapshot: Snapshot
) -> Iterator[Write]:
    """Yield the writes that report the lost writes on those claims that the project writes to.

    A person may have edited the others. Their node reports that when it returns, because their
    volumes say that only the changes up to the copy are accounted for."""
    for place in places.of(snapshot, namespace=namespace):
        claim = place.claim
        if claim is None or place.name not in names:
            continue
        left = claims.volumes_of(claim, snapshot)
        if is_only_read(place, snapshot):
            marks: dict[str, str | None] = {ACCOUNTED_UNTIL: str(int(gap.since))}
            yield from (write for v in left for write in edit(v, with_annotations(v, marks)))
            continue
        kept = [(volume.node(), volume.key.name) for volume in left] or [("", "")]
        lost = (Loss(gap.cause, gap.since, gap.until, *at, reason=gap.reason) for at in kept)
        yield from edit(claim, with_annotations(claim, losses.marks(*lost)))


def _backing_off(namespace: str, snapshot: Snapshot) -> Iterator[Pod]:
    """Yield the Compose services' pods that have crashed, as without their database, and may wait
    minutes for their next start. The switch itself replaces those that mount a claim."""
    for pod in snapshot.list(Pod, namespace):
        waits = [c.state.waiting for c in pod.status.container_statuses]
        is_waiting = waits and all(wait and wait.reason == "CrashLoopBackOff" for wait in waits)
        if is_waiting and COMPOSE_SERVICE in pod.metadata.labels and not pod.claim_names():
            yield pod


def _abort_requests(namespace: str, snapshot: Snapshot, now: float, me: str) -> Iterator[Write]:
    """Yield the writes that abort the project's open snapshots and restores."""
    own = history.of(namespace, snapshot)
    if own is None:
        return
    if attempt := project_attempts.under_way(namespace, snapshot):
        ahead = evolve(attempt, number=attempt.number + AHEAD)
        yield from project_attempts.enter(own, ahead, ROLLED_BACK, now, me)
    for request in open_requests(own):
        refused = evolve(request, outcome=REFUSED, problem="the project has failed over")
        yield from edit(own, with_annotations(own, refused.annotations()))
