"""Has a pod's inputs fetched to this host, and says what the pod waits for meanwhile.

No container is created before they are whole, so the wait costs a Job no retry. The fetch is no
action of the plan, because the end of a pod waits for those.
"""

from __future__ import annotations

import logging
from pathlib import Path

import trio

from edgek.controllers.start_errors import INPUTS_AWAY, INPUTS_FAILED, INPUTS_FETCHING, INPUTS_LOST
from edgek.errors import EdgekError
from edgek.host.mounts.prepare import MountSource
from edgek.host.runtime.model import WaitingReason
from edgek.pods.dependencies import Dependencies
from edgek.pods.state import PodState, WorkerContext
from edgek.storage.inputs.interface import Inputs, InputsAway, InputsLost
from edgek.util.backoff import backoff_s
from edgek.util.humanize import binary_size

log = logging.getLogger(__name__)

RETRY_S_MIN, RETRY_S_MAX = 1.0, 15.0  # Nothing announces that a tree was uploaded again.
PROGRESS_S = 3.0  # between two changes of the pod's status, which every host receives
FETCHING = "fetching its inputs"


class InputsFetch:
    def __init__(self, state: PodState, context: WorkerContext, deps: Dependencies) -> None:
        self._state = state
        self._context = context
        self._deps = deps
        self._scope: trio.CancelScope | None = None  # of the task that fetches
        self._waiting = _waiting(FETCHING, INPUTS_FETCHING)
        self._shown_at = float("-inf")

    def sync(self) -> WaitingReason | None:
        """Start or end the fetch. Return why the volumes cannot be prepared yet, or None."""
        if not self._missing():
            return None
        if self._state.is_ending():
            if self._scope is not None:
                self._scope.cancel()
        elif self._scope is None:
            self._scope = trio.CancelScope()
            self._context.background(self._run, self._scope)
        return self._waiting

    def _missing(self) -> dict[str, str]:
        """Return the digests of the trees that the pod does not have, by the volume's name."""
        return {
            volume.name: volume.inputs.digest or ""
            for volume in self._state.pod.spec.volumes
            if volume.inputs is not None and volume.name not in self._state.inputs
        }

    async def _run(self, scope: trio.CancelScope) -> None:
        with scope:
            for name, digest in self._missing().items():
                folder = await self._fetch(digest)
                self._state.inputs[name] = MountSource(folder, read_only=True, host_path=False)
                self._show(_waiting(FETCHING, INPUTS_FETCHING))
        self._scope = None
        self._context.wake()

    async def _fetch(self, digest: str) -> Path:
        """Try until the tree is here. The last error is shown until bytes arrive again."""
        namespace, failures = self._state.key.namespace, 0
        while True:
            try:
                return await _trees(self._deps).ensure(namespace, digest, self._progress)
            except EdgekError as error:
                self._fail(error.message, _cause(error))
            except OSError as error:
                self._fail(str(error), INPUTS_FAILED)
            except Exception as error:  # A bug stops this pod, and not the agent.
                log.exception("podman.inputs_broke pod=%s", self._state.key)
                self._fail(f"{type(error).__name__}: {error}", INPUTS_FAILED)
            failures += 1
            await trio.sleep(backoff_s(failures, RETRY_S_MIN, RETRY_S_MAX))

    def _progress(self, done_bytes: int, total_bytes: int) -> None:
        now = trio.current_time()
        if total_bytes and now >= self._shown_at + PROGRESS_S:
            self._shown_at = now
            amount = f"{binary_size(done_bytes)} of {binary_size(total_bytes)}"
            self._show(_waiting(f"{FETCHING}: {amount}", INPUTS_FETCHING))

    def _fail(self, why: str, cause: str) -> None:
        waiting = _waiting(f"waiting for its inputs: {why}", cause)
        if waiting != self._waiting:
            self._context.event("Warning", "FailedMount", waiting.message)
        self._show(waiting)

    def _show(self, waiting: WaitingReason) -> None:
        self._waiting = waiting
        self._context.wake()


def _trees(deps: Dependencies) -> Inputs:
    return deps.claims.inputs.get()


def _waiting(message: str, cause: str) -> WaitingReason:
    return WaitingReason("ContainerCreating", message, facts={"cause": cause})


def _cause(error: EdgekError) -> str:
    if isinstance(error, InputsLost):
        return INPUTS_LOST
    return INPUTS_AWAY if isinstance(error, InputsAway) else INPUTS_FAILED
