"""A pod's last step: it is shown as running until its results have arrived in their claim.

Meanwhile the facts of its condition hold its final phase, so that it never runs again. A success is
recorded only once its files are on this host's disk. After a boot without that record the pod was
interrupted (`adopt.forgotten`), since a power cut may have torn its files.

That holds whatever ends the pod. A deleted one keeps only its record and its files meanwhile, and
`controllers/jobs/discarding.py` says when it does not wait. A pod that edgek ends has failed even
if it exits with 0, because a checkpoint is not its result.
"""

from __future__ import annotations

import logging
import time
from contextlib import suppress
from itertools import count

import trio

from edgek.api import results
from edgek.api.kinds.pod_state import FAILED, RUNNING, SUCCEEDED, is_deleting, is_terminal
from edgek.api.machinery import times
from edgek.api.meta import Condition, set_condition
from edgek.api.pod import Pod, PodStatus
from edgek.controllers.jobs.discarding import why_discarded
from edgek.controllers.jobs.pods import has_worked
from edgek.errors import EdgekError, Unavailable
from edgek.host.mounts.prepare import empty_dir, run_pod_dir
from edgek.pods import results_copy
from edgek.pods.dependencies import Dependencies
from edgek.pods.eviction.state import Eviction
from edgek.pods.plan import finished
from edgek.pods.state import PodState, WorkerContext
from edgek.util import atomic
from edgek.util.backoff import backoff_s
from edgek.util.classes import evolve

log = logging.getLogger(__name__)

SYNC_AFTER_S = 1.0  # Most results have arrived by then, which saves the sync.
RETRY_S, RETRY_MAX_S = 0.5, 30.0
RESUMED_S = 30.0  # An attempt that has lasted this long is past the last one's obstacle.
ACCEPTED_S = 3.0  # So is one that the claim's host has been receiving for this long.
LOOK_S = 2.0  # how often a deleted pod looks whether its claim or its namespace is deleted too
REPORT_S = 15.0  # how often it reports that its copy has advanced, which a drain waits for
_COPYING = Condition(type=results.COPIED, status="False", reason=results.COPYING)


class ResultsCopy:
    def __init__(
        self, state: PodState, context: WorkerContext, deps: Dependencies, eviction: Eviction
    ) -> None:
        self._state, self._context, self._deps, self._eviction = state, context, deps, eviction
        self._final: PodStatus | None = None  # the status to show once the results have arrived
        stored = self._stored() or state.pod
        if recorded := results.recorded_end(stored):
            phase, reason, message = (recorded.get(k) for k in ("phase", "reason", "message"))
            self._final = evolve(stored.status, phase=phase, reason=reason, message=message)
        self._is_synced = bool(recorded)
        self._sends_only_log = "logOnly" in recorded
        self._condition = results.pending_copy(stored) or _COPYING
        self._has_begun = self._is_emptied = self._is_discarded = self._is_sending = False
        self._has_advanced = False  # since the last report
        # It is for the next agent. After a boot, no exit that was not recorded is a success.
        self._mark = run_pod_dir(deps.config, state.uid) / "interrupted"
        self._is_interrupted = self._mark.exists()
        self._scope = trio.CancelScope()

    def look(self) -> bool:
        """Call it before each plan. Return whether the pod's files must stay."""
        state, stored = self._state, self._stored()
        if state.gone or stored is None:
            self._scope.cancel()
        elif not is_terminal(stored):
            self._note_interruption(stored)
            self._discard_if_due(stored)
            return self._is_sending or (bool(state.observed.containers) and not self._is_discarded)
        elif results.copied_to(stored) and not (self._is_emptied or is_deleting(stored)):
            self._is_emptied = True
            self._context.background(self._empty)
        return self._is_sending

    def status_inputs(self) -> object:
        """Return what `shown` depends on."""
        state = self._state
        return self._condition, self._is_synced, is_deleting(state.pod), state.is_active()

    def _stored(self) -> Pod | None:
        return self._state.stored(self._deps.snapshot)

    def _note_interruption(self, stored: Pod) -> None:
        """Note that edgek is about to stop a pod whose work has not ended."""
        is_ended = is_deleting(stored) or bool(self._eviction)
        if is_ended and not self._is_interrupted and not finished(stored, self._state.observed):
            self._is_interrupted = True
            with suppress(OSError):  # Without the folder, no container has run since the boot.
                self._mark.touch()

    def _discard_if_due(self, stored: Pod) -> None:
        why = why_discarded(stored, self._deps.snapshot)
        if why and not self._is_discarded:
            self._is_discarded = True
            self._scope.cancel()
            if self._state.observed.containers and self._condition.status == "False":
                message = f"Its files and its log are discarded, because {why}"
                self._context.event("Warning", "ResultsDiscarded", message)

    def shown(self, status: PodStatus) -> PodStatus:
        """Return the status to publish, and begin the copy once the containers have ended."""
        pod, final = self._state.pod, self._final
        if final is None:
            final = self._end(status)
        elif final.phase == FAILED:  # Its containers may still be stopping.
            final = evolve(status, phase=FAILED, reason=final.reason, message=final.message)
        if final is None:
            kept = (c for c in status.conditions if c.type != results.COPIED or c.status == "True")
            return evolve(status, conditions=tuple(kept))
        self._final = status = final
        self._sends_only_log |= final.phase == FAILED and self._eviction.is_for_own_disk_use
        if not (self._has_begun or self._is_discarded or self._state.is_active()):
            self._has_begun = self._is_sending = True
            self._context.background(self._run, has_worked(evolve(pod, status=status)))
        condition = self._condition
        if condition.status == "False":
            condition = evolve(condition, facts=self._facts(status))
            status = evolve(status, phase=RUNNING, reason=None, message=None)
        now = times.from_epoch(time.time())
        return evolve(status, conditions=set_condition(status.conditions, condition, now))

    def _end(self, status: PodStatus) -> PodStatus | None:
        """Return the final status if the pod has just ended, after it has had a container."""
        stored = self._stored()
        if stored is None or is_terminal(stored) or self._is_discarded:
            return None
        if not (self._state.observed.containers or results.is_copying(stored)):
            return None
        if status.phase not in (FAILED, SUCCEEDED):
            if not is_deleting(stored) or self._state.is_active():
                return None
            ends = (c.state.terminated for c in status.container_statuses)
            is_clean = all(end is not None and not end.exit_code for end in ends)
            status = evolve(status, phase=SUCCEEDED if is_clean else FAILED)
        return evolve(status, phase=FAILED) if self._is_interrupted else status

    def _facts(self, final: PodStatus) -> dict[str, str]:
        if not self._is_synced and final.phase != FAILED:
            return {}
        wanted = self._state.pod.spec.results
        assert wanted is not None
        path = str(empty_dir(self._deps.config, self._state.uid, wanted.volume))
        facts = {"phase": final.phase, "reason": final.reason, "message": final.message}
        if self._sends_only_log:
            facts["logOnly"] = "true"
        if advanced := self._condition.last_probe_time:  # That time alone would not be written.
            facts["advanced"] = advanced.isoformat()
        return {"path": path} | {name: value for name, value in facts.items() if value}

    async def _run(self, succeeded: bool) -> None:
        folder = results.pod_folder(self._state.pod, succeeded=succeeded)
        with self._scope:
            if self._sends_only_log:
                await self._empty()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._sync)
                nursery.start_soon(self._follow_deletion)
                for failures in count(1):
                    if await self._attempt(folder):
                        break
                    await trio.sleep(backoff_s(failures, RETRY_S, RETRY_MAX_S))
                nursery.cancel_scope.cancel()
            self._show(SUCCEEDED if succeeded else FAILED, status="True")
        self._is_sending = False
        self._context.wake()

    async def _follow_deletion(self) -> None:
        report_at = trio.current_time()
        while True:
            await trio.sleep(LOOK_S)
            if not is_deleting(self._state.pod):
                continue
            if stored := self._stored():
                self._discard_if_due(stored)
            is_copying = self._condition.reason == results.COPYING
            if self._has_advanced and is_copying and trio.current_time() >= report_at:
                self._has_advanced, report_at = False, trio.current_time() + REPORT_S
                now = times.from_epoch(time.time())
                self._condition = evolve(self._condition, last_probe_time=now)
                self._context.wake()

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
        accepted = trio.Event()

        def advance() -> None:
            accepted.set()
            self._has_advanced = True

        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._show_resumed, accepted)
            try:
                pod = evolve(self._state.pod, status=self._final or self._state.pod.status)
                await results_copy.copy(pod, self._deps, folder, advance)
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
        return False

    async def _show_resumed(self, accepted: trio.Event) -> None:
        with trio.move_on_after(RESUMED_S):
            await accepted.wait()
            await trio.sleep(ACCEPTED_S)
        self._show(results.COPYING)

    def _show(self, reason: str, message: str | None = None, status: str = "False") -> None:
        self._condition = evolve(_COPYING, status=status, reason=reason, message=message)
        self._context.wake()
