"""Starts a kind's controllers with the first object that needs them. They then keep running."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from functools import partial

from edgek.agent.wiring.host import Host
from edgek.agent.wiring.registry import CONTROLLERS, KindControllers
from edgek.api.core import Node
from edgek.api.meta import Object
from edgek.api.pod import Pod
from edgek.api.registry import KINDS
from edgek.cluster.cache.cache import Cache
from edgek.controllers.runtime.task import Later
from edgek.util.tasks.on_demand import OnDemand


def later(host: Host, cache: Cache) -> Iterator[Later]:
    for kind, entry in CONTROLLERS.items():
        if kind in cache.snapshot.kinds and not entry.at_start and not host.config.witness:
            part = OnDemand(partial(entry.build, host))
            own = (KINDS.by_name[kind].cls, *entry.also_for)
            yield partial(part.wait, _needed, cache, own, entry)


async def _needed(cache: Cache, own: tuple[type[Object], ...], entry: KindControllers) -> None:
    """Wait for an object of one of the `own` kinds, or for a pod or node that the entry names."""

    def is_needed(obj: Object) -> bool:
        if isinstance(obj, Node):
            return obj.is_part_time()
        return type(obj) in own or entry.finalizer in obj.metadata.finalizers

    kinds: tuple[type[Object], ...] = (*own, Pod) if entry.finalizer else own
    if entry.for_part_time:
        kinds = (*kinds, Node)
    with cache.changes(kinds) as changes:
        seen: Iterable[Object] = (obj for kind in kinds for obj in cache.snapshot.list(kind))
        while not any(map(is_needed, seen)):
            seen = filter(None, map(cache.snapshot.find, await changes.wait()))
