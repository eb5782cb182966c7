"""Removes the images and containers that a power cut ruined, so that pods get them again.

The store is checked when the agent starts, and whenever it has a new image. A running container is
never stopped for this, and the last copy of an imported image stays, unless an import replaces the
damaged layer. The files of an imported image that leaves the store are kept.

Podman stores a layer once, so images that share a damaged layer stay or go together.

A damaged imported image that another host has is removed within KEPT_S, and copied from there.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable, Collection, Sequence
from math import inf
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

import trio

from edgek.errors import Conflict, EdgekError, RuntimeFailed
from edgek.host.facts.health import HealthRegistry
from edgek.host.mounts.rootwork import RootWork
from edgek.host.runtime import image_names
from edgek.host.runtime.interface import Listed
from edgek.host.runtime.model import Phase, StoredImage
from edgek.host.runtime.podman.client import Client
from edgek.images.manager import EmitEvent, Images

log = logging.getLogger(__name__)
T = TypeVar("T")

PROGRAM = "edgek.host.runtime.podman.store.check"
CHECK_TIMEOUT_S = 3600.0  # for gigabytes on an SD card
BOOT_WAIT_S = 60.0  # After this, pods start although the check goes on.
RETRY_S = 60.0  # after a check that failed
KEPT_S = 300.0  # while a damaged image stays


class _DamagedLayer(NamedTuple):
    id: str
    base: list[str]  # the digests of the layers up to this one, the lowest first
    names: list[str]  # of the images that keep it in the store

    def is_in(self, layers: Sequence[str]) -> bool:
        return list(layers[: len(self.base)]) == self.base

    def refusal(self) -> str:
        return (
            f"it shares a damaged layer with {', '.join(self.names)}. First import that again on "
            "this host, or remove it with `edgek image rm NAME`"
        )


class Repair:
    def __init__(
        self,
        client: Client,
        root: RootWork,
        images: Images,
        health: HealthRegistry,
        changed: Callable[[Sequence[str]], None],
        event: EmitEvent,
    ) -> None:
        """`changed` is called with the names that pods must look up again."""
        self._client, self._root = client, root
        self._imported, self._lost = images.imported, images.lost
        self._images = images
        self._health, self._changed, self._event = health, changed, event
        self._due, self._checked = trio.Event(), trio.Event()
        self._checking = trio.Lock()
        self._seen: set[str] | None = None  # the ids in the last listing
        self._kept: list[str] = []  # the names of damaged images that are still here
        self._layers: list[_DamagedLayer] = []  # those of the kept images
        self._refused: dict[str, str] = {}  # name -> the id of the damaged layer that it needs
        self._remains: Path | None = None  # where the files of lost images are
        self._removed: set[str] = set()  # the ids of those that went

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Start this once Podman responds, and before any container is created."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._check_when_due)
            try:
                if unused := await self._client.unused_volumes():
                    nursery.start_soon(self._free_volumes, unused)
            except EdgekError as error:
                log.warning("podman.volumes_not_listed error=%s", error)
            task_status.started()

    async def wait_checked(self) -> None:
        with trio.move_on_after(BOOT_WAIT_S):
            await self._checked.wait()

    def listed(self, images: Sequence[StoredImage]) -> None:
        """Take note of a listing: check new images, and forget the loss of those that are back."""
        ids = {image.id for image in images}
        if self._seen is not None and ids - self._seen:
            self._due.set()
        if self._kept and ids != self._seen:
            self._due.set()
        self._seen = ids
        present = {name for image in images for name in image.names}
        if not present.isdisjoint(self._lost.names):
            self._due.set()
        self._report()

    async def before_import(self, names: Sequence[str], layers: Sequence[Sequence[str]]) -> None:
        """Remove the damaged layers that Podman would use again for images with these `layers`.

        Raises Conflict if only images of other names have such a layer."""
        await self._checked.wait()
        if self._kept:
            await self._check()
        needed = self._damaged_among(layers)
        blocking = [layer for layer in needed if set(names).isdisjoint(layer.names)]
        if needed and not blocking:
            await self._check(replaced=[layer.id for layer in needed])
            await self._check()  # A container outside edgek may have kept an image in the store.
            blocking = self._damaged_among(layers)
        if blocking:
            raise Conflict(f"import image {', '.join(names)}: {blocking[0].refusal()}")

    async def fetch_whole(self, name: str, fetch: Callable[[], Awaitable[T]]) -> T:
        """Run a pull or copy. If it used a damaged layer, undo it and raise RuntimeFailed."""
        await self._checked.wait()
        if not self._layers:
            return await fetch()
        # An image that was refused is not downloaded again while that layer stays.
        blocking = [layer for layer in self._layers if layer.id == self._refused.get(name)]
        if not blocking:
            before = await self._client.image(name)
            result = await fetch()
            async with self._checking:
                image = await self._client.image(name)
                contents = await self._client.contents(image.id) if image else None
                if contents is None:
                    raise RuntimeFailed(f"pull image {name}: it was removed with a damaged layer")
                blocking = self._damaged_among([contents.layers])
                if not blocking:
                    return result
                if before is None or before.id != contents.id:
                    self._refused[name] = blocking[0].id
                    await self._client.remove_image(image_names.full(name))
                    if before is not None:
                        await self._client.tag(before.id, image_names.storable(name))
        raise RuntimeFailed(f"pull image {name}: {blocking[0].refusal()}")

    def _damaged_among(self, images: Sequence[Sequence[str]]) -> list[_DamagedLayer]:
        return [layer for layer in self._layers if any(map(layer.is_in, images))]

    def _is_elsewhere(self, id: str) -> bool:
        """Return whether another host has the image. At the start, that is not known yet."""
        sharing = self._images.sharing() if self._checked.is_set() else None
        return sharing is not None and bool(sharing.holders(id))

    async def _check_when_due(self) -> None:
        while True:
            self._due = trio.Event()
            try:
                await self._check()
                patience_s = KEPT_S if self._kept else inf
            except EdgekError as error:
                log.warning("images.not_checked error=%s", error)
                patience_s = RETRY_S
            self._checked.set()
            with trio.move_on_after(patience_s):
                await self._due.wait()

    async def _check(self, replaced: Collection[str] = ()) -> None:
        async with self._checking:
            idle = not self._checked.is_set()
            damage = await self._ask("find", idle=idle)
            if damage["layers"] or damage["images"]:
                with self._client.creations_paused():
                    # Pods may have created containers since the first answer.
                    await self._remove(await self._ask("find", idle=idle), set(replaced))
            else:
                self._note_kept(damage, {})
                self._refused.clear()
            back = [name for name in self._lost.names if await self._client.image(name)]
            await self._lost.change(remove=back)
            if self._lost.names:
                from edgek.host.runtime.podman.store import remains

                self._remains = (await self._client.storage_paths()).graph_root / remains.FOLDER
            self._report()

    async def _remove(self, damage: dict[str, Any], replaced: set[str]) -> None:
        """Images that share a damaged layer go together, or Podman would use that layer again."""
        names = {id: own or [id[:12]] for id, own in damage["images"].items()}
        causes, containers = damage["causes"], damage["containers"]
        listed = {container.id: container for container in await self._client.list()}
        running = {id for id, container in listed.items() if container.phase is Phase.RUNNING}
        # An image that came back damaged stays too, or it would be pulled over and over.
        needed = {containers[id] for id in running & containers.keys()} | self._removed
        imported = {id for id in names if not set(names[id]).isdisjoint(self._imported.names)}
        needed |= {id for id in imported if not self._is_elsewhere(id)}
        staying = {causes[id] for id in needed & names.keys()} - replaced
        going = [id for id in names if causes[id] not in staying]
        gone = sorted(name for id in going for name in names[id])

        self._note_kept(damage, names)  # They all stay if a step below fails.
        # The import may still fail, and the other host's copy may be damaged too.
        if leaving := imported.intersection(going):
            await self._ask("keep", images=sorted(leaving))
        await self._lost.change(add=[name for name in gone if name in self._imported.names])
        for id, image in containers.items():
            if image in going or (image not in names and id not in running):
                await self._remove_container(id, listed.get(id))
        await self._ask("remove", layers=damage["layers"], images=going)
        self._removed.update(going)
        self._note_kept(damage, {id: own for id, own in names.items() if id not in going})
        if gone:
            self._changed(gone)
            log.warning("images.damaged_removed names=%s", ",".join(gone))
            self._event("Warning", "ImagesDamaged", f"Removed damaged images: {', '.join(gone)}")

    def _note_kept(self, damage: dict[str, Any], names: dict[str, list[str]]) -> None:
        """Record the damaged images that are in the store, given their names by id."""
        self._kept = sorted(name for own in names.values() for name in own)
        if self._images.damaged != set(names):
            self._images.damaged = set(names)
            self._changed(())  # The next listing tells the other hosts.
        self._layers = []
        for layer, base in damage["bases"].items():
            users = [name for id in names if damage["causes"][id] == layer for name in names[id]]
            if users:
                self._layers.append(_DamagedLayer(layer, base, sorted(users)))

    async def _remove_container(self, id: str, container: Listed | None) -> None:
        log.warning("podman.damaged_container_removed id=%s", id[:12])
        if container and container.phase is Phase.RUNNING:
            await self._client.stop(id)
        if container and container.infra:
            await self._client.remove_pod(container.sandbox)
        else:
            await self._client.remove_container(id)

    async def _ask(self, verb: str, **arguments: object) -> dict[str, Any]:
        paths = await self._client.storage_paths()
        request = {"verb": verb, "root": str(paths.graph_root), "driver": paths.driver, **arguments}
        return await self._root.run_module(PROGRAM, request, CHECK_TIMEOUT_S)

    def _report(self) -> None:
        problems = []
        if self._lost.names:
            problems.append(
                f"These imported images were damaged and removed: {', '.join(self._lost.names)}. "
                "Unless another host has them, import them again, or remove them from every "
                "host with `edgek image rm NAME`."
            )
        if self._lost.names and self._remains:
            problems.append(f"Their files are kept in {self._remains}.")
        imported = [name for name in self._kept if name in self._imported.names]
        if imported:
            problems.append(
                f"These imported images are damaged and kept: {', '.join(imported)}. "
                "Their pods may fail. Import them again on this host with `edgek image import "
                "FILE`, or remove them from every host with `edgek image rm NAME`."
            )
        if pulled := [name for name in self._kept if name not in imported]:
            problems.append(
                f"These images are damaged but still in use: {', '.join(pulled)}. "
                "They are removed when no imported image shares the damage and their containers "
                "stop, as at a restart of this host. They then come again from another host or "
                "their registry."
            )
        if problems or "images" in self._health.parts:
            self._health.report(
                "images",
                ok=not problems,
                reason="ImagesDamaged" if problems else "",
                message=" ".join(problems),
                blocking=False,
            )

    async def _free_volumes(self, unused: Sequence[Path]) -> None:
        """Give back the lock of each anonymous volume that has no container, and keep its files."""
        from edgek.host.runtime.podman.store import volumes

        root, moved = (await self._client.storage_paths()).graph_root, 0
        for volume in unused:
            try:
                if await trio.to_thread.run_sync(volumes.set_aside, root, volume):
                    moved += 1
                await self._client.remove_volume(volume.name)
            except (OSError, EdgekError) as error:
                log.warning("podman.volume_not_freed name=%s error=%s", volume.name, error)
        if moved:
            message = f"The files of removed containers' VOLUMEs are in {root / volumes.LEFTOVERS}"
            log.warning("podman.volumes_set_aside count=%d", moved)
            self._event("Warning", "VolumesSetAside", message)
