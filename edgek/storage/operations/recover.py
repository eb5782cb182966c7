"""Switches a claim to one of its copies on this node, for `edgek volume recover`.

A crash before the switch leaves at most an orphaned directory, which is listed as a copy again, and
a hold that ends by itself. `controllers/storage/recovery.py` has the decisions.
"""

from __future__ import annotations

import os
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

import trio

from edgek.api.answers import copies as answers
from edgek.api.codec import unstructure
from edgek.api.copies import (
    BACKUP,
    BOUND,
    ORPHAN,
    RELEASED,
    REPLICA,
    SNAPSHOT,
    TRASH,
    KnownCopy,
)
from edgek.api.core import Namespace, Node
from edgek.api.kinds.persistentvolume import (
    FROM_COPY,
    INTO_FOLDER,
    UPDATES_PREFIX,
    PersistentVolume,
)
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.cache import claims, update_marks
from edgek.cluster.store.api import Create, Write
from edgek.controllers.admission import gate
from edgek.controllers.claims import folders, known_copies
from edgek.controllers.runtime.writes import with_annotations
from edgek.controllers.storage import (
    promotion,
    recovery,
    rewinds,
    switch,
)
from edgek.errors import Conflict, EdgekError, NotFound, Unavailable
from edgek.projects.updates.records import restored_by_hand
from edgek.storage.commits import commit
from edgek.storage.layout.records import VOLUME
from edgek.storage.offsite import reader, restoring
from edgek.storage.operations import lookup, trash
from edgek.storage.operations.catalogue import LocalCopy, claim_or_blank
from edgek.storage.operations.context import (
    Context,
    admission,
    node_volumes,
)
from edgek.storage.operations.recovery_choice import beside_folder, copy_named
from edgek.storage.operations.recovery_outcome import earlier_gaps, outcome_of
from edgek.storage.operations.replicas import require_current
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.util.classes import evolve


async def switch_to_copy(
    context: Context, key: ObjectKey, name: str, *, force: bool
) -> answers.Recovery:
    """Give the claim the copy with this short name, or an empty volume. Raises EdgekError."""
    await require_current(context.cache, context.config.node_name)
    volumes = await node_volumes(context)
    snapshot = context.cache.snapshot
    chosen = await copy_named(context, key, name, volumes)
    copy = chosen.copy
    exists = lookup.claim_at(context, key) is not None
    if not exists and snapshot.get(Namespace, "", key.namespace) is None:
        hint = f"run `edgek create namespace {key.namespace}`, and repeat this"
        raise NotFound(f"the namespace {key.namespace} does not exist", hint=hint)
    if chosen.entry and (not exists or volumes.directories().get(chosen.directory)):
        await trash.restore(context, key, copy.name, chosen.directory)
        return await outcome_of(context, key, copy, (), "")
    if not exists:
        await _create_claim(context, key, copy.name)
    claim = claim_or_blank(context, key)
    before = claims.volumes_of(claim, snapshot)
    risk = recovery.risk(claim, snapshot)
    if copy.kind == BOUND and len(before) == 1:
        return {**await outcome_of(context, key, copy, (), ""), "changed": False}
    recovery.check(claim, snapshot)
    replica = recovery.promotable(claim, copy, snapshot)
    task = context.replicas()
    if replica is not None and task is not None:  # It knows of leases and of final copies.
        promoted = await task.promote(replica, force=force)
        outcome = await outcome_of(context, key, copy, before, promoted["risk"])
        return {**outcome, "final": promoted["final"]}
    _refuse_risk(risk, force)
    outdated = _why_outdated(copy, before)
    if outdated and not force:
        hint = "to go on with that data all the same, repeat this with --force"
        raise Conflict(f"the claim was not recovered: {outdated}", hint=hint)
    also_lacks = earlier_gaps(key.namespace, copy, snapshot)
    risk = await _replace(context, claim, chosen, volumes, force=force) or risk
    others = (v for v in before if v.key.name != copy.name)
    risk = "; ".join(filter(None, (risk, outdated, promotion.removal_warning(others, snapshot))))
    outcome = await outcome_of(context, key, copy, before, risk)
    if copy.kind == SNAPSHOT and chosen.record:
        outcome["from"]["atomic"] = chosen.record.atomic
        outcome["from"]["skipped"] = chosen.record.skipped
    return {**outcome, "alsoLacks": also_lacks}


def _why_outdated(copy: KnownCopy, bound: Sequence[PersistentVolume]) -> str:
    """Return a warning if the copy is a replica from before the project's last restore, or ""."""
    if copy.kind != REPLICA:
        return ""
    return next(filter(None, (rewinds.why_outdated(volume, copy.epoch) for volume in bound)), "")


async def _replace(
    context: Context,
    claim: PersistentVolumeClaim,
    chosen: LocalCopy,
    volumes: NodeVolumes,
    *,
    force: bool,
) -> str:
    """Stop the claim's pods and switch it to the copy. Return the risk that was taken, or ""."""
    snapshot = context.cache.snapshot
    key = claim.key
    copy = chosen.copy
    before = claims.volumes_of(claim, snapshot)
    is_into_folder = False
    if copy.kind not in (BOUND, RELEASED):
        planned = recovery.successor(claim, copy, chosen.directory, None, snapshot)
        is_whole = copy.kind not in (SNAPSHOT, BACKUP)
        planned = folders.aimed(planned, claim, snapshot, whole=is_whole)
        volumes.folder_restore.checks.check_mounts(planned)
        is_into_folder = INTO_FOLDER in planned.metadata.annotations
    live = next((v for v in before if v.node() == copy.node), None)
    damaged = await _damaged_paths(chosen, volumes, replaces=live is not None)
    if live and is_into_folder and copy.kind == SNAPSHOT and await _is_usable(live, volumes):
        await volumes.folder_restore.prepare(live, str(await volumes.copies.path(chosen.stored)))
    new = await _prepare_successor(context, claim, chosen, volumes)
    if live and new and copy.kind == SNAPSHOT:
        new = _with_update_marks(new, live)
    try:
        risk = await _stop_pods(context, key, volumes)
        _refuse_risk(risk, force)
        if new and copy.kind in (SNAPSHOT, BACKUP):
            new = await volumes.folder_restore.scopes.carry_over_if_readable(claim, new)
        with trio.CancelScope(shield=True):  # The rename and the commit belong together.
            data = new.path() if new else ""
            if new and chosen.entry:
                await volumes.restore(copy.name, new)
            elif new and copy.kind == REPLICA:
                data = str(await volumes.copies.path(chosen.stored))  # It must still be there.
                new = with_annotations(new, {FROM_COPY: chosen.stored})
            if live and damaged and await _is_usable(live, volumes):
                await volumes.replacement.keep_live(live, damaged, data)
            await commit(context, partial(_switch, context, claim, before, copy, new))
    finally:
        with trio.CancelScope(shield=True), suppress(EdgekError):  # The hold also ends by itself.
            await commit(context, lambda: recovery.release(claim_or_blank(context, key), snapshot))
    volumes.damage.forget(claim.metadata.uid or "")
    return risk


async def _damaged_paths(chosen: LocalCopy, volumes: NodeVolumes, *, replaces: bool) -> list[str]:
    """Compare a copy with its listing, if it has one, as `DamageGate.check` does."""
    if chosen.entry and chosen.entry.kind != VOLUME:
        data = chosen.entry.path
    elif chosen.stored:
        data = await volumes.copies.path(chosen.stored)
    else:
        return []
    what = f"the copy {recovery.short_name(chosen.copy)}"
    return await volumes.damage.check(data, what, replaces=replaces)


def _with_update_marks(new: PersistentVolume, former: PersistentVolume) -> PersistentVolume:
    """Return the successor with the former volume's record of the snapshots that updates have
    taken on this node, so that those are still removed in their turn."""
    marks = {
        key: update_marks.marks_of(former, key.removeprefix(UPDATES_PREFIX)).encoded()
        for key in former.metadata.annotations
        if key.startswith(UPDATES_PREFIX)
    }
    marked: PersistentVolume = with_annotations(new, marks)
    return marked


async def _is_usable(volume: PersistentVolume, volumes: NodeVolumes) -> bool:
    with suppress(Unavailable):
        await volumes.ensure(volume)
        return True
    return False


async def _prepare_successor(
    context: Context, claim: PersistentVolumeClaim, chosen: LocalCopy, volumes: NodeVolumes
) -> PersistentVolume | None:
    """Return the new volume for the copy's data, or None if the copy is a volume already.

    A backup or a snapshot is put in place now, while the pods still run, because that takes long.
    An interrupted download of a backup continues as in `edgek restore`.
    """
    snapshot = context.cache.snapshot
    copy = chosen.copy
    backup = chosen.backup
    if backup is not None:
        attempt = evolve(copy, name=os.urandom(8).hex())  # An earlier one may have left an orphan.
        new = recovery.successor(claim, attempt, chosen.directory, None, snapshot)
        start = context.pod_io.start_as_root
        place = chosen.directory
        name = await reader.fetch(
            start, backup.access, volumes, backup.snapshot, str(claim.key), place
        )
        async with restoring.taken(volumes, place, name) as data:
            await volumes.replacement.place(data, new)
        return new
    if copy.kind in (BOUND, RELEASED):
        return None
    recorded = chosen.entry.volume if chosen.entry else None
    directory = chosen.directory
    if copy.kind == SNAPSHOT:  # It is duplicated, whereas any other copy is renamed.
        directory = await beside_folder(context, claim, volumes) or directory
    new = recovery.successor(claim, copy, directory, recorded, snapshot)
    if copy.kind == SNAPSHOT:
        async with volumes.snapshots.opened(claim.metadata.uid or "", copy.name):
            await volumes.copies.activate(chosen.stored, new, keep=True)
    elif copy.kind == REPLICA:
        await volumes.copies.require_room(chosen.stored, new)
    return new


async def _create_claim(context: Context, key: ObjectKey, volume_name: str) -> None:
    """Create a claim for a released volume. The claim names that volume, so that it gets no empty
    one meanwhile."""
    volume = lookup.named(context.cache.snapshot, PersistentVolume, volume_name)
    of_volume = unstructure(volume)["spec"]
    spec = {name: of_volume.get(name) for name in ("accessModes", "storageClassName")}
    spec |= {"resources": {"requests": of_volume["capacity"]}, "volumeName": volume_name}
    metadata = {"name": key.name, "namespace": key.namespace}
    document = {"apiVersion": "v1", "kind": key.kind, "metadata": metadata, "spec": spec}
    write = Create(key, await admission(context, context.rights).admit(document, None))
    await gate.commit(context.store, context.cache, [write])
    await context.cache.wait_revision(context.store.revision())


def _refuse_risk(risk: str, force: bool) -> None:
    """Raise Conflict if there is a risk that the user has not accepted with --force."""
    if risk and not force:
        hint = "make sure that the host is switched off, then repeat this with --force"
        raise Conflict(f"the claim was not recovered: {risk}", hint=hint)


async def _stop_pods(context: Context, key: ObjectKey, volumes: NodeVolumes) -> str:
    """Stop the pods on the reachable nodes. Return the risk that remains, or ""."""
    snapshot = context.cache.snapshot
    claim = partial(claim_or_blank, context, key)
    await commit(context, lambda: recovery.hold(claim(), snapshot, context.now()))
    with trio.move_on_after(recovery.stop_s(claim(), snapshot)):
        with context.cache.changes((Pod, Node)) as changes:
            while recovery.running(claim(), snapshot):
                await changes.wait()
        for volume in claims.volumes_of(claim(), snapshot):
            if volume.node() == context.config.node_name:
                await volumes.wait_stopped(volume)
        return recovery.risk(claim(), snapshot)
    return "the claim's pods have not stopped, and what they write would not reach the new volume"


def _switch(
    context: Context,
    first: PersistentVolumeClaim,
    before: Sequence[PersistentVolume],
    copy: KnownCopy,
    new: PersistentVolume | None,
) -> Sequence[Write]:
    """Return the writes that switch the claim to the copy. Raises Conflict if the claim is no
    longer `first` with the volumes `before`."""
    snapshot = context.cache.snapshot
    claim = claim_or_blank(context, first.key)
    bound = claims.volumes_of(claim, snapshot)
    has_same_volumes = {volume.key for volume in bound} == {volume.key for volume in before}
    if claim.metadata.uid != first.metadata.uid or not has_same_volumes:
        hint = f"nothing is lost; run `{known_copies.recover_command(claim.key)}` again"
        raise Conflict(f"the claim {claim.key.name} was changed meanwhile", hint=hint)
    gap = recovery.gap(claim, copy, snapshot, context.now())
    if new is not None:
        entry = copy.name if copy.kind in (TRASH, ORPHAN) else ""
        writes = switch.switch([new], snapshot, keep=True, gap=gap, entry=entry)
        if copy.kind == SNAPSHOT:
            point = ObjectKey(RestorePoint.KIND, claim.key.namespace, copy.name)
            writes += restored_by_hand.record_restore(point, snapshot)
        return writes
    volume = lookup.named(snapshot, PersistentVolume, copy.name)
    own = evolve(volume, spec=evolve(volume.spec, claim_ref=claim.reference()))
    return switch.reinstate(own, snapshot, gap)
