"""Lists the trash and the orphaned directories of all nodes, and restores one of them.

A restore admits the claim and a new volume, renames the directory, and then commits both objects
together. A crash after the rename leaves an orphan, which is never removed and can be restored
again. The volume is reserved for the claim, and the volume controller completes the binding.
"""

from __future__ import annotations

import itertools
import uuid
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

import trio

from edgek.api.answers import copies as answers
from edgek.api.codec import structure_lenient, unstructure
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.storageclass import PROVISIONER
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Create, Document, Replace, Revision, Write
from edgek.controllers.access.authorizer import Rights
from edgek.controllers.admission import gate
from edgek.controllers.claims import known_copies
from edgek.controllers.claims.planner import NAME_CHARS_MAX
from edgek.controllers.storage import retention
from edgek.errors import Conflict, EdgekError, NotFound
from edgek.host.mounts.folders import REPLICAS, SNAPSHOTS
from edgek.storage.layout.records import VOLUME, Entry
from edgek.storage.operations import lookup
from edgek.storage.operations.context import (
    ANSWER_S,
    Context,
    Others,
    admission,
    gather,
    node_volumes,
)
from edgek.storage.volumes.volumes import NodeVolumes

BIND_WAIT_S = 5.0
_OWN_ANNOTATIONS = ("edgek.dev/", "pv.kubernetes.io/", "volume.kubernetes.io/")


async def listing(context: Context, others: Others) -> answers.Trash:
    """Return the entries, with the most recently deleted first, and the nodes that are silent."""
    late = f"no answer in {ANSWER_S:g} s"
    items, silent = await gather(context, partial(_own_items, context), others, late)
    unique: dict[tuple[str, str, str], answers.TrashEntry] = {}
    for item in items:  # Every node lists the entries of a shared directory.
        node = "" if item["shared"] else item["node"]
        unique.setdefault((node, item["directory"], item["name"]), item)
    items = sorted(unique.values(), key=lambda i: (-(i["secondsLeft"] or 0), i["name"]))
    snapshot = context.cache.snapshot
    return {"items": [_listed(item, items, snapshot) for item in items], "silent": silent}


def _listed(
    item: answers.TrashEntry, items: list[answers.TrashEntry], snapshot: Snapshot
) -> answers.ListedEntry:
    """Add what is known of its claim to one of the trash's `items`."""
    uid = item["claimUid"]
    claim = retention.claim_with(uid, snapshot)
    intact = retention.intact_of(uid, snapshot)
    stored = known_copies.of(claim, snapshot) if claim is not None else []
    has_other_entry = any(other is not item and other["claimUid"] == uid for other in items)
    is_alone = not has_other_entry and not any(copy.is_usable() for copy in stored)
    return {
        **item,
        "claimExists": claim is not None,
        "intactVolume": intact[0].metadata.name if intact else "",
        "lastCopy": claim is not None and is_alone,  # The claim may still have snapshots.
    }


async def restore(context: Context, key: ObjectKey, name: str, directory: str = "") -> Document:
    """Make this node's entry of that name the volume of the claim."""
    me = context.config.node_name
    volumes = await node_volumes(context)
    entries = (e for e in await _entries(volumes) if e.name == name)
    entry = next((e for e in entries if directory in ("", str(e.directory))), None)
    if entry is None:
        raise NotFound(f"node {me} has no trashed or orphaned volume {name}")
    volume, writes = await admitted(context, context.rights, key, entry, volumes)
    if entry.kind != VOLUME:
        await volumes.damage.check(entry.path, f"the entry {name}")
    place = partial(volumes.restore, entry.name)
    await bind(context, key, volume, writes, place, "restored", "safe")
    return {"node": me, "volume": volume.metadata.name}


async def bind(
    context: Context,
    key: ObjectKey,
    volume: PersistentVolume,
    writes: list[Write],
    place: Callable[[PersistentVolume], Awaitable[object]],
    done: str,
    files_are: str,
) -> None:
    """Put the volume's directory in place, commit the writes, and wait until the claim is bound."""
    # A client that leaves must not separate the rename from the commit.
    with trio.CancelScope(shield=True):
        await place(volume)
        try:
            await gate.commit(context.store, context.cache, writes)
        except EdgekError as error:
            raise Conflict(
                f"the claim {key.name} was not {done}: {error.message}",
                hint=f"its files are {files_are}; run edgek volume adopt {volume.metadata.name}",
            ) from error
    kinds = (PersistentVolume, PersistentVolumeClaim)
    with trio.move_on_after(BIND_WAIT_S), context.cache.changes(kinds) as changes:
        while not _is_claim_bound(context, key):
            await changes.wait()


def _is_claim_bound(context: Context, key: ObjectKey) -> bool:
    claim = lookup.claim_at(context, key)
    return claim is not None and claim.status.phase == "Bound"


def spare_name(key: ObjectKey, epoch: int, snapshot: Snapshot) -> str:
    """Return an unused claim name for the data that a claim had in an epoch. Each epoch gets its
    own, so that the printed commands for two epochs can both be run."""
    ends = (f"-old-{number}" if number > 1 else "-old" for number in itertools.count(epoch))
    names = (key.name[: NAME_CHARS_MAX - len(end)].rstrip("-.") + end for end in ends)
    return next(name for name in names if snapshot.find(key._replace(name=name)) is None)


async def _own_items(context: Context) -> list[answers.TrashEntry]:
    """Describe this node's trash and orphans, as its part of `listing`."""
    if context.volumes is None:
        return []
    volumes = await context.volumes()
    return [
        {
            "node": context.config.node_name,
            "name": entry.name,
            "directory": str(entry.directory),
            "path": str(entry.path),
            "namespace": entry.claim_namespace,
            "claim": entry.claim_name,
            "claimUid": entry.claim_uid,
            "kind": entry.kind,
            "epoch": entry.epoch,
            "time": None if entry.time is None else times.epoch_to_wire(entry.time),
            "kept": entry.kept,
            "usedBytes": entry.used_bytes,
            "orphaned": entry.seconds_left is None,
            "secondsLeft": entry.seconds_left,
            "shared": volumes.directories().get(str(entry.directory), False),
        }
        for entry in await _entries(volumes)
    ]


async def _entries(volumes: NodeVolumes) -> list[Entry]:
    """Return this node's trashed and orphaned directories.

    Orphans are listed first, so that one which moves into the trash meanwhile is not missed.
    """
    orphans = await volumes.orphans()
    trash = await volumes.trash()
    trashed = {(entry.directory, entry.name) for entry in trash}
    return [*trash, *(e for e in orphans if (e.directory, e.name) not in trashed)]


async def admitted(
    context: Context, rights: Rights | None, key: ObjectKey, entry: Entry, volumes: NodeVolumes
) -> tuple[PersistentVolume, list[Write]]:
    """Admit a claim and a new volume for the entry. Return the volume and the writes of both."""
    me = context.config.node_name
    old = context.store.get(key)
    directory = str(entry.directory)
    classes = [n for n, c in volumes.classes().items() if volumes.class_directory(c) == directory]
    if directory.endswith((f"/{SNAPSHOTS}", f"/{REPLICAS}")):
        classes.append(claims.default_class(context.cache.snapshot))
    recorded = entry.volume.spec.storage_class_name if entry.volume else None
    class_name = recorded if recorded and not entry.folder else next(iter(classes), "")
    claim = _new_claim(key, entry, class_name) if old is None else _checked(context, old, entry)
    name = claim["spec"].get("volumeName")
    if not name:
        name = f"pvc-{uuid.uuid4()}-{me}"[:NAME_CHARS_MAX].rstrip("-.")
    batch = admission(context, rights)
    bound = {**claim, "spec": {**claim["spec"], "volumeName": name}}
    claim = await batch.admit(bound, old, was_stored=True)
    node = "" if volumes.directories().get(directory) else me
    existing = lookup.claim_at(context, key)
    before = claims.epoch_of(existing, context.cache.snapshot) if existing is not None else 0
    epoch = max(entry.epoch, before) + 1
    document = await batch.admit(_new_volume(name, claim, entry, class_name, node, epoch), None)
    volume = structure_lenient(document)
    assert isinstance(volume, PersistentVolume)
    read = Revision(int(old["metadata"]["resourceVersion"])) if old else None
    write = Create(key, claim) if old is None else Replace(key, claim, expected=read)
    return volume, [Create(volume.key, document), write]


def _checked(context: Context, old: Document, entry: Entry) -> Document:
    """Return an existing claim. Raises Conflict unless it can take the entry."""
    claim = structure_lenient(old)
    snapshot = context.cache.snapshot
    assert isinstance(claim, PersistentVolumeClaim)
    name = claim.metadata.name
    named = claim.spec.volume_name
    spare = spare_name(claim.key, max(1, entry.epoch), snapshot)
    beside = f"restore the old data beside it with --as {spare}"
    if claim.metadata.deletion_timestamp is not None:
        raise Conflict(
            f"the claim {name} is being deleted", hint=f"wait until it is gone, or {beside}"
        )
    is_own = entry.kind == VOLUME and named == entry.volume_name
    is_lost = is_own and snapshot.get(PersistentVolume, "", entry.volume_name) is None
    if claims.volumes_of(claim, snapshot) or (named and not is_lost):
        if entry.volume and entry.volume.claim_key() == claim.key and not entry.volume.is_shared():
            beside += f", or go on from it with `{known_copies.recover_command(claim.key)}`"
        raise Conflict(f"the claim {name} exists and already has a volume", hint=beside)
    return old


def _new_claim(key: ObjectKey, entry: Entry, class_name: str) -> Document:
    """Return the manifest of a claim for the entry, modelled on its recorded claim if it has
    one."""
    gibibytes = (entry.used_bytes or 0) // 2**30 + 1
    spec: dict[str, Any] = {
        "accessModes": ["ReadWriteOnce"],
        "resources": {"requests": {"storage": f"{gibibytes}Gi"}},
        "storageClassName": class_name,
    }
    metadata: dict[str, Any] = {"name": key.name, "namespace": key.namespace}
    if entry.claim is not None:
        recorded = unstructure(entry.claim)["spec"]
        spec |= {k: v for k, v in recorded.items() if k not in ("volumeName", "selector")}
    if entry.claim is not None and entry.claim.folder() and entry.claim.key != key:
        spec["storageClassName"] = class_name
    if entry.claim is not None and entry.claim.key == key:
        meta = entry.claim.metadata
        kept = {k: v for k, v in meta.annotations.items() if not k.startswith(_OWN_ANNOTATIONS)}
        metadata |= {"labels": dict(meta.labels), "annotations": kept}
    return {"apiVersion": "v1", "kind": key.kind, "metadata": metadata, "spec": spec}


def _new_volume(
    name: str, claim: Document, entry: Entry, class_name: str, node: str, epoch: int
) -> Document:
    """Return the manifest of a volume for the entry, reserved for the claim.

    `node` is "" for a shared directory. A directory without a record is retained.
    """
    former = entry.volume
    wanted = structure_lenient(claim)
    assert isinstance(wanted, PersistentVolumeClaim)
    marks = former.metadata.annotations if former else {}
    size = wanted.spec.resources.requests["storage"]
    if former and former.capacity_bytes() > int(size):
        size = former.spec.capacity["storage"]
    annotations = {
        **({pv.NODE: node} if node else {pv.SHARED: "true"}),
        pv.PROVISIONED_BY: marks.get(pv.PROVISIONED_BY, PROVISIONER),
        pv.EPOCH: str(epoch),
        pv.CREATED: "true",
    }
    policy = former.spec.persistent_volume_reclaim_policy if former else None
    spec = {
        "accessModes": list(wanted.spec.access_modes),
        "capacity": {"storage": str(size)},
        "claimRef": {"namespace": wanted.key.namespace, "name": wanted.key.name},
        "hostPath": {"path": str(entry.directory / name)},
        "persistentVolumeReclaimPolicy": policy or "Retain",
        "storageClassName": class_name,
    }
    metadata = {"name": name, "annotations": annotations}
    return {"apiVersion": "v1", "kind": PersistentVolume.KIND, "metadata": metadata, "spec": spec}
