"""Computes the size of each ReplicaSet (`Sized`) during a rollout, as pure functions.

`deployment.py` turns the results into writes. The rules follow Kubernetes
(pkg/controller/deployment: rolling.go, sync.go, util/deployment_util.go), except that available
pods count only up to their ReplicaSet's size. A status that lags behind one scale-down therefore
never permits another. Every step of a rolling update preserves these invariants:

    sum of sizes                    <= replicas + surge
    sum of available within size    >= replicas - unavailable, once this has been reached
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from decimal import ROUND_HALF_UP, Decimal

from edgek.api.apps import DeploymentStrategy
from edgek.api.meta import IntOrString
from edgek.util.classes import frozen

PERCENT_DEFAULT = "25%"  # Kubernetes' default for both


@frozen
class Bounds:
    """maxSurge and maxUnavailable, resolved to numbers of pods."""

    surge: int
    unavailable: int


@frozen
class Sized:
    uid: str
    size: int  # spec.replicas
    available: int  # pods available now, never more than `size`
    order: tuple[str, str] = ("", "")  # creation time and name: oldest first
    max_before: int = 0  # replicas + surge when it was last sized; 0: not known
    ready: int = 0  # pods that serve, even if not yet for minReadySeconds; never more than `size`
    away: int = 0  # pods that were ready when their hosts went away, and may yet serve again


def resolve(value: IntOrString | None, replicas: int, *, up: bool) -> int:
    """An absolute number, or a percentage of `replicas` rounded up or down."""
    if value is None:
        value = PERCENT_DEFAULT
    if isinstance(value, int):
        return max(value, 0)
    percent = int(value.removesuffix("%")) * replicas
    return max(-(-percent // 100) if up else percent // 100, 0)


def bounds(strategy: DeploymentStrategy | None, replicas: int) -> Bounds:
    """Round surge up and unavailable down. If both are 0, allow one unavailable pod."""
    if strategy is not None and strategy.type == "Recreate":
        return Bounds(surge=0, unavailable=0)
    rolling = strategy.rolling_update if strategy is not None else None
    surge = resolve(rolling.max_surge if rolling else None, replicas, up=True)
    away = resolve(rolling.max_unavailable if rolling else None, replicas, up=False)
    if surge == 0 and away == 0:
        away = 1
    return Bounds(surge=surge, unavailable=min(away, replicas))


def new_size(replicas: int, limits: Bounds, sizes: Sequence[Sized], new: int) -> int:
    """Return the new ReplicaSet's next size, as near to `replicas` as the surge allows.

    `new` is its current size, and `sizes` holds all ReplicaSets including the new one."""
    if new >= replicas:
        return replicas
    room = replicas + limits.surge - sum(s.size for s in sizes)
    return new + min(max(room, 0), replicas - new)


def old_sizes(replicas: int, limits: Bounds, old: Sequence[Sized], new: Sized) -> dict[str, int]:
    """Return the next size, by uid, of each old ReplicaSet that shrinks now, oldest first.

    Unavailable pods are removed first, then as many available ones as maxUnavailable allows. Unlike
    in Kubernetes, the unavailable ones have an order among all sets: unready pods, then those that
    were ready on a host that is away, then those that serve but are not yet available."""
    total = sum(s.size for s in old) + new.size
    floor = replicas - limits.unavailable
    spare = total - floor - (new.size - new.available)
    if spare <= 0:
        return {}
    sizes = {s.uid: s.size for s in old}
    ordered = sorted(old, key=lambda s: s.order)
    left = spare
    serving = [(s, max(s.ready, s.available)) for s in ordered]
    steps = [(s, ready + s.away) for s, ready in serving]  # Each names how many pods a set keeps.
    steps += serving
    steps += [(s, s.available) for s in ordered]
    for s, kept in steps:
        cut = min(left, max(sizes[s.uid] - kept, 0))
        sizes[s.uid] -= cut
        left -= cut
    available = sum(s.available for s in old) + new.available
    left = min(left, available - floor)
    for s in ordered:
        cut = min(max(left, 0), sizes[s.uid])
        sizes[s.uid] -= cut
        left -= cut
    return {s.uid: sizes[s.uid] for s in old if sizes[s.uid] != s.size}


def proportional(replicas: int, limits: Bounds, active: Sequence[Sized]) -> dict[str, int]:
    """Return the size for each uid after `replicas` changed during a rollout.

    Each ReplicaSet keeps its share, and the rounding remainder goes to the largest ones. Unlike in
    Kubernetes, unavailable pods are removed first if availability would otherwise fall below the
    minimum.
    """
    total = sum(s.size for s in active)
    allowed = replicas + limits.surge if replicas > 0 else 0
    to_add = allowed - total
    # The larger first; among equals the newer when growing, the older when shrinking.
    ordered = sorted(active, key=lambda s: s.order, reverse=to_add > 0)
    ordered.sort(key=lambda s: -s.size)
    sizes: dict[str, int] = {}
    added = 0
    for s in ordered:
        share = _share(s, replicas, limits, to_add - added, to_add, total)
        sizes[s.uid] = s.size + share
        added += share
    left = to_add - added
    for s in ordered:  # Kubernetes stops at the first, and keeps more than allowed when that is 0
        size = max(sizes[s.uid] + left, 0)
        left -= size - sizes[s.uid]
        sizes[s.uid] = size
    if to_add < 0:
        _spare_available(sizes, active, replicas - limits.unavailable)
    return sizes


def _spare_available(sizes: dict[str, int], active: Sequence[Sized], floor: int) -> None:
    """Adjust `sizes`, keeping their sum, to remove unavailable pods instead of available ones
    while fewer than `floor` available pods would remain."""
    kept = sum(min(sizes[s.uid], s.available) for s in active)
    lacking = min(floor, sum(s.available for s in active)) - kept
    for gainer in active:
        for loser in active:
            move = min(
                lacking,
                gainer.available - sizes[gainer.uid],
                sizes[loser.uid] - loser.available,
            )
            if move > 0:
                sizes[gainer.uid] += move
                sizes[loser.uid] -= move
                lacking -= move


def _share(s: Sized, replicas: int, limits: Bounds, left: int, to_add: int, total: int) -> int:
    if s.size == 0 or to_add == 0 or left == 0:
        return 0
    if replicas == 0:
        return -s.size
    before = s.max_before or total
    wanted = Decimal(s.size) * (replicas + limits.surge) / before
    change = int(wanted.quantize(Decimal(1), rounding=ROUND_HALF_UP)) - s.size
    return min(change, left) if to_add > 0 else max(change, left)


def is_saturated(replicas: int, new: Sized, desired_before: int | None) -> bool:
    """Return whether the new ReplicaSet has all replicas available, so the old ones can go to 0."""
    return new.size == replicas == new.available and desired_before == replicas


def deadline_in_s(last_update: float, deadline_s: int, now: float) -> float:
    """Return the seconds until a rollout without progress times out, or math.inf for never."""
    return math.inf if deadline_s >= 2**31 - 1 else last_update + deadline_s - now
