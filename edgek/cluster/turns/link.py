"""Carries one host's questions to one arbiter, on a stream that stays open for the next edit.

An arbiter that does not answer in time is silent. The link then dials until it answers again.
"""

from __future__ import annotations

import logging
from collections import deque
from collections.abc import Awaitable, Callable

import trio

from edgek.cluster.turns import wire
from edgek.cluster.turns.wire import Answer, End, GiveBack, Question
from edgek.errors import BadRequest, EdgekError, first_of
from edgek.util.backoff import next_backoff_s
from edgek.util.classes import define, field

log = logging.getLogger(__name__)

REDIAL_FIRST_S = 0.05
REDIAL_MAX_S = 2.0
_BROKEN = (OSError, EdgekError, trio.BrokenResourceError, trio.ClosedResourceError)


@define(eq=False)
class Pending:
    """A question that was sent. If it is done without an answer, the arbiter is silent."""

    frame: bytes
    done: trio.Event = field(factory=trio.Event)
    answer: Answer | None = None


class Link:
    """`run` must be running until `close`."""

    def __init__(self, member: str, dial: Callable[[], Awaitable[trio.abc.Stream]]) -> None:
        self._member = member
        self._dial = dial
        self._unsent: list[bytes] = []
        self._pending: deque[Pending] = deque()
        self._has_work = trio.Event()
        self._running = trio.CancelScope()
        self._talking = trio.CancelScope()
        self.is_silent = False

    def ask(self, question: Question) -> Pending:
        pending = Pending(wire.encode(question))
        self._pending.append(pending)
        self._send(pending.frame)
        return pending

    def tell(self, message: GiveBack | End) -> None:
        """The message may be lost. The arbiter then forgets the request after a second."""
        if not self.is_silent:
            self._send(wire.encode(message))

    def note_silence(self, cause: str) -> None:
        """Give up the open questions and the stream."""
        if not self.is_silent:
            log.info("turns.silent node=%s cause=%r", self._member, cause)
        self.is_silent = True
        self._talking.cancel()
        self._has_work.set()
        self._drop_questions()

    def close(self) -> None:
        self._running.cancel()
        self._drop_questions()

    async def run(self) -> None:
        with self._running:
            while True:
                while not (self._unsent or self.is_silent):
                    await self._wait_for_work()
                await self._talk(await self._connect())
                # The member may have restarted since the last edit, so ask again on a new stream.
                self._unsent = [pending.frame for pending in self._pending]
                await trio.sleep(REDIAL_FIRST_S)

    async def _connect(self) -> trio.abc.Stream:
        pause_s = 0.0
        while True:
            try:
                stream = await self._dial()
            except _BROKEN as error:
                self.note_silence(str(error))
                pause_s = next_backoff_s(pause_s, REDIAL_FIRST_S, REDIAL_MAX_S)
                await trio.sleep(pause_s)
            else:
                self.is_silent = False
                return stream

    async def _talk(self, stream: trio.abc.Stream) -> None:
        try:
            async with trio.open_nursery() as nursery:
                self._talking = nursery.cancel_scope
                nursery.start_soon(self._write, stream)
                await self._read(stream)
                nursery.cancel_scope.cancel()
        except* _BROKEN as group:
            log.info("turns.ended node=%s cause=%r", self._member, str(first_of(group)))
        finally:
            await trio.aclose_forcefully(stream)

    async def _write(self, stream: trio.abc.Stream) -> None:
        while True:
            while not self._unsent:
                await self._wait_for_work()
            frames, self._unsent = self._unsent, []
            await stream.send_all(b"".join(frames))

    async def _read(self, stream: trio.abc.Stream) -> None:
        decoder = wire.Decoder()
        while data := await stream.receive_some():
            for message in decoder.feed(data):
                if not isinstance(message, Answer) or not self._pending:
                    raise BadRequest("read message: it answers no question")
                pending = self._pending.popleft()
                pending.answer = message
                pending.done.set()

    def _send(self, frame: bytes) -> None:
        self._unsent.append(frame)
        self._has_work.set()

    async def _wait_for_work(self) -> None:
        self._has_work = trio.Event()
        await self._has_work.wait()

    def _drop_questions(self) -> None:
        self._unsent.clear()
        while self._pending:
            self._pending.popleft().done.set()
