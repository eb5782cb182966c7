"""Carries out this node's side of volume moves, and disposes of its superseded volumes.

`move.py` and `superseded.py` in `controllers/storage` have the steps.

All that it must remember is in the store. After a restart it lets held pods run again and repeats
the passes, which send only what the target lacks.
"""

from __future__ import annotations

import logging
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager, suppress
from functools import partial

import trio
from attrs import define, evolve

from edgek.api.kinds import persistentvolume as pv
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.cache import claims
from edgek.controllers.runtime.writes import put_status
from edgek.controllers.storage import folders, move_checks, stops, superseded, switch
from edgek.controllers.storage import move as steps
from edgek.controllers.storage.move import Move
from edgek.controllers.storage.problems import is_removed
from edgek.errors import Conflict, EdgekError, Unavailable
from edgek.storage.context import Context
from edgek.storage.copies.interface import Pause, Progress
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.store.api import Write
from edgek.util.humanize import binary_size

log = logging.getLogger(__name__)

FAILURES_MAX = 3  # while the target is reachable; each may have stopped the pods
RETRY_S = 10.0  # This is long enough to notice that a target that failed is unreachable.
REPORT_S = 1.0
ARRIVAL_S = 3.0
STOP_S = 120.0  # for the pods of a superseded volume
COMMITS_MAX = 5  # when a volume changes between reading and writing it
_PHASES = {"Copying": "copying", "Finishing": "copying the rest", "Verifying": "verifying"}


@define
class _Attempt:
    scope: trio.CancelScope
    text: str = "starting"


class Mover:
    def __init__(self, context: Context, volumes: NodeVolumes) -> None:
        self._context, self._volumes, self._me = context, volumes, context.config.node_name
        self._woken = trio.Event()
        self._busy: set[str] = set()  # the subjects of running tasks
        self._attempts: dict[Move, _Attempt] = {}
        self._failures: dict[Move, list[str]] = {}
        self._incoming: dict[str, str] = {}  # name of a copy -> uid of its claim
        self._removed: set[str] = set()  # copies of moves that were given up
        self._nursery: trio.Nursery

    def wake(self) -> None:
        self._woken.set()

    async def run(self) -> None:
        with self._context.cache.attending(lambda _: self.wake()):
            async with trio.open_nursery() as self._nursery:
                while True:
                    await self._context.cache.wait_current()
                    self._woken = trio.Event()
                    self._look()
                    await self._woken.wait()

    def _look(self) -> None:
        snapshot = self._context.snapshot
        for move, attempt in self._attempts.items():
            if self._why_over(move) or move.node in snapshot.presence.away:
                attempt.scope.cancel()
        for volume in snapshot.list(PersistentVolume):
            if volume.node() == self._me:
                self._look_at_own(volume)
            elif (asked := steps.move_of(volume)) and asked.node == self._me:
                self._expect(asked, volume)
            if (failed := steps.move_of(volume, pv.MOVE_FAILED)) and failed.node == self._me:
                self._start_removal(failed.copy_name(volume))
        for name, claim_uid in self._incoming.items():
            if snapshot.tombstoned(claim_uid):
                self._start_removal(name)

    def _look_at_own(self, volume: PersistentVolume) -> None:
        """One task at a time sends a volume, or gives it back to its pods."""
        name, move = volume.metadata.name, steps.move_of(volume)
        if pv.FROM_COPY in volume.metadata.annotations:
            if not (pv.INTO_FOLDER in volume.metadata.annotations and _is_doomed(volume)):
                self._start([name], partial(self._receive, volume))
        elif self._disposal(name):
            self._start([name], partial(self._commit, partial(self._disposal, name)))
        elif superseded.is_unexamined(volume, self._context.snapshot):
            if name not in self._volumes.problems or self._was_in_use(volume):
                self._start([name], partial(self._examine, volume))
        elif move is not None and (why := self._why_over(move)):
            self._start(move.volumes, partial(self._give_up, move, why))
        elif steps.is_held(volume):  # Its attempt has ended without a switch.
            self._start([name], partial(self._release, move.volumes if move else [name]))
        elif move is not None and move.node not in self._context.snapshot.presence.away:
            self._start(move.volumes, partial(self._attempt, move))

    def _start(self, subjects: Sequence[str], task: Callable[[], Awaitable[None]]) -> None:
        async def run() -> None:
            try:
                await task()
            except (EdgekError, OSError) as error:
                log.warning("volumes.move_step_failed subject=%s error=%s", subjects[0], error)
                await trio.sleep(RETRY_S)
            self._busy.difference_update(subjects)
            self.wake()

        if self._busy.isdisjoint(subjects):
            self._busy.update(subjects)
            self._nursery.start_soon(run)

    # --- the source ----------------------------------------------------------------------------

    def _why_over(self, move: Move) -> str:
        snapshot, failures = self._context.snapshot, self._failures.get(move, [])
        if is_removed(move.node, snapshot):
            return f"node {move.node} was removed from the cluster"
        failure = failures[-1] if len(failures) >= FAILURES_MAX else ""
        return steps.why_over(move, snapshot) or failure

    async def _attempt(self, move: Move) -> None:
        attempt = self._attempts[move] = _Attempt(trio.CancelScope())
        try:
            with attempt.scope:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(self._report_progress, move, attempt)
                    problem = await self._try(move, attempt)
                    nursery.cancel_scope.cancel()
                if problem:
                    await self._release(move.volumes)
                    await self._report(move.volumes, steps.PROBLEM, f"{problem}; trying again")
                    await trio.sleep(RETRY_S)
                    self._failures.setdefault(move, []).append(problem)
        finally:
            del self._attempts[move]
        if left := [v for v in self._named(move.volumes) if v.is_folder() and not steps.move_of(v)]:
            await self._report([volume.key.name for volume in left], None, None)

    async def _try(self, move: Move, attempt: _Attempt) -> str:
        """Copy the volumes and switch their claims. Return what went wrong, or ""."""
        context = self._context
        volumes = steps.members(move, context.snapshot)

        def checked(step: Callable[..., Sequence[Write]]) -> Sequence[Write]:
            self._check(move)
            return step(move, context.snapshot)

        @asynccontextmanager
        async def stopped() -> AsyncIterator[None]:
            attempt.text = "stopping its pods"
            await self._commit(partial(checked, steps.hold))
            for volume in volumes:
                await self._volumes.wait_stopped(volume)
            yield  # The hold lasts until the switch.

        async def send(volume: PersistentVolume, pause: Pause | None) -> None:
            def progress(now: Progress) -> None:
                attempt.text = _progress_text(now, volume if len(volumes) > 1 else None)

            await self._volumes.copies.send(
                volume,
                move.node,
                move.copy_name(volume),
                pause=pause,
                verify=pause is not None,
                bytes_per_s=move.bytes_per_s,
                progress=progress,
            )

        try:
            self._check(move)
            for volume in volumes:
                await self._volumes.ensure(volume)
                await self._check_way_home(volume, move.node)
            for volume in volumes[1:]:  # These must be copied ahead before the first one stops.
                await send(volume, None)
            for volume in volumes:
                await send(volume, stopped)
                await self._check_way_home(volume, move.node)  # It is final now.
            if not all(map(steps.is_held, steps.members(move, context.snapshot))):
                return "the hold on its pods was removed"
            await self._commit(partial(checked, steps.finish))
        except (EdgekError, OSError) as error:
            return with_hint(error)
        self._failures.pop(move, None)
        return ""

    def _check(self, move: Move) -> None:
        """Raise Unavailable unless the pods could be switched to the target now."""
        snapshot = self._context.snapshot
        volumes = steps.members(move, snapshot)
        if problem := (
            self._why_over(move)
            or (move.node in snapshot.presence.away and f"node {move.node} is unreachable")
            or move_checks.why_immovable(volumes, snapshot)
            or move_checks.why_unfit(volumes, move.node, snapshot)
        ):
            raise Unavailable(problem)

    async def _check_way_home(self, volume: PersistentVolume, node: str) -> None:
        if any(left.node() == node for left in folders.left_by(volume, self._context.snapshot)):
            await self._volumes.placing.check_target(volume, node)

    async def _release(self, names: Sequence[str]) -> None:
        def writes() -> Sequence[Write]:
            held = [volume for volume in self._named(names) if steps.is_held(volume)]
            return switch.release(held, self._context.snapshot)

        await self._commit(writes)

    async def _give_up(self, move: Move, why: str) -> None:
        if why == steps.INCOMPLETE:  # The request may have reached only some of its volumes yet.
            await trio.sleep(ARRIVAL_S)
            if not (why := self._why_over(move)):
                return
        await self._report(move.volumes, None, None)
        await self._commit(lambda: steps.give_up(move, why, self._context.snapshot))
        self._failures.pop(move, None)
        for volume in self._named(move.volumes):
            type_ = "Normal" if why == steps.CANCELLED else "Warning"
            self._event(volume, type_, "MoveFailed", f"Not moved to node {move.node}: {why}")

    async def _report_progress(self, move: Move, attempt: _Attempt) -> None:
        while True:
            await self._report(move.volumes, steps.PROGRESS, attempt.text)
            await trio.sleep(REPORT_S)

    def _disposal(self, name: str) -> Sequence[Write]:
        snapshot, now = self._context.snapshot, time.time()
        return [w for v in self._named([name]) for w in superseded.dispose(v, snapshot, now)]

    def _claim_that_left(self, volume: PersistentVolume) -> PersistentVolumeClaim | None:
        snapshot = self._context.snapshot
        claim = claims.claim_named_by(volume, snapshot)
        is_here = claim and any(v.node() == self._me for v in claims.volumes_of(claim, snapshot))
        return None if is_here else claim

    def _was_in_use(self, volume: PersistentVolume) -> bool:
        """Return whether pods may have used a superseded volume for longer than its switch knew.
        A switch removes the stop that it knows of."""
        claim, stop = self._claim_that_left(volume), stops.of(volume)
        is_used = claim is not None and self._context.pods.is_using(claim.key)
        was_used = self._volumes.used_late.get(volume.key.name, False)
        return is_used or was_used or bool(stop and stop.problem)

    async def _examine(self, volume: PersistentVolume) -> None:
        """Report the writes that a superseded volume has had, once its pods have stopped."""
        snapshot, name = self._context.snapshot, volume.metadata.name
        was_in_use = self._was_in_use(volume)
        if self._claim_that_left(volume):
            with trio.move_on_after(STOP_S):  # The claim may come back to this node meanwhile.
                await self._volumes.wait_stopped(volume)
        try:
            at = await self._volumes.disks.written_at(await self._volumes.data_of(volume))
        except Unavailable:
            if not was_in_use:
                raise
            at = time.time()  # The disk cannot tell, so any write until now may be lost.
        await self._commit(
            lambda: [w for v in self._named([name]) for w in superseded.account(v, at, snapshot)]
        )

    # --- the target ----------------------------------------------------------------------------

    async def _receive(self, volume: PersistentVolume) -> None:
        name, copy = volume.metadata.name, volume.metadata.annotations[pv.FROM_COPY]
        try:
            if copy != pv.IN_DIRECTORY:
                await self._volumes.copies.activate(copy, volume)
            if pv.INTO_FOLDER in volume.metadata.annotations:
                self._incoming.pop(copy, None)
                await self._volumes.placing.run(volume)
                return
        except EdgekError as error:
            await self._report([name], steps.PROBLEM, with_hint(error))
            raise
        await self._commit(lambda: [w for v in self._named([name]) for w in steps.confirm(v)])
        self._incoming.pop(copy, None)
        await self._report([name], None, None)
        self._event(volume, "Normal", "Moved", f"Moved to node {self._me}")

    def _expect(self, move: Move, volume: PersistentVolume) -> None:
        """This node may be off when the move ends, and the next move erases MOVE_FAILED."""
        name = move.copy_name(volume)

        async def note() -> None:
            await self._volumes.snapshots.note(name, move.id)
            self._incoming[name] = volume.claim_uid()

        if name not in self._incoming:
            self._start([name], note)

    def _start_removal(self, name: str) -> None:
        async def remove() -> None:
            await self._volumes.copies.discard(name)
            self._removed.add(name)

        if name not in self._removed:
            self._start([name], remove)

    # --- the store -----------------------------------------------------------------------------

    def _named(self, names: Sequence[str]) -> list[PersistentVolume]:
        found = (self._context.snapshot.get(PersistentVolume, "", name) for name in names)
        return [volume for volume in found if volume is not None]

    async def _commit(self, make: Callable[[], Sequence[Write]]) -> None:
        """Commit the writes and wait until the snapshot shows them.

        A cancellation must not come between the two, or the next task would act on older state.
        """
        store, cache = self._context.store, self._context.cache
        for left in reversed(range(COMMITS_MAX)):
            await trio.lowlevel.checkpoint()
            with trio.CancelScope(shield=True):
                try:
                    if writes := make():
                        await store.commit(writes)
                    return
                except Conflict:
                    if not left:
                        raise
                finally:
                    await cache.wait_revision(store.revision())

    async def _report(self, names: Sequence[str], reason: str | None, text: str | None) -> None:
        def writes() -> list[Write]:
            wanted = (
                (v, evolve(v.status, reason=reason, message=text)) for v in self._named(names)
            )
            return [write for volume, status in wanted for write in put_status(volume, status)]

        with suppress(EdgekError):
            await self._commit(writes)

    def _event(self, volume: PersistentVolume, type_: str, reason: str, message: str) -> None:
        log.info("volumes.move volume=%s outcome=%s", volume.metadata.name, message)
        if claim := claims.claim_named_by(volume, self._context.snapshot):
            self._context.emit(claim, type_, reason, message)


def _is_doomed(volume: PersistentVolume) -> bool:
    """A volume whose data has reached its folder is deleted, but stays for a moment."""
    return volume.metadata.deletion_timestamp is not None


def _progress_text(now: Progress, among_others: PersistentVolume | None) -> str:
    key = among_others.claim_key() if among_others is not None else None
    what = _PHASES.get(now.phase, now.phase.lower()) + (f" for claim {key.name}" if key else "")
    total = f" of {binary_size(now.total_bytes)}" if now.total_bytes else ""
    return f"{what} ({binary_size(now.done_bytes)}{total})" if now.done_bytes else what


def with_hint(error: EdgekError | OSError) -> str:
    if isinstance(error, OSError):
        return str(error)
    return f"{error.message} ({error.hint})" if error.hint else error.message
