"""What a Notifier has said, which survives restarts and the loss of the sending node.

Each node writes its own annotation (`api/records.py`). It holds a version vector, so that records
from the two sides of a partition are recognised as concurrent without trusting any clock.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

import orjson

from edgek.api.kinds.notifier import Notifier
from edgek.api.meta import ObjectKey
from edgek.api.records import PREFIX, records_in
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.naming import short_hash
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.util.classes import asdict, evolve, field, fields_dict, frozen

UNSETTLED, WARNING, RESOLVED, TEST = "Unsettled", "Warning", "Resolved", "Test"
UPDATED = "Updated"  # the state of news that is told once, and has no end
# The mark of a record whose texts hold no output of a container. An earlier release leaves it out.
_UNQUOTED = "unquoted"


@frozen(kw_only=True)
class NotifiedCause:
    """A cause that a message has named. It is open until a message says that it is resolved."""

    warning: bool = False
    key: tuple[str, ...] = ()  # kind, namespace and name
    reason: str = ""
    happened: str = ""  # the same in the words of its Compose project
    recurring: bool = False  # It is an oscillation, which only a history shows.
    update: bool = False  # It is no problem, and counts as resolved from the start.
    relapses: int = 0  # how often in a row it soon came back
    resolved_at: float | None = None  # wall time
    pending: bool = False  # It is the news of a message that may not have arrived.

    @property
    def open(self) -> bool:
        return self.resolved_at is None

    def __str__(self) -> str:
        return f"{ObjectKey(*self.key)}: {self.reason}" if self.key else self.reason


@frozen(kw_only=True)
class NotifierRecord:
    """The default is that of a new Notifier, which has nothing to say about a settled cluster."""

    number: int = 0  # It counts the messages. A retry or a reminder keeps it.
    state: str = RESOLVED  # of that message
    causes: Mapping[str, NotifiedCause] = field(
        factory=dict
    )  # by id: the open and the recently resolved
    delivered: bool = True  # If False, the receiver may or may not have the message.
    error: str = ""  # why the last attempt failed
    heartbeat_error: str = ""  # why the heartbeat keeps failing
    checked: str = ""  # the `fingerprint` of the receiver that was checked last
    check_error: str = ""  # why that failed, until a message is accepted
    at: float = 0.0  # wall time of the first attempt
    node: str = ""
    version: Mapping[str, int] = field(factory=dict)  # the writes of each node that it includes

    @property
    def open(self) -> dict[str, NotifiedCause]:
        return {id_: told for id_, told in self.causes.items() if told.open}

    def written_by(self, node: str) -> NotifierRecord:
        version = {**self.version, node: self.version.get(node, 0) + 1}
        return evolve(self, node=node, version=version)

    def includes(self, other: NotifierRecord) -> bool:
        return all(self.version.get(node, 0) >= count for node, count in other.version.items())


def read(notifier: Notifier) -> NotifierRecord:
    return merge(map(decode, records_in(notifier.metadata.annotations).values()))


def write(notifier: Notifier, record: NotifierRecord, node: str) -> tuple[Write, ...]:
    key = PREFIX + short_hash(node, length=10)
    return edit(notifier, with_annotations(notifier, {key: encode(record)}))


def encode(record: NotifierRecord) -> str:
    doc = asdict(record, filter=lambda _, value: value not in (None, "", ()))
    for told in doc["causes"].values():  # There can be thousands, so the defaults are left out.
        for name in ("warning", "recurring", "update", "relapses", "pending"):
            if not told[name]:
                del told[name]
    return orjson.dumps(doc | {_UNQUOTED: True}).decode()


def decode(text: str) -> NotifierRecord:
    doc = orjson.loads(text)
    if "causes" not in doc:
        # 2026.12.1 stored no causes, so the open ones are sent once more. The number stays, because
        # a receiver drops a message with one that it has seen.
        return NotifierRecord(number=doc["number"], version=doc["version"])
    doc["causes"] = {
        id_: NotifiedCause(**_known(NotifiedCause, told | {"key": tuple(told.get("key", ()))}))
        for id_, told in doc["causes"].items()
    }
    if not doc.get(_UNQUOTED):
        doc["causes"] = {id_: _without_text(told) for id_, told in doc["causes"].items()}
    return NotifierRecord(**_known(NotifierRecord, doc))


def _without_text(told: NotifiedCause) -> NotifiedCause:
    if told.update or not told.reason:
        return told
    return evolve(told, reason="the problem that was reported earlier", happened="")


def _known(cls: type[NotifiedCause | NotifierRecord], doc: dict[str, Any]) -> dict[str, Any]:
    return {name: doc[name] for name in fields_dict(cls) if name in doc}


def merge(records: Iterable[NotifierRecord]) -> NotifierRecord:
    """Return the newest record. If concurrent ones disagree about a cause, nobody knows which
    message arrived last. It is then open and pending, so that its state is sent once more."""
    found = [NotifierRecord(), *records]
    heads = [a for a in found if not any(b.includes(a) and not a.includes(b) for b in found)]
    heads.sort(key=lambda h: (h.state == UNSETTLED, not h.delivered, h.number, h.node))
    last = heads[-1]
    nodes = {node for head in heads for node in head.version}
    version = {node: max(head.version.get(node, 0) for head in heads) for node in sorted(nodes)}
    causes, agree = {}, True
    for id_ in dict.fromkeys(id_ for head in heads for id_ in head.causes):
        each = [head.causes.get(id_) for head in heads]
        differ = len({told.warning if told and told.open else None for told in each}) > 1
        kept = max(filter(None, each), key=lambda told: (told.open, told.pending, not told.warning))
        pending = differ or any(told.pending for told in each if told)
        causes[id_], agree = evolve(kept, pending=pending), agree and not differ
    # A new number keeps a receiver from dropping the correction as a duplicate.
    number = max(head.number for head in heads) + (not agree and version != last.version)
    delivered = agree and all(head.delivered for head in heads)
    return evolve(last, number=number, causes=causes, delivered=delivered, version=version)
