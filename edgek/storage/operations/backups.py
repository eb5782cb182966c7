"""Reads the repositories of the BackupSchedules: whose backups they have, and a claim's copies."""

from __future__ import annotations

import json
import math
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from functools import partial

import trio

from edgek.api.copies import BACKUP, BOUND, KnownCopy
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.kinds.persistentvolume import RESTORED_AT
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.cluster.cache import claims, hosts
from edgek.controllers.claims import known_copies
from edgek.controllers.storage.recovery import short_name
from edgek.errors import EdgekError
from edgek.storage.offsite import layout, reader, sender, stall
from edgek.storage.offsite.sender import Access
from edgek.storage.operations.context import Context, is_administrator
from edgek.util.classes import evolve, frozen

HIDDEN = "off-site backups are left out, because only an administrator sees them"


@frozen
class Backup:
    copy: KnownCopy  # Its node is the one that would fetch it.
    access: Access
    snapshot: str
    command: str  # brings back the claim itself

    def is_named(self, name: str) -> bool:
        """Return whether it has this name. The command of 2026.12.6 uses its snapshot's id."""
        return name in (short_name(self.copy), f"{BACKUP}-{self.snapshot}")


@frozen
class Ancestry:
    """Tells this cluster's backups in a repository from those of other clusters."""

    own: str  # this cluster's id
    former: set[str]  # the clusters that it was restored from
    began: float  # Their later backups have other data than this cluster.

    def is_foreign(self, saved: layout.Saved, time: float) -> bool:
        cluster = saved.get("cluster")
        return not (cluster == self.own or (cluster in self.former and time < self.began))


async def ancestry(
    context: Context,
    access: Access,
    saved: Sequence[layout.Saved],
    owners: Iterable[PersistentVolumeClaim],
    points: Iterable[tuple[layout.Saved, float]],
) -> Ancestry:
    """Find out whose the `points` of some claims are. They come oldest first, each with the time of
    its data. `saved` has all snapshots of the repository."""
    own = context.cluster.describe()["cluster"] if context.cluster else ""
    own_saved = [each for each in saved if each.get("cluster") == own]
    moments = [began_at(claim, own_saved, context) for claim in owners]
    began = min((*moments, *(each.time for each in own_saved)), default=math.inf)
    last_before = {point.get("cluster"): point.id for point, time in points if time < began}
    former = set[str]()
    for cluster, point_id in last_before.items():
        if cluster != own and await _has_own_authority(context, access, point_id):
            former.add(cluster)
    return Ancestry(own, former, began)


async def from_repositories[T](
    context: Context,
    read: Callable[[BackupSchedule], Awaitable[list[T]]],
    is_wanted: Callable[[T], bool] = lambda _: False,
) -> tuple[list[T], list[str]]:
    """Read all repositories at once, until one has an item that `is_wanted`. Return their items,
    and a sentence for each that cannot be read. Only an administrator gets any items."""
    schedules = {each.spec.repository: each for each in context.cache.snapshot.list(BackupSchedule)}
    if not is_administrator(context):
        return [], ([HIDDEN] if schedules else [])
    items = list[T]()
    unread = list[str]()

    async def collect(schedule: BackupSchedule) -> None:
        try:
            items.extend(await read(schedule))
        except EdgekError as error:
            unread.append(f"backupschedule/{schedule.key.name} is left out: {error.message}")
        if any(map(is_wanted, items)):
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for schedule in schedules.values():
            nursery.start_soon(collect, schedule)
    return items, sorted(unread)


async def of(
    context: Context, claim: PersistentVolumeClaim, stall_s: float = stall.STALL_S
) -> tuple[list[Backup], list[str]]:
    """Return the claim's backups, and a sentence for each repository that cannot be read."""
    found, unread = await from_repositories(context, partial(_of_claim, context, claim, stall_s))
    return list({backup.snapshot: backup for backup in found}.values()), unread


async def _of_claim(
    context: Context, claim: PersistentVolumeClaim, stall_s: float, schedule: BackupSchedule
) -> list[Backup]:
    """Return the claim's backups in the schedule's repository. Raises EdgekError."""
    snapshot = context.cache.snapshot
    key = claim.key
    access = Access.of(schedule, snapshot, context.config.state_dir, stall_s)
    saved = await sender.listing(context.pod_io.start_as_root, access)
    by_point = [
        (point.saved, [p for p in point.parts if p.get("claim") == f"{key.namespace}/{key.name}"])
        for point in layout.points(saved)
    ]
    dated = ((point, part.time) for point, parts in by_point for part in parts)
    clusters = await ancestry(context, access, saved, [claim], dated)
    bound = (c.node for c in known_copies.of(claim, snapshot) if c.kind == BOUND and c.is_usable())
    node = min(hosts.members(snapshot) & set(bound), default=context.config.node_name)
    command = f"edgek restore --schedule {schedule.key.name} -n {key.namespace} --claim {key.name}"
    backups = []
    for point, parts in by_point:
        for part in parts:
            copy = _copy(part, claim, node, clusters)
            if part.get("instant") or len(parts) == 1:  # The others are of retained volumes.
                copy = evolve(copy, point=point.id)
            backups.append(Backup(copy, access, part.id, f"{command} --point {point.id}"))
    return backups


def began_at(claim: PersistentVolumeClaim, own: list[layout.Saved], context: Context) -> float:
    """Return when this cluster is first known to have had the claim's data or made a backup. The
    cluster that it was restored from may have gone on since, with other data."""
    moments = [saved.time for saved in own]
    for volume in claims.every_volume_of(claim, context.cache.snapshot):
        if created := volume.metadata.creation_timestamp:
            moments.append(volume.time(RESTORED_AT) or times.to_epoch(created))
    return min(moments, default=math.inf)


async def _has_own_authority(context: Context, access: Access, point: str) -> bool:
    """Return whether a backup point has this cluster's certificate authority. A restored cluster
    has a new id, but the authority of its backup."""
    with suppress(EdgekError, IndexError, KeyError, TypeError, ValueError):
        text = await reader.objects(context.pod_io.start_as_root, access, point)
        saved = json.loads(text.split(b"\n", 2)[1])["authority"]["certificate"]
        return bool(context.cluster and context.cluster.authority().certificate.decode() == saved)
    return False


def _copy(
    part: layout.Saved, claim: PersistentVolumeClaim, node: str, clusters: Ancestry
) -> KnownCopy:
    """Describe a part of a backup as a copy of the claim.

    The epochs of an earlier claim of this name, or of an earlier cluster, mean nothing.
    """
    uid, _, text = part.get("origin").partition(":")
    epoch = int(text) if text.isdecimal() else 0
    other = "" if part.get("cluster") == clusters.own else part.get("cluster")
    return KnownCopy(
        kind=BACKUP,
        name=f"{part.get('schedule')}/{part.id}",
        node=node,
        time=part.time,
        epoch=epoch if uid == claim.metadata.uid and not other else 0,
        taken=True,
        origin=(uid, epoch),
        cluster=other,
        foreign=clusters.is_foreign(part, part.time),
    )
