"""Asks registries for which architectures an image is built, for `scheduler/architectures.py`."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from math import inf

import trio

from edgek.api.core import Node, Secret
from edgek.api.kinds.node import ImagePlatforms
from edgek.api.pod import Pod
from edgek.cluster.accounts import pull_secret_names
from edgek.cluster.cache.cache import Cache
from edgek.controllers.scheduler.architectures import WAIT_S, answer, questions
from edgek.errors import EdgekError
from edgek.host.runtime import image_names
from edgek.host.runtime.credentials import credentials_for
from edgek.images.architectures import normalised
from edgek.images.tags.registry import Registries

AGAIN_S = 60.0  # while a pod cannot start, since the tag may gain an architecture


async def run(
    cache: Cache, node: str, own: dict[str, ImagePlatforms], report: Callable[[], None]
) -> None:
    """Keep this node's answers in `own`, and call `report` after each change."""
    snapshot, registries, asked = cache.snapshot, Registries(), dict[str, float]()

    async def ask(image: str, pod: Pod) -> None:
        names = pull_secret_names(pod, snapshot)
        secrets = filter(None, (snapshot.get(Secret, pod.key.namespace, n) for n in names))
        name = image_names.with_digest(image, ()) if "@" in image else image_names.full(image)
        found: tuple[str, ...] = ()
        with trio.move_on_after(WAIT_S / 2), suppress(EdgekError):
            tag = await registries.look(name, credentials_for(image, secrets), {})
            found = tuple(sorted({*map(normalised, await tag.architectures())}))
        if (old := answer(image, snapshot)) is None or found not in ((), old.architectures):
            serial = old.serial + 1 if old else 0
            used = {c.image for each in snapshot.list(Pod) for c in each.spec.every_container}
            for unused in own.keys() - used:
                del own[unused]
            own[image] = ImagePlatforms(image=image, architectures=found, serial=serial)
            report()

    with cache.changes((Pod, Node)) as changes:
        while True:
            wanted, now = questions(snapshot, node), trio.current_time()
            asked = {i: at for i, at in asked.items() if i in wanted and now < at + AGAIN_S}
            async with trio.open_nursery() as nursery:
                for image in wanted.keys() - asked:
                    asked[image] = now
                    nursery.start_soon(ask, image, wanted[image])
            with trio.move_on_at(min(asked.values(), default=inf) + AGAIN_S):
                await changes.wait()
