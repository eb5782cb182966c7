"""Event (v1): a report of something that happened to an object."""

from __future__ import annotations

from datetime import datetime

from edgek.api.kind import Kind
from edgek.api.machinery.rules import Findings
from edgek.api.meta import Object, ObjectReference
from edgek.util.classes import field, frozen


@frozen(kw_only=True)
class EventSource:
    component: str | None = None
    host: str | None = None


@frozen(kw_only=True)
class Event(Object):
    """A report about an object. The node where it happened keeps a limited number of them."""

    KIND = "Event"
    involved_object: ObjectReference = field(factory=ObjectReference)
    reason: str | None = None
    message: str | None = None
    source: EventSource | None = None
    first_timestamp: datetime | None = None
    last_timestamp: datetime | None = None
    count: int | None = None
    type: str | None = None  # Normal, Warning
    reporting_component: str | None = None
    reporting_instance: str | None = None
    action: str | None = None
    related: ObjectReference | None = None

    UNSUPPORTED = {
        "eventTime": "use firstTimestamp and lastTimestamp",
        "series": "a repeated Event increases its count",
    }
    IGNORED = {"series": (dict[str, str](),)}


def _validate(found: Findings, event: Event) -> None:
    found.one_of("type", event.type, ("Normal", "Warning"))


KIND = Kind(
    Event,
    short=("ev",),
    volatile=True,
    validate=_validate,
)
