"""Lists, imports and removes images for `edgek image`."""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any, NamedTuple

import trio

from edgek.api.kinds.image import Image as SharedImage
from edgek.cluster.cache.snapshot import Snapshot
from edgek.errors import BadRequest, Conflict, NotFound, RuntimeFailed
from edgek.host.runtime import image_names, pull_advice
from edgek.host.runtime.credentials import Credentials
from edgek.host.runtime.interface import Runtime
from edgek.host.runtime.model import Image, StoredImage
from edgek.images import architectures
from edgek.images.imported import Imported
from edgek.images.manager import Images, ImageUnavailable
from edgek.util.classes import define

if TYPE_CHECKING:
    from edgek.images.sharing import Sharing

log = logging.getLogger(__name__)

Receive = Callable[[], Awaitable[bytes]]  # the next bytes of an archive; b"" at its end
PODS_NAMED_MAX = 3


class _Need(NamedTuple):
    """Says why an image must stay, and how a person can end that."""

    why: str
    remedy: str

    def as_note(self) -> str:
        return f"the image stays under another name, because {self.why}; {self.remedy}"


@define(eq=False, slots=False)
class ImageStore:
    runtime: Runtime
    _imported: Imported
    _users: Callable[[], Iterable[tuple[str, str]]]  # pairs of an image's id and a pod that uses it
    _changed: Callable[[Sequence[str]], None]  # It is called with the full names that came or went.
    _node: str = ""
    _sharing: Callable[[], Sharing | None] = lambda: None
    _images: Images | None = None
    _snapshot: Snapshot | None = None

    async def volumes(self, reference: str, *, pull: bool) -> Sequence[str] | None:
        """The VOLUMEs of an image, or None if this host cannot get it."""
        if self._images is not None:
            with suppress(ImageUnavailable):
                policy = "IfNotPresent" if pull else "Never"
                return (await self._images.ensure(reference, policy, lambda *_: None)).volumes
        return None

    async def ports(self, reference: str) -> Sequence[int] | None:
        """The TCP ports that an image exposes, or None if this host does not have it."""
        image = await self.inspect(reference)
        return None if image is None else image.ports

    async def inspect(self, reference: str) -> Image | None:
        """Return an image, or None if this host does not have it."""
        return await self.present(reference, ()) if self._images is not None else None

    async def present(self, reference: str, logins: Sequence[Credentials]) -> Image | None:
        """Return the image if a pod with these credentials would get it without a registry."""
        assert self._images is not None
        with suppress(ImageUnavailable):
            return await self._images.ensure(reference, "Never", lambda *_: None, logins)
        return None

    async def fetch(self, reference: str, logins: Sequence[Credentials]) -> Image:
        """Return the image from this host, another host or its registry. Raises EdgekError."""
        assert self._images is not None
        return await self._images.ensure(reference, "IfNotPresent", lambda *_: None, logins)

    def is_imported(self, reference: str) -> bool:
        """Return whether the name means an image that was imported on any host."""
        if self._snapshot and self._snapshot.indexed(SharedImage, "reference", reference):
            return True
        return not set(image_names.meanings(reference)).isdisjoint(self._imported.names)

    async def list_cluster(self) -> Sequence[dict[str, Any]]:
        """This host's entries, and those of the images that only other hosts have. One that is
        named after its digest alone is also `knownAs` what its registry calls it."""
        from edgek.images import adopted, listing

        items = await self.list()
        if sharing := self._shared():
            items = listing.with_cluster(items, sharing.snapshot, self._node)
        names = adopted.true_names(self._snapshot) if self._snapshot else {}
        for item in (item for item in items if item["name"] in names):
            item["knownAs"] = names[item["name"]]
        return items

    async def list_for(self, namespace: str) -> Sequence[dict[str, Any]]:
        """The entries of `list_cluster` that a pod of the namespace may run, with only its pods."""
        from edgek.images import listing

        assert self._images is not None
        assert self._snapshot is not None
        items = await self.list_cluster()
        await self._images.access.settle()
        return listing.of_namespace(items, namespace, self._snapshot, self._images.access.grants)

    def _shared(self) -> Sharing | None:
        sharing = self._sharing()
        return sharing if sharing and sharing.is_on() else None

    async def list(self) -> Sequence[dict[str, Any]]:
        """One entry for each name on this host, and one for each image that has none."""
        return [
            {
                "name": architectures.parse(name)[0],
                "architecture": architectures.parse(name)[1],
                "nodes": [self._node],
                "unreachable": [],
                "id": f"sha256:{image.id}",
                "sizeBytes": image.size,
                "imported": name in self._imported.names and not image.read_only,
                "pods": self._pods(image),
            }
            for image in await self.runtime.images()
            for name in image.names or ("",)
        ]

    async def load(self, receive: Receive, name: str) -> Sequence[dict[str, Any]]:
        """Import an archive; `name`, unless empty, replaces the names in it. Returns an entry for
        each name."""
        from edgek.images import archive  # tarfile and the decompressors: only when needed
        from edgek.util.tasks.nursery import tasks

        name = name and archive.checked(name)
        names: list[str] = []
        new: set[str] = set()
        layers: list[Sequence[str]] = []
        into, chunks = trio.open_memory_channel[bytes](4)

        async def pump() -> None:
            while chunk := await receive():
                await into.send(chunk)
            into.close()

        async def take() -> bytes:
            return await anext(chunks, b"")

        async def record(found: Sequence[str]) -> None:
            if self._images and self._images.guard:
                await self._images.guard.before_import(found, layers)
            names.extend(found)
            new.update(set(found) - set(self._imported.names))
            await self._imported.change(add=found)

        # Podman's client reads this in a worker thread, which may outlive a cancelled import. The
        # closed channel then ends it, before Podman has a whole archive.
        tar = archive.rewrite(
            lambda: trio.from_thread.run(take),
            name,
            lambda n: trio.from_thread.run(record, n),
            layers.append,
        )
        async with self._imported.importing, chunks:
            try:
                async with tasks() as nursery:
                    nursery.start_soon(pump)
                    loaded = await self.runtime.load(tar, names)
            except RuntimeFailed as error:
                await self._imported.change(remove=new)
                raise BadRequest(error.message, hint=_advice(error.message)) from None
            finally:
                self._changed(names)
            if sharing := self._shared():
                await sharing.publish(dict(zip(names, (id for id, _ in loaded), strict=True)))
        log.info("podman.images_imported names=%s", ",".join(names))
        return [
            {
                "name": architectures.parse(name)[0],
                "id": f"sha256:{id}",
                "architecture": architecture,
            }
            for name, (id, architecture) in zip(names, loaded, strict=True)
        ]

    async def remove(
        self, reference: str, note: Callable[[str], None] = lambda _: None
    ) -> Sequence[str]:
        """Remove a name, or all names of the image with that id; an image goes with its last name.
        An imported name is removed on every host. Returns what was removed.

        An image that a restore point needs stays under another name, and `note` is told so."""
        from edgek.images import listing, point_images

        sharing = self._shared()
        if "@" in reference and self.is_imported(image_names.storable(reference)):
            reference = image_names.storable(reference)  # as `list_cluster` shows it
        if sharing and (found := listing.named(reference, sharing.snapshot)):
            _refuse_if_used(reference, listing.users(found, sharing.snapshot))
            for shared in found:
                if need := self._need_for(StoredImage(id=shared.spec.id)):
                    note(need.as_note())
            await sharing.delete(found)
            await self._forget_lost(reference)
            return sorted({image.spec.name for image in found})
        if lost := await self._forget_lost(reference):
            return lost
        image, names = self._find(reference, await self.runtime.images())
        if len(names) >= len(image.names):
            _refuse_if_used(reference, self._pods(image))
            if need := self._need_for(image):
                kept_name = point_images.kept_name(image.id)
                if kept_name in names or not image.names:
                    raise Conflict(f"remove image {reference}: {need.why}", hint=need.remedy)
                await self.runtime.tag(image.id, kept_name)
                note(need.as_note())
        try:
            for name in names:
                await self.runtime.remove_image(name)
                await self._imported.change(remove=[name])
        finally:
            self._changed(names)
        return [architectures.parse(name)[0] for name in names]

    def _need_for(self, image: StoredImage) -> _Need | None:
        """Return which restore points need the image, if any do. A damaged image helps none."""
        from edgek.images import point_images

        if self._snapshot is None or (self._images and image.id in self._images.damaged):
            return None
        keys = [point.key for point in point_images.points_with(image, self._snapshot)]
        if not keys:
            return None
        commands = []
        for project in dict.fromkeys(key.namespace for key in keys):
            names = " ".join(key.name for key in keys if key.namespace == project)
            commands.append(f"`edgek project delete-point {project} {names}`")
        points = ", ".join(f"{key.namespace}/{key.name}" for key in keys)
        return _Need(
            why=f"these restore points could not be restored without it: {points}",
            remedy=f"to free its space, run {' and '.join(commands)}",
        )

    async def _forget_lost(self, reference: str) -> Sequence[str]:
        """Forget the imported names of a damaged image that is gone, and return them."""
        if self._images is None:
            return []
        meanings, lost = image_names.meanings(reference), self._images.lost
        meant = [n for n in lost.names if n in meanings or architectures.parse(n)[0] in meanings]
        names = [name for name in meant if await self.runtime.image(name) is None]
        if meant:
            await self._imported.change(remove=names)
            await lost.change(remove=meant)
            self._changed(names)
        return names

    def _find(
        self, reference: str, images: Sequence[StoredImage]
    ) -> tuple[StoredImage, tuple[str, ...]]:
        images = sorted(images, key=lambda image: image.read_only)
        meanings = self._imported.meanings(reference)
        foreign = (n for n in self._imported.names if architectures.parse(n)[0] in meanings)
        for name in (*meanings, *foreign):
            for image in images:
                if name in image.names:
                    return image, (name,)
        digits = image_names.as_id(reference)
        for image in images:
            if digits and image.id.startswith(digits):
                return image, image.names or (image.id,)
        message = f"remove image {reference}: this host has no such image"
        raise NotFound(message, hint="see edgek image ls")

    def _pods(self, image: StoredImage) -> Sequence[str]:
        return sorted({pod for id, pod in self._users() if id == image.id})


def _refuse_if_used(reference: str, pods: Sequence[str]) -> None:
    if pods:
        shown = ", ".join(pods[:PODS_NAMED_MAX]) + (", ..." if pods[PODS_NAMED_MAX:] else "")
        hint = "delete those pods or their workloads, and wait until the pods are gone"
        raise Conflict(f"remove image {reference}: it is used by {shown}", hint=hint)


def _advice(refusal: str) -> str:
    if "no space left" in refusal:
        return "Podman needs space for the archive in /var/tmp, and for the image in its storage"
    if pull_advice.lacks_ids(refusal):
        return pull_advice.HIGH_IDS
    return "save the image again; the archive may be damaged"
