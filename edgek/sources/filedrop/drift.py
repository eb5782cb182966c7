"""Finds the objects that a person has changed since their file was applied.

A file is parsed again only after such a change, and its record is written only if the result is
new. What edgek itself changes, as an autoscaler or an update does, starts no comparison.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from edgek.api.manifest import Manifest
from edgek.api.meta import Object
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Store
from edgek.cluster.store.edits.authors import CLIENT
from edgek.config import Config
from edgek.sources.filedrop import records
from edgek.sources.filedrop.core import Applied, Elsewhere
from edgek.util.tasks.timeslice import TimeSlice

LINES_MAX = 20  # in one record


class Drift:
    def __init__(
        self,
        config: Config,
        store: Store,
        cache: Cache,
        index: Callable[[], Mapping[str, Applied]],
        wake: Callable[[], None],
    ) -> None:
        self._config, self._store, self._cache = config, store, cache
        self._index, self._wake = index, wake
        self.due = {name for name, one in index().items() if self._may_have_changed(one)}
        cache.observe(self._observe)

    def _may_have_changed(self, applied: Applied) -> bool:
        """Whether an object may have changed while nothing watched it."""
        key = records.key_of(self._config.node_name, applied.file)
        if applied.drift or "folder" not in (self._store.get(key) or {}).get("data", {}):
            return True
        noted = self._store.last_write(key)
        return any(self._store.last_client_edit(one) > noted for one in applied.listed)

    def _observe(self, obj: Object, prev: Object | None) -> None:
        author = self._cache.event.author if self._cache.event else None
        if prev is not None and author is not None and not author.edited:
            return
        # A change that the cache finds by listing has no author.
        is_by_hand = prev is not None and (author is None or author.name.startswith(CLIENT))
        for name, applied in self._index().items():
            if (uid := applied.objects.get(obj.key)) is None:
                continue
            is_replaced = prev is None and uid != obj.metadata.uid
            if is_by_hand or is_replaced or applied.drift:
                self.due.add(name)
                self._wake()

    async def lines(
        self, applied: Applied, manifests: Iterable[Manifest], elsewhere: Elsewhere
    ) -> tuple[str, ...]:
        """Say how each object differs. The file's status has those that were deleted, and one that
        another host's file defines differently is reported as contested."""
        from edgek.sources.difference import difference  # An idle agent does not need it.

        found, turn = [], TimeSlice()
        for manifest in manifests:
            is_contested = elsewhere.get(manifest.key, {}).keys() - {applied.hash}
            old = self._store.get(manifest.key)
            if (
                old is not None
                and not old["metadata"].get("deletionTimestamp")
                and not is_contested
            ):
                how = await difference(manifest, old, self._store, self._config, self._cache)
                found += [f"{manifest.key} {how}"] if how else []
            await turn.rest()
        return tuple(found[:LINES_MAX])
