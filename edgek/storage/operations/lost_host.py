"""Replaces a project's lost volumes with those of a backup, on this node and in one commit.

The files are staged first, so an interrupted fetch resumes. A crash between their placing and the
commit leaves only orphaned directories.
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Sequence
from contextlib import AsyncExitStack

import trio

from edgek.api import parsed_texts
from edgek.api.cluster import Member
from edgek.api.copies import BACKUP, KnownCopy
from edgek.api.kinds.persistentvolume import EPOCH, ONLY, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.stored import failovers
from edgek.cluster.cache import hosts
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.claims import known_copies
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.storage import losses, recovery
from edgek.errors import Conflict
from edgek.projects.project import Project
from edgek.projects.recovery import failover, fetched_points, move_plan
from edgek.projects.recovery.fetched_points import Contents, OtherPoint
from edgek.storage.commits import commit
from edgek.storage.offsite import restoring
from edgek.storage.operations import recovery_choice
from edgek.storage.operations.fetch_point import Fetch
from edgek.storage.operations.replicas import require_current
from edgek.storage.replicas.failover import EPOCHS_AHEAD


def may_be_running(other: OtherPoint, snapshot: Snapshot) -> list[Member]:
    """Return the project's unreachable hosts that have not been declared off."""
    nodes = fetched_points.lost_nodes(other, snapshot)
    away = (n for n in nodes if n in snapshot.presence.away and not hosts.is_removed(n, snapshot))
    members = (snapshot.get(Member, "", node) for node in away)
    return [member for member in members if member and not failovers.is_off(member)]


def intact(other: OtherPoint, snapshot: Snapshot) -> dict[str, str]:
    """Return the nodes of those claims of the point that are not lost, by the claims' names."""
    return {
        name: volume.node()
        for name, volume in fetched_points.volumes_of(other.project, snapshot).items()
        if name in other.parts and not fetched_points.is_lost(volume, snapshot)
    }


def claims_of(other: OtherPoint, node: str, snapshot: Snapshot) -> list[PersistentVolumeClaim]:
    """Return the lost claims, which the point replaces on `node`. Raises Conflict if an intact one
    is on another node, since a pod may need both."""
    project = other.project
    staying = intact(other, snapshot)
    every = snapshot.list(PersistentVolumeClaim, project)
    claims = [c for c in every if c.key.name in other.parts and c.key.name not in staying]
    for claim in claims:
        recovery.check(claim, snapshot)
    for name, host in staying.items():
        if host not in ("", node):
            hint = f"run this on {host}"
            if len({*staying.values()} - {""}) > 1:
                commands = (f"`{known_copies.recover_command(claim.key)}`" for claim in claims)
                hint = f"give each lost claim a copy with {', '.join(commands)}, and repeat this"
            raise Conflict(
                f"nothing was changed: some data of {project} is lost, but its claim {name} is "
                f"intact on node {host}",
                hint=hint,
            )
    return claims


def lacks_only_home(other: OtherPoint, node: str, snapshot: Snapshot) -> bool:
    """Return whether `run` has restored the point here, but the project has yet to move here."""
    project = other.project
    claims = snapshot.list(PersistentVolumeClaim, project)
    since = int(_lost_since(other))
    every_loss = (loss for claim in claims for loss in losses.of(claim))
    is_back = any((loss.reason, int(loss.since)) == (losses.FAILOVER, since) for loss in every_loss)
    if other.store != BACKUP or not is_back or {*intact(other, snapshot).values()} - {"", node}:
        return False
    return not move_plan.of(project, node, "", snapshot).is_done(snapshot)


def _lost_since(other: OtherPoint) -> float:
    return losses.BEGINNING if other.is_foreign else other.taken_at


async def run(fetch: Fetch, contents: Contents, home: str) -> None:
    """Fetch the point, switch the claims, and mark their hosts as off. Raises EdgekError.

    `home` is the project's future folder, on whose disk the data of its folders is put."""
    context = fetch.context
    local = fetch.local
    snapshot = context.cache.snapshot
    me = context.config.node_name
    await require_current(context.cache, me)
    claims = {claim.key.name: claim for claim in claims_of(fetch.other, me, snapshot)}
    lost = list(claims)
    record = Project(fetch.other.project, snapshot).own_files()
    directories = {}
    for name, claim in claims.items():
        folder = fetched_points.relocated(claim.folder(), record.folder if record else "", home)
        beside = local.beside(folder) if folder else ""
        directories[name] = beside or await recovery_choice.directory_for(context, claim, local)
    await fetch.stage(directories)
    _require_still_lost(fetch.other, lost, snapshot)
    async with AsyncExitStack() as stack:
        staged = {}
        for name, directory in directories.items():
            files = restoring.taken(local, directory, fetch.staged_name(name))
            staged[name] = await stack.enter_async_context(files)
        with trio.CancelScope(shield=True):  # The renames and the commit belong together.
            successors = []
            for name, claim in claims.items():
                successors.append(_successor(fetch, claim, directories[name]))
                await local.replacement.place(staged[name], successors[-1])
            await commit(context, lambda: _switch(fetch, contents, successors, lost))


def _require_still_lost(other: OtherPoint, lost: Sequence[str], snapshot: Snapshot) -> None:
    if not intact(other, snapshot).keys().isdisjoint(lost):
        hint = f"`edgek project history {other.project}` lists its points"
        raise Conflict(f"nothing was changed: {other.project} has its data again", hint=hint)


def _successor(fetch: Fetch, claim: PersistentVolumeClaim, directory: str) -> PersistentVolume:
    """Return the claim's next volume, under a name that no earlier attempt has used."""
    copy = KnownCopy(
        kind=BACKUP,
        name=os.urandom(8).hex(),
        node=fetch.context.config.node_name,
        time=fetch.other.taken_at,
        epoch=0,
    )
    new = recovery.successor(claim, copy, directory, None, fetch.context.cache.snapshot)
    marks = {EPOCH: str(new.epoch() + EPOCHS_AHEAD), ONLY: claim.metadata.annotations.get(ONLY)}
    ahead: PersistentVolume = with_annotations(new, marks)
    return ahead


def _switch(
    fetch: Fetch, contents: Contents, successors: Sequence[PersistentVolume], lost: Sequence[str]
) -> list[Write]:
    other = fetch.other
    snapshot = fetch.context.cache.snapshot
    me = fetch.context.config.node_name
    _require_still_lost(other, lost, snapshot)
    ran = list(fetched_points.relocated_versions(other.project, contents, snapshot))
    since = _lost_since(other)
    cause = f"{parsed_texts.RESTORED_FROM} {other.name} on host {me}"
    now = fetch.context.now()
    writes = failover.switch(other.project, successors, ran, since, cause, snapshot, now, me)
    return [*writes, *_switched_off(other, snapshot)]


def _switched_off(other: OtherPoint, snapshot: Snapshot) -> Iterator[Write]:
    for member in may_be_running(other, snapshot):
        word: dict[str, str | None] = {failovers.SWITCHED_OFF: member.spec.node_id}
        yield from edit(member, with_annotations(member, word))
