"""The parts of `edgek describe` that all kinds share: the name, the labels and the events.

Each kind adds its own lines in `edgek.status.behaviours`. The wording and order follow `kubectl
describe`.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any, Protocol

from edgek.api.registry import Kind
from edgek.cluster.store.api import Document, Listing
from edgek.status.printers.ages import age
from edgek.status.printers.describe_pods import Page, labels, times_of
from edgek.status.printers.tables import NONE, event_source
from edgek.util.safe_text import yaml_text

EVENTS_MAX = 100  # newest ones shown


class Reader(Protocol):
    """The part of the store that a description reads."""

    def list(self, kind: str, namespace: str = "") -> Listing: ...


Describe = Callable[[Page, Document, Reader, float], None]


def describe(
    kind: Kind,
    of_kind: Describe,
    doc: Document,
    reader: Reader,
    now: float,
    far: Sequence[Document] = (),
) -> str:
    """Describe the object. `far` holds the Events about it from other nodes."""
    page = Page()
    meta = doc["metadata"]
    page.field("Name", meta["name"])
    if kind.namespaced:
        page.field("Namespace", meta.get("namespace", ""))
    of_kind(page, doc, reader, now)
    if kind.name != "Event":
        _events(page, doc, reader, now, far)
    return page.text()


def created(page: Page, doc: Document) -> None:
    page.field("CreationTimestamp", times_of(doc["metadata"].get("creationTimestamp")))


def plain(page: Page, doc: Document, _reader: Reader, _now: float) -> None:
    labels(page, doc["metadata"])
    created(page, doc)


def all_fields(page: Page, doc: Document, reader: Reader, now: float) -> None:
    """Describe a kind that has no lines of its own by its fields, as a manifest has them."""
    plain(page, doc, reader, now)
    for name, value in doc.items():
        if name in ("apiVersion", "kind", "metadata"):
            continue
        title = name[0].upper() + name[1:]
        if value and isinstance(value, dict | list):
            page.heading(title)
            for line in yaml_text(value).splitlines():
                page.line(f"  {line}")
        else:
            page.field(title, NONE if value in (None, "", [], {}) else value)


def controlled_by(page: Page, doc: Document) -> None:
    for owner in doc["metadata"].get("ownerReferences") or ():
        if owner.get("controller"):
            page.field("Controlled By", f"{owner['kind']}/{owner['name']}")


def _events(page: Page, doc: Document, reader: Reader, now: float, far: Sequence[Document]) -> None:
    """Print the Events about the object with this uid, oldest first, as kubectl does."""
    meta = doc["metadata"]
    namespace = meta.get("namespace") or "default"
    found = [
        e
        for e in (*reader.list("Event", namespace).docs, *far)
        if _is_about(e.get("involvedObject") or {}, doc)
    ]
    if not found:
        page.field("Events", NONE)
        return
    found.sort(key=lambda e: str(e.get("lastTimestamp") or ""))
    rows = [
        (
            str(e.get("type") or ""),
            str(e.get("reason") or ""),
            _seen(e, now),
            event_source(e, now),
            str(e.get("message") or "").strip(),
        )
        for e in found[-EVENTS_MAX:]
    ]
    page.table("Events", ("Type", "Reason", "Age", "From", "Message"), rows)


def _is_about(about: Mapping[str, Any], doc: Document) -> bool:
    meta = doc["metadata"]
    if (about.get("kind"), about.get("name")) != (doc.get("kind"), meta["name"]):
        return False
    return not about.get("uid") or about["uid"] in (meta.get("uid"), meta["name"])


def _seen(event: Document, now: float) -> str:
    last = age(event.get("lastTimestamp") or event.get("firstTimestamp"), now)
    count = event.get("count") or 1
    first = age(event.get("firstTimestamp"), now)
    return f"{last} (x{count} over {first})" if count > 1 else last
