"""Connections between the tasks of two agents, or from a command to its host's agent.

Bytes arrive in order. They wait while the way is cut, and are lost with their sender's power.
"""

from __future__ import annotations

from collections import deque
from contextlib import nullcontext
from typing import TYPE_CHECKING

import trio

if TYPE_CHECKING:
    from tests.simulation.cluster.agent import Agent

RETRY_S = 1.0  # while the way is cut
KEEPALIVE_S = 40.0  # until TCP has found that the other end is gone


class End(trio.abc.Stream):
    """`in_task` is False for the end that a command holds, which reads `received` itself."""

    def __init__(self, agent: Agent, *, in_task: bool = True) -> None:
        self.agent, self.other = agent, self
        self.received, self.ended = b"", False
        self._tasks = agent.volumes.tasks if in_task else nullcontext()
        self._in_task, self._closed = in_task, False
        self._sent = deque[bytes]()  # b"" ends the stream
        self._readers = trio.lowlevel.ParkingLot()

    def joined(self, other: End) -> End:
        self.other, other.other = other, self
        return self

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        await trio.lowlevel.checkpoint()
        if self._closed:
            raise trio.ClosedResourceError
        if not self.agent.gone:
            self.sendall(bytes(data))

    async def wait_send_all_might_not_block(self) -> None:
        await trio.lowlevel.checkpoint()

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        await trio.lowlevel.checkpoint()
        while not self.received and not self.ended:
            with trio.move_on_after(KEEPALIVE_S) as idle:
                await self._readers.park()
            self.ended |= idle.cancelled_caught and self.other.agent.gone
        return self.take(max_bytes)

    async def aclose(self) -> None:
        self.close()
        await trio.lowlevel.checkpoint()

    def take(self, most: int | None) -> bytes:
        data = self.received[:most]
        self.received = self.received[len(data) :]
        return data

    def sendall(self, data: bytes) -> None:
        if data:
            self._send(data)

    def close(self) -> None:
        if not self._closed:
            self._closed = True
            self._send(b"")

    def _send(self, data: bytes) -> None:
        self._sent.append(data)
        if len(self._sent) == 1:
            net = self.agent.world.net
            net.after(0.0 if self.other.agent is self.agent else net.late_s(), self._deliver)

    def _deliver(self) -> None:
        net, other = self.agent.world.net, self.other
        here, there = self.agent.place, other.agent.place
        if self.agent.gone and other.agent.gone:
            return
        if not (net.reaches(here, there) and net.reaches(there, here)):
            if not self.agent.gone:
                net.after(RETRY_S, self._deliver)
            return
        sent, self._sent = self._sent, deque()
        if other.agent.gone:
            self._arrive([b""])  # Its host answers with a reset.
        else:
            other._arrive(sent)

    def _arrive(self, pieces) -> None:
        self.received += b"".join(pieces)
        self.ended |= not pieces[-1]
        with self._tasks:
            self._readers.unpark_all()
