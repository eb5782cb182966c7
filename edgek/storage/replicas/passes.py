"""Refreshes a batch of replicas in one pass, and records which versions ran on their data."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from math import inf
from typing import Any

import trio

from edgek.api.codec import dumps, unstructure_part
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.restorepoint import ClaimSnapshot, RestorePointSpec
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import freeze_limits, replicas
from edgek.errors import Conflict, EdgekError, Unavailable
from edgek.projects.updates.attempts import coverage
from edgek.projects.updates.points import replica_holds
from edgek.projects.updates.records import versions
from edgek.storage.copies import together
from edgek.storage.copies.interface import Copy, Pause, Progress, Stage
from edgek.storage.copies.node import NodeCopies
from edgek.storage.copies.together import LastPasses
from edgek.storage.replicas import freeze_limit
from edgek.storage.replicas.freeze_limit import FreezeHistory
from edgek.storage.worker import wire
from edgek.util.classes import evolve, frozen

REASON = "Replica"  # of the RestorePointSpec
ROUNDS_MAX = 3
ANSWER_S = 300.0  # for which a first copy keeps its workers, while a person may raise its limit
ANSWER_POLL_S = 0.5
SPEC_BYTES_MAX = wire.FRAME_BYTES_MAX // 4  # It is part of one frame, in which text is escaped.


@frozen
class Member:
    """A replica, and the volume of this node that it copies."""

    replica: VolumeReplica
    volume: PersistentVolume

    @property
    def uid(self) -> str:
        return self.replica.metadata.uid or ""


@frozen
class Batch:
    """The replicas that are sent to one node together."""

    node: str
    members: tuple[Member, ...]

    @property
    def namespace(self) -> str:
        return self.members[0].replica.key.namespace

    @property
    def volumes(self) -> list[PersistentVolume]:
        return [member.volume for member in self.members]

    @property
    def replicas(self) -> list[VolumeReplica]:
        return [member.replica for member in self.members]

    def identity(self) -> object:
        """Return a value that changes when a running pass becomes obsolete."""
        sources = tuple((m.uid, m.volume.key.name, m.volume.epoch()) for m in self.members)
        return self.node, sources


class Pass:
    """One refresh of a batch. `pause` freezes all its volumes.

    The final pass, after the pods have ended, has no `freezes` and therefore no limit. A first copy
    that exceeds its limit calls `announce` with the refusal and waits for a higher limit, and then
    calls it with None."""

    def __init__(
        self,
        batch: Batch,
        copies: NodeCopies,
        snapshot: Callable[[], Snapshot],
        pause: Pause,
        freezes: FreezeHistory | None = None,
        announce: Callable[[EdgekError | None], Awaitable[None]] | None = None,
    ) -> None:
        self._batch = batch
        self._copies = copies
        self._snapshot = snapshot
        self._pause = pause
        self._freezes = freezes
        self._announce = announce
        self._unwatched = ""  # why one of the volumes cannot be watched
        self._refused_s = 0.0  # what the last passes took, if that exceeds the limit
        self._made = dict[str, Copy]()  # by the replica's uid
        self.failed: Member | None = None  # whose transfer failed first, if one did

    async def run(self) -> Sequence[Copy]:
        """Refresh all of the batch's replicas or none, and return them in its members' order."""
        batch = self._batch
        for _ in range(ROUNDS_MAX):
            stage = Stage(os.urandom(8).hex(), self._describe(), self._may_skip_unchanged())
            transfers = [partial(self._send, member, stage) for member in batch.members]
            last_passes = partial(self._last_passes, stage, trio.current_time())
            if await together.copy(transfers, last_passes, keeps_fresh=True):
                return await self._complete(stage)
            if self._refused_s:  # The round has ended, so the next pass resumes from its copies.
                raise self._refusal(self._refused_s)
        raise Conflict("the project kept changing its versions", hint="try again")

    def _may_skip_unchanged(self) -> bool:
        """Return whether the status alone may have the time of a pass without a change. A power cut
        can lose that, so the time is synced if a promotion depends on it."""
        is_final = self._freezes is None
        return not (is_final or any(replica.spec.auto_promote for replica in self._batch.replicas))

    async def _complete(self, stage: Stage) -> list[Copy]:
        """Switch to the staged copies, unless the node's present point is still up to date."""
        made = [self._made[member.uid] for member in self._batch.members]
        present = made[0].same_as
        if present and all(copy.same_as == present for copy in made):
            return [evolve(copy, point=present) for copy in made]
        names = [copy.name for copy in made]
        unchanged = [copy for copy in made if copy.same_as]
        await self._copies.switch(self._batch.node, names, stage.point, unchanged)
        return made

    async def _send(self, member: Member, stage: Stage, pause: Pause) -> None:
        """Send one volume to its replica's node, as a staged version that is not yet current."""
        node = self._batch.node
        name = replicas.copy_name(member.replica, self._snapshot())
        try:
            copy = await self._copies.send(
                member.volume, node, name, pause=pause, stage=stage, progress=self._note_unwatched
            )
        except EdgekError:
            self.failed = self.failed or member
            raise
        self._made[member.uid] = together.after(self._made.get(member.uid), copy)
        self._note_unwatched(copy)

    def _note_unwatched(self, report: Progress | Copy) -> None:
        self._unwatched = report.unwatched or self._unwatched

    async def _last_passes(self, stage: Stage, began: float, passes: LastPasses) -> bool:
        """Run the last passes in one pause. Return False if they need another round."""
        freezes = self._freezes or FreezeHistory()
        ahead_s = trio.current_time() - began
        while freezes.is_in_doubt(ahead_s, self._limit_s()):
            ready_at = trio.current_time()
            await passes.run()
            took_s = trio.current_time() - ready_at
            is_first_trial = freezes.has_fitted is None
            freezes.has_fitted = took_s < self._limit_s()
            if not freezes.has_fitted and not (is_first_trial and await self._is_allowed(took_s)):
                self._refused_s = took_s
                return False
            await passes.again()
        async with self._pause():
            is_held = replica_holds.of(self._batch.namespace, self._snapshot()) is not None
            if is_held or self._describe() != stage.spec:
                return False
            freezes.has_fitted = False
            await passes.run()
        freezes.has_fitted = True
        return True

    async def _is_allowed(self, needed_s: float) -> bool:
        """Return whether a person raises the limit of a first copy soon. Its transfers wait for
        that, since new ones would walk the volumes again."""
        is_first_copy = all(replica.status.copy is None for replica in self._batch.replicas)
        if not (self._announce and is_first_copy and freeze_limits.advised_s(needed_s)):
            return False
        await self._announce(self._refusal(needed_s))
        with trio.move_on_after(ANSWER_S):
            while self._limit_s() <= needed_s:  # noqa: ASYNC110
                await trio.sleep(ANSWER_POLL_S)
        if self._limit_s() <= needed_s:
            return False
        await self._announce(None)
        return True

    def _refusal(self, needed_s: float) -> Unavailable:
        return freeze_limit.refusal(self._replicas(), needed_s, self._unwatched, self._snapshot())

    def _replicas(self) -> list[VolumeReplica]:
        """Return the replicas as they are now, since their limit may be raised during a pass."""
        get = partial(self._snapshot().get, VolumeReplica, self._batch.namespace)
        return [get(replica.key.name) or replica for replica in self._batch.replicas]

    def _limit_s(self) -> float:
        return freeze_limit.seconds(self._replicas()) if self._freezes else inf

    def _describe(self) -> dict[str, Any]:
        """Return the RestorePointSpec of the batch as it is now. Each copy has its own time."""
        snapshot = self._snapshot()
        namespace = self._batch.namespace
        claims = tuple(
            ClaimSnapshot(
                name=member.replica.spec.claim_name,
                uid=member.volume.claim_uid(),
                node=self._batch.node,
            )
            for member in self._batch.members
        )
        spec = RestorePointSpec(
            reason=REASON,
            claims=claims,
            workloads=tuple(versions.present(namespace, snapshot).values()),
            lacks=coverage.of(namespace, snapshot).omitted_names([claim.name for claim in claims]),
        )
        if len(dumps(unstructure_part(spec))) > SPEC_BYTES_MAX:
            spec = evolve(spec, workloads=())
        return dict(unstructure_part(spec))
