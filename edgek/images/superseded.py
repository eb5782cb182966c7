"""Tidies a host's images after updates (`api/stored/digests.py`).

An update pulls by digest, which leaves the tag on the old image. The tag is moved once the update
has passed, so that a workload which is deleted and created again does not start an older version on
its data. The image before that one is kept, and earlier and failed ones are removed once no
restore point needs them.
"""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.stored import digests
from edgek.api.stored.update_record import as_run, update_of, wanted
from edgek.api.workload import WORKLOADS, Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.host.runtime.image_names import BY_DIGEST, full, meanings
from edgek.host.runtime.interface import Runtime
from edgek.images import point_images
from edgek.images.architectures import OWN
from edgek.images.gc_task import ImageCollector
from edgek.images.imported import Imported

KINDS = tuple(cls for cls in WORKLOADS.values() if cls.REVISIONED)


def in_use(snapshot: Snapshot) -> Iterator[str]:
    """Yield the ids of the images that the workloads run, want, or would be rolled back to."""
    for workload, record in _records(snapshot):
        update = update_of(workload)
        good = (update.good,) if update and update.good else ()
        for template in (wanted(workload), as_run(workload).template(), *good):
            found = digests.run_by(template, record).values()
            yield from filter(None, (record.ids.get(f"{OWN} {each[0]}") for each in found))


class Tidier:
    """Each move is made once, so that two workloads cannot fight over a tag."""

    def __init__(
        self, snapshot: Snapshot, runtime: Runtime, collector: ImageCollector, imported: Imported
    ) -> None:
        self._snapshot, self._runtime = snapshot, runtime
        self._collector, self._imported = collector, imported
        self._moved: set[tuple[str, str, str]] = set()
        self._of_points: set[str] = set()  # the stored images that a restore point has needed

    async def tidy(self) -> None:
        stored = {image.id: image for image in self._collector.images or ()}
        holders = {name: image for image in stored.values() for name in image.names}
        needed, known, spared = set(in_use(self._snapshot)), set[str](), set[str]()
        for _, record in tuple(_records(self._snapshot)):
            known.update(ran := set(record.ids.values()))
            for image, last in record.proven.items():
                spared.update(ids := [record.ids.get(f"{OWN} {digest}", "") for digest in last])
                new, old = stored.get(ids[-1]), holders.get(name := full(image))
                if not new or new is old or set(meanings(image)) & set(self._imported.names):
                    continue
                if record.is_import(last[-1]):  # Only a person names an imported image.
                    continue
                is_left = old is None or (old.id in ran and old.id not in needed)
                move = (name, old.id if old else "", new.id)
                if (is_left or (old and old.created < new.created)) and move not in self._moved:
                    self._moved.add(move)
                    await self._runtime.tag(new.id, name)
                    await self._collector.refresh()
                    return await self.tidy()
        kept = point_images.in_use(self._snapshot, stored.values())
        renamed = {id for id in stored if point_images.kept_name(id) in holders}
        self._of_points = (self._of_points | kept) & stored.keys()
        unused = ((known | self._of_points) - spared) | renamed
        for id in (unused - needed - kept) & stored.keys():
            if not any(map(_is_tag, stored[id].names)):
                await self._collector.discard(stored[id])
        return None


def _is_tag(name: str) -> bool:
    """Return whether a person or a publisher has chosen this name of an image."""
    return "@" not in name and not name.startswith((BY_DIGEST, point_images.KEPT))


def _records(snapshot: Snapshot) -> Iterator[tuple[Workload, digests.Digests]]:
    every = (workload for cls in KINDS for workload in snapshot.list(cls))
    return ((each, digests.record_of(each)) for each in every if digests.has_record(each))
