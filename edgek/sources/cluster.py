"""Answers, within the agent, what the translation of a Compose project asks about the cluster."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

import trio

from edgek.api.document import Document
from edgek.cluster.store.api import Store
from edgek.errors import EdgekError
from edgek.util.classes import evolve

if TYPE_CHECKING:
    from edgek.images.store import ImageStore
    from edgek.projects.compose.host import Host

PULL_LIMIT_S = 600  # for all images of one source
Images = Callable[[], Awaitable["ImageStore"]]


class SourceCluster(NamedTuple):
    store: Store
    images: Images | None = None  # A witness has none.

    async def survey(self) -> dict[str, Host]:
        """Return the state of every namespace, since a project's name is not known beforehand.

        The key "" has that of a project without a namespace."""
        from edgek.projects.compose import survey
        from edgek.projects.compose.data import volume_names
        from edgek.projects.compose.host import Host

        def docs(kind: str, namespace: str) -> Sequence[Document]:
            return self.store.list(kind, namespace).docs

        volumes = volume_names.of(docs("PersistentVolumeClaim", ""))
        hosts = {"": Host(volume_names=volumes)}
        for namespace in docs("Namespace", ""):
            name = namespace["metadata"]["name"]
            hosts[name] = evolve(survey.host(docs, name), volume_names=volumes)
            await trio.lowlevel.checkpoint()
        return hosts

    async def image_volumes(self, images: Collection[str]) -> dict[str, Sequence[str]]:
        """Return the VOLUMEs of those of the images that this host has."""
        volumes: dict[str, Sequence[str]] = {}
        for image in images:
            paths = await self._volumes(image, pull=False)
            if paths is not None:
                volumes[image] = paths
        return volumes

    async def image_ports(self, images: Collection[str]) -> dict[str, Sequence[int]]:
        """Return the TCP ports that those of the images expose that this host has."""
        ports: dict[str, Sequence[int]] = {}
        if self.images is None:
            return ports
        for image in images:
            with suppress(EdgekError):  # Podman does not respond. The routes keep their ports.
                exposed = await (await self.images()).ports(image)
                if exposed is not None:
                    ports[image] = exposed
        return ports

    async def pull(self, images: Collection[str]) -> None:
        """Pull those of the images that this host lacks, as far as that succeeds in time."""
        with trio.move_on_after(PULL_LIMIT_S):
            for image in images:
                await self._volumes(image, pull=True)

    async def _volumes(self, image: str, *, pull: bool) -> Sequence[str] | None:
        if self.images is not None:
            store = await self.images()
            with suppress(EdgekError):  # Podman does not respond. The existing claims stay.
                return await store.volumes(image, pull=pull)
        return None
