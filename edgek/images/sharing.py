"""Shares images with the other hosts: for the pods that wait for one, and in the background.

The pod manager imports this module once there is a second Node or an Image. A round of background
work follows each change of a Pod, a Node, a Member or an Image, and calls Podman only if there is
something to do. A round also creates the Images for names that were imported before sharing began.

If no host with the newest import is reachable, an earlier import on this host runs, with a warning.
If hosts have different pulled images for a tag, the newest build is taken. A host takes a spare
copy only if its disk stays below `image_gc_low_percent`.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from math import inf

import trio

from edgek.api.cluster import Member
from edgek.api.core import Node
from edgek.api.kinds.image import Image
from edgek.api.kinds.node import HeldImage, NodeImages
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.pod import Pod
from edgek.cluster.cache import hosts
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Store
from edgek.config import Config
from edgek.controllers.scheduler.architectures import mixed
from edgek.controllers.scheduling.images import chosen
from edgek.errors import EdgekError, RuntimeFailed, Unavailable
from edgek.host.facts.health import HealthRegistry
from edgek.host.runtime import image_names, model
from edgek.host.runtime.credentials import Credentials
from edgek.host.runtime.interface import Runtime
from edgek.images import architectures
from edgek.images.catalog import Catalog, stored_name
from edgek.images.gc_task import ImageCollector
from edgek.images.grants import opens
from edgek.images.manager import COPYING, EmitEvent, Images, ImageUnavailable, Peers
from edgek.images.spares import Copy, Holdings
from edgek.util.humanize import binary_size
from edgek.util.tasks.nursery import tasks

log = logging.getLogger(__name__)

ROUND_S = 1.0  # the least time between two rounds
RETRY_S = 60.0  # after a round or a copy failed
PROGRESS_S = 5.0  # between two reports of a copy's progress
SOURCES_MAX = 4  # hosts that are tried for one image


class Sharing:
    def __init__(
        self,
        config: Config,
        store: Store,
        cache: Cache,
        runtime: Runtime,
        images: Images,
        collector: ImageCollector,
        health: HealthRegistry,
        peers: Peers,
        changed: Callable[[Sequence[str]], None],
        event: EmitEvent,
    ) -> None:
        """`changed` is called with the names that pods must look up again."""
        self.me, self._config = config.node_name, config
        self._store, self._cache, self._runtime = store, cache, runtime
        self._images, self._imported, self._collector = images, images.imported, collector
        self._health, self._peers = health, peers
        self._changed = changed
        self.snapshot = cache.snapshot
        self.catalog = Catalog(
            store, cache, runtime, images.imported, images.lost, event, lambda: images.damaged
        )
        self._due = trio.Event()
        self._wanted: list[Copy] = []
        self._missing: list[Copy] = []  # those to copy in the background
        self._more_missing = trio.Event()
        self._meanings = {image.spec for image in self.snapshot.list(Image)}
        self._sources: dict[str, object] = {}  # of the references that pods could not get
        self._copying: dict[str, trio.Lock] = {}  # by id
        self._progress: dict[str, tuple[int, int]] = {}  # id -> bytes copied, and their total
        node = self.snapshot.get(Node, "", self.me)
        before = (node and node.status.image_store) or NodeImages()
        self._platforms = {each.image: each for each in before.platforms}

    def is_on(self) -> bool:
        """Return whether imports are published as Images, and hosts report what they hold.

        A host that has just joined waits for the cluster's Images or its members."""
        return self.snapshot.has(Image) or not hosts.awaits_members(self.snapshot, self._config)

    # --- for pods ----------------------------------------------------------------------------

    async def imported_image(self, reference: str, event: EmitEvent) -> model.Image | None:
        """The image that an imported name means, or None if the cluster does not have the name.
        Raises ImageUnavailable."""
        named = self.snapshot.indexed(Image, "reference", reference)
        if not named:
            return None
        names = {image.spec.name for image in named}
        if any(architectures.parse(n)[0] in names for n in self.catalog.unpublished()):
            async with self._imported.importing:  # Its architectures are published one by one.
                own = [n for n in self.catalog.unpublished() if n in map(stored_name, named)]
                await self.catalog.publish(own)
        image = chosen(self.snapshot.indexed(Image, "reference", reference), architectures.OWN)
        if image is None:
            found = " and ".join(sorted({i.spec.architecture for i in named}))
            raise ImageUnavailable.wrong_architecture(reference, found, event)
        stored = stored_name(image)
        local = await self._runtime.image(stored)
        if local is not None and local.id == image.spec.id:
            event("Normal", "Pulled", f'Container image "{reference}" already present on machine')
            return local
        try:
            return await self._for_pod(Copy(image.spec.id, 0, reference, image), event)
        except EdgekError as error:
            if local is not None and stored in self._imported.names:
                event("Warning", "PullFailed", f"{error.message}; using the earlier import")
                return local
            hint = "`edgek image ls` shows which hosts have it"
            if "no space left" in error.message.lower():
                hint = f"on node {self.me}, free space in /var/tmp and on the disk of its images"
            message = f"{error.message} (hint: {hint})"
            event("Warning", "Failed", f'Failed to copy image "{reference}": {message}')
            raise ImageUnavailable("ErrImagePull", message) from error

    def offer(self, reference: str, known: Sequence[Credentials]) -> Copy | None:
        """The newest image of that name that a peer has pulled, if the pod may use it."""
        found = Holdings(self.snapshot).pulled(reference, architectures.OWN)
        usable = [
            held
            for node, held in found.items()
            if node != self.me
            and (not held.private or opens(held.grants, reference, known, self.snapshot))
        ]
        if not usable or not self.is_on():
            return None
        held = max(usable, key=lambda held: (held.created, held.id))
        return Copy(held.id, held.size_bytes, reference)

    async def take(self, offer: Copy, event: EmitEvent) -> model.Image | None:
        """Copy what `offer` found. A failure is only reported, as the registry may still help."""
        try:
            return await self._for_pod(offer, event)
        except EdgekError as error:
            event("Warning", "PullFailed", error.message)
            return None

    async def copy_for(self, namespace: str) -> None:
        """Copy the images of a project that is about to move here. After a failure, its pods get
        that image when they start, and report what keeps them from it.

        The images come first so that the stopped services need not wait for them."""
        for copy in Holdings(self.snapshot).lacked_by(self.me, namespace):
            try:
                await self._copy(copy)
            except EdgekError as error:
                log.warning("images.copy_ahead_failed id=%s error=%s", copy.id[:12], error)

    def allows(self, id: str, reference: str, known: Sequence[Credentials]) -> bool:
        """Whether any host has seen these credentials pull the image."""
        holders = Holdings(self.snapshot).by_id[id].values()
        grants = [*(self._images.access.grants(id) or ()), *(g for h in holders for g in h.grants)]
        return opens(grants, reference, known, self.snapshot)

    async def _for_pod(self, copy: Copy, event: EmitEvent) -> model.Image:
        sources, began = " or ".join(self.holders(copy.id)), trio.current_time()
        what = f'image "{copy.reference}" from {sources or "this host"}'

        async def report() -> None:
            while True:
                done, total = self._progress.get(copy.id, (0, 0))
                amount = f": {binary_size(done)} of {binary_size(total)}" if total else ""
                event("Normal", COPYING, f"Copying {what}{amount}")
                await trio.sleep(PROGRESS_S)

        async with tasks() as nursery:
            if sources:
                nursery.start_soon(report)
            image = await self._copy(copy)
            took_s = trio.current_time() - began
            event("Normal", "Pulled", f"Successfully copied {what} in {took_s:.3f}s")
        return image

    def holders(self, id: str) -> list[str]:
        """Return other hosts that have the image, in an order that spreads the load."""
        others = sorted(Holdings(self.snapshot).by_id[id].keys() - {self.me})
        return sorted(others, key=lambda node: node < self.me)[:SOURCES_MAX]

    async def _copy(self, copy: Copy) -> model.Image:
        """Fetch the image unless it is here, and name it."""
        id, imported = copy.id, copy.imported
        name = stored_name(imported) if imported else image_names.storable(copy.reference)
        lock = self._copying.setdefault(id, trio.Lock())
        try:
            async with lock:
                await self._images.access.settle()
                if await self._runtime.image(id) is None:
                    await self._images.fetch_whole(name, lambda: self._fetch(copy, name))
                elif imported is None:
                    await self._runtime.tag(id, name)
                if imported is not None and name not in self.catalog.unpublished():
                    await self.catalog.adopt(imported)
        finally:
            if not lock.locked():
                self._copying.pop(id, None)
        image = await self._runtime.image(name)
        if image is None or image.id != id:
            raise Unavailable(f"copy image {name}: its name was given to another image meanwhile")
        with suppress(EdgekError):
            await self._collector.refresh()
        return image

    async def _fetch(self, copy: Copy, name: str) -> None:
        nodes, held = self.holders(copy.id), Holdings(self.snapshot).by_id[copy.id].values()
        if not nodes:
            raise Unavailable("no reachable host has the image")
        if copy.imported is None and any(each.private for each in held):
            await self._images.access.receiving(copy.id, (g for h in held for g in h.grants))

        def progress(done: int, total: int) -> None:
            self._progress[copy.id] = done, total

        try:
            await self._peers.fetch(copy.id, nodes, [name], progress)
        finally:
            self._progress.pop(copy.id, None)

    # --- for `edgek image` -------------------------------------------------------------------

    async def publish(self, ids: Mapping[str, str]) -> None:
        """Publish the stored names that were just imported. The caller holds the import lock."""
        await self._collector.refresh()
        await self.catalog.publish(ids, ids)

    async def delete(self, images: Sequence[Image]) -> None:
        async with self._imported.importing:
            await self.catalog.delete(images)
            await self.catalog.follow(await self._collector.refresh())
        await self._collector.refresh()

    # --- for garbage collection --------------------------------------------------------------

    def spares(self) -> set[str]:
        """The ids of the images that this host keeps for others."""
        return {copy.id for copy in self._wanted}

    def may_remove(self, image: model.StoredImage) -> bool | None:
        """Whether enough other hosts hold an imported image. None if it is no Image's."""
        named = {stored_name(i) for i in self.snapshot.list(Image) if i.spec.id == image.id}
        if not named:
            return None
        only_shared = named.issuperset(image.names) and named.isdisjoint(self.catalog.unpublished())
        return only_shared and Holdings(self.snapshot).is_surplus(image.id, self.me)

    async def remove_surplus(self, image: model.StoredImage) -> bool:
        """Remove this host's copy of an imported image, if that is safe right now."""
        if self._imported.importing.locked() or not self.may_remove(image):
            return False
        async with self._imported.importing:
            try:
                for name in image.names or (image.id,):
                    await self._runtime.remove_image(name)
                    await self._imported.change(remove=[name])
                    await self.catalog.shared.change(remove=[name])
            except RuntimeFailed:  # A container outside edgek uses it.
                return False
        return True

    # --- in the background -------------------------------------------------------------------

    async def listed(self) -> None:
        """Called after each listing of the local images."""
        await self._images.access.settle()
        self._report()
        self._due.set()

    async def run(self) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._watch)
            nursery.start_soon(self._copy_missing)
            nursery.start_soon(self._await_peer)
            nursery.start_soon(self._ask_registries)
            while True:
                self._due, patience_s = trio.Event(), inf
                try:
                    await self._round()
                except EdgekError as error:
                    log.warning("images.sharing_failed error=%s", error)
                    patience_s = RETRY_S
                await trio.sleep(ROUND_S)
                with trio.move_on_after(patience_s):
                    await self._due.wait()

    async def _watch(self) -> None:
        with self._cache.changes((Image, Node, Member, Pod, VolumeReplica)) as changes:
            while True:
                now = {image.spec for image in self.snapshot.list(Image)}
                if names := {spec.name for spec in now ^ self._meanings}:
                    self._meanings = now
                    self._changed(sorted(names))
                self._due.set()
                await changes.wait()

    async def _await_peer(self) -> None:
        if (current := self._peers.current()) is not None:
            await current.wait()
            self._due.set()

    async def _ask_registries(self) -> None:
        with self._cache.changes((Node,)) as changes:
            while not mixed(self.snapshot):
                await changes.wait()
        from edgek.images import platforms

        await platforms.run(self._cache, self.me, self._platforms, self._report)

    async def _round(self) -> None:
        await self._cache.wait_current()
        if not self.is_on():
            self._wanted, self._missing = [], []
            self._health.report_image_store(None)
            return
        if self._collector.images is None:
            return  # The first listing starts another round.
        current = self._peers.current()
        if current is None or current.is_set():
            async with self._imported.importing:
                changed = await self.catalog.follow(self._collector.images)
                own = self.catalog.unpublished()
                await self.catalog.publish(own)
            if changed or own:
                await self._collector.refresh()
        await self._images.access.settle()
        holdings = Holdings(self.snapshot)
        self._wanted = holdings.copies_for(self.me)
        here = {image.id for image in self._collector.images}
        absent = [c for c in (*self._wanted, *self._outdated()) if c.id not in here]
        too_large = {c.id for c in absent if not self._collector.has_space_for(c.size)}
        self._missing = [c for c in absent if c.id not in too_large and holdings.by_id[c.id]]
        if self._missing:
            self._more_missing.set()
        self._report(tuple(sorted(too_large)))
        self._wake_pods(holdings)

    def _outdated(self) -> list[Copy]:
        """The Images whose names this host has, possibly for an earlier import."""
        names = set(self._imported.names)
        found = (image for image in self.snapshot.list(Image) if stored_name(image) in names)
        return [Copy(image.spec.id, image.spec.size_bytes, imported=image) for image in found]

    def _report(self, no_space_for: tuple[str, ...] | None = None) -> None:
        """Put the last listing into the Node's status."""
        if self._collector.images is None or not self.is_on():
            return
        if no_space_for is None:
            no_space_for = (self._health.image_store or NodeImages()).no_space_for
        # No host may give up its copy because this one has a damaged one.
        whole = (image for image in self._collector.images if image.id not in self._images.damaged)
        held = sorted(map(self._held, whole), key=lambda held: held.id)
        platforms = tuple(self._platforms.values())
        store = NodeImages(images=tuple(held), no_space_for=no_space_for, platforms=platforms)
        self._health.report_image_store(store)

    def _held(self, image: model.StoredImage) -> HeldImage:
        pulled = [name for name in image.names if name not in self._imported.names]
        pulled = [name for name in pulled if not name.endswith("/edgek-transfer:latest")]
        pulled = [] if image.id in self._images.foreign else pulled
        repositories = {image_names.repository(name) for name in pulled}
        digests = [d for d in image.digests if d.partition("@")[0] in repositories]
        grants = self._images.access.grants(image.id)
        return HeldImage(
            id=image.id,
            names=tuple(sorted({*pulled, *digests})),
            size_bytes=image.size,
            created=image.created,
            private=grants is not None or None,
            grants=grants or (),
        )

    def _wake_pods(self, holdings: Holdings) -> None:
        """End the back-off of pods whose image a reachable host has now."""
        before, self._sources = self._sources, {}
        used = {c.image for pod in self.snapshot.on_node(self.me) for c in pod.spec.every_container}
        self._images.failed &= used
        for reference in self._images.failed:
            image = chosen(self.snapshot.indexed(Image, "reference", reference), architectures.OWN)
            sources = holdings.pulled(reference, architectures.OWN)
            sources = holdings.by_id[image.spec.id] if image else sources
            self._sources[reference] = sources
            if sources.keys() - {self.me} and sources != before.get(reference):
                self._changed([image_names.full(reference)])

    async def _copy_missing(self) -> None:
        """Copy one image at a time. One that fails waits, and does not hold up the others."""
        failed: dict[str, float] = {}  # id -> when to try again
        while True:
            now = trio.current_time()
            failed = {id: at for id, at in failed.items() if at > now}
            copy = next((c for c in self._missing if c.id not in failed), None)
            if copy is None:
                self._more_missing = trio.Event()
                with trio.move_on_at(min(failed.values(), default=inf)):
                    await self._more_missing.wait()
                continue
            try:
                if self._collector.has_space_for(copy.size):
                    await self._copy(copy)
                self._missing = [c for c in self._missing if c.id != copy.id]
            except EdgekError as error:
                log.warning("images.spare_failed id=%s error=%s", copy.id[:12], error)
                failed[copy.id] = trio.current_time() + RETRY_S
            self._due.set()
