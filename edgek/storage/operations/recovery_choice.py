"""Finds the copy that `edgek volume recover` names, and the directory for its new volume."""

from __future__ import annotations

from contextlib import suppress

from edgek.api.copies import (
    BACKUP,
    EMPTY,
    KnownCopy,
)
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import ObjectKey
from edgek.cluster.cache import claims
from edgek.controllers.claims import known_copies
from edgek.controllers.storage import (
    recovery,
)
from edgek.errors import Conflict, NotFound, Unavailable
from edgek.storage.operations import backups
from edgek.storage.operations.catalogue import LocalCopy, claim_or_blank, local_copies
from edgek.storage.operations.context import (
    Context,
)
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.util.classes import evolve


async def copy_named(
    context: Context, key: ObjectKey, name: str, volumes: NodeVolumes
) -> LocalCopy:
    """Return the usable copy that has this short name. Raises NotFound or Conflict."""
    me = context.config.node_name
    claim = claim_or_blank(context, key)
    hint = f"`{known_copies.recover_command(key)}` lists its copies"
    if name == EMPTY:
        if not claim.metadata.uid:
            raise NotFound(f"the claim {key.name} does not exist", hint="apply its manifest again")
        copy = KnownCopy(kind=name, name=name, node=me, time=None, epoch=0)
        return LocalCopy(copy, await directory_for(context, claim, volumes))
    if name.startswith(BACKUP):
        saved, unread = await backups.of(context, claim)
        backup = next((each for each in saved if each.is_named(name)), None)
        if backup is None:
            raise NotFound("; ".join((f"there is no copy {name}", *unread)), hint=hint)
        if not claim.metadata.uid:
            hint = f"apply its manifest and repeat this, or run `{backup.command}`"
            raise NotFound(f"the claim {key.name} does not exist", hint=hint)
        directory = await beside_folder(context, claim, volumes)
        if not directory:
            directory = await directory_for(context, claim, volumes)
        return LocalCopy(evolve(backup.copy, node=me), directory, backup=backup)
    chosen = next(
        (f for f in await local_copies(context, key) if recovery.short_name(f.copy) == name), None
    )
    if chosen is None:
        raise NotFound(f"node {me} has no copy {name} of the claim {key.name}", hint=hint)
    if chosen.copy.problem:
        raise Conflict(f"the copy {name} is unusable: {chosen.copy.problem}", hint=hint)
    return chosen


async def beside_folder(
    context: Context, claim: PersistentVolumeClaim, volumes: NodeVolumes
) -> str:
    """Return the directory for snapshots on the disk of the claim's folder on this node. Return ""
    if there is none or it is unusable, since a dead disk may be the reason for the recovery."""
    for volume in claims.volumes_of(claim, context.cache.snapshot):
        is_here = volume.is_folder() and volume.node() == context.config.node_name
        directory = volumes.beside(volume.path()) if is_here else ""
        with suppress(Unavailable):
            if directory and (await volumes.inspect_directory(directory, shared=False)).writable:
                return directory
    return ""


async def directory_for(
    context: Context, claim: PersistentVolumeClaim, volumes: NodeVolumes
) -> str:
    """Return the class directory for a new volume of the claim on this node. Raises Conflict."""
    me = context.config.node_name
    snapshot = context.cache.snapshot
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
