"""Waits for an object to reach a state, with a list and then a watch."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator

from edgek.api.document import Doc
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.kinds import Kind

FOREVER_S = 10 * 365 * 86400.0


class Deadline:
    """`timeout_s` 0 means never."""

    def __init__(self, timeout_s: float) -> None:
        self.whole_s = min(timeout_s, FOREVER_S)
        self._end = time.monotonic() + (self.whole_s or FOREVER_S)

    def extend(self, by_s: float) -> None:
        self._end += by_s

    @property
    def left_s(self) -> float:
        return max(0.0, self._end - time.monotonic())


def until(
    client: Client,
    kind: Kind,
    namespace: str,
    name: str,
    test: Callable[[Doc | None], bool],
    deadline: Deadline,
) -> bool:
    """Return True once `test` accepts the object (None if missing), or False at the deadline."""
    while True:
        doc, since = _now(client, kind, namespace, name)
        if test(doc):
            return True
        if deadline.left_s <= 0:
            return False
        query = (
            f"?watch=true&fieldSelector=metadata.name%3D{name}&resourceVersion={since}"
            f"&timeoutSeconds={int(min(deadline.left_s, 3600.0)) + 1}"
        )
        for event in _events(client, kind.path(namespace) + query, deadline):
            if event["type"] == "ERROR":
                break  # The watch fell behind, so list again.
            if test(None if event["type"] == "DELETED" else event["object"]):
                client.close()
                return True
            if deadline.left_s <= 0:
                client.close()
                return False


def _events(client: Client, path: str, deadline: Deadline) -> Iterator[Doc]:
    """Yield the events of a watch that times out after the deadline. Raises Failure.

    The agent cuts the connection if that happens while it sends an event, which is no error."""
    try:
        yield from map(json.loads, client.stream(path).lines())
    except Failure as failure:
        if failure.reason != "Disconnected" or deadline.left_s > 0:
            raise


def _now(client: Client, kind: Kind, namespace: str, name: str) -> tuple[Doc | None, str]:
    """The object and the revision to watch from."""
    listing = client.get(kind.path(namespace) + f"?fieldSelector=metadata.name%3D{name}")
    items = listing["items"]
    return (items[0] if items else None), listing["metadata"]["resourceVersion"]


def condition_is(doc: Doc | None, name: str, value: str = "True") -> bool:
    """Whether the condition has this value. A condition from an older generation does not count."""
    if doc is None:
        return False
    status = doc.get("status") or {}
    generation = (doc.get("metadata") or {}).get("generation") or 0
    for c in status.get("conditions") or ():
        if str(c.get("type", "")).lower() == name.lower():
            seen = c.get("observedGeneration") or status.get("observedGeneration")
            fresh = seen is None or seen >= generation
            return bool(fresh) and str(c.get("status", "")).lower() == value.lower()
    return False


def timed_out(what: str) -> Failure:
    return Failure(f"timed out waiting for {what}", reason="Timeout")
