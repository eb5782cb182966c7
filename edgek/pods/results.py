"""A pod's last step: it is shown as running until its results have arrived in their claim.

Meanwhile the facts of its condition hold its final phase, so that it never runs again. A success is
recorded only once its files are on this host's disk. After a boot without that record the pod was
interrupted (`adopt.forgotten`), since a power cut may have torn its files.
"""

from __future__ import annotations

import logging
import time
from contextlib import suppress
from itertools import count

import trio

from edgek.api import results
from edgek.api.kinds.pod_state import FAILED, RUNNING, is_deleting, is_evicted, is_terminal
from edgek.api.machinery import times
from edgek.api.meta import Condition, set_condition
from edgek.api.pod import Pod, PodStatus
from edgek.controllers.jobs.pods import has_worked
from edgek.errors import EdgekError, Unavailable
from edgek.host.mounts.prepare import empty_dir
from edgek.pods import results_copy
from edgek.pods.dependencies import Dependencies
from edgek.pods.state import PodState, WorkerContext
from edgek.util import atomic
from edgek.util.backoff import backoff_s
from edgek.util.classes import evolve

log = logging.getLogger(__name__)

SYNC_AFTER_S = 1.0  # Most results have arrived by then, which saves the sync.
RETRY_S, RETRY_MAX_S = 0.5, 30.0
RESUMED_S = 30.0  # An attempt that has lasted this long is past the last one's obstacle.
ACCEPTED_S = 3.0  # So is one that the claim's host has been receiving for this long.
_TARGET = "sandbox results"  # While it is busy, the plan removes none of the pod's files.
_COPYING = Condition(type=results.COPIED, status="False", reason=results.COPYING)


class ResultsCopy:
    def __init__(self, state: PodState, context: WorkerContext, deps: Dependencies) -> None:
        self._state, self._context, self._deps = state, context, deps
        self._final: PodStatus | None = None  # the status to show once the results have arrived
        if recorded := results.recorded_end(state.pod):
            phase, reason, message = (recorded.get(k) for k in ("phase", "reason", "message"))
            self._final = evolve(state.pod.status, phase=phase, reason=reason, message=message)
        self._is_synced = bool(recorded)
        self._condition = results.pending_copy(state.pod) or _COPYING
        self._has_begun = self._is_emptied = False
        self._scope = trio.CancelScope()

    def look(self) -> object:
        """End the copy of a pod that is being removed, and free the room of one whose final status
        is stored. Return what `shown` depends on."""
        if self._state.gone or is_deleting(self._state.pod) or is_evicted(self._state.pod):
            self._scope.cancel()
        elif results.copied_to(self._state.pod) and not self._is_emptied:
            self._is_emptied = True
            self._context.background(self._empty)
        return self._condition, self._is_synced

    def shown(self, status: PodStatus) -> PodStatus:
        """Return the status to publish, and begin the copy once the containers have ended."""
        pod, final = self._state.pod, self._final
        if is_evicted(pod) or (final is None and not self._is_due(status)):
            kept = (c for c in status.conditions if c.type != results.COPIED or c.status == "True")
            return evolve(status, conditions=tuple(kept))
        if final is not None and final.phase == FAILED:  # Its containers may still be stopping.
            final = evolve(status, phase=FAILED, reason=final.reason, message=final.message)
        self._final = status = final or status
        if not self._has_begun and not self._state.running_ids():
            self._has_begun = True
            self._context.background(self._run, has_worked(evolve(pod, status=status)))
        condition = self._condition
        if condition.status == "False":
            condition = evolve(condition, facts=self._facts(status))
            status = evolve(status, phase=RUNNING, reason=None, message=None)
        now = times.from_epoch(time.time())
        return evolve(status, conditions=set_condition(status.conditions, condition, now))

    def _is_due(self, status: PodStatus) -> bool:
        """Return whether the pod has just ended, after it has had a container."""
        stored = self._deps.snapshot.find(self._state.key)
        if not isinstance(stored, Pod) or is_terminal(stored):
            return False
        has_run = any(c.container_id for c in status.every_container)
        return has_run and is_terminal(evolve(stored, status=status))

    def _facts(self, final: PodStatus) -> dict[str, str]:
        if not self._is_synced and final.phase != FAILED:
            return {}
        wanted = self._state.pod.spec.results
        assert wanted is not None
        path = str(empty_dir(self._deps.config, self._state.uid, wanted.volume))
        facts = {"phase": final.phase, "reason": final.reason, "message": final.message}
        return {"path": path} | {name: value for name, value in facts.items() if value}

    async def _run(self, succeeded: bool) -> None:
        folder = results.pod_folder(self._state.pod, succeeded=succeeded)
        with self._scope:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._sync)
                for failures in count(1):
                    if await self._attempt(folder):
                        break
                    await trio.sleep(backoff_s(failures, RETRY_S, RETRY_MAX_S))
                nursery.cancel_scope.cancel()
            self._show("Succeeded" if succeeded else "Failed", status="True")

    async def _empty(self) -> None:
        with suppress(EdgekError, OSError):  # The pod's deletion removes the files too.
            await self._deps.empty(self._state.uid)

    async def _sync(self) -> None:
        directory = self._deps.config.state_dir
        while not self._is_synced:
            await trio.sleep(SYNC_AFTER_S)
            with suppress(OSError):
                sync = atomic.sync_file_system
                await trio.to_thread.run_sync(sync, directory, abandon_on_cancel=True)
                self._is_synced = True
                self._context.wake()

    async def _attempt(self, folder: str) -> bool:
        self._state.busy.add(_TARGET)
        accepted = trio.Event()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._show_resumed, accepted)
            try:
                pod = evolve(self._state.pod, status=self._final or self._state.pod.status)
                await results_copy.copy(pod, self._deps, folder, accepted.set)
                return True
            except results.NoRoom as error:
                self._show(results.NO_ROOM, str(error))
            except Unavailable as error:  # Its hint is to try again, which needs no user here.
                self._show(results.WAITING, error.message)
            except EdgekError as error:
                self._show(results.WAITING, str(error))
            except Exception as error:  # A bug holds up this pod, and not the agent.
                log.exception("podman.results_broke pod=%s", self._state.key)
                self._show(results.WAITING, f"{type(error).__name__}: {error}")
            finally:
                nursery.cancel_scope.cancel()
                self._state.busy.discard(_TARGET)
                self._context.wake()
        return False

    async def _show_resumed(self, accepted: trio.Event) -> None:
        with trio.move_on_after(RESUMED_S):
            await accepted.wait()
            await trio.sleep(ACCEPTED_S)
        self._show(results.COPYING)

    def _show(self, reason: str, message: str | None = None, status: str = "False") -> None:
        self._condition = evolve(_COPYING, status=status, reason=reason, message=message)
        self._context.wake()
