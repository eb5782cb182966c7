"""Removes the images and containers that a power cut ruined, so that pods get them again.

The store is checked when the agent starts, and whenever it has a new image. A running container is
never stopped for this, unless its image is imported again.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Sequence
from math import inf
from pathlib import Path
from typing import Any

import trio

from edgek.errors import EdgekError
from edgek.images.manager import EmitEvent, Images
from edgek.mounts.rootwork import RootWork
from edgek.node.health import HealthRegistry
from edgek.runtime.interface import Listed
from edgek.runtime.model import Phase, StoredImage
from edgek.runtime.podman.client import Client

log = logging.getLogger(__name__)

PROGRAM = "edgek.runtime.podman.store.check"
CHECK_TIMEOUT_S = 3600.0  # for gigabytes on an SD card
BOOT_WAIT_S = 60.0  # After this, pods start although the check goes on.
RETRY_S = 60.0  # after a check that failed
IN_USE_S = 300.0  # while containers run on a damaged image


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
        self._health, self._changed, self._event = health, changed, event
        self._due, self._checked = trio.Event(), trio.Event()
        self._checking = trio.Lock()
        self._seen: set[str] | None = None  # the ids in the last listing
        self._kept: list[str] = []  # the names of damaged images that are still here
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
        self._seen = ids
        present = {name for image in images for name in image.names}
        if not present.isdisjoint(self._lost.names):
            self._due.set()
        self._report()

    async def before_import(self, names: Collection[str]) -> None:
        """Remove the damaged images of these names, whose layers Podman would use again."""
        await self._checked.wait()
        if self._kept:
            await self._check(replaced=names)

    async def _check_when_due(self) -> None:
        while True:
            self._due = trio.Event()
            try:
                await self._check()
                patience_s = IN_USE_S if self._kept else inf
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
                self._kept = []
            back = [name for name in self._lost.names if await self._client.image(name)]
            await self._lost.change(remove=back)
            self._report()

    async def _remove(self, damage: dict[str, Any], replaced: set[str]) -> None:
        """Images that share a damaged layer go together, or Podman would use that layer again."""
        names = {id: own or [id[:12]] for id, own in damage["images"].items()}
        causes, containers = damage["causes"], damage["containers"]
        listed = {container.id: container for container in await self._client.list()}
        running = {id for id, container in listed.items() if container.phase is Phase.RUNNING}
        # An image that came back damaged stays too, or it would be pulled over and over.
        needed = {containers[id] for id in running & containers.keys()} | self._removed
        staying = {causes[id] for id in needed & names.keys()}
        staying -= {causes[id] for id in names if replaced.intersection(names[id])}
        going = [id for id in names if causes[id] not in staying]
        self._kept = sorted(name for id in names if id not in going for name in names[id])
        gone = sorted(name for id in going for name in names[id])

        await self._lost.change(add=[name for name in gone if name in self._imported.names])
        for id, image in containers.items():
            if image in going or (image not in names and id not in running):
                await self._remove_container(id, listed.get(id))
        await self._ask("remove", layers=damage["layers"], images=going)
        self._removed.update(going)
        if gone:
            self._changed(gone)
            log.warning("images.damaged_removed names=%s", ",".join(gone))
            self._event("Warning", "ImagesDamaged", f"Removed damaged images: {', '.join(gone)}")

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
        if self._kept:
            problems.append(
                f"These images are damaged but still in use: {', '.join(self._kept)}. "
                "They are removed when their containers stop, as at a restart of this host, and "
                "come again from another host or their registry."
            )
        if imported := [name for name in self._kept if name in self._imported.names]:
            problems.append(
                f"Import these again first, since no registry is asked: {', '.join(imported)}."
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
        from edgek.runtime.podman.store import volumes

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
