"""Keeps one connection and one request queue per voter, and passes the responses back.

A connection opens on demand and carries one request at a time. It closes after IDLE_S without
a request, or after any error. The state machines retry lost requests. Requests to this node's own
voter need no connection.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from functools import partial

import trio

from edgek.cluster.fencing import messages as m
from edgek.cluster.fencing import stream as streams
from edgek.errors import EdgekError
from edgek.util.classes import Factory, define

log = logging.getLogger(__name__)

OUT_MAX = 64  # queued requests per voter; the oldest is dropped and retried later
IDLE_S = 60.0  # an idle connection is closed after this time
ANSWER_S = 2.0  # the timeout for a voter's response

_LOST = (
    EdgekError,
    OSError,  # includes TLS errors
    trio.BrokenResourceError,
    trio.ClosedResourceError,
    trio.TooSlowError,
)

Dial = Callable[[str], AbstractAsyncContextManager[trio.abc.Stream]]  # by node id; raises
Ask = Callable[[m.Request], Awaitable[m.Response]]


@define(eq=False, repr=False, slots=False)
class VoterConnections:
    """The connections to the voters. Requests are sent only while `run` is running."""

    _me: str
    _cluster: str
    _dial: Dial  # It must time out by itself, and may raise EdgekError or OSError.
    _own_vote: Ask  # It may raise EdgekError or OSError.
    _on_response: Callable[[str, m.Response], None]  # It gets the voter too, and must not raise.
    _queues: dict[str, RequestQueue] = Factory(dict)
    _new: list[str] = Factory(list)
    _some_new: trio.Event = Factory(trio.Event)

    def put(self, voter: str, request: m.Request) -> None:
        """Queues a request for the voter with that node id."""
        queue = self._queues.get(voter)
        if queue is None:
            queue = self._queues[voter] = RequestQueue()
            self._new.append(voter)
            self._some_new.set()
        queue.put(request)

    async def run(self) -> None:
        """Until cancelled."""
        async with trio.open_nursery() as nursery:
            while True:
                new, self._new, self._some_new = self._new, [], trio.Event()
                for voter in new:
                    nursery.start_soon(self._follow, voter, self._queues[voter])
                await self._some_new.wait()

    async def _follow(self, voter: str, queue: RequestQueue) -> None:
        """Sends the queued requests to `voter` until the queue has been idle for IDLE_S."""
        while await queue.wait(IDLE_S):
            try:
                if voter == self._me:
                    await self._ask_all(voter, queue, self._own_vote)
                    continue
                async with self._dial(voter) as stream:
                    client = streams.Client(stream, self._cluster)
                    await self._ask_all(voter, queue, partial(client.ask, timeout_s=ANSWER_S))
            except _LOST as error:
                log.debug("fencing.voter_away voter=%s cause=%s", voter, error)
                queue.clear()
        del self._queues[voter]

    async def _ask_all(self, voter: str, queue: RequestQueue, ask: Ask) -> None:
        while await queue.wait(IDLE_S):
            self._on_response(voter, await ask(queue.take()))


class RequestQueue:
    """The queued requests for one voter, oldest first."""

    def __init__(self) -> None:
        self._waiting: list[m.Request] = []
        self._some = trio.Event()

    def put(self, request: m.Request) -> None:
        if isinstance(request, m.Ask):  # It replaces older requests for the same identities.
            same = [r for r in self._waiting if isinstance(r, m.Ask)]
            for old in same:
                if {i.identity for i in old.items} <= {i.identity for i in request.items}:
                    self._waiting.remove(old)
        self._waiting.append(request)
        del self._waiting[:-OUT_MAX]
        self._some.set()

    def take(self) -> m.Request:
        request = self._waiting.pop(0)
        if not self._waiting:
            self._some = trio.Event()
        return request

    def clear(self) -> None:
        self._waiting.clear()
        self._some = trio.Event()

    async def wait(self, idle_s: float) -> bool:
        """Waits for a request. Returns False if none arrives within `idle_s`."""
        with trio.move_on_after(idle_s):
            await self._some.wait()
        return bool(self._waiting)
