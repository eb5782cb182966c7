"""Keeps this host's imported names and the cluster's Image objects in step.

An imported name is this host's own until it is published as an Image. From then on it is listed in
SHARED and follows the Image: it moves to the Image's id, and goes when the Image is deleted.
The caller of `publish` and `follow` holds `Imported.importing`.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable, Mapping, Sequence

from attrs import evolve

from edgek.api.kinds.image import Image, ImageSpec, object_name
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Store, Write
from edgek.controllers.runtime import writes
from edgek.errors import AlreadyExists, Conflict, RuntimeFailed
from edgek.host.runtime import image_names
from edgek.host.runtime.interface import Runtime
from edgek.host.runtime.model import StoredImage
from edgek.images import architectures
from edgek.images.imported import Imported

log = logging.getLogger(__name__)

SHARED = "shared-images"


def stored_name(image: Image) -> str:
    return architectures.stored_name(image.spec.name, image.spec.architecture)


class Catalog:
    def __init__(
        self,
        store: Store,
        cache: Cache,
        runtime: Runtime,
        imported: Imported,
        lost: Imported,
        event: Callable[[str, str, str], None],
        damaged: Callable[[], set[str]],
    ) -> None:
        """`damaged` returns the ids of this host's damaged images."""
        self._damaged = damaged
        self._store, self._cache, self._runtime = store, cache, runtime
        self._imported, self._lost = imported, lost
        self._event = event
        self.shared = Imported(imported.state_dir, SHARED)

    def unpublished(self) -> list[str]:
        shared = set(self.shared.names)
        return [name for name in self._imported.names if name not in shared]

    async def publish(self, names: Iterable[str], fresh: Mapping[str, str] | None = None) -> None:
        """Create or update the Images of stored names. `fresh` has the ids of names that were just
        imported, which replace the cluster's. An earlier import never does: if the cluster has
        another image of that name, this host's gets a new name."""
        replace = fresh is not None
        for stored in names:
            local = await self._runtime.image(fresh[stored] if fresh else stored)
            if local is None:  # The import was interrupted.
                await self._imported.change(remove=[stored])
                continue
            name, architecture = architectures.parse(stored)
            if local.architecture:
                architecture = architectures.normalised(local.architecture)
            old = self._get(name, architecture)
            if old is not None and old.spec.id != local.id and not replace:
                name = self._aside(name, local.id)
            spec = ImageSpec(
                name=name,
                architecture=architecture,
                id=local.id,
                size_bytes=local.size,
                precedence=self._precedence(name),
            )
            image = Image(metadata=ObjectMeta(name=object_name(name, architecture)), spec=spec)
            if (proper := stored_name(image)) != stored:
                await self._imported.change(add=[proper])
                await self._runtime.tag(local.id, proper)
                await self._drop(stored)
            if replace:
                await self._replace(image)
            elif self._get(name, architecture) is None:
                await self._commit([writes.create(image)])
            await self.shared.change(add=[proper])

    async def _replace(self, image: Image) -> None:
        """Another host's import of the name may be in the store and not yet in the cache."""
        while True:
            old = self._get(image.spec.name, image.spec.architecture)
            edit = writes.edit(old, evolve(old, spec=image.spec)) if old else [writes.create(image)]
            try:
                return await self._commit(edit)
            except AlreadyExists, Conflict:
                await self._cache.wait_revision(self._store.revision())
                if self._get(image.spec.name, image.spec.architecture) is old:
                    raise

    async def follow(self, local: Sequence[StoredImage]) -> list[str]:
        """Name local images as the Images say. Returns the stored names that changed."""
        ids = {image.id for image in local}
        named = {name: image.id for image in local for name in image.names}
        own, imported, changed = set(self.unpublished()), set(self._imported.names), []
        for image in self._cache.snapshot.list(Image):
            stored, id = stored_name(image), image.spec.id
            if (
                id in ids
                and stored not in own
                and (named.get(stored) != id or stored not in imported)
            ):
                try:
                    await self.adopt(image)
                    changed.append(stored)
                except RuntimeFailed as error:  # It was removed meanwhile, or is read-only.
                    log.info("images.not_named name=%s error=%s", stored, error)
        for stored in self.shared.names:
            key = ObjectKey(Image.KIND, "", object_name(*architectures.parse(stored)))
            if self._cache.snapshot.is_deleted(key):
                await self._keep_for_points(image for image in local if stored in image.names)
                await self._drop(stored)
                changed.append(stored)
            elif self._store.get(key) is None:  # This host has moved to another cluster.
                await self.shared.change(remove=[stored])
        return changed

    async def adopt(self, image: Image) -> None:
        """Give the Image's name to the local image with its id."""
        stored = stored_name(image)
        local = await self._runtime.image(stored)
        if local is None or local.id != image.spec.id:
            await self._runtime.tag(image.spec.id, stored)
        await self.shared.change(add=[stored])
        await self._imported.change(add=[stored])

    async def delete(self, images: Iterable[Image]) -> None:
        await self._commit([writes.delete(image) for image in images])

    async def _keep_for_points(self, images: Iterable[StoredImage]) -> None:
        """Give another name to the images that restore points need, before they lose their own."""
        if not self._cache.snapshot.list(RestorePoint):
            return
        from edgek.images import point_images

        for image in images:
            is_needed = point_images.points_with(image, self._cache.snapshot)
            if is_needed and image.id not in self._damaged():
                await self._runtime.tag(image.id, point_images.kept_name(image.id))

    async def _drop(self, stored: str) -> None:
        try:
            await self._runtime.remove_image(stored)
        except RuntimeFailed:  # A container still uses the image.
            await self._runtime.untag(stored)
        await self._lost.change(remove=[stored])
        await self._imported.change(remove=[stored])
        await self.shared.change(remove=[stored])

    def _aside(self, name: str, id: str) -> str:
        repository, _, tag = name.rpartition(":")
        other = f"{repository}:{tag[:100]}-{id[:12]}"
        message = f"The cluster has another image named {name}; this host's is now {other}"
        log.warning("images.name_taken name=%s kept_as=%s", name, other)
        self._event("Warning", "ImageNameTaken", message)
        return other

    def _precedence(self, name: str) -> int:
        """One more than that of the other name that the same short name can mean."""
        short = name.removeprefix(image_names.LOCAL).removeprefix(f"{image_names.HUB}/")
        rivals = self._cache.snapshot.indexed(Image, "reference", short.removeprefix("library/"))
        return max((i.spec.precedence + 1 for i in rivals if i.spec.name != name), default=0)

    def _get(self, name: str, architecture: str) -> Image | None:
        return self._cache.snapshot.get(Image, "", object_name(name, architecture))

    async def _commit(self, changes: Sequence[Write]) -> None:
        if changes:
            written = await self._store.commit(changes)
            await self._cache.wait_revision(max(each.revision for each in written))
