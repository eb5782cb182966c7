"""The messages about turns, and their frames. This module is pure.

A frame is that of `security/joining.py`. The host that dials sends the first three messages, and
the arbiter answers each question, in order.

    {"ask": ticket, "objects": [[kind, namespace, name, n, stamps or null], ...]}
    {"back": ticket}
    {"end": ticket, "origin": origin, "seq": seq}
    {"yes": true or false, "highest": ticket}
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from edgek.api.meta import ObjectKey
from edgek.cluster.security import joining
from edgek.cluster.store.edits.edit_stamps import EditStamps
from edgek.errors import BadRequest
from edgek.util.classes import frozen

PROTOCOL = "edgek-turns/1"  # ALPN
LEVEL = 8  # An older member is not asked.
FRAME_BYTES_MAX = 16 << 20  # An object takes about 100 bytes.
NUMBER_MAX = 1 << 53


@frozen
class Question:
    """Asks for the turn of all these objects. A request keeps its ticket through all attempts."""

    ticket: int
    objects: Mapping[ObjectKey, EditStamps]


@frozen
class GiveBack:
    """Returns a yes, because another arbiter said no. The request keeps its place in line."""

    ticket: int


@frozen
class End:
    """Ends a request. Its write is in the log of `origin` up to `seq`, which is 0 without one."""

    ticket: int
    origin: str = ""
    seq: int = 0


@frozen
class Answer:
    """`highest` is the highest ticket that the arbiter has seen."""

    is_yes: bool
    highest: int


Message = Question | GiveBack | End | Answer


def encode(message: Message) -> bytes:
    match message:
        case Question():
            objects = [(*key, *stamps) for key, stamps in message.objects.items()]
            return joining.frame({"ask": message.ticket, "objects": objects})
        case GiveBack():
            return joining.frame({"back": message.ticket})
        case End():
            return joining.frame(
                {"end": message.ticket, "origin": message.origin, "seq": message.seq}
            )
        case Answer():
            return joining.frame({"yes": message.is_yes, "highest": message.highest})


class Decoder:
    """Turns the bytes of one stream into messages."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes | bytearray) -> list[Message]:
        """Return the messages that are now complete. Raises BadRequest."""
        buffer, head = self._buffer, joining.HEAD.size
        buffer += data
        messages = []
        while len(buffer) >= head:
            end = head + joining.length_of(bytes(buffer[:head]), FRAME_BYTES_MAX)
            if len(buffer) < end:
                break
            messages.append(_message(joining.parse(bytes(buffer[head:end]))))
            del buffer[:end]
        return messages


def _message(doc: dict[str, Any]) -> Message:
    match doc:
        case {"ask": ticket, "objects": list(objects)}:
            return Question(_number(ticket), dict(map(_object, objects)))
        case {"back": ticket}:
            return GiveBack(_number(ticket))
        case {"end": ticket, "origin": str(origin), "seq": seq}:
            return End(_number(ticket), origin, _number(seq))
        case {"yes": bool(is_yes), "highest": highest}:
            return Answer(is_yes, _number(highest))
    raise BadRequest("read message: it is no message about turns")


def _object(row: Any) -> tuple[ObjectKey, EditStamps]:
    match row:
        case [str(kind), str(namespace), str(name), int(n), None | dict() as seen]:
            for seq in (seen or {}).values():
                _number(seq)
            return ObjectKey(kind, namespace, name), EditStamps(n, seen)
    raise BadRequest("read message: expected an object's key, incarnation and stamps")


def _number(value: Any) -> int:
    if type(value) is not int or not 0 <= value <= NUMBER_MAX:
        raise BadRequest(f"read message: expected a number from 0 to {NUMBER_MAX}")
    return value
