"""Retires one finished pod, when `finished.py` asks for that.

Without containers, only its status keeps a pod from running again. A merge can undo that in the
store, so it is first recorded in the pod's directory too (`retired_record.py`). A pod whose results
have not arrived loses its containers as well, but keeps its worker for the copy.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import partial

import trio

from edgek.api.kinds.pod_state import (
    is_deleting,
    is_evicted,
    is_final,
    is_one_off,
    keeps_containers,
)
from edgek.api.pod import Pod, PodStatus
from edgek.api.results import copied_to, has_only_results
from edgek.pods import retired_record
from edgek.pods.dependencies import Dependencies
from edgek.pods.reporting.status_writer import StatusWriter
from edgek.pods.retired_record import Record
from edgek.pods.sandbox import SandboxActions
from edgek.pods.state import PodState
from edgek.util.classes import evolve


class Retirement:
    def __init__(
        self, state: PodState, deps: Dependencies, sandbox: SandboxActions, writer: StatusWriter
    ) -> None:
        self._state, self._deps, self._sandbox, self._writer = state, deps, sandbox, writer
        self.on_finished: Callable[[], None] | None = None  # It is called once.
        self.is_wanted = False
        self.retired: Pod | None = None  # with its final status, once it needs no worker
        self._has_removed_containers = False
        self._final: Pod | None = None  # the stored pod, while nothing of it is left to send
        self._ended: Pod | None = None  # the stored pod, as it last showed its end
        self._record: Record | None = None
        self.restored: PodStatus | None = None  # the recorded status, if it was written again

    def resume(self, record: Record) -> None:
        """Continue what an earlier worker of the pod has begun."""
        self._record, self.is_wanted, self.on_finished = record, True, None
        self._state.origin = record.origin

    def restore_status(self) -> bool:
        """Store the pod's end again if a merge has undone it, and return whether that is so.
        Nothing may be planned meanwhile."""
        record, stored = self._record, self._state.stored(self._deps.snapshot)
        if record is None or stored is None or self._state.gone or not record.is_undone(stored):
            return False
        own = self._writer.latest  # The writer repeats it, and it may be newer than the record.
        if own is None or record.is_undone(evolve(stored, status=own)):
            self.restored = record.pod.status
            self._writer.publish(self.restored)
        return True

    def look(self, *, has_unsent: bool) -> bool:
        """Call it before each plan. Return whether `run` has something to do."""
        stored = self._state.stored(self._deps.snapshot)
        if stored is None or not _may_retire(stored) or self._state.is_active():
            self._final = None
            return False
        self._ended = stored
        if report := self.on_finished:
            self.on_finished = None
            report()
        self._final = stored if is_final(stored) and not has_unsent else None
        return self.is_wanted and (self._final is not None or not self._has_removed_containers)

    async def run(self) -> None:
        await self._writer.wait_committed()
        if not self._has_removed_containers:
            assert self._ended is not None
            await self._save(self._ended)
            await self._sandbox.retire()
            self._has_removed_containers = True
        if (final := self._final) is not None:
            await self._writer.wait_committed()
            await self._save(final)
            if copied_to(final):
                await self._deps.empty(self._state.uid)
            self.retired = final

    async def save_for_logs(self) -> None:
        """Record a deleted pod that is about to lose its containers, so that the next agent keeps
        its logs if this one dies first. A full disk does not hold up the deletion."""
        state = self._state
        if self._record is None and state.origin is not None:
            with suppress(OSError):
                await self._write(state.stored(self._deps.snapshot) or state.pod, synced=False)

    async def _save(self, pod: Pod) -> None:
        if self._record is None or self._record.pod.status != pod.status:
            self._record = await self._write(pod, synced=True)

    async def _write(self, pod: Pod, *, synced: bool) -> Record:
        record = Record(self._deps.cluster, self._state.origin, pod)
        write = partial(retired_record.write, self._deps.config, record, synced=synced)
        await trio.to_thread.run_sync(write, limiter=self._deps.writers)
        return record


def _may_retire(pod: Pod) -> bool:
    """A Compose service keeps its ended containers, as under Docker. It has only a few."""
    is_kept = keeps_containers(pod) and not (is_one_off(pod) or is_evicted(pod))
    return (is_final(pod) or has_only_results(pod)) and not (is_kept or is_deleting(pod))
