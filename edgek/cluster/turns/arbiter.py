"""Decides whose turn it is to edit an object. This module is pure, and its state is never stored.

The answer is yes if, for all objects of the question:

    the arbiter knows no newer edit than the host that asks,
    no other host has a yes whose write has not arrived, and
    no other host waits with an earlier ticket.

Without the third rule, a busy client on the arbiter's own host would take every turn. Tickets come
from a Lamport clock, so all arbiters put two requests into the same order.

Source: Lamport's bakery algorithm, 1974.
"""

from __future__ import annotations

from collections.abc import Mapping

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.log import NOWHERE, Position
from edgek.cluster.store.edits.edit_stamps import EditStamps
from edgek.cluster.turns.wire import Answer, End, GiveBack, Question
from edgek.util.classes import define

KEPT_S = 1.0  # A yes, or a place in line, lasts this long after its question.


@define
class _Request:
    keys: frozenset[ObjectKey]
    until: float
    has_yes: bool
    written: End | None = None  # None until its host has committed

    def is_over(self, logs: Mapping[str, Position], now: float) -> bool:
        if now >= self.until:
            return True
        write = self.written
        return write is not None and logs.get(write.origin, NOWHERE).seq >= write.seq


class Arbiter:
    """The yeses that one member has given, and the requests that wait for one."""

    def __init__(self) -> None:
        self._requests: dict[tuple[int, str], _Request] = {}  # by ticket and host
        self._highest = 0

    def next_ticket(self) -> int:
        """Return a ticket for a request of this host. It comes after all that are known here."""
        self._highest += 1
        return self._highest

    def note_ticket(self, ticket: int) -> None:
        self._highest = max(self._highest, ticket)

    def answer(
        self,
        host: str,
        question: Question,
        known: Mapping[ObjectKey, EditStamps],
        logs: Mapping[str, Position],
        now: float,
    ) -> Answer:
        """`known` has this store's stamps of the objects, and must be read after `logs`."""
        self.note_ticket(question.ticket)
        self._requests = {
            place: request
            for place, request in self._requests.items()
            if not request.is_over(logs, now)
        }
        keys = frozenset(question.objects)
        is_stale = any(known[key].is_newer_than(its) for key, its in question.objects.items())
        is_yes = not is_stale and not self._must_wait(question.ticket, host, keys)
        self._requests[question.ticket, host] = _Request(keys, now + KEPT_S, is_yes)
        return Answer(is_yes, self._highest)

    def take_back(self, host: str, message: GiveBack | End) -> None:
        """Note that a host no longer needs its yes, or needs it until its write has arrived."""
        request = self._requests.get((message.ticket, host))
        if request is None:
            return
        if isinstance(message, GiveBack):
            request.has_yes = False
        elif request.has_yes and message.seq:
            request.written = message
        else:
            del self._requests[message.ticket, host]

    def _must_wait(self, ticket: int, host: str, keys: frozenset[ObjectKey]) -> bool:
        """A host's own requests do not count, because its store puts them into an order."""
        return any(
            (other.has_yes or place < (ticket, host)) and not other.keys.isdisjoint(keys)
            for place, other in self._requests.items()
            if place[1] != host
        )
