"""Turns notices into deduplicated, rate-limited Events, which the runtime commits.

An Event's name is a hash of (uid, type, reason, message), so a repeat only increments the count of
the existing Event. A token bucket per object allows a burst and then a low rate, as Kubernetes'
event correlator does. Each reason that tells of a change in what runs has a bucket of its own, so
that routine Events never displace it. The Event has the facts of its latest repeat.

Source: client-go tools/record.
"""

from __future__ import annotations

from collections import OrderedDict
from hashlib import blake2b

from edgek.api.event_facts import Facts, tells_story
from edgek.api.machinery import times
from edgek.api.meta import Object, ObjectKey, OwnerReference
from edgek.cluster.store.api import Document, PutEvent
from edgek.controllers.runtime.types import Notice

EVENT_BURST = 25  # as Kubernetes' spam filter, per object
EVENT_REFILL_S = 60.0  # one more a minute (Kubernetes: five minutes, for far larger clusters)
EVENT_OBJECTS_MAX = 1024  # The least recently used bucket is dropped beyond this number.
MESSAGE_CHARS_MAX = 1024  # as Kubernetes


def event_document(
    about: Object,
    type_: str,
    reason: str,
    message: str,
    *,
    component: str,
    host: str,
    now: float,
    facts: Facts | None = None,
) -> Document:
    """Build an Event that was seen once, at `now`. The store counts repeats."""
    meta = about.metadata
    message = message[:MESSAGE_CHARS_MAX]
    digest = blake2b(
        "\0".join((meta.uid or "", type_, reason, message)).encode(), digest_size=8
    ).hexdigest()
    at = times.epoch_to_wire(now)
    involved = {
        "apiVersion": about.API_VERSION,
        "kind": about.KIND,
        "namespace": meta.namespace,
        "name": meta.name,
        "uid": meta.uid,
        "resourceVersion": meta.resource_version,
    }
    return {
        "apiVersion": "v1",
        "kind": "Event",
        "metadata": {
            "name": f"{meta.name[:230]}.{digest}",
            # Kubernetes puts Events about cluster-scoped objects into "default"
            "namespace": meta.namespace or "default",
            **({"annotations": dict(facts)} if facts else {}),
        },
        "involvedObject": {k: v for k, v in involved.items() if v},
        "type": type_,
        "reason": reason,
        "message": message,
        "source": {"component": component, "host": host},
        "reportingComponent": component,
        "reportingInstance": host,
        "firstTimestamp": at,
        "lastTimestamp": at,
        "count": 1,
    }


def put_event(doc: Document, controller: OwnerReference | None = None) -> PutEvent:
    meta = doc["metadata"]
    return PutEvent(ObjectKey("Event", meta["namespace"], meta["name"]), doc, controller)


class TokenBucket:
    """Allows `burst` tokens at once, then one every `refill_s`. `now` is monotonic time."""

    __slots__ = ("_at", "_burst", "_refill_s", "_tokens")

    def __init__(self, burst: int, refill_s: float, now: float) -> None:
        self._burst = float(burst)
        self._refill_s = refill_s
        self._tokens = self._burst
        self._at = now

    def take(self, now: float) -> bool:
        """True if there was a token, which is now spent."""
        self._refill(now)
        if self._tokens < 1:
            return False
        self._tokens -= 1
        return True

    def charge(self, now: float) -> float:
        """Spend a token even if there is none, and return the seconds until it is refilled."""
        self._refill(now)
        self._tokens = max(self._tokens - 1, -1.0)
        return max(0.0, -self._tokens * self._refill_s)

    def _refill(self, now: float) -> None:
        self._tokens = min(self._burst, self._tokens + (now - self._at) / self._refill_s)
        self._at = now


class Recorder:
    """Turns Notices into writes, at a bounded rate per object."""

    def __init__(self, host: str) -> None:
        self._host = host
        self._buckets: OrderedDict[str, TokenBucket] = OrderedDict()

    def record(self, notice: Notice, component: str, now: float, mono: float) -> PutEvent | None:
        """Return None if the object is rate-limited. `now` is wall time and `mono` is monotonic."""
        uid = notice.about.metadata.uid or str(notice.about.key)
        if tells_story(notice.reason, notice.facts):
            uid += f" {notice.reason}"
        bucket = self._buckets.pop(uid, None) or TokenBucket(EVENT_BURST, EVENT_REFILL_S, mono)
        self._buckets[uid] = bucket
        if len(self._buckets) > EVENT_OBJECTS_MAX:
            self._buckets.popitem(last=False)
        if not bucket.take(mono):
            return None
        return put_event(
            event_document(
                notice.about,
                notice.type,
                notice.reason,
                notice.message,
                component=component,
                host=self._host,
                now=now,
                facts=notice.facts,
            ),
            notice.about.metadata.controller_ref(),
        )
