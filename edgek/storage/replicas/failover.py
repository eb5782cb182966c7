"""Makes this node's copies of a project the volumes of its claims, all in one commit.

That commit comes before the copies are put in place, and also marks a person's order as done. So
after a crash, the order is either carried out again or finished by the volumes' own records.

A copy that lies in its folder's grant stays in that directory. The project then goes into its
folders without a person's preparation, if all of them are free. If a stale folder could not be
saved and replaced, the project starts in ordinary volumes instead of waiting for it.
"""

from __future__ import annotations

import json
import logging
import time
from collections.abc import AsyncIterator, Callable, Collection, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from typing import NamedTuple

from edgek.api.cluster import Member
from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import WorkloadVersion
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.machinery import times
from edgek.api.stored import failovers
from edgek.api.stored.failovers import Order
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.claims import folders, replica_checks, replicas
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.storage import promotion, switch
from edgek.controllers.storage.replica_points import ClaimCopy
from edgek.errors import Conflict, EdgekError
from edgek.projects.project import Project
from edgek.projects.recovery import failover, move_plan, moved_workloads, new_home
from edgek.storage.commits import commit
from edgek.storage.context import Context
from edgek.storage.copies import folder_rename
from edgek.storage.copies.damage_gate import Damaged
from edgek.storage.layout import on_disk
from edgek.storage.local.directories import directory_of
from edgek.storage.replicas.keeper import Keeper
from edgek.storage.replicas.sender import report
from edgek.storage.volumes.mover import with_hint
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.util.classes import evolve

log = logging.getLogger(__name__)

# After a person's word, the new volumes also outrank any that the lost host has made unheard.
EPOCHS_AHEAD = 8


class Found(NamedTuple):
    """The copies on this node to which a project would fail over."""

    parts: Sequence[ClaimCopy]
    ran: Sequence[WorkloadVersion]  # on their data; empty for the copies of older releases
    is_final: bool
    homes: Mapping[str, str]  # by claim, the replica directories of grants that have the copies
    fills_folders: bool  # The project's folders get the data, even if nobody prepares them.
    only_renames: bool  # Nothing is copied for that.

    @property
    def taken_at(self) -> float:
        return min(part.time for part in self.parts)


class Failovers:
    """Carries out failovers. Its caller holds the lock under which copies are removed."""

    def __init__(self, context: Context, volumes: NodeVolumes, keeper: Keeper) -> None:
        self._context = context
        self._volumes = volumes
        self._keeper = keeper
        self._me = context.config.node_name

    @asynccontextmanager
    async def found(
        self, project: str, lost: str, names: Collection[str], *, request: str = ""
    ) -> AsyncIterator[Found]:
        """Yield the copies of these claims, locked against refreshes. Raises EdgekError if one is
        missing or damaged, or lacks the disk space to become a volume."""
        snapshot = self._context.snapshot
        async with self._keeper.kept_point(project, source=lost) as kept:
            parts = [part for part in kept.point.parts if part.claim in names] if kept else []
            missing = sorted(set(names).difference(part.claim for part in parts))
            if kept is None or missing:
                raise Conflict(f"node {self._me} has no complete copy of {', '.join(missing)}")
            for part in parts:
                await self.require_whole(part.replica, request=request)
            homes = await self._homes(parts, lost)
            is_final = all(promotion.is_final(p.replica, p.copy, snapshot) for p in parts)
            on_folders = _on_folders(parts, snapshot)
            renamed = [claim for claim in on_folders if self._is_renamed(claim, homes)]
            fills = bool(renamed) and await self._are_free(project, names, on_folders)
            only_renames = fills and renamed == on_folders
            yield Found(parts, kept.workloads, is_final, homes, fills, only_renames)

    def _is_renamed(self, claim: PersistentVolumeClaim, homes: Mapping[str, str]) -> bool:
        """Return whether one rename makes the claim's copy its folder."""
        wanted = folder_rename.directory_for(claim, self._volumes)
        return homes.get(claim.key.name) == wanted

    async def _are_free(
        self, project: str, names: Collection[str], on_folders: Sequence[PersistentVolumeClaim]
    ) -> bool:
        """Return whether all of the project can go to this node, and its folders are free here."""
        if move_plan.of_failover(project, self._me, names, self._context.snapshot) is None:
            return False
        renaming = self._volumes.folder_restore.renaming
        return all([await renaming.is_free(claim) for claim in on_folders])

    async def is_in_grant(self, replica: VolumeReplica) -> bool:
        """Return whether the replica's copy lies in a granted folder. Raises NotFound."""
        if not self._volumes.folders().replica_directories():
            return False
        name = replicas.copy_name(replica, self._context.snapshot)
        return bool(self._replica_directory_of(await self._volumes.copies.path(name)))

    def _replica_directory_of(self, path: Path) -> str:
        return next(filter(path.is_relative_to, self._volumes.folders().replica_directories()), "")

    async def require_whole(self, replica: VolumeReplica, *, request: str = "") -> None:
        """Raise Damaged unless the replica's copy is as listed, or a person has accepted it. The
        damage goes into the status, as that of a weekly check does."""
        name = replicas.copy_name(replica, self._context.snapshot)
        data = await self._volumes.copies.path(name)
        what = f"the replica of {replica.spec.claim_name}"
        try:
            await self._volumes.damage.check(
                data, what, findings=self._volumes.findings.of(request)
            )
        except Damaged as error:
            if check := replica_checks.current(replica):
                found = evolve(check, damage=error.files)
                await report(self._context, [(replica, {"check": found})], durable=True)
            raise

    async def _homes(self, parts: Sequence[ClaimCopy], lost: str) -> dict[str, str]:
        """Return the `homes` of these copies. Raises Unavailable if another must go to the disk of
        its class, and does not fit there."""
        copies = self._volumes.copies
        located = await copies.located()
        homes = dict[str, str]()
        for part in parts:
            name = replicas.copy_name(part.replica, self._context.snapshot)
            generation = Path(located[name].generation if name in located else "")
            if home := self._replica_directory_of(generation):
                homes[part.claim] = home
            new = self._successor(part, lost, home)
            if not generation.is_relative_to(Path(directory_of(new), on_disk.COPIES)):
                await copies.require_room(name, new)
        return homes

    async def promote(
        self, project: str, lost: str, names: Collection[str], is_due: Callable[[], bool]
    ) -> None:
        """Switch the claims for `autoPromote`, if that is still due. Raises EdgekError."""
        async with self.found(project, lost, names) as found:
            await self._switch(project, lost, found, is_due)

    async def carry_out(self, order: Order) -> bool:
        """Finish a failover order, or record why it failed. Return whether it succeeded."""
        snapshot = self._context.snapshot
        names = promotion.pending(order, snapshot)

        def is_due() -> bool:
            return promotion.pending(order, snapshot) == names

        try:
            if names:
                async with self.found(
                    order.project, order.lost, names, request=order.request
                ) as found:
                    done = evolve(
                        order,
                        taken_at=found.taken_at,
                        is_final=found.is_final,
                        is_done=True,
                        problem="",
                    )
                    if not await self._switch(order.project, order.lost, found, is_due, done):
                        return False  # The host has returned meanwhile.
                    order = done
            if order.is_done and not order.has_followed:
                await commit(self._context, lambda: self._repin_writes(order))
        except (EdgekError, OSError) as error:
            log.warning("replicas.not_failed_over project=%s error=%s", order.project, error)
            failed = evolve(order, problem=with_hint(error))
            if not order.is_done and (writes := self._order_write(failed)):
                await self._context.store.commit(writes)
            return False
        return True

    def _repin_writes(self, order: Order) -> list[Write]:
        """Return the writes that pin a switched project here, unless the lost node has more data.

        That needs the records of the switch, so it is a commit of its own. It comes at once, before
        pods of the former templates have started."""
        snapshot = self._context.snapshot
        writes = list(self._order_write(evolve(order, has_followed=True)))
        left = (p for p in Project(order.project, snapshot).places() if p.node == order.lost)
        if not any(place.claim for place in left):
            change = new_home.Change(node=self._me, former_nodes=frozenset({order.lost}))
            writes += moved_workloads.follow(order.project, change, order.volumes, snapshot)
        return writes

    async def _switch(
        self,
        project: str,
        lost: str,
        found: Found,
        is_due: Callable[[], bool],
        done: Order | None = None,
    ) -> bool:
        """Commit the switch, and return whether it was still due. `done` is the person's order that
        it carries out, if any. Controllers edit the same claims, so it may take several tries.
        """
        was_due = False
        is_wanted = found.fills_folders or bool(done and done.has_home)
        fills = is_wanted and await self._can_replace_stale(found)

        def plan() -> list[Write]:
            nonlocal was_due
            was_due = is_due()
            return self._switch_writes(project, lost, found, done, fills=fills) if was_due else []

        await commit(self._context, plan)
        if not was_due:
            return False
        taken = times.epoch_to_wire(found.taken_at)
        log.warning("replicas.failed_over project=%s from=%s taken=%s", project, lost, taken)
        message = f"Replaced node {lost} with the copy on node {self._me}, taken at {taken}"
        type_ = "Normal" if found.is_final else "Warning"
        for part in found.parts:
            self._context.emit(part.replica, type_, "Promoted", message)
        return True

    async def _can_replace_stale(self, found: Found) -> bool:
        """Return whether each stale folder into which a replica must be copied can take it."""
        snapshot = self._context.snapshot
        for part in found.parts:
            claim = replicas.claim_of(part.replica, snapshot)
            if claim is None or self._is_renamed(claim, found.homes):
                continue
            for stale in folders.stale(claim, snapshot):
                if (stale.node(), stale.data_path()) != (self._me, claim.folder()):
                    continue
                source = await self._volumes.copies.path(replicas.copy_name(part.replica, snapshot))
                try:
                    await self._volumes.folder_restore.check_stale(stale, str(source))
                except EdgekError as error:
                    log.warning(
                        "replicas.folder_not_filled path=%s error=%s", claim.folder(), error
                    )
                    return False
        return True

    def _switch_writes(
        self, project: str, lost: str, found: Found, done: Order | None, *, fills: bool
    ) -> list[Write]:
        """Return the writes of the switch, which `fills` the folders or not. Raises Conflict."""
        snapshot = self._context.snapshot
        now = time.time()
        ahead = EPOCHS_AHEAD if done else 0
        successors = [
            self._successor(part, lost, found.homes.get(part.claim, ""), ahead)
            for part in found.parts
        ]
        writes = list[Write]()
        if fills:
            successors, writes = _into_folders(project, successors, snapshot)
        claims = filter(None, (replicas.claim_of(part.replica, snapshot) for part in found.parts))
        since = found.taken_at
        if not found.is_final:
            since = min(promotion.complete_until(claim, since, now) for claim in claims)
        cause = f"it failed over from host {lost} to its replica on host {self._me}"
        away = snapshot.presence.away.get(lost)
        if away and not away.is_unseen:
            cause += f" ({lost} went silent at {away.when()})"
        cause += promotion.damage_clause(part.replica for part in found.parts)
        writes += failover.switch(
            project,
            successors,
            found.ran,
            since,
            cause,
            snapshot,
            now,
            self._me,
            is_final=found.is_final,
        )
        return [*writes, *(self._order_write(done) if done else ())]

    def _successor(self, part: ClaimCopy, lost: str, home: str, ahead: int = 0) -> PersistentVolume:
        """Return the volume that the copy becomes, in `home` or else in the directory of its class.
        Raises Conflict."""
        snapshot = self._context.snapshot
        volume = replicas.volume_of(part.replica, snapshot)
        if volume is None or volume.node() != lost:
            raise Conflict(f"the claim {part.claim} has been given another volume meanwhile")
        if part.copy.epoch > volume.epoch() and not replicas.is_lost(lost, snapshot):
            raise Conflict(f"node {self._me} does not know the newest volume of {part.claim} yet")
        epoch = max(volume.epoch(), part.copy.epoch) + ahead
        model = with_annotations(volume, {pv.EPOCH: str(epoch)})
        name = replicas.copy_name(part.replica, snapshot)
        return switch.successor(model, self._me, snapshot, from_copy=name, home=home)

    def _order_write(self, order: Order) -> tuple[Write, ...]:
        """Return the write that updates the order, unless it was withdrawn or replaced."""
        member = self._context.snapshot.get(Member, "", self._me)
        orders = failovers.orders_of(member) if member else ()
        if member is None or not any((o.key, o.at) == (order.key, order.at) for o in orders):
            return ()
        return edit(member, with_annotations(member, order.annotations()))


def _on_folders(parts: Sequence[ClaimCopy], snapshot: Snapshot) -> list[PersistentVolumeClaim]:
    """Return those claims of the copies that stand for a folder or a file of their project."""
    every = (replicas.claim_of(part.replica, snapshot) for part in parts)
    return [claim for claim in every if claim and claim.folder()]


def _into_folders(
    project: str, successors: list[PersistentVolume], snapshot: Snapshot
) -> tuple[list[PersistentVolume], list[Write]]:
    """Point the new volumes at the project's folders, as a move does. Return them, with the writes
    that must precede their switch. They stay as they are if that is not possible."""
    by_claim = {key.name: new for new in successors if (key := new.claim_key())}
    plan = move_plan.of_failover(project, successors[0].node(), by_claim, snapshot)
    if plan is None:
        return successors, []
    aimed = []
    writes = list[Write]()
    for part in plan.moving():
        new = by_claim[part.claim.key.name]
        marks: dict[str, str | None] = {pv.WITH_PROJECT: "true"}
        if part.directory:
            only = part.claim.metadata.annotations.get(pv.ONLY)
            marks |= {pv.INTO_FOLDER: part.directory, pv.ONLY: only}
            marks[pv.INTO_PARTS] = json.dumps([only or "."])  # It is no rewind, and spares nothing.
            new = evolve(new, spec=evolve(new.spec, persistent_volume_reclaim_policy="Retain"))
            writes += new_home.move_claim(part.claim, plan.change)
        aimed.append(with_annotations(new, marks))
    return aimed, writes
