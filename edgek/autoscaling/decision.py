"""Decides on the replicas, from what the sensors ask for and what they asked for recently.

The sensor that asks for most wins. Each direction has a window: replicas rise to the least that was
asked for in the one, and fall to the most that was asked for in the other. While a reading is
missing or partial, the current number counts as asked for. So it does when a history begins, which
makes a new owner wait for a whole window before it scales down. An agent that has restarted waits
likewise. `minReplicas` and `maxReplicas` apply even while a sensor fails.

A workload that was woken from zero stays until its first pod is ready, for at most WAKE_S_MAX, and
then for the stabilization time.
"""

from __future__ import annotations

import math
from collections.abc import Sequence

from edgek.autoscaling.demand import Demand
from edgek.autoscaling.policy import Policy, Rules
from edgek.util.classes import evolve, frozen

WAKE_S_MAX = 300.0  # A workload that was woken from zero is kept this long for its first ready pod.
WOKEN_S_MIN = 5.0  # It then stays at least this long, so that the client who woke it gets through.
PERIOD_S_MAX = 1800  # the longest period of a scaling policy

Marks = tuple[tuple[float, int], ...]  # (time, replicas), oldest first


@frozen
class History:
    """Times are monotonic."""

    replicas: int  # the target's replicas as last seen or set
    highs: Marks  # Each is higher than all later ones, so the first is the window's maximum.
    lows: Marks  # Each is lower than all later ones.
    changes: Marks = ()  # this loop's own changes, as differences
    woken_until: float = -math.inf


@frozen
class Decision:
    replicas: int
    asked: int | None  # by the winning sensor; None if no sensor has a reading
    winner: int | None  # the index of that sensor
    text: str  # what stands between `asked` and `replicas`
    limit: str = ""  # the reason of the condition ScalingLimited


def begin(current: int, now: float) -> History:
    return History(current, ((now, current),), ((now, current),))


def scaled(history: History, replicas: int, now: float) -> History:
    """Record that a decision was carried out."""
    recent = tuple(mark for mark in history.changes if now - mark[0] < PERIOD_S_MAX)
    return evolve(history, replicas=replicas, changes=(*recent, (now, replicas - history.replicas)))


def decide(
    policy: Policy,
    demands: Sequence[Demand],
    current: int,
    ready: int,
    history: History,
    now: float,
) -> tuple[Decision, History]:
    asking = [(d.replicas, -n) for n, d in enumerate(demands) if d.replicas is not None]
    asked, winner = (max(asking)[0], -max(asking)[1]) if asking else (None, None)
    if policy.off_at_zero and not current:
        return Decision(0, None, None, "scaling is off while the target is at 0"), begin(0, now)
    woken_until = history.woken_until
    if current and not history.replicas:  # This loop's own changes are already in the history.
        woken_until = now + WAKE_S_MAX
    if ready:
        woken_until = min(woken_until, now + max(0.0, WOKEN_S_MIN - policy.down.window_s))
    wanted, text = min(asked or 0, policy.max_replicas + 1), ""
    if wanted < current and (len(asking) < len(demands) or any(d.partial for d in demands)):
        wanted, text = current, "it does not scale down while a reading is missing or partial"
    elif wanted < current and (now <= woken_until):
        wanted, text = current, "the workload was just woken from zero"
    highs = _mark(history.highs, wanted, policy.down.window_s, now, 1)
    lows = _mark(history.lows, wanted, policy.up.window_s, now, -1)
    history = History(current, highs, lows, history.changes, woken_until)
    stable = min(max(current, lows[0][1]), highs[0][1])
    if wanted < stable <= policy.min_replicas:
        text = f"minReplicas is {policy.min_replicas}"
    elif stable != wanted:
        (at, _), rules = (highs[0], policy.down) if stable > wanted else (lows[0], policy.up)
        text = f"{stable} are kept for another {at + rules.window_s - now:.0f}s (stabilization)"
    # Use the highest request in the window, so that noise does not switch the limit on and off.
    pressing = highs[0][1] if stable == policy.max_replicas else stable
    replicas, limit, why = _bounded(policy, stable, pressing, history, now)
    return Decision(replicas, asked, winner, why or text, limit), history


def _mark(marks: Marks, replicas: int, window_s: float, now: float, sign: int) -> Marks:
    kept = (m for m in marks if now - m[0] < window_s and sign * m[1] > sign * replicas)
    return (*kept, (now, replicas))


def _bounded(
    policy: Policy, wanted: int, pressing: int, history: History, now: float
) -> tuple[int, str, str]:
    """Apply the policies' rates and then the bounds. Returns the replicas, a reason and a text."""
    current, low, high = history.replicas, policy.min_replicas, policy.max_replicas
    sign = 1 if wanted > current else -1
    reach = _reach(policy.up if sign > 0 else policy.down, history, sign, now)
    if reach is not None and sign * reach < sign * wanted and low <= reach <= high:
        way = "Up" if sign > 0 else "Down"
        return reach, f"Scale{way}Limit", f"behavior.scale{way} allows {reach} for now"
    if pressing > high:
        return high, "TooManyReplicas", f"maxReplicas is {high}"
    if wanted < low:
        return low, "TooFewReplicas", f"minReplicas is {low}"
    return wanted, "", ""


def _reach(rules: Rules, history: History, sign: int, now: float) -> int | None:
    """Return how far the policies let the replicas move in that direction, if they limit it."""
    current = history.replicas
    if rules.select == "Disabled":
        return current
    steps = []
    for limit in rules.limits:
        start = current - sum(d for at, d in history.changes if now - at < limit.period_seconds)
        step = limit.value if limit.type == "Pods" else math.ceil(start * limit.value / 100)
        steps.append(max(0, sign * (start + sign * step - current)))
    choose = min if rules.select == "Min" else max
    return current + sign * choose(steps) if steps else None
