"""Chooses which lower-priority pods to evict, and on which node, for a pod that fits nowhere.

It picks the node whose highest victim priority is lowest, then the one with the fewest victims.
Terminating pods count as capacity that will be freed, and no more are evicted while that suffices.
Pods protected from disruption, alone or as a group, are never victims. In Kubernetes that
protection is only best effort.

Source: Kubernetes' pkg/scheduler/framework/preemption.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Iterable, Sequence
from functools import partial

from edgek.api.pod import Pod
from edgek.controllers.scheduling.demand import NodeUsage, demand
from edgek.controllers.scheduling.filters import refusals
from edgek.controllers.scheduling.topology import Namespaces, Topology
from edgek.util.classes import frozen

EvictionFilter = Callable[[Sequence[Pod]], list[Pod]]  # picks, in order, pods evictable together


@frozen
class Preemption:
    """The node and the `victims` to delete, which are empty if terminating pods free enough."""

    node: str
    victims: tuple[Pod, ...]


def preempt(
    pod: Pod,
    rooms: Sequence[NodeUsage],
    namespaces: Namespaces,
    priority: Callable[[Pod], int],
    is_terminating: Callable[[Pod], bool],
    evictable: EvictionFilter,
    excluded: Container[str] = (),
) -> Preemption | None:
    """Return a preemption on a node that is not `excluded`, or None if none helps."""
    mine = priority(pod)
    found: list[tuple[tuple[int, int, str], Preemption]] = []

    def fits(here: NodeUsage, gone: Sequence[Pod]) -> bool:
        freed = here.without({p.metadata.uid for p in gone})
        around = Topology(pod, [freed if r is here else r for r in rooms], namespaces)
        return not refusals(pod, freed, around)

    for here in (r for r in rooms if r.name not in excluded):
        terminating = [p for p in here.pods if is_terminating(p)]
        if terminating and fits(here, terminating):
            return Preemption(here.name, ())
        lower = [p for p in here.pods if priority(p) < mine and not is_terminating(p)]
        lower.sort(key=lambda p: (priority(p), p.metadata.name))
        victims = _victims(terminating, lower, demand(pod), partial(fits, here), evictable)
        if not victims:
            continue
        rank = (max(map(priority, victims), default=mine), len(victims), here.name)
        found.append((rank, Preemption(here.name, victims)))
    return min(found, key=lambda item: item[0])[1] if found else None


def _victims(
    terminating: Sequence[Pod],
    lower: list[Pod],
    wanted: Iterable[str],
    fits: Callable[[Sequence[Pod]], bool],
    evictable: EvictionFilter,
) -> tuple[Pod, ...]:
    """Choose victims among the individually evictable pods, or return () if that does not help.

    If they cannot be evicted together, choose from a group that can: those with the lowest
    priority, or else those that use the most resources.
    """
    each = [p for p in lower if evictable([p])]
    if not each or not fits([*terminating, *each]):
        return ()
    least = _needed(terminating, each, fits)
    if len(evictable(least)) == len(least):
        return tuple(least)
    for resource in ("", *sorted(wanted)):
        candidates = evictable(sorted(lower, key=lambda p: -demand(p).get(resource, 0)))
        if fits([*terminating, *candidates]):
            return tuple(_needed(terminating, candidates, fits))
    return ()


def _needed(
    terminating: Sequence[Pod], candidates: Sequence[Pod], fits: Callable[[Sequence[Pod]], bool]
) -> list[Pod]:
    """Reduce the candidates, given lowest priority first, to those that must be evicted."""
    victims = list(candidates)
    for spared in reversed(candidates):
        fewer = [p for p in victims if p is not spared]
        if fits([*terminating, *fewer]):
            victims = fewer
    return victims
