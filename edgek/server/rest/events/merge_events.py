"""Validates, orders and limits the Events that other nodes return.

Two nodes may each record an Event about the same occurrence. Both are kept, each with its
`source.host`. Anything that is not a well-formed Event is dropped.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

import orjson

from edgek.cluster.store.api import Document
from edgek.errors import PeerUnavailable
from edgek.server.http.messages import Headers
from edgek.util.classes import frozen

NODE_EVENTS_MAX = 2000  # of one node; twice the default of a ring (events_kept_max)
EVENTS_MAX = 5000  # of all nodes, the newest; some 5 MB, and more than anybody reads
SEEN_MAX = 20_000  # remembered by one watcher: enough for 20 nodes; more may be sent twice
NAMED_MAX = 8  # silent nodes named in one warning, which must fit a header line
REASON_CHARS_MAX = 120  # of each
_TEXTS = ("type", "reason", "message", "firstTimestamp", "lastTimestamp", "reportingComponent")


@frozen
class Gathered:
    """Other nodes' Events in time order, and the name and error of each node that failed."""

    docs: tuple[Document, ...] = ()
    silent: tuple[tuple[str, str], ...] = ()

    def headers(self) -> Headers:
        """HTTP's Warning (RFC 7234 §5.5), which kubectl prints too; none when all answered."""
        return (("warning", f'299 - "{self.warning()}"'),) if self.silent else ()

    def warning(self) -> str:
        """In one line without quotes."""
        names = [f"{node} ({why[:REASON_CHARS_MAX]})" for node, why in self.silent[:NAMED_MAX]]
        more = len(self.silent) - NAMED_MAX
        names += [f"{more} more"] if more > 0 else []
        return _plain(f"no events from {', '.join(names)}")


def read_answer(body: bytes) -> list[Document]:
    """The newest NODE_EVENTS_MAX of an EventList. Raises PeerUnavailable for anything else."""
    try:
        parsed = orjson.loads(body)
    except orjson.JSONDecodeError:
        parsed = None
    items = parsed.get("items") if isinstance(parsed, dict) else None
    if not isinstance(items, list):
        raise PeerUnavailable("its answer is not a list of events")
    sound = (
        {"apiVersion": "v1", "kind": "Event", **doc} for doc in items if is_event(doc)
    )  # items of a list need not say what they are
    return newest(sound, NODE_EVENTS_MAX)


def read_line(line: bytes) -> Document | None:
    """The Event that a line of another node's watch tells of; None for any other line."""
    try:
        parsed = orjson.loads(line)
    except orjson.JSONDecodeError:
        return None
    if not isinstance(parsed, dict) or parsed.get("type") not in ("ADDED", "MODIFIED"):
        return None  # DELETED: its ring was full, which is no news
    doc: Any = parsed.get("object")
    return {"apiVersion": "v1", "kind": "Event", **doc} if is_event(doc) else None


class SeenEvents:
    """The Events that a watcher has received. A node sends all of its Events on a reconnect."""

    def __init__(self, docs: Iterable[Document] = ()) -> None:
        self._seen: dict[tuple[str, str, str], tuple[str, int]] = {}
        for doc in docs:
            self.is_new(doc)

    def is_new(self, doc: Document) -> bool:
        """Records the Event, and returns whether it or its latest repetition is new."""
        meta, host = doc["metadata"], (doc.get("source") or {}).get("host") or ""
        key, at = (host, meta["namespace"], meta["name"]), (last_seen(doc), doc.get("count") or 1)
        fresh = self._seen.pop(key, None) != at
        self._seen[key] = at
        if len(self._seen) > SEEN_MAX:
            del self._seen[next(iter(self._seen))]
        return fresh


def is_event(doc: Any) -> bool:
    """Whether everything that is read here has the type it is read as."""
    if not isinstance(doc, dict) or doc.get("kind", "Event") != "Event":
        return False
    meta, count = doc.get("metadata"), doc.get("count")
    if not isinstance(meta, dict) or not _texts(meta, "name", "namespace", least=1):
        return False
    return (
        _texts(meta, "creationTimestamp", "uid", "resourceVersion")
        and _texts(doc, *_TEXTS)
        and (count is None or type(count) is int)
        and _flat(doc.get("involvedObject"))
        and _flat(doc.get("source"))
        and _flat(meta.get("labels"))
    )


def newest(docs: Iterable[Document], count: int) -> list[Document]:
    """At most `count`, oldest first."""
    return sorted(docs, key=_order)[-count:]


def _order(event: Document) -> tuple[str, int, str]:
    """Times have whole seconds; within one, the order in which its host stored them."""
    revision = event["metadata"].get("resourceVersion") or ""
    return last_seen(event), len(revision), revision  # as numbers, however long they are


def last_seen(event: Document) -> str:
    """The Event's latest timestamp. These strings sort in time order."""
    return str(event.get("lastTimestamp") or event["metadata"].get("creationTimestamp") or "")


def _texts(values: Mapping[str, Any], *names: str, least: int = 0) -> bool:
    """Whether each field is a string of at least `least` characters. With 0 it may be absent."""
    found = (values.get(name) for name in names)
    return all((v is None and not least) or (isinstance(v, str) and len(v) >= least) for v in found)


def _flat(value: Any) -> bool:
    return value is None or (
        isinstance(value, dict) and all(isinstance(v, str) for v in value.values())
    )


def _plain(text: str) -> str:
    """Makes text safe for a quoted string in a header."""
    kept = text.replace('"', "'").replace("\\", "/").encode("ascii", "replace").decode()
    return "".join(c if c.isprintable() else "?" for c in kept)
