"""`edgek protect --check`: each node checks its snapshots, and the replicas of its volumes."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from edgek.api.answers.checks import checked
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.claims import replica_checks, replicas
from edgek.errors import EdgekError, NotFound
from edgek.projects import wording
from edgek.status.explain.volumes.replica_checks import findings
from edgek.storage.copies.snapshots import copy_name
from edgek.storage.operations.context import Context, Items, Others, gather
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.util import progress


async def of_cluster(context: Context, others: Others) -> Document:
    """Return an item for each snapshot and replica, also for those that no node has checked."""
    own = partial(of_node, context)
    items, silent = await gather(context, own, others)
    snapshot = context.cache.snapshot
    reasons = {each["node"]: f"node {each['node']}: {each['message']}" for each in silent}
    done = {(item["project"], item["name"]) for item in items if item["kind"] == "replica"}
    for replica in snapshot.list(VolumeReplica):
        if (replica.key.namespace, replica.key.name) not in done:
            volume = replicas.volume_of(replica, snapshot)
            why = replica_checks.obstacle(replica, snapshot)
            why = why or reasons.get(volume.node() if volume else "", "its volume has just moved")
            items.append(_of_replica(replica, snapshot, why))
    for node, uid, name in _parts_of_points(snapshot):
        if node in reasons or node not in (context.config.node_name, *others):
            why = reasons.get(node, f"node {node} is no longer a member")
            items.append(checked(_claims(snapshot)[uid].namespace, "points", name, why=why))
    return {"items": items, "silent": silent}


async def of_node(context: Context) -> Items:
    """Check the copies that this node answers for. The work ends if the client leaves."""
    if context.volumes is None:
        return []
    snapshot, me = context.cache.snapshot, context.config.node_name
    items = Items()
    with progress.step("Checking the copies"):
        volumes = await context.volumes()
        kept = {(copy.claim_uid, name) for name, copy in await volumes.snapshots.kept()}
        expected = {(uid, name) for node, uid, name in _parts_of_points(snapshot) if node == me}
        for uid, name in sorted(kept | expected):
            if item := await _check_snapshot(context, volumes, uid, name):
                items.append(item)
        task = context.replicas()
        for replica in task.checker.own() if task else ():
            why = replica_checks.obstacle(replica, snapshot)
            try:
                if task and not why:
                    await task.checker.check(replica, is_weekly=False)
            except EdgekError as error:
                why = error.message
            latest = snapshot.get(VolumeReplica, replica.key.namespace, replica.key.name)
            items.append(_of_replica(latest or replica, snapshot, why))
    return items


async def _check_snapshot(
    context: Context, volumes: NodeVolumes, uid: str, name: str
) -> Document | None:
    """Compare a snapshot with its listing. Return None if it has been deleted."""
    snapshot, me = context.cache.snapshot, context.config.node_name
    if (claim := _claims(snapshot).get(uid)) is None:
        return None
    project = claim.namespace
    try:
        with progress.step(f"Checking {name} of {project}"):
            damage = await volumes.copies.damage(copy_name(uid, name))
    except EdgekError as error:
        if not isinstance(error, NotFound):
            return checked(project, "points", name, why=error.message)
        damage = "it is missing, or its disk is"
    if snapshot.is_deleted(ObjectKey(RestorePoint.KIND, project, name)):
        return None  # Its files are about to be removed.
    if not damage:
        return checked(project, "points", name)
    if (me, uid, name) in _parts_of_points(snapshot):
        what, anew = "restore point", f"edgek project snapshot {project}"
        remove = f"edgek project delete-point {project} {name}"
    elif name in volumes.snapshots.names(uid):
        what, anew = "snapshot", f"edgek volume snapshot {project}/{claim.name} NAME"
        remove = f"edgek volume delete-snapshot {project}/{claim.name} {name}"
    else:
        return None
    title = wording.claim_title(project, claim.name, snapshot)
    text = f"{title} is damaged in the {what} {name} on node {me}: {damage}"
    steps = [f"to take a whole one, run `{anew}`", f"to give up the damaged one, run `{remove}`"]
    return checked(project, "points", name, [(text, steps)])


def _of_replica(replica: VolumeReplica, snapshot: Snapshot, why: str) -> Document:
    """Describe a replica. If it was not checked now, its earlier findings still count."""
    key, check = replica.key, replica_checks.current(replica)
    files = check.files if check and not why else 0
    found = ((text, [it.text() for it in steps]) for text, steps in findings(replica, snapshot))
    return checked(key.namespace, "replica", key.name, found, why, files)


def _claims(snapshot: Snapshot) -> dict[str | None, ObjectKey]:
    return {claim.metadata.uid: claim.key for claim in snapshot.list(PersistentVolumeClaim)}


def _parts_of_points(snapshot: Snapshot) -> Iterator[tuple[str, str, str]]:
    """Yield the node, the claim's uid and the name of each snapshot that a restore point needs."""
    claims = _claims(snapshot)
    for point in snapshot.list(RestorePoint):
        for part in () if point.metadata.deletion_timestamp else point.spec.claims:
            if part.node and part.uid in claims:
                yield part.node, part.uid, point.key.name
