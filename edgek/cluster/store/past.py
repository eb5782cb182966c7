"""Shows the objects of one kind as they were at an earlier revision, by undoing the log.

The log merges successive changes of a status or an Event, so their past states are approximate.
"""

from __future__ import annotations

from bisect import bisect_right
from typing import cast

from edgek.api.meta import ObjectKey
from edgek.api.registry import KINDS
from edgek.cluster.store.api import Document, EventType, Listing, Revision, Store
from edgek.errors import Compacted


async def as_of(store: Store, kind: str, namespace: str, at: Revision, *, exact: bool) -> Store:
    """A store that serves only reads of that kind and namespace.

    Raises Compacted if the log does not reach back, or if `exact` and a state is approximate."""
    approximate = Compacted("list: the state at that revision is not kept", hint="list again")
    if exact and kind == "Endpoints" and at != store.revision():  # They are computed when read.
        raise approximate
    was: dict[ObjectKey, Document | None] = {}
    for event in await store.changes_since(kind, at):
        if event.key in was or namespace not in ("", event.key.namespace):
            continue
        is_new = event.type is EventType.ADDED
        is_known = event.prev is not None and not KINDS.by_name[kind].status and kind != "Event"
        if exact and not is_new and not is_known:
            raise approximate
        was[event.key] = None if is_new else event.prev or event.doc
    if not was:
        return store
    now = {
        ObjectKey(kind, doc["metadata"].get("namespace") or "", doc["metadata"]["name"]): doc
        for doc in store.list(kind, namespace).docs
    }
    return cast("Store", _Past(at, {key: doc for key, doc in (now | was).items() if doc}))


class _Past:
    def __init__(self, at: Revision, docs: dict[ObjectKey, Document]) -> None:
        self._at, self._docs, self._keys = at, docs, sorted(docs)

    def revision(self) -> Revision:
        return self._at

    def get(self, key: ObjectKey) -> Document | None:
        return self._docs.get(key)

    def list(self, *_: str, limit: int = 0, after: ObjectKey | None = None) -> Listing:
        keys = self._keys[bisect_right(self._keys, after) if after else 0 :]
        page = keys[: limit or None]
        left = len(keys) - len(page)
        docs = tuple(self._docs[key] for key in page)
        return Listing(self._at, docs, page[-1] if left else None, left)
