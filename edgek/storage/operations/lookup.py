"""Finds the volume of a claim, the node that can reach its files, and their directory."""

from __future__ import annotations

from pathlib import Path

from edgek.api.core import Node
from edgek.api.kinds.node import NodeVolume
from edgek.api.kinds.persistentvolume import CREATED, HOLD, MOVE, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import Object, ObjectKey
from edgek.api.registry import KINDS
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.errors import BadRequest, Conflict, NotFound
from edgek.storage.operations.context import Context, node_volumes

WRITING = ("upload", "rm", "chown")


def named[T: Object](snapshot: Snapshot, cls: type[T], name: str, namespace: str = "") -> T:
    """Return the object of this class and name. Raises NotFound."""
    obj = snapshot.get(cls, namespace, name)
    if obj is None:
        kind = KINDS.of(cls)
        resource = f"{kind.plural}.{kind.group}" if kind.group else kind.plural
        raise NotFound(f'{resource} "{name}" not found')
    return obj


def claim(snapshot: Snapshot, key: ObjectKey) -> PersistentVolumeClaim:
    """Return the claim with this key. Raises NotFound."""
    return named(snapshot, PersistentVolumeClaim, key.name, key.namespace)


def claim_at(context: Context, key: ObjectKey) -> PersistentVolumeClaim | None:
    return context.cache.snapshot.get(PersistentVolumeClaim, key.namespace, key.name)


def volume(snapshot: Snapshot, key: ObjectKey) -> PersistentVolume:
    """Return the volume with this key, or the volume of the claim with this key. Raises NotFound,
    BadRequest, or Conflict unless the claim has exactly one volume."""
    if key.kind == PersistentVolume.KIND:
        return named(snapshot, PersistentVolume, key.name)
    if not key.name:
        raise BadRequest("expected a claim or pv/NAME")
    owner = claim(snapshot, key)
    name = key.name
    volumes = claims.volumes_of(owner, snapshot)
    why = f"edgek why pvc/{name} -n {key.namespace}"
    if len(volumes) > 1:
        choices = " or ".join(f"pv/{v.metadata.name} on node {v.node()}" for v in volumes)
        raise Conflict(f"claim {name} has {len(volumes)} volumes", hint=f"name one: {choices}")
    if not volumes and owner.spec.volume_name:
        raise Conflict(
            f"claim {name} is not bound to its volume {owner.spec.volume_name}", hint=why
        )
    if not volumes:
        hint = f"a claim usually gets its volume with its first pod; see {why}"
        raise Conflict(f"claim {name} is not bound to a volume yet", hint=hint)
    return volumes[0]


def reports(volume: PersistentVolume, snapshot: Snapshot, me: str = "") -> dict[str, NodeVolume]:
    """Return what each node reports about the volume, with the most useful node first."""
    by_node = {
        node.metadata.name: report
        for node in snapshot.list(Node)
        for report in node.status.volumes
        if report.name == volume.metadata.name and volume.node() in ("", node.metadata.name)
    }
    away = snapshot.presence.away
    ranked = sorted(
        by_node, key=lambda node: (node in away, bool(by_node[node].problem), node != me, node)
    )
    return {node: by_node[node] for node in ranked}


def node_of(volume: PersistentVolume, snapshot: Snapshot, me: str) -> str:
    """Return the node that can best reach the volume's files.

    Raises Conflict if the volume is on no node.
    """
    node = volume.node() or next(iter(reports(volume, snapshot, me)), "")
    if not node:
        name = volume.metadata.name
        hint = f"a static volume gets its node when it is first bound; see edgek why pv/{name}"
        raise Conflict(f"volume {name} is not on any node yet", hint=hint)
    return node


def require_writable(volume: PersistentVolume) -> None:
    """Raise BadRequest if the volume is declared read-only."""
    if volume.spec.nfs is not None and volume.spec.nfs.read_only:
        raise BadRequest(f"{volume.title()} is read-only")


async def root_of(context: Context, volume: PersistentVolume, verb: str) -> Path:
    """Prepare the directory in which `storage/file_access.py` does the verb."""
    writes = verb in WRITING
    # On a full disk `ensure` may fail and a move cannot be cancelled, so rm depends on neither.
    prepares = writes and verb != "rm"
    marks = volume.metadata.annotations
    if volume.only():  # The rest of its directory is not the claim's.
        where = f"{volume.data_path()} on node {volume.node()}"
        raise BadRequest(f"{volume.title()} is the file {where}", hint="open it there")
    if writes:
        require_writable(volume)
    if (writes and HOLD in marks) or (prepares and MOVE in marks):
        raise Conflict(f"{volume.title()} is being moved or replaced", hint="try again afterwards")
    volumes = await node_volumes(context)
    is_new = volume.is_provisioned() and CREATED not in marks
    root = await volumes.ensure(volume) if prepares or is_new else volumes.path_of(volume)
    return root if volume.is_provisioned() else Path(await volumes.as_pods_see(str(root)))
