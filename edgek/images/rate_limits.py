"""Finds out whether a pull failed on a registry's rate limit, and holds pulls back for its wait.

Podman repeats a request that got 429 in silence, for up to four minutes, and never tells the wait.
Source: docker/docker_client.go of containers/image, in Podman 4.3 and 5.4.

A new pull Secret is tried without that wait.
"""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio

from edgek.errors import EdgekError, RuntimeFailed
from edgek.host.runtime import image_names
from edgek.host.runtime.credentials import Credentials
from edgek.host.runtime.pull_advice import LIMITED
from edgek.images.pulls import ANSWER_S, Pulled, RegistrySilent


class RateLimits:
    def __init__(self) -> None:
        self._held: dict[tuple[str, Credentials | None], tuple[float, str]] = {}  # until when, why

    async def pull(
        self, ask: Callable[[str], Awaitable[Pulled]], login: Credentials | None, reference: str
    ) -> Pulled:
        key, began = (reference, login), trio.current_time()
        self._held = {k: held for k, held in self._held.items() if held[0] > began}
        if key not in self._held:
            try:
                return await ask(reference)
            except RuntimeFailed as error:
                may_be = isinstance(error, RegistrySilent) or LIMITED.search(error.message)
                # A pod that can fall back on its local image must not wait much longer.
                within_s = max(ANSWER_S / 2, (trio.current_time() - began) / 3)
                if not (may_be and (found := await _ask(reference, login, within_s))):
                    raise
                self._held[key] = found
        raise RuntimeFailed(f"pull image {reference}: {self._held[key][1]}")


async def _ask(
    reference: str, login: Credentials | None, within_s: float
) -> tuple[float, str] | None:
    from edgek.images.tags.registry import Registries

    registries = Registries(pauses_s=())  # Podman has repeated the request already.
    with trio.move_on_after(within_s), suppress(EdgekError):
        tag = await registries.look(image_names.full(reference), [login] if login else [], {})
        await tag.architectures()  # A registry may limit only GET, and `look` sends HEAD.
    for (host, _), until in registries.limited.items():
        at = time.strftime("%H:%M:%S UTC", time.gmtime(time.time() + until - trio.current_time()))
        return until, f"{host} limits the rate of requests (HTTP 429), so pulls wait until {at}"
    return None
