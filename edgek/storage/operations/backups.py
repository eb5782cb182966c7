"""A claim's copies in the repositories of the BackupSchedules, for `edgek volume recover`."""

from __future__ import annotations

import json
import math
from contextlib import suppress

import trio

from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.kinds.persistentvolume import RESTORED_AT
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.cluster.cache import claims, hosts
from edgek.controllers.claims import known_copies
from edgek.controllers.claims.known_copies import BACKUP, BOUND, KnownCopy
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
        """The command of 2026.12.6 asks for it by its own snapshot, and not by its point."""
        return name in (short_name(self.copy), f"{BACKUP}-{self.snapshot}")


async def of(
    context: Context, claim: PersistentVolumeClaim, stall_s: float = stall.STALL_S
) -> tuple[list[Backup], list[str]]:
    """Return the claim's backups, and a sentence for each repository that cannot be read."""
    snapshot = context.cache.snapshot
    key = claim.key
    backups = dict[str, Backup]()
    by_repository = {
        schedule.spec.repository: schedule for schedule in snapshot.list(BackupSchedule)
    }
    schedules = by_repository.values()
    if not is_administrator(context):
        return [], ([HIDDEN] if schedules else [])
    unread = dict[str, str]()
    bound = (c.node for c in known_copies.of(claim, snapshot) if c.kind == BOUND and c.is_usable())
    node = min(hosts.members(snapshot) & set(bound), default=context.config.node_name)

    async def read(schedule: BackupSchedule) -> None:
        """Collect the claim's backups from one repository, or note why it cannot be read."""
        try:
            access = Access.of(schedule, snapshot, context.config.state_dir, stall_s)
            saved = await sender.listing(context.pod_io.start_as_root, access)
        except EdgekError as error:
            unread[schedule.key.name] = error.message
            return
        command = f"edgek restore --schedule {schedule.key.name} -n {key.namespace} --claim "
        own = context.cluster.describe()["cluster"] if context.cluster else ""
        began = began_at(claim, [s for s in saved if s.get("cluster") == own], context)
        # These are by the id of each other cluster that this one may have been restored from.
        earlier_parts = dict[str, list[str]]()
        last_point = dict[str, str]()
        for point in layout.points(saved):
            parts = [p for p in point.parts if p.get("claim") == f"{key.namespace}/{key.name}"]
            for part in parts:
                restore = f"{command}{key.name} --point {point.saved.id}"
                copy = _copy(part, claim, node, own)
                if part.get("instant") or len(parts) == 1:  # The others are of retained volumes.
                    copy = evolve(copy, point=point.saved.id)
                backups[part.id] = Backup(copy, access, part.id, restore)
                if copy.foreign and part.time < began:
                    earlier_parts.setdefault(copy.cluster, []).append(part.id)
                    last_point[copy.cluster] = point.saved.id
        for cluster, part_ids in earlier_parts.items():
            if await has_own_authority(context, access, last_point[cluster]):
                for part_id in part_ids:
                    backup = backups[part_id]
                    backups[part_id] = evolve(backup, copy=evolve(backup.copy, foreign=False))

    async with trio.open_nursery() as nursery:
        for schedule in schedules:
            nursery.start_soon(read, schedule)
    problems = (f"backupschedule/{name} is left out: {why}" for name, why in unread.items())
    return list(backups.values()), sorted(problems)


def began_at(claim: PersistentVolumeClaim, own: list[layout.Saved], context: Context) -> float:
    """Return when this cluster is first known to have had the claim's data or made a backup. The
    cluster that it was restored from may have gone on since, with other data."""
    moments = [saved.time for saved in own]
    for volume in claims.every_volume_of(claim, context.cache.snapshot):
        if created := volume.metadata.creation_timestamp:
            moments.append(volume.time(RESTORED_AT) or times.to_epoch(created))
    return min(moments, default=math.inf)


async def has_own_authority(context: Context, access: Access, point: str) -> bool:
    """Return whether a backup point has this cluster's certificate authority. A restored cluster
    has a new id, but the authority of its backup."""
    with suppress(EdgekError, IndexError, KeyError, TypeError, ValueError):
        text = await reader.objects(context.pod_io.start_as_root, access, point)
        saved = json.loads(text.split(b"\n", 2)[1])["authority"]["certificate"]
        return bool(context.cluster and context.cluster.authority().certificate.decode() == saved)
    return False


def _copy(part: layout.Saved, claim: PersistentVolumeClaim, node: str, own: str) -> KnownCopy:
    """Describe a part of a backup as a copy of the claim.

    The epochs of an earlier claim of this name, or of an earlier cluster, mean nothing.
    """
    uid, _, text = part.get("origin").partition(":")
    epoch = int(text) if text.isdecimal() else 0
    other = "" if part.get("cluster") == own else part.get("cluster")
    return KnownCopy(
        kind=BACKUP,
        name=f"{part.get('schedule')}/{part.id}",
        node=node,
        time=part.time,
        epoch=epoch if uid == claim.metadata.uid and not other else 0,
        taken=True,
        origin=(uid, epoch),
        cluster=other,
        foreign=bool(other),
    )
