"""Waits for an object to reach a state, with a list and then a watch, and for a restart."""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from edgek.api.document import Doc
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.kinds import Kind

FOREVER_S = 10 * 365 * 86400.0
RESTART_S = 30.0  # An agent that restarts is back within this time.
RETRY_S = 0.3
_AWAY = ("Disconnected", "ServiceUnavailable")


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


def across_restart[T](read: Callable[[], T], deadline: Deadline | None = None) -> T:
    """Return what `read` returns, and repeat it while the agent is away.

    Raises the Failure of `read`, also if the agent is not back in time or at the deadline.
    """
    patience = Deadline(RESTART_S)
    while True:
        try:
            return read()
        except Failure as failure:
            is_late = not patience.left_s or (deadline is not None and not deadline.left_s)
            if failure.reason not in _AWAY or is_late:
                raise
        time.sleep(RETRY_S)


def until(
    client: Client,
    kind: Kind,
    namespace: str,
    name: str,
    test: Callable[[Doc | None], bool],
    deadline: Deadline,
) -> bool:
    """Return True once `test` accepts the object (None if missing), or False at the deadline.

    It outlasts a restart of the agent, but raises Failure at once if no agent is there at first.
    """
    doc, since = _now(client, kind, namespace, name)
    while not test(doc):
        if not deadline.left_s:
            return False
        query = (
            f"?watch=true&fieldSelector=metadata.name%3D{name}&resourceVersion={since}"
            f"&timeoutSeconds={int(min(deadline.left_s, 3600.0)) + 1}"
        )
        for event in _events(client, kind.path(namespace) + query):
            if event["type"] == "ERROR":
                break  # The watch fell behind, so list again.
            is_accepted = test(None if event["type"] == "DELETED" else event["object"])
            if is_accepted or not deadline.left_s:
                client.close()  # This ends the watch.
                return is_accepted
        doc, since = across_restart(lambda: _now(client, kind, namespace, name), deadline)
    return True


def states(client: Client, path: str, deadline: Deadline) -> Iterator[Doc]:
    """Yield the documents of a stream that begins with the present state. When it ends before the
    deadline, open it again. Raises Failure as `until` does."""
    answer = client.stream(path)
    while True:
        with _ending_at_a_cut():
            yield from map(json.loads, answer.lines())
        if not deadline.left_s:
            return
        answer = across_restart(lambda: client.stream(path), deadline)


def _events(client: Client, path: str) -> Iterator[Doc]:
    with _ending_at_a_cut():
        yield from map(json.loads, client.stream(path).lines())


@contextmanager
def _ending_at_a_cut() -> Iterator[None]:
    """The agent cuts a stream when it stops, and when a watch times out in mid-event."""
    try:
        yield
    except Failure as failure:
        if failure.reason not in _AWAY:
            raise
        time.sleep(RETRY_S)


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


def timed_out(what: str, about: str = "") -> Failure:
    """`about` is the object that `edgek why` can explain, as that command takes it."""
    hint = f"find out why: edgek why {about}" if about else ""
    return Failure(f"timed out waiting for {what}", hint, reason="Timeout")
