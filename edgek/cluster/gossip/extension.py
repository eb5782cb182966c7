"""Encodes the optional fields that follow a member's fixed ones: `Alive.extension`. Pure.

Each field is tag (1), length (1), value. A reader skips unknown tags and forwards the extension
unchanged, so new fields pass through older members. The input is untrusted: parsing stops at a
truncated field and keeps the fields before it.

    1  away_s (2): the agent is restarting and will be back within this many seconds
    2  moved (0): the state directory was last used by a member at another address
    3  adrift (0): the member's replication is stalled (replication/stall.py)
    4  level (1): the agent's feature level, 1 if absent (api/levels.py)
"""

from __future__ import annotations

import struct
from collections.abc import Iterator

from attrs import evolve

from edgek.cluster.gossip.messages import EXTENSION_BYTES_MAX, Alive

AWAY, MOVED, ADRIFT, LEVEL = 1, 2, 3, 4
# No announcement keeps a dead host alive for longer. A slow host needs 20 s for a restart, and
# perhaps a minute for an upgrade with a disk check.
AWAY_S_MAX = 600
_AWAY = struct.Struct(">H")


def away_s(alive: Alive) -> int:
    """The restart time that the member announced, or 0 if it is not restarting."""
    value = dict(_fields(alive.extension)).get(AWAY, b"")
    return min(_AWAY.unpack(value)[0], AWAY_S_MAX) if len(value) == _AWAY.size else 0


def with_away(alive: Alive, seconds: float) -> Alive:
    """Sets the restart time, or removes it for 0. Changes nothing if the field does not fit."""
    value = _AWAY.pack(min(int(seconds), AWAY_S_MAX)) if seconds >= 1 else None
    return _with(alive, AWAY, value)


def moved(alive: Alive) -> bool:
    return _has(alive, MOVED)


def with_moved(alive: Alive, present: bool = True) -> Alive:
    """Sets or removes the `moved` field. Changes nothing if the field does not fit."""
    return _with(alive, MOVED, b"" if present else None)


def adrift(alive: Alive) -> bool:
    return _has(alive, ADRIFT)


def with_adrift(alive: Alive, present: bool) -> Alive:
    """Sets or removes the `adrift` field. Changes nothing if the field does not fit."""
    return _with(alive, ADRIFT, b"" if present else None)


def level(alive: Alive) -> int:
    value = dict(_fields(alive.extension)).get(LEVEL)
    return value[0] if value else 1


def level_field(level: int) -> bytes:
    """The extension that an agent of this feature level starts with."""
    return _encode(LEVEL, bytes((level,))) if level > 1 else b""


def _has(alive: Alive, wanted: int) -> bool:
    return any(tag == wanted for tag, _ in _fields(alive.extension))


def _with(alive: Alive, tag: int, value: bytes | None) -> Alive:
    """The field comes first: what follows may be of a layout that we do not know."""
    whole = (b"" if value is None else _encode(tag, value)) + _without(alive.extension, tag)
    return evolve(alive, extension=whole) if len(whole) <= EXTENSION_BYTES_MAX else alive


def _without(data: bytes, unwanted: int) -> bytes:
    kept = b"".join(_encode(tag, value) for tag, value in _fields(data) if tag != unwanted)
    return kept + data[_read_bytes(data) :]


def _encode(tag: int, value: bytes) -> bytes:
    return bytes((tag, len(value))) + value


def _fields(data: bytes) -> Iterator[tuple[int, bytes]]:
    at = 0
    while at + 2 <= len(data) and at + 2 + data[at + 1] <= len(data):
        end = at + 2 + data[at + 1]
        yield data[at], data[at + 2 : end]
        at = end


def _read_bytes(data: bytes) -> int:
    return sum(2 + len(value) for _, value in _fields(data))
