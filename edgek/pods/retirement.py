"""Retires one finished pod, when `finished.py` asks for that.

Without containers, only its status keeps a pod from running again, so that is stored first. A pod
whose results have not arrived loses its containers too, but keeps its worker for the copy.
"""

from __future__ import annotations

from collections.abc import Callable

from edgek.api.kinds.pod_state import (
    is_deleting,
    is_evicted,
    is_final,
    is_one_off,
    keeps_containers,
)
from edgek.api.pod import Pod
from edgek.api.results import copied_to, has_only_results
from edgek.pods.dependencies import Dependencies
from edgek.pods.reporting.status_writer import StatusWriter
from edgek.pods.sandbox import SandboxActions
from edgek.pods.state import PodState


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

    def look(self, *, has_unsent: bool) -> bool:
        """Call it before each plan. Return whether `run` has something to do."""
        stored = self._state.stored(self._deps.snapshot)
        if stored is None or not _may_retire(stored) or self._state.is_active():
            self._final = None
            return False
        if report := self.on_finished:
            self.on_finished = None
            report()
        self._final = stored if is_final(stored) and not has_unsent else None
        return self.is_wanted and (self._final is not None or not self._has_removed_containers)

    async def run(self) -> None:
        await self._writer.wait_committed()
        if not self._has_removed_containers:
            await self._sandbox.retire()
            self._has_removed_containers = True
        if (final := self._final) is not None:
            await self._writer.wait_committed()
            if copied_to(final):
                await self._deps.empty(self._state.uid)
            self.retired = final


def _may_retire(pod: Pod) -> bool:
    """A Compose service keeps its ended containers, as under Docker. It has only a few."""
    is_kept = keeps_containers(pod) and not (is_one_off(pod) or is_evicted(pod))
    return (is_final(pod) or has_only_results(pod)) and not (is_kept or is_deleting(pod))
