"""Events."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from edgek.api.core import Event
from edgek.cluster.store.api import Document
from edgek.status.behaviours.base import Behaviour
from edgek.status.printers.ages import age
from edgek.status.printers.describe import Reader
from edgek.status.printers.describe_pods import Page, labels, times_of
from edgek.status.printers.tables import NAME, Column, at, event_source

MESSAGE_CHARS_MAX = 1024


def _event_object(doc: Document, _: float) -> str:
    about = doc.get("involvedObject") or {}
    return f"{str(about.get('kind', '')).lower()}/{about.get('name', '')}"


def _last_seen(doc: Document, now: float) -> str:
    created = doc["metadata"].get("creationTimestamp")
    return age(doc.get("lastTimestamp") or doc.get("firstTimestamp") or created, now)


def _first_seen(doc: Document, now: float) -> str:
    return age(doc.get("firstTimestamp") or doc["metadata"].get("creationTimestamp"), now)


def _message(doc: Document, _: float) -> str:
    return str(doc.get("message") or "").strip()[:MESSAGE_CHARS_MAX]


def _describe(page: Page, doc: Document, _reader: Reader, _now: float) -> None:
    labels(page, doc["metadata"])
    about: Mapping[str, Any] = doc.get("involvedObject") or {}
    page.field("Involved Object", f"{about.get('kind')}/{about.get('name')}")
    page.field("Type", doc.get("type") or "")
    page.field("Reason", doc.get("reason") or "")
    page.field("Message", doc.get("message") or "")
    page.field("Count", doc.get("count") or 1)
    page.field("First Seen", times_of(doc.get("firstTimestamp")))
    page.field("Last Seen", times_of(doc.get("lastTimestamp")))


EVENT = Behaviour(
    kind=Event,
    describe=_describe,
    columns=(
        Column("Last Seen", _last_seen),
        Column("Type", at("type")),
        Column("Reason", at("reason")),
        Column("Object", _event_object),
        Column("Subobject", at("involvedObject", "fieldPath", default=""), priority=1),
        Column("Source", event_source, priority=1),
        Column("Message", _message),
        Column("First Seen", _first_seen, priority=1),
        Column("Count", at("count", default=1), "integer", priority=1),
        Column("Name", NAME.cell, priority=1, format="name"),
    ),
)
