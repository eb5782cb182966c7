"""Answers repeated UDP queries in a thread, so that they do not delay the agent's event loop.

The thread looks each query up in a dictionary that the event loop maintains (`Answers.ready`), and
passes the misses to the loop. It never closes the socket.
"""

from __future__ import annotations

import os
import select
import socket
from collections.abc import Callable, Mapping

BATCH = 64  # queries read before the misses are passed on and `stop` is checked
QUERY_BYTES_MAX = 4096  # a question has at most 300 bytes, plus EDNS options

Address = tuple[str, int] | tuple[str, int, int, int]
OnMiss = Callable[[list[tuple[bytes, Address]]], None]


class Responder:
    """`ready` maps a query to its answer, both without the two-byte id. `on_miss` is called in the
    responder's thread with the other queries and their senders."""

    def __init__(self, sock: socket.socket, ready: Mapping[bytes, bytes], on_miss: OnMiss) -> None:
        self.queries = 0
        self.dropped = 0  # answers that the kernel refused to send
        self._socket = sock
        self._ready = ready
        self._on_miss = on_miss
        self._stop_r, self._stop_w = os.pipe2(os.O_CLOEXEC)

    def stop(self) -> None:
        """Make `run` return. Call it once, from any thread."""
        os.close(self._stop_w)

    def run(self) -> None:
        """Answer queries until `stop` is called."""
        self._socket.setblocking(False)
        poll = select.poll()
        poll.register(self._socket, select.POLLIN)
        poll.register(self._stop_r, select.POLLIN)
        try:
            while all(fd != self._stop_r for fd, _ in poll.poll()):
                self._answer_batch()
        finally:
            os.close(self._stop_r)

    def _answer_batch(self) -> None:
        misses: list[tuple[bytes, Address]] = []
        for _ in range(BATCH):
            try:
                query, peer = self._socket.recvfrom(QUERY_BYTES_MAX)
            except OSError:
                break
            self.queries += 1
            reply = self._ready.get(query[2:])
            if reply is None:
                misses.append((query, peer))
                continue
            try:
                self._socket.sendto(query[:2] + reply, peer)
            except OSError:  # No route back, or a full queue: the client will retry.
                self.dropped += 1
        if misses:
            self._on_miss(misses)
