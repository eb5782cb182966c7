"""Starts the container of a one-off pod for the first client that attaches to it.

The client is connected before the program runs, so it misses no output, and its session ends with
the program's exit code. The program goes on if the client is lost.
"""

from __future__ import annotations

from functools import partial

import trio

from edgek.api.kinds.pod_state import CUT_OFF
from edgek.errors import RuntimeFailed, Unavailable
from edgek.pods.exec.attach import Attached, FirstClient
from edgek.pods.worker import PodWorker

START_TIMEOUT_S = 1000.0  # A new volume is first filled with the image's files.


async def start_attached(worker: PodWorker, container: str, *, stdin: bool) -> Attached:
    """Let the container start, and return its session. Raises RuntimeFailed if it does not."""
    state = worker.state
    spec = state.spec(container)
    keeps_input = bool(spec and spec.stdin and not spec.tty and not stdin)  # as for `run -d`
    client = state.first_client = FirstClient(stdin, only_starts=keeps_input)

    def has_started() -> bool:
        newest = state.observed.newest(container)
        return newest is not None and newest.started_at > 0

    try:
        worker.wake()
        with trio.move_on_after(START_TIMEOUT_S):
            await worker.wait_until(lambda: has_started() or state.is_ending())
        if client.session is None or not has_started():
            newest = state.observed.newest(container)
            cause = f": {newest.message}" if newest and newest.message else ""
            raise RuntimeFailed(f"the container did not start{cause}")
    except BaseException:
        client.disconnect()
        raise
    finally:
        state.first_client = None
    client.session.exit_code = partial(_exit_code, worker, container)
    return client.session


async def _exit_code(worker: PodWorker, container: str) -> int:
    """Wait for the program's exit code. Raises Unavailable if edgek has interrupted it."""
    await worker.wait_ended()
    ended = worker.state.observed.newest(container)
    if ended is None or ended.reason == CUT_OFF:
        raise Unavailable(
            "the program was stopped before its end, as for a restore or a shutdown",
            hint="it does not start again by itself",
        )
    return ended.exit_code
