"""`edgek volume recover`: lists the copies of a claim on all nodes, and goes on from one of them.

Each node speaks for its own copies. A crash before the switch leaves at most an orphaned directory,
which is listed as a copy again, and a hold that ends by itself. `controllers/storage/recovery.py`
has the decisions. Only an administrator sees what a deleted claim of the same name has left, as its
namespace may have had another tenant.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

import trio

from edgek.admission import gate
from edgek.api.codec import unstructure
from edgek.api.core import Namespace, Node
from edgek.api.kinds.persistentvolume import CREATED, FROM_COPY, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.api.pod import Pod
from edgek.cache import claims
from edgek.classes import evolve, frozen
from edgek.controllers.runtime.writes import with_annotations
from edgek.controllers.storage import (
    folders,
    known_copies,
    losses,
    move,
    move_checks,
    promotion,
    recovery,
    replicas,
    switch,
)
from edgek.controllers.storage.known_copies import (
    BACKUP,
    BOUND,
    ORPHAN,
    RELEASED,
    REPLICA,
    SNAPSHOT,
    TRASH,
    KnownCopy,
)
from edgek.errors import Conflict, EdgekError, NotFound, Unavailable
from edgek.storage.copies import restoring
from edgek.storage.layout.on_disk import COPIES
from edgek.storage.layout.records import VOLUME, Entry
from edgek.storage.offsite import reader
from edgek.storage.operations import backups, lookup, trash
from edgek.storage.operations.context import (
    Context,
    Items,
    Others,
    admission,
    gather,
    is_administrator,
    node_volumes,
)
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.store.api import Create, Document, Write
from edgek.updates.groups import LOSS

COMMITS_MAX = 5  # when a volume changes between reading and writing it
SETTLE_S, POLL_S = 10.0, 0.2  # Nothing signals that a peer has acknowledged a write.
_NO_ROUTE = "no such path"
_OLDER = "it runs an older version of edgek, which cannot recover a claim; upgrade it"


@frozen
class Found:
    """A copy on this node, and how to get at it."""

    copy: KnownCopy
    directory: str = ""  # of a class; "" for a volume
    stored: str = ""  # the name of a replica's or a snapshot's copy
    entry: Entry | None = None
    backup: backups.Backup | None = None


# --- the list ----------------------------------------------------------------------------------


async def listing(
    context: Context, key: ObjectKey, others: Others, *, with_backups: bool = True
) -> Document:
    """Return the copies on all nodes, best first. `others` give their `own_items`."""

    async def off_site() -> None:
        found, problems = await backups.of(context, _claim(context, key), backups.LISTING_S)
        saved.extend(each.copy for each in found)
        unread.extend(problems)

    saved, unread = list[KnownCopy](), list[str]()
    async with trio.open_nursery() as nursery:
        if with_backups:
            nursery.start_soon(off_site)
        items, silent = await gather(context, partial(own_items, context, key), others)
    silent = [{**s, "message": _OLDER} if _NO_ROUTE in s["message"] else s for s in silent]
    snapshot, now, claim = context.cache.snapshot, context.now(), _claim(context, key)
    quiet, heard = {each["node"] for each in silent}, [*map(_copy, items)]
    answered = ({context.config.node_name} | replicas.members(snapshot)) - quiet
    unheard = [c for c in _in_store(context, claim) if c.node not in answered]
    every = heard + saved + [evolve(copy, reachable=not copy.node) for copy in unheard]
    items = []
    for copy in known_copies.ranked(every):
        since = recovery.lost_since(claim, copy, snapshot, now, every)
        item = {**_described(copy), "losesSince": since and times.epoch_to_wire(since)}
        own = [
            loss for loss in losses.of(claim) if (loss.node, loss.copy) == (copy.node, copy.name)
        ]
        item |= {"failedUpdate": True} if any(loss.cause == LOSS for loss in own) else {}
        has = [
            {"since": times.epoch_to_wire(loss.since), "until": times.epoch_to_wire(loss.until)}
            for loss in own
        ]
        items.append({**item, "lostWrites": has, "covered": known_copies.is_covered(copy, every)})
    return {
        "namespace": key.namespace,
        "claim": key.name,
        "exists": bool(claim.metadata.uid),
        "items": items,
        "silent": silent,
        "unread": unread,
        "risk": recovery.risk(claim, snapshot),
    }


async def own_items(context: Context, key: ObjectKey) -> Items:
    return [_described(found.copy) for found in await here(context, key)]


async def here(context: Context, key: ObjectKey) -> list[Found]:
    """Return the copies on this node."""
    if context.volumes is None:
        return []
    volumes, claim, me = await context.volumes(), _claim(context, key), context.config.node_name
    snapshot, found = context.cache.snapshot, list[Found]()
    for copy in _in_store(context, claim):
        volume = snapshot.get(PersistentVolume, "", copy.name)
        if copy.node == me and copy.kind != REPLICA and volume is not None:
            found.append(Found(await _examined(copy, volume, volumes)))
    names = {
        replicas.copy_name(r, snapshot): r.key.name for r in replicas.replicas_of(key, snapshot)
    }
    kept = [(SNAPSHOT, name, copy) for name, copy in await volumes.snapshots.kept()]
    kept += [
        (REPLICA, names.get(copy.name, copy.name), copy)
        for copy in await volumes.copies.list()
        if copy.name.startswith(replicas.PREFIX)
    ]
    for kind, name, each in kept:
        if each.claim_uid == claim.metadata.uid:
            directory = str(await volumes.copies.path(each.name)).rpartition(f"/{COPIES}/")[0]
            copy = KnownCopy(kind=kind, name=name, node=me, time=each.taken_at, epoch=each.epoch)
            found.append(Found(copy, directory, each.name))
    for entry in await _entries(volumes, key):
        is_own = entry.claim_uid == claim.metadata.uid
        if is_own or is_administrator(context):
            copy = KnownCopy(
                kind=ORPHAN if entry.seconds_left is None else TRASH,
                name=entry.name,
                node=me,
                time=entry.time,
                epoch=entry.epoch if is_own else 0,
                taken=entry.kind != VOLUME,
                origin=(entry.claim_uid, entry.epoch),
            )
            copy = copy if copy.time else await _dated(copy, str(entry.path), volumes)
            found.append(Found(copy, str(entry.directory), entry=entry))
    problem = partial(recovery.disk_problem, me, snapshot=snapshot)
    return [
        evolve(f, copy=evolve(f.copy, problem=f.copy.problem or problem(f.directory)))
        for f in found
    ]


async def _entries(volumes: NodeVolumes, key: ObjectKey) -> list[Entry]:
    """Unlike `volumes.trash`, this does not walk the entries of all other claims."""
    found = list[Entry]()
    for path, shared in volumes.directories().items():
        with suppress(Unavailable):
            listed = await volumes.inspect_directory(path, shared, records=True)
            found += (*volumes.bin.entries(listed), *volumes.bin.orphans(listed))
    return [entry for entry in found if entry.volume and entry.volume.claim_key() == key]


async def _examined(copy: KnownCopy, volume: PersistentVolume, volumes: NodeVolumes) -> KnownCopy:
    """Look at the disk now, because the node's last report can be a minute old."""
    if FROM_COPY in volume.metadata.annotations:
        return evolve(copy, problem="its data has not been put in place yet")
    is_used = volume.is_folder() and volume.metadata.uid in volumes.state.static
    if not is_used and (CREATED not in volume.metadata.annotations or not volume.is_provisioned()):
        return copy  # `ensure` might create its directory.
    try:
        await volumes.ensure(volume)
        path = await volumes.data_of(volume)
    except Unavailable as error:
        return evolve(copy, problem=error.message)
    return copy if copy.kind == BOUND else await _dated(copy, path, volumes)


async def _dated(copy: KnownCopy, path: str, volumes: NodeVolumes) -> KnownCopy:
    try:
        return evolve(copy, time=await volumes.disks.written_at(path))
    except Unavailable as error:
        return evolve(copy, problem=error.message)


def _in_store(context: Context, claim: PersistentVolumeClaim) -> list[KnownCopy]:
    snapshot = context.cache.snapshot
    former = recovery.former_volumes(claim, snapshot) if is_administrator(context) else ()
    return known_copies.of(claim, snapshot, former)


def _claim(context: Context, key: ObjectKey) -> PersistentVolumeClaim:
    """A claim that does not exist is represented by one without a uid."""
    meta = ObjectMeta(name=key.name, namespace=key.namespace)
    return lookup.claim_at(context, key) or PersistentVolumeClaim(metadata=meta)


def _described(copy: KnownCopy) -> Document:
    return {
        "id": recovery.short_name(copy),
        "kind": copy.kind,
        "name": copy.name,
        "node": copy.node,
        "time": copy.time and times.epoch_to_wire(copy.time),
        "epoch": copy.epoch,
        "reachable": copy.reachable,
        "problem": copy.problem,
        "taken": copy.taken,
        "origin": copy.origin,
        "cluster": copy.cluster,
        "foreign": copy.foreign,
    }


def _copy(item: Document) -> KnownCopy:
    time = item["time"] and times.to_epoch(times.from_wire(item["time"]))
    return KnownCopy(
        time=time,
        origin=tuple(item["origin"]),
        **{k: item[k] for k in ("kind", "name", "node", "epoch", "problem", "taken")},
    )


# --- going on from a copy on this node -----------------------------------------------------------


async def go_on(context: Context, key: ObjectKey, name: str, *, force: bool) -> Document:
    """Give the claim the copy with this short name, or an empty volume. Raises EdgekError."""
    volumes, snapshot = await node_volumes(context), context.cache.snapshot
    found = await _chosen(context, key, name, volumes)
    copy, exists = found.copy, lookup.claim_at(context, key) is not None
    if not exists and snapshot.get(Namespace, "", key.namespace) is None:
        hint = f"run `edgek create namespace {key.namespace}`, and repeat this"
        raise NotFound(f"the namespace {key.namespace} does not exist", hint=hint)
    if found.entry and (not exists or volumes.directories().get(found.directory)):
        await trash.restore(context, key, copy.name, found.directory)
        return await _outcome(context, key, copy, (), "")
    if not exists:
        await _create_claim(context, key, copy.name)
    claim = _claim(context, key)
    before, risk = claims.volumes_of(claim, snapshot), recovery.risk(claim, snapshot)
    if copy.kind == BOUND and len(before) == 1:
        return {**await _outcome(context, key, copy, (), ""), "changed": False}
    recovery.check(claim, snapshot)
    replica, task = recovery.promotable(claim, copy, snapshot), context.replicas()
    if replica is not None and task is not None:  # It knows of leases and of final copies.
        risk = (await task.promote(replica, force=force))["risk"]
    else:
        _refuse(risk, force)
        risk = await _replace(context, claim, found, volumes, force=force) or risk
        others = (v for v in before if v.key.name != copy.name)
        risk = "; ".join(filter(None, (risk, promotion.removal_warning(others, snapshot))))
    return await _outcome(context, key, copy, before, risk)


async def _replace(
    context: Context,
    claim: PersistentVolumeClaim,
    found: Found,
    volumes: NodeVolumes,
    *,
    force: bool,
) -> str:
    """Stop the claim's pods and switch it to the copy. Return the risk that was taken, or ""."""
    snapshot, key, copy, new = context.cache.snapshot, claim.key, found.copy, None
    before = claims.volumes_of(claim, snapshot)
    if (backup := found.backup) is not None:  # The pods run on meanwhile.
        attempt = evolve(copy, name=os.urandom(8).hex())  # An earlier one may have left an orphan.
        new = recovery.successor(claim, attempt, found.directory, None, snapshot)
        start, place = context.pod_io.start_as_root, found.directory
        name = await reader.fetch(start, backup.access, volumes, backup.snapshot, str(key), place)
        async with restoring.taken(volumes, place, name) as data:
            await volumes.snapshots.place(data, new)
    elif copy.kind not in (BOUND, RELEASED):
        recorded = found.entry.volume if found.entry else None
        new = recovery.successor(claim, copy, found.directory, recorded, snapshot)
        if copy.kind == SNAPSHOT:  # This takes long, so the pods run on meanwhile.
            async with volumes.snapshots.opened(claim.metadata.uid or "", copy.name):
                await volumes.copies.activate(found.stored, new, keep=True)
        elif copy.kind == REPLICA:
            await volumes.copies.require_room(found.stored, new)
    try:
        risk = await _stop_pods(context, key, volumes)
        _refuse(risk, force)
        with trio.CancelScope(shield=True):  # The rename and the commit belong together.
            if new and found.entry:
                await volumes.restore(copy.name, new)
            elif new and copy.kind == REPLICA:
                await volumes.copies.path(found.stored)  # It must still be there.
                new = with_annotations(new, {FROM_COPY: found.stored})
            await _commit(context, partial(_switch, context, claim, before, copy, new))
    finally:
        with trio.CancelScope(shield=True), suppress(EdgekError):  # The hold also ends by itself.
            await _commit(context, lambda: recovery.release(_claim(context, key), snapshot))
    return risk


async def _chosen(context: Context, key: ObjectKey, name: str, volumes: NodeVolumes) -> Found:
    me, claim = context.config.node_name, _claim(context, key)
    hint = f"`{known_copies.recover_command(key)}` lists its copies"
    if name == recovery.EMPTY:
        if not claim.metadata.uid:
            raise NotFound(f"the claim {key.name} does not exist", hint="apply its manifest again")
        copy = KnownCopy(kind=name, name=name, node=me, time=None, epoch=0)
        return Found(copy, await _directory_for(context, claim, volumes))
    if name.startswith(BACKUP):
        saved, unread = await backups.of(context, claim)
        backup = next((each for each in saved if recovery.short_name(each.copy) == name), None)
        if backup is None:
            raise NotFound("; ".join((f"there is no copy {name}", *unread)), hint=hint)
        if not claim.metadata.uid:
            hint = f"apply its manifest and repeat this, or run `{backup.command}`"
            raise NotFound(f"the claim {key.name} does not exist", hint=hint)
        directory = await _directory_for(context, claim, volumes)
        return Found(evolve(backup.copy, node=me), directory, backup=backup)
    found = next((f for f in await here(context, key) if recovery.short_name(f.copy) == name), None)
    if found is None:
        raise NotFound(f"node {me} has no copy {name} of the claim {key.name}", hint=hint)
    if found.copy.problem:
        raise Conflict(f"the copy {name} is unusable: {found.copy.problem}", hint=hint)
    return found


async def _directory_for(
    context: Context, claim: PersistentVolumeClaim, volumes: NodeVolumes
) -> str:
    """Return the class directory for a new volume of the claim on this node. Raises Conflict."""
    me, snapshot = context.config.node_name, context.cache.snapshot
    of_class = volumes.classes().get(recovery.class_name(claim, snapshot))
    if of_class is None or of_class.is_shared():
        raise Conflict(f"the storage class of the claim {claim.key.name} makes no local volumes")
    directory = volumes.class_directory(of_class)
    try:
        await volumes.inspect_directory(directory, shared=False)
    except Unavailable as error:
        problem = error.message
    else:
        problem = recovery.disk_problem(me, directory, snapshot)
    if problem:
        raise Conflict(f"node {me} can take no volume: {problem}", hint="give another --node")
    return directory


async def _create_claim(context: Context, key: ObjectKey, volume_name: str) -> None:
    """It names the released volume, so that it gets no empty one meanwhile."""
    volume = lookup.named(context.cache.snapshot, PersistentVolume, volume_name)
    of_volume = unstructure(volume)["spec"]
    spec = {name: of_volume.get(name) for name in ("accessModes", "storageClassName")}
    spec |= {"resources": {"requests": of_volume["capacity"]}, "volumeName": volume_name}
    metadata = {"name": key.name, "namespace": key.namespace}
    document = {"apiVersion": "v1", "kind": key.kind, "metadata": metadata, "spec": spec}
    write = Create(key, await admission(context, context.rights).admit(document, None))
    await gate.commit(context.store, context.cache, [write])
    await context.cache.wait_revision(context.store.revision())


def _refuse(risk: str, force: bool) -> None:
    if risk and not force:
        hint = "make sure that the host is switched off, then repeat this with --force"
        raise Conflict(f"the claim was not recovered: {risk}", hint=hint)


async def _stop_pods(context: Context, key: ObjectKey, volumes: NodeVolumes) -> str:
    """Stop the pods on the reachable nodes. Return the risk that remains, or ""."""
    snapshot, claim = context.cache.snapshot, partial(_claim, context, key)
    await _commit(context, lambda: recovery.hold(claim(), snapshot, context.now()))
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
    snapshot, claim = context.cache.snapshot, _claim(context, first.key)
    bound = claims.volumes_of(claim, snapshot)
    if claim.metadata.uid != first.metadata.uid or {v.key for v in bound} != {
        v.key for v in before
    }:
        hint = f"nothing is lost; run `{known_copies.recover_command(claim.key)}` again"
        raise Conflict(f"the claim {claim.key.name} was changed meanwhile", hint=hint)
    gap = recovery.gap(claim, copy, snapshot, context.now())
    if new is not None:
        entry = copy.name if copy.kind in (TRASH, ORPHAN) else ""
        return switch.switch([new], snapshot, keep=True, gap=gap, entry=entry)
    volume = lookup.named(snapshot, PersistentVolume, copy.name)
    own = evolve(volume, spec=evolve(volume.spec, claim_ref=claim.reference()))
    return switch.reinstate(own, snapshot, gap)


async def _commit(context: Context, plan: Callable[[], Sequence[Write]]) -> None:
    store, cache = context.store, context.cache
    for left in reversed(range(COMMITS_MAX)):
        await cache.wait_revision(store.revision())
        try:
            if writes := plan():
                await store.commit(writes)
            break
        except Conflict:
            if not left:
                raise
    await cache.wait_revision(store.revision())


async def _outcome(
    context: Context, key: ObjectKey, copy: KnownCopy, before: Sequence[PersistentVolume], risk: str
) -> Document:
    """Wait until the data is in place, and until the members that can acknowledge it have."""
    snapshot, told = context.cache.snapshot, False
    with trio.move_on_after(SETTLE_S):
        while True:
            claim = _claim(context, key)
            peers, bound = snapshot.copies(claim), claims.volumes_of(claim, snapshot)
            told = 2 * (len(peers.confirmed) + 1) > len(replicas.members(snapshot))
            arriving = any(FROM_COPY in volume.metadata.annotations for volume in bound)
            if not arriving and (told or not (peers.awaited or peers.unlinked)):
                break
            await trio.sleep(POLL_S)
    name = _claim(context, key).spec.volume_name
    stale = folders.stale(claim, snapshot)
    rewritten = [v for v in before if v.is_folder() and all(v.key != s.key for s in stale)]
    left = (v for v in before if v.key.name != name and v not in rewritten)
    paths = {v.key: {"folder": v.data_path()} for v in stale}
    kept = [{"volume": v.key.name, "node": v.node(), **paths.get(v.key, {})} for v in left]
    stalls = (text for text, is_stalled in (move.state(v, snapshot) for v in bound) if is_stalled)
    beside = move_checks.with_companions(bound, snapshot, anywhere=True)
    apart = [k.name for v in beside if v.node() != copy.node and (k := v.claim_key())]
    return {
        "from": _described(copy),
        "volume": name,
        "kept": kept,
        "risk": risk,
        "majority": told,
        "changed": True,
        "folder": next((v.data_path() for v in rewritten), ""),
        "elsewhere": apart,
        "stalled": next(stalls, ""),
        "note": folders.placed_note(rewritten[0], snapshot) if rewritten else "",
    }
