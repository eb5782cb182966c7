"""Removes unused images when the disk fills up, and lists the images in the node's status.

A check runs after a change (a pull, a pod's removal, a Node update) and at most once every LOOK_S,
so an idle node never wakes Podman. It costs one statvfs. Above the high threshold, images are
removed one at a time in the order that `gc.py` gives. Free space is measured after each, because
images share layers. If too little could be freed, the check repeats after RETRY_S, when more images
may be old enough.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Protocol

import trio

from edgek.api.core import ContainerImage
from edgek.config import Config
from edgek.errors import RuntimeFailed, Unavailable
from edgek.host.facts.disk import Room, read_room, short_of
from edgek.host.facts.health import HealthRegistry
from edgek.host.runtime.interface import Runtime
from edgek.host.runtime.model import StoredImage
from edgek.images.gc import GcPolicy, ImageHistory, ReasonToKeep, is_pinned, used_percent
from edgek.images.imported import Imported
from edgek.util.humanize import first_few

log = logging.getLogger(__name__)

LOOK_S = 10.0  # minimum time between two checks
RETRY_S = 300.0  # after a check that could not free enough; kubelet's period
STATUS_IMAGES_MAX = 50  # in the node's status, the largest first: kubelet's nodeStatusMaxImages
STATUS_NAMES_MAX = 5  # of one image
USERS_NAMED_MAX = 3  # in an Event

EmitEvent = Callable[[str, str, str], None]  # type, reason, message of an Event of the Node


class Spares(Protocol):
    """The images that this host keeps for the others, as `sharing.Sharing` knows them."""

    def spares(self) -> set[str]: ...
    def may_remove(self, image: StoredImage) -> bool | None: ...
    async def remove_surplus(self, image: StoredImage) -> bool: ...
    async def listed(self) -> None: ...


class ImageCollector:
    """Call `run` only after adoption, because until then no image is known to be in use."""

    def __init__(
        self,
        config: Config,
        runtime: Runtime,
        health_registry: HealthRegistry | None,
        in_use: Callable[[], Iterable[str]],
        event: EmitEvent,
        read: Callable[[Path], Room] = read_room,
        imported: Imported | None = None,
        needs: Callable[[Sequence[StoredImage]], Mapping[str, ReasonToKeep]] = lambda _: {},
    ) -> None:
        """`in_use` returns the ids of the images that this node's pods need, and `needs` those
        among the given images that stored workloads need."""
        self._state_dir = config.state_dir
        self._rules = GcPolicy(
            config.image_gc_high_percent,
            config.image_gc_low_percent,
            config.image_age_min_s,
            config.images_pinned,
        )
        self._runtime = runtime
        self._health_registry = health_registry
        self._in_use = in_use
        self._needs = needs
        self._event = event
        self._read = read
        self._imported = imported or Imported(config.state_dir)
        self._history = ImageHistory()
        self._refused: set[str] = set()  # the ids that `discard` could not remove
        self.sharing: Spares | None = None
        self.removed: Callable[[set[str]], Awaitable[None]] | None = None  # gets the ids
        self.make_room: Callable[[], Awaitable[None]] | None = None  # before any image goes
        self.listed: Callable[[tuple[StoredImage, ...]], None] = lambda _: None
        self.images: tuple[StoredImage, ...] | None = None  # the last listing
        self._listing = trio.Lock()
        self._listed = False  # the reported image list is current
        self._changed = trio.Event()
        self._changed.set()

    def changed(self, *, images: bool = False) -> None:
        """Schedule a check. `images` means that the list of images has changed."""
        self._listed = self._listed and not images
        self._changed.set()

    def has_space_for(self, size: int) -> bool:
        """Whether that many more bytes leave the disk below the level that a collection aims at."""
        return self._used(size) < self._rules.low_percent

    async def run(self) -> None:
        enough = True
        while True:
            with trio.move_on_after(float("inf") if enough else RETRY_S):
                await self._changed.wait()
            self._changed = trio.Event()
            try:
                enough = await self._check()
            except (RuntimeFailed, Unavailable) as error:
                log.warning("podman.images_not_cared_for error=%s", error)
                enough = False
            await trio.sleep(LOOK_S)

    async def _check(self) -> bool:
        """Return False if the disk is too full and no more images can be removed."""
        self._history.mark_used(self._in_use(), trio.current_time())
        if self.make_room is not None and self._is_short(was_short=False):
            await self.make_room()
        full = self._used() >= self._rules.high_percent
        if full or not self._listed:
            images = await self.refresh()
            return not full or await self._free(images)
        return True

    async def _free(self, images: tuple[StoredImage, ...]) -> bool:
        gone: list[StoredImage] = []
        sharing = self.sharing
        surplus = {i.id for i in images if sharing and sharing.may_remove(i)}
        spares = sharing.spares() if sharing else set()
        leaving = self._history.leaving(images, self._rules, trio.current_time(), surplus)
        needs = {id: need for id, need in self._needs(images).items() if id not in surplus}
        in_order = sorted(leaving, key=lambda image: image.id in spares)
        for image in (image for image in in_order if image.id not in needs):
            if self._used() <= self._rules.low_percent:
                break
            if await self._remove(image):
                gone.append(image)
        if gone:
            await self.refresh()
            names = ", ".join(_name(image) for image in gone)
            self._event(
                "Normal", "ImagesRemoved", f"Removed unused images to free disk space: {names}"
            )
        if self._is_short(was_short=False):
            await self._free_needed([image for image in in_order if image.id in needs], needs)
        used = self._used()
        if used > self._rules.low_percent:
            message = f"The disk is {used:.0f}% full, and no more images can be removed"
            self._event("Warning", "FreeDiskSpaceFailed", message)
        return used < self._rules.high_percent

    async def _free_needed(
        self, images: Sequence[StoredImage], needs: Mapping[str, ReasonToKeep]
    ) -> None:
        """Remove the images that are not essential until the shortage ends, with a warning."""
        for image in images:
            need = needs[image.id]
            if need.is_essential or not self._is_short(was_short=True):
                continue
            if await self._remove(image):
                await self.refresh()
                users = first_few(need.users[:USERS_NAMED_MAX], len(need.users))
                message = (
                    f"The disk is short of room, so the image {_name(image)} was removed. To run "
                    f"it here again, {users} must get it from another host or its registry"
                )
                self._event("Warning", "NeededImageRemoved", message)

    async def discard(self, image: StoredImage) -> None:
        """Remove an image that an update has superseded, however much space is free."""
        if image.id in self._refused or image.id in self._in_use():
            return
        need = self._needs(self.images or (image,)).get(image.id)
        if need is not None and need.is_essential:
            return
        if not is_pinned(image, self._rules.pinned) and await self._remove(image):
            await self.refresh()
        elif self._listed:
            self._refused.add(image.id)

    async def _remove(self, image: StoredImage) -> bool:
        """Remove an image by name. Removal by id would need force, which removes containers."""
        if image.id in self._in_use():
            return False  # it came into use during this check
        if not image.names and (self._imported.importing.locked() or not self._listed):
            return False  # an import may have named it since the listing
        if self.sharing and self.sharing.may_remove(image) is not None:
            return await self.sharing.remove_surplus(image)
        try:
            for name in image.names or (image.id,):
                if not set(image.names).isdisjoint(self._imported.names):
                    return False
                await self._runtime.remove_image(name)
        except RuntimeFailed as error:  # a container outside edgek uses it
            log.info("podman.image_kept image=%s error=%s", _name(image), error)
            return False
        log.info("podman.image_removed image=%s bytes=%d", _name(image), image.size)
        return True

    async def refresh(self) -> tuple[StoredImage, ...]:
        """List the images now, and report them."""
        async with self._listing:
            before, images = self.images or (), await self._list()
            self.images = images
        self.listed(images)
        if self.removed and (gone := {i.id for i in before} - {i.id for i in images}):
            await self.removed(gone)
        if self.sharing:
            await self.sharing.listed()
        return images

    async def _list(self) -> tuple[StoredImage, ...]:
        self._listed = True  # set first, because `changed` may reset it during the call
        try:
            images = await self._runtime.images()
        except BaseException:
            self._listed = False
            raise
        self._history.found(images, trio.current_time())
        if self._health_registry is not None:
            self._health_registry.report_images(for_status(images))
        return images

    def _is_short(self, *, was_short: bool) -> bool:
        try:
            return short_of(self._read(self._state_dir), was_short=was_short)
        except OSError:
            return False

    def _used(self, more: int = 0) -> float:
        try:
            room = self._read(self._state_dir)
        except OSError:
            return 0.0  # disk errors are reported by the code that writes
        return used_percent(room.size, room.free - more)


def for_status(images: Iterable[StoredImage]) -> tuple[ContainerImage, ...]:
    largest = sorted((i for i in images if i.names), key=lambda i: (-i.size, i.names))
    return tuple(
        ContainerImage(names=i.names[:STATUS_NAMES_MAX], size_bytes=i.size)
        for i in largest[:STATUS_IMAGES_MAX]
    )


def _name(image: StoredImage) -> str:
    return image.names[0] if image.names else image.id[:12]
