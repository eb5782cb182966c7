"""Commits admitted writes so that concurrent writers on this node cannot exceed a quota together.

Two writers may both be admitted before either has committed. In a namespace with a quota they
therefore take turns, and each is checked again against what the earlier ones wrote.
"""

from __future__ import annotations

from collections.abc import Sequence
from weakref import WeakKeyDictionary

import trio

from edgek.api.codec import unstructure
from edgek.api.kinds.resourcequota import ResourceQuota
from edgek.api.stored import project_record
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Apply, Create, Delete, Replace, Store, Write, Written
from edgek.controllers.admission import chain
from edgek.controllers.admission.request import AdmissionRequest, Tally

_TURNS: WeakKeyDictionary[Cache, trio.Lock] = WeakKeyDictionary()


async def commit(store: Store, cache: Cache | None, writes: Sequence[Write]) -> Sequence[Written]:
    """Like `store.commit`, and raises OverLimit if another writer has taken the room."""
    quotas = cache.snapshot.list(ResourceQuota) if cache is not None else ()
    namespaces = {quota.key.namespace for quota in quotas}
    charged = {
        n: write
        for n, write in enumerate(writes if quotas else ())
        if isinstance(write, Create | Apply | Replace)
        and write.key.namespace in namespaces
        and write.key.kind != "Event"
        and not project_record.is_record(write.key)
    }
    if cache is None or not charged:
        return await store.commit(writes)
    async with _TURNS.setdefault(cache, trio.Lock()):
        view = cache.snapshot
        tally = Tally(frozenset(w.uid for w in writes if isinstance(w, Delete) and w.uid))
        for write in charged.values():
            stored = view.find(write.key)
            old = None if stored is None else unstructure(stored)
            chain.resource_quota(AdmissionRequest(write.doc, old, view, tally=tally))
        written = await store.commit(writes)
        changed = (int(written[n].revision) for n in charged if written[n].changed)
        await cache.wait_revision(max(changed, default=0))
        return written
