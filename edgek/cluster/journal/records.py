"""The journal's records, as lines of its file and of its messages. Pure.

A line is the CRC-32 of its body in eight hex digits, a space, and the body: a JSON array of a tag
and the record's fields. A reader ignores further fields and unknown tags.

Times are milliseconds. Two of them belong to every record that is kept:

    kept_ms     the running time (`clock.py`) of the host that keeps it, which gives its age
    latest_ms   the latest wall time at which it may have happened, if a clock was set back
"""

from __future__ import annotations

from typing import NamedTuple, get_type_hints
from zlib import crc32

import orjson

from edgek.cluster.journal.occurrence import Occurrence, Subject
from edgek.cluster.replication.hlc import Stamp


class Entry(NamedTuple):
    """An Occurrence. It is flat, because a question decodes thousands."""

    host: str
    stamp_ms: int
    counter: int
    last_stamp_ms: int
    last_counter: int
    at_ms: int
    last_at_ms: int
    repeats: int
    namespace: str
    namespace_uid: str
    kind: str
    name: str
    uid: str
    owner_kind: str
    owner_name: str
    owner_uid: str
    type: str
    reason: str
    message: str
    component: str
    facts: dict[str, str]
    kept_ms: int
    latest_ms: int

    def first(self) -> tuple[int, int]:
        return self.stamp_ms, self.counter

    def last(self) -> tuple[int, int]:
        return self.last_stamp_ms, self.last_counter

    def run_key(self) -> tuple[str, ...]:
        """Entries with one key are repeats of each other."""
        return self.host, self.uid, self.kind, self.name, self.type, self.reason, self.message

    def extended_to(self, later: Entry, repeats: int) -> Entry:
        return self._replace(
            last_stamp_ms=later.last_stamp_ms,
            last_counter=later.last_counter,
            last_at_ms=later.last_at_ms,
            repeats=repeats,
            kept_ms=later.kept_ms,
            latest_ms=max(self.latest_ms, later.latest_ms),
        )

    def occurrence(self) -> Occurrence:
        return Occurrence(
            host=self.host,
            stamp=Stamp(self.stamp_ms, self.counter),
            last_stamp=Stamp(self.last_stamp_ms, self.last_counter),
            at=self.at_ms / 1000,
            last_at=self.last_at_ms / 1000,
            about=Subject(self.kind, self.namespace, self.name, self.uid),
            owner=Subject(self.owner_kind, self.namespace, self.owner_name, self.owner_uid),
            type=self.type,
            reason=self.reason,
            message=self.message,
            facts=self.facts,
            component=self.component,
            count=self.repeats,
        )


class Loss(NamedTuple):
    """A span of which the journal lacks events."""

    host: str
    cause: str  # the value of a GapCause
    since_ms: int
    until_ms: int
    kept_ms: int
    latest_ms: int
    namespace: str = ""
    namespace_uid: str = ""
    owner_kind: str = ""
    owner_name: str = ""
    owner_uid: str = ""
    copy_on: str = ""  # the host that was getting the events


class Mark(NamedTuple):
    """Ends each write with what the next start needs."""

    boot_id: str = ""
    boot_ms: int = 0  # the running time at which that boot began
    running_ms: int = 0
    compacted_ms: int = 0  # the running time of the last compaction
    wall_ms: int = 0
    stamp_ms: int = 0
    counter: int = 0
    copy_on: str = ""
    is_clean: bool = True  # The agent stopped after this write.


class Question(NamedTuple):
    namespace: str
    since_ms: int
    ago_ms: int  # how long before the question that was, by the clock of the host that asks


class Held(NamedTuple):
    """Says in an answer that the journal has events of that host, and when the last happened."""

    host: str
    last_at_ms: int


Record = Entry | Loss | Mark | Question | Held
Kept = Entry | Loss

_CLASSES: dict[str, type[Record]] = {"e": Entry, "l": Loss, "m": Mark, "q": Question, "h": Held}
_TAGS = {cls: tag for tag, cls in _CLASSES.items()}
_TYPES = {
    tag: [getattr(hint, "__origin__", hint) for hint in get_type_hints(cls).values()]
    for tag, cls in _CLASSES.items()
}
BODY_AT = 9


class Decoded(NamedTuple):
    records: list[Record]
    damaged: int  # lines that are unreadable although a sound one follows


def encode(record: Record) -> bytes:
    body = orjson.dumps([_TAGS[type(record)], *record])
    return b"%08x %b\n" % (crc32(body), body)


def is_whole(line: bytes) -> bool:
    """Return whether a line, without its end, is as it was written."""
    return len(line) > BODY_AT and line[:BODY_AT] == b"%08x " % crc32(line[BODY_AT:])


def decode(data: bytes) -> Decoded:
    """Return the sound records. A torn tail is not counted as damage."""
    records: list[Record] = []
    damaged = broken = 0
    for line in data.split(b"\n")[:-1]:
        if not is_whole(line):
            broken += 1
            continue
        damaged = broken
        if (record := _record(line[BODY_AT:])) is not None:
            records.append(record)
    return Decoded(records, damaged)


def _record(body: bytes) -> Record | None:
    try:
        row = orjson.loads(body)
    except orjson.JSONDecodeError:
        return None
    if not (isinstance(row, list) and row and isinstance(row[0], str) and row[0] in _TYPES):
        return None
    types = _TYPES[row[0]]
    values = row[1 : len(types) + 1]
    if list(map(type, values)) != types:
        return None
    record = _CLASSES[row[0]]._make(values)
    if isinstance(record, Entry) and not all(isinstance(v, str) for v in record.facts.values()):
        return None
    return record
