"""Lists the copies of a claim on all nodes and in all repositories, for `edgek volume recover`.

Each node reports its own copies. Only an administrator sees what a deleted claim of the same name
has left, as its namespace may have had another tenant.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial

import trio

from edgek.api.answers import copies as answers
from edgek.api.answers.projects import Standing
from edgek.api.copies import (
    BACKUP,
    BOUND,
    ORPHAN,
    REPLICA,
    SNAPSHOT,
    TRASH,
    KnownCopy,
    from_answer,
    is_covered,
)
from edgek.api.kinds.persistentvolume import (
    CREATED,
    FROM_COPY,
    PersistentVolume,
)
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.cluster.cache import claims, hosts
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import known_copies, replicas
from edgek.controllers.storage import (
    losses,
    promotion,
    recovery,
)
from edgek.controllers.storage.volume import is_abandoned
from edgek.errors import Unavailable
from edgek.projects.updates.points import damage, timeline
from edgek.storage.copies.interface import Copy
from edgek.storage.layout.on_disk import COPIES
from edgek.storage.layout.records import VOLUME, Entry
from edgek.storage.offsite import sender
from edgek.storage.operations import backups, lookup
from edgek.storage.operations.context import (
    Context,
    Others,
    gather,
    is_administrator,
)
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.util.classes import evolve, frozen

DELETION_WAIT_S = 10.0


@frozen
class LocalCopy:
    """A copy on this node, and where it is stored."""

    copy: KnownCopy
    directory: str = ""  # of a class; "" for a volume
    record: Copy | None = None  # of a replica or a snapshot
    entry: Entry | None = None
    backup: backups.Backup | None = None

    @property
    def stored(self) -> str:
        """The name under which a replica or a snapshot is stored, or else ""."""
        return self.record.name if self.record else ""


async def listing(
    context: Context, key: ObjectKey, others: Others, *, with_backups: bool = True
) -> answers.Catalogue:
    """List what a claim can be recovered from, best first. `others` give their `own_items`."""

    async def off_site() -> None:
        """Collect the claim's off-site backups, and the problems of unreadable repositories."""
        claim = claim_or_blank(context, key)
        backed_up, problems = await backups.of(context, claim, sender.OVERVIEW_STALL_S)
        saved.extend(backup.copy for backup in backed_up)
        unread.extend(problems)

    await _await_deletions(context, key)
    saved = list[KnownCopy]()
    unread = list[str]()
    async with trio.open_nursery() as nursery:
        if with_backups:
            nursery.start_soon(off_site)
        items, silent = await gather(context, partial(own_items, context, key), others)
    snapshot = context.cache.snapshot
    now = context.now()
    claim = claim_or_blank(context, key)
    quiet = {member["node"] for member in silent}
    # A node that answers is reachable, even if it has heard of its own removal.
    heard = [evolve(from_answer(item), reachable=True) for item in items]
    answered = ({context.config.node_name} | hosts.members(snapshot)) - quiet
    unheard = [c for c in _in_store(context, claim) if c.node not in answered]
    copies = heard + saved + [evolve(copy, reachable=not copy.node) for copy in unheard]
    standings = _standings(key, copies, snapshot, now)
    copies = [evolve(copy, standing=standings.get(copy, "Good")) for copy in copies]
    copies = known_copies.best_first([_with_damage(copy, claim, snapshot) for copy in copies])
    return {
        "namespace": key.namespace,
        "claim": key.name,
        "exists": bool(claim.metadata.uid),
        "items": [_listed(copy, claim, copies, snapshot, now) for copy in copies],
        "silent": silent,
        "unread": unread,
        "risk": recovery.risk(claim, snapshot),
        "failedOverWith": losses.failed_over_with(claim, snapshot),
    }


def _standings(
    key: ObjectKey, copies: list[KnownCopy], snapshot: Snapshot, now: float
) -> dict[KnownCopy, Standing]:
    """Return the standing of each snapshot, replica and backup, as the project's history has it."""
    taken = [c for c in copies if c.kind in (SNAPSHOT, REPLICA, BACKUP) and c.time]
    return dict(zip(taken, timeline.standings(key.namespace, taken, snapshot, now), strict=True))


def _with_damage(copy: KnownCopy, claim: PersistentVolumeClaim, snapshot: Snapshot) -> KnownCopy:
    """Return the copy with the damage that its restore point records, if it is part of one."""
    point = snapshot.get(RestorePoint, claim.key.namespace, copy.name)
    if point is None or copy.kind != SNAPSHOT:
        return copy
    return evolve(copy, damage=damage.files_of(point, claim.metadata.uid or ""))


async def _await_deletions(context: Context, key: ObjectKey) -> None:
    """Wait a while until the volumes of a deleted claim of this name are deleted too. Before that,
    the trash lacks the newest data, and an older entry would be listed as the best."""
    snapshot = context.cache.snapshot
    with trio.move_on_after(DELETION_WAIT_S), context.cache.changes((PersistentVolume,)) as changes:
        while any(
            is_abandoned(volume, snapshot) and not replicas.is_lost(volume.node(), snapshot)
            for volume in snapshot.indexed(PersistentVolume, "claim", f"{key.namespace}/{key.name}")
        ):
            await changes.wait()


def _listed(
    copy: KnownCopy,
    claim: PersistentVolumeClaim,
    copies: list[KnownCopy],
    snapshot: Snapshot,
    now: float,
) -> answers.ListedCopy:
    """Describe one of the claim's `copies`, with the writes that it lacks, or that only it has."""
    since = recovery.lost_since(claim, copy, snapshot, now, copies)
    own = [loss for loss in losses.of(claim) if (loss.node, loss.copy) == (copy.node, copy.name)]
    return {
        **described(copy),
        "standing": copy.standing,
        "damage": copy.damage,
        "losesSince": _wire_time(since),
        "lostWrites": [
            {"since": times.epoch_to_wire(loss.since), "until": times.epoch_to_wire(loss.until)}
            for loss in own
        ],
        "covered": is_covered(copy, copies),
        "fenced": _is_fenced(claim, copy, snapshot, now),
        "failedUpdate": any(loss.is_rollback() for loss in own),
    }


def _is_fenced(
    claim: PersistentVolumeClaim, copy: KnownCopy, snapshot: Snapshot, now: float
) -> bool:
    """Return whether the copy is a replica of a volume on a lost node, whose pods stop when their
    leases run out. The replica's node can tell when they have, so --force is not needed."""
    volume = claims.volume_of(claim, snapshot)
    if volume is None or recovery.promotable(claim, copy, snapshot) is None:
        return False
    return promotion.fenced_in_s(claim, volume.node(), snapshot, now, 0.0) is not None


def _wire_time(time: float | None) -> str | None:
    """Return a time as the API writes it, or None if it is unknown."""
    return times.epoch_to_wire(time) if time else None


async def own_items(context: Context, key: ObjectKey) -> list[answers.Copy]:
    """Describe the claim's copies on this node, as its part of `listing`."""
    return [described(found.copy) for found in await local_copies(context, key)]


async def local_copies(context: Context, key: ObjectKey) -> list[LocalCopy]:
    """Return the claim's volumes, snapshots, replicas, trash entries and orphans on this node."""
    if context.volumes is None:
        return []
    volumes = await context.volumes()
    claim = claim_or_blank(context, key)
    copies = [
        *await _volumes_here(context, claim, volumes),
        *await _snapshots_and_replicas_here(context, claim, volumes),
        *await _trash_and_orphans_here(context, claim, volumes),
    ]
    return [_with_disk_problem(context, local) for local in copies]


async def _volumes_here(
    context: Context, claim: PersistentVolumeClaim, volumes: NodeVolumes
) -> list[LocalCopy]:
    """Return the claim's bound and released volumes on this node."""
    me = context.config.node_name
    snapshot = context.cache.snapshot
    copies = list[LocalCopy]()
    for copy in _in_store(context, claim):
        volume = snapshot.get(PersistentVolume, "", copy.name)
        if copy.node == me and copy.kind != REPLICA and volume is not None:
            copies.append(LocalCopy(await _with_disk_state(copy, volume, volumes)))
    return copies


async def _snapshots_and_replicas_here(
    context: Context, claim: PersistentVolumeClaim, volumes: NodeVolumes
) -> list[LocalCopy]:
    me = context.config.node_name
    snapshot = context.cache.snapshot
    key = claim.key
    copies = list[LocalCopy]()
    names = {
        replicas.copy_name(r, snapshot): r.key.name for r in replicas.replicas_of(key, snapshot)
    }
    kept = [(SNAPSHOT, name, copy) for name, copy in await volumes.snapshots.kept()]
    kept += [
        (REPLICA, names.get(copy.name, copy.name), copy)
        for copy in await volumes.copies.list()
        if copy.name.startswith(replicas.PREFIX)
    ]
    for kind, name, stored in kept:
        if stored.claim_uid == claim.metadata.uid:
            directory = str(await volumes.copies.path(stored.name)).rpartition(f"/{COPIES}/")[0]
            copy = KnownCopy(
                kind=kind,
                name=name,
                node=me,
                time=stored.taken_at,
                epoch=stored.epoch,
                problem=_why_partial(stored.left_out),
            )
            copies.append(LocalCopy(copy, directory, stored))
    return copies


async def _trash_and_orphans_here(
    context: Context, claim: PersistentVolumeClaim, volumes: NodeVolumes
) -> list[LocalCopy]:
    me = context.config.node_name
    copies = list[LocalCopy]()
    for entry in await _entries(volumes, claim.key):
        is_own = entry.claim_uid == claim.metadata.uid
        if is_own or is_administrator(context):
            copy = KnownCopy(
                kind=TRASH if volumes.bin.is_trash(entry) else ORPHAN,
                name=entry.name,
                node=me,
                time=entry.time,
                epoch=entry.epoch if is_own else 0,
                taken=entry.kind != VOLUME,
                origin=(entry.claim_uid, entry.epoch),
                problem=_why_partial(entry.left_out),
            )
            if not copy.time:
                copy = await _with_last_write(copy, str(entry.path), volumes)
            copies.append(LocalCopy(copy, str(entry.directory), entry=entry))
    return copies


def _why_partial(left_out: Sequence[str]) -> str:
    """Return why a snapshot without these sub-folders cannot replace a volume, or ""."""
    if not left_out:
        return ""
    return (
        f"it lacks {', '.join(left_out)}; use `edgek project restore`, or make a new claim of it "
        "with `edgek volume clone` or `edgek volume undelete`"
    )


def _with_disk_problem(context: Context, local: LocalCopy) -> LocalCopy:
    """Return the copy with the problem of its disk, unless it has a problem of its own."""
    if local.copy.problem:
        return local
    me = context.config.node_name
    problem = recovery.disk_problem(me, local.directory, context.cache.snapshot)
    return evolve(local, copy=evolve(local.copy, problem=problem))


async def _entries(volumes: NodeVolumes, key: ObjectKey) -> list[Entry]:
    """Return the claim's trashed and orphaned directories on this node.

    Unlike `volumes.trash`, this does not walk the entries of all other claims.
    """
    entries = list[Entry]()
    for path, shared in volumes.directories().items():
        with suppress(Unavailable):
            listed = await volumes.inspect_directory(path, shared, records=True)
            entries += (*volumes.bin.entries(listed), *volumes.bin.orphans(listed))
    return [entry for entry in entries if entry.volume and entry.volume.claim_key() == key]


async def _with_disk_state(
    copy: KnownCopy, volume: PersistentVolume, volumes: NodeVolumes
) -> KnownCopy:
    """Return a volume's copy with the problem or the last write that its disk shows now. The node's
    last report can be a minute old."""
    if FROM_COPY in volume.metadata.annotations:
        return evolve(copy, problem="its data has not been put in place yet")
    is_used = volume.is_folder() and volume.metadata.uid in volumes.state.static
    is_created = CREATED in volume.metadata.annotations and volume.is_provisioned()
    try:
        if copy.kind != BOUND and await volumes.is_blank_folder(volume):
            problem = f"{volume.data_path()} has no files, and this host has never used it"
            return evolve(copy, problem=problem)
        if not is_used and not is_created:
            return copy  # `ensure` might create its directory.
        await volumes.ensure(volume)
        path = await volumes.data_of(volume)
    except Unavailable as error:
        return evolve(copy, problem=error.message)
    return copy if copy.kind == BOUND else await _with_last_write(copy, path, volumes)


async def _with_last_write(copy: KnownCopy, path: str, volumes: NodeVolumes) -> KnownCopy:
    """Return the copy with the time of the last write under `path`, or with the problem."""
    try:
        return evolve(copy, time=await volumes.disks.written_at(path))
    except Unavailable as error:
        return evolve(copy, problem=error.message)


def _in_store(context: Context, claim: PersistentVolumeClaim) -> list[KnownCopy]:
    """Return the claim's copies that the store knows of and the client may see."""
    snapshot = context.cache.snapshot
    former = recovery.former_volumes(claim, snapshot) if is_administrator(context) else ()
    return known_copies.of(claim, snapshot, former)


def claim_or_blank(context: Context, key: ObjectKey) -> PersistentVolumeClaim:
    """Return the claim, or a placeholder without a uid if it does not exist."""
    meta = ObjectMeta(name=key.name, namespace=key.namespace)
    return lookup.claim_at(context, key) or PersistentVolumeClaim(metadata=meta)


def described(copy: KnownCopy) -> answers.Copy:
    """Return the copy as an item of the API's answer."""
    return {
        "id": recovery.short_name(copy),
        "kind": copy.kind,
        "name": copy.name,
        "node": copy.node,
        "time": _wire_time(copy.time),
        "epoch": copy.epoch,
        "reachable": copy.reachable,
        "problem": copy.problem,
        "taken": copy.taken,
        "origin": copy.origin,
        "cluster": copy.cluster,
        "foreign": copy.foreign,
    }
