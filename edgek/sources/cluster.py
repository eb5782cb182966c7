"""Answers, within the agent, what the translation of a Compose project asks about the cluster."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple

import trio

from edgek.document import Document
from edgek.errors import EdgekError
from edgek.store.api import Store

if TYPE_CHECKING:
    from edgek.compose.host import Host
    from edgek.images.store import ImageStore

PULL_LIMIT_S = 600  # for all images of one source
Images = Callable[[], Awaitable["ImageStore"]]


class Cluster(NamedTuple):
    store: Store
    images: Images | None = None  # A witness has none.

    async def survey(self) -> dict[str, Host]:
        """Return the state of every namespace, since a project's name is not known beforehand."""
        from edgek.compose import survey

        def docs(kind: str, namespace: str) -> Sequence[Document]:
            return self.store.list(kind, namespace).docs

        hosts = {}
        for namespace in docs("Namespace", ""):
            name = namespace["metadata"]["name"]
            hosts[name] = survey.host(docs, name)
            await trio.lowlevel.checkpoint()
        return hosts

    async def image_volumes(self, may_pull: Mapping[str, bool]) -> dict[str, Sequence[str]]:
        """Return the VOLUMEs of those of the images that this host has or can pull in time."""
        volumes: dict[str, Sequence[str]] = {}
        if self.images is None or not may_pull:
            return volumes
        store = await self.images()
        deadline = trio.current_time() + PULL_LIMIT_S
        for image, pull in may_pull.items():
            paths = None
            with suppress(EdgekError):  # Podman does not respond. The existing claims stay.
                paths = await store.volumes(image, pull=False)
                if paths is None and pull:
                    with trio.move_on_at(deadline):
                        paths = await store.volumes(image, pull=True)
            if paths is not None:
                volumes[image] = paths
        return volumes
