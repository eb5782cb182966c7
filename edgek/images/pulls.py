"""Limits how many pulls run at once, starts them in order, and cancels stalled ones.

A pull counts against the limit while it makes progress. After QUIET_S without progress the next
pull may start, so a hung registry does not block other images. After STALLED_S without data the
pull fails, and its pod retries after a back-off. There is no timeout while layers are unpacked,
which can take minutes on an SD card. At most `at_once * (1 + STALLED_S / QUIET_S)` pulls are
therefore waiting for data at a time.
"""

from __future__ import annotations

from collections.abc import Callable

import trio

from edgek.errors import RuntimeFailed
from edgek.host.runtime.credentials import Credentials
from edgek.host.runtime.interface import Runtime
from edgek.host.runtime.model import Image
from edgek.util.classes import define, frozen

QUIET_S = 10.0  # Podman reports progress every second
# Ten times a registry's usual time to respond. A shorter time would lose the download in a brief
# outage, and a longer one would delay the error.
STALLED_S = 60.0
# The time for a registry's first response about an image that is already local (about 18 round
# trips). A longer time would delay `:latest` pods on a host that boots offline. With a shorter one,
# a host on a mobile link would never get the new image.
ANSWER_S = 10.0


class RegistrySilent(RuntimeFailed):
    """A pull was given up because the registry sent nothing for too long."""


@frozen
class Pulled:
    """`took_s` excludes the time spent in the queue."""

    image: Image
    took_s: float


@define(eq=False)
class _Pull:
    moved_at: float  # monotonic


class Pulls:
    def __init__(self, runtime: Runtime, at_once: int) -> None:
        self._runtime = runtime
        self._at_once = at_once
        self._queue: list[object] = []  # waiting callers, in order
        self._running: set[_Pull] = set()
        self._changed = trio.Event()

    async def pull(
        self, reference: str, answer_s: float = STALLED_S, credentials: Credentials | None = None
    ) -> Pulled:
        """Pull an image, failing if the registry does not respond within `answer_s`. Raises
        RuntimeFailed or RuntimeUnavailable. Cancelling the call stops the pull."""
        pull = await self._turn()
        try:
            return await self._pull(reference, pull, answer_s, credentials)
        finally:
            self._running.discard(pull)
            self._notify()

    async def _turn(self) -> _Pull:
        """Wait until this caller is next and fewer than `at_once` pulls are active."""
        me = object()
        self._queue.append(me)
        try:
            while self._queue[0] is not me or self._active() >= self._at_once:
                changed = self._changed
                with trio.move_on_at(self._next_quiet_at()):
                    await changed.wait()
            pull = _Pull(trio.current_time())
            self._running.add(pull)
            return pull
        finally:
            self._queue.remove(me)
            self._notify()

    async def _pull(
        self, reference: str, pull: _Pull, answer_s: float, credentials: Credentials | None
    ) -> Pulled:
        began = pull.moved_at
        with trio.CancelScope(deadline=began + answer_s) as scope:
            image = await self._runtime.pull(reference, self._on_progress(pull, scope), credentials)
            return Pulled(image, trio.current_time() - began)
        silent_s = answer_s if pull.moved_at == began else STALLED_S
        raise RegistrySilent(f"pull image {reference}: the registry sent nothing for {silent_s:g}s")

    def _on_progress(self, pull: _Pull, scope: trio.CancelScope) -> Callable[[bool], None]:
        def progress(more: bool) -> None:
            pull.moved_at = trio.current_time()
            scope.deadline = pull.moved_at + STALLED_S if more else float("inf")

        return progress

    def _active(self) -> int:
        return len(self._quiet_at())

    def _next_quiet_at(self) -> float:
        return min(self._quiet_at(), default=float("inf"))

    def _quiet_at(self) -> list[float]:
        """Return when each active pull will stop counting if it makes no more progress."""
        now = trio.current_time()
        return [at for pull in self._running if (at := pull.moved_at + QUIET_S) > now]

    def _notify(self) -> None:
        self._changed.set()
        self._changed = trio.Event()
