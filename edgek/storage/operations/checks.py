"""`edgek protect --check`: each node checks its snapshots, and the replicas of its volumes."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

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
from edgek.storage.copies import point_damage
from edgek.storage.copies.interface import copy_name
from edgek.storage.operations.context import Context, Items, Others, gather
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.storage.worker.folders.differences import listed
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
        kept = await volumes.snapshots.kept()
        taken_at = {(copy.claim_uid, name): copy.taken_at for name, copy in kept}
        expected = {(uid, name) for node, uid, name in _parts_of_points(snapshot) if node == me}
        newest_first = sorted({*taken_at, *expected}, key=lambda it: (-taken_at.get(it, 0), it))
        checks = dict[str, _SnapshotChecks]()
        for uid, name in newest_first:
            of_claim = checks.setdefault(uid, _SnapshotChecks(context, volumes, uid))
            if item := await of_claim.check(name):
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


class _SnapshotChecks:
    """Checks the snapshots of one claim, the newest first. A file that they share is read once."""

    def __init__(self, context: Context, volumes: NodeVolumes, uid: str) -> None:
        self._context = context
        self._volumes = volumes
        self._uid = uid
        self._checked = ""  # the last copy whose files all had digests
        self._has_named_live_files = False

    async def check(self, name: str) -> Document | None:
        """Compare a snapshot with its listing and digests. Return None if it has been deleted."""
        snapshot = self._context.cache.snapshot
        if (claim := _claims(snapshot).get(self._uid)) is None:
            return None
        project = claim.namespace
        copies = self._volumes.copies
        key = copy_name(self._uid, name)
        contents = None
        try:
            with progress.step(f"Checking {name} of {project}"):
                live = await self._volumes.points.live_folder(self._uid)
                contents = await copies.checks.check_contents(key, live, self._checked)
                damage = await copies.checks.damage(key)
        except EdgekError as error:
            if not isinstance(error, NotFound):
                return checked(project, "points", name, why=error.message)
            damage = "it is missing, or its disk is"
        if snapshot.is_deleted(ObjectKey(RestorePoint.KIND, project, name)):
            return None  # Its files are about to be removed.
        await point_damage.record(self._context, self._context.config.node_name, key, damage)
        is_compared = contents is not None and not contents["without_digest"]
        if is_compared and not damage:
            self._checked = key
        problems = list[tuple[str, list[str]]]()
        differing = listed(contents["differing"]) if contents else ""
        if damage or differing:
            steps = self._steps(claim, name)
            if steps is None:
                return None
            problems += self._findings(claim, name, steps, damage, differing)
        files = contents["compared"] if contents else 0
        item = checked(project, "points", name, problems, files=files)
        return item | {"contentsCompared": is_compared}

    def _steps(self, claim: ObjectKey, name: str) -> _Steps | None:
        """Return the commands for a snapshot, or None if it has been deleted."""
        project = claim.namespace
        part = (self._context.config.node_name, self._uid, name)
        if part in _parts_of_points(self._context.cache.snapshot):
            return _Steps(
                what="restore point",
                anew=f"edgek project snapshot {project}",
                remove=f"edgek project delete-point {project} {name}",
                restore=f"edgek project restore {project} {name}",
                can_restore_one_file=True,
            )
        if name in self._volumes.snapshots.names(self._uid):
            return _Steps(
                what="snapshot",
                anew=f"edgek volume snapshot {project}/{claim.name} NAME",
                remove=f"edgek volume delete-snapshot {project}/{claim.name} {name}",
                restore=f"edgek volume recover {project}/{claim.name} --from {name}",
            )
        return None

    def _findings(
        self, claim: ObjectKey, name: str, steps: _Steps, damage: str, differing: str
    ) -> Iterator[tuple[str, list[str]]]:
        title = wording.claim_title(claim.namespace, claim.name, self._context.cache.snapshot)
        where = f"the {steps.what} {name} on node {self._context.config.node_name}"
        if damage:
            anew = f"to take a whole one, run `{steps.anew}`"
            remove = f"to give up the damaged one, run `{steps.remove}`"
            yield f"{title} is damaged in {where}: {damage}", [anew, remove]
        if differing and not self._has_named_live_files:
            self._has_named_live_files = True
            text = f"{title} has files that were not written, but differ from {where}: {differing}"
            restore = f"to go back to that time, also with these files, run `{steps.restore}`"
            if steps.can_restore_one_file:
                restore += "; add `--file PATH` for one file alone"
            yield text, [restore, "check this host's disk, which may be failing"]


class _Steps(NamedTuple):
    what: str
    anew: str
    remove: str
    restore: str
    can_restore_one_file: bool = False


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
