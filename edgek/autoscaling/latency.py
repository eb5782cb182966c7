"""The control law for a latency target.

Latency is not proportional to load. It is flat while there is spare capacity and then grows without
bound, and it stays high until the backlog is gone. The law therefore has three parts:

    too slow    Multiply the ready pods by the square root of the excess, at most by GROWTH_MAX.
                Pods that are starting count towards the result. Take another step only when they
                have served for SETTLE_S and the latency is not falling.
    remember    Note the request rate per replica that was too much.
    fast        Remove replicas in steps that shrink near the target, and never so many that the
                rate per replica comes close to the noted one. This is what prevents sawing.
"""

from __future__ import annotations

import math

from edgek.util.classes import evolve, frozen

GROWTH_MAX = 4.0
SETTLE_S = 15.0  # A reading covers the last seconds, so it shows a change only after this time.
FALLING = 0.8  # Latency is falling if it is below this share of what it was SETTLE_S ago.
FAST = 0.8  # Replicas are removed only below this share of the target.
MARGIN = 0.75  # the share of the noted rate that a replica may get
FORGET_S = 6 * 3600.0  # The application may have become faster since.


@frozen
class Observation:
    ratio: float  # the latency divided by its target
    latency_s: float
    rate: float  # requests per second
    current: int
    ready: int


@frozen
class Memory:
    ready: int
    since: float  # when the number of ready pods last changed, or a step was last considered
    ratio: float  # the highest ratio since then
    base: int = 0  # the ready pods at the start of the current step; 0 while it is fast enough
    too_much: float = math.inf  # requests per second and replica
    noted_at: float = 0.0


def replicas(seen: Observation, memory: Memory | None, now: float) -> tuple[int, str, Memory]:
    """Return the replicas that it asks for, the reason, and the memory for the next call."""
    memory = memory or Memory(seen.ready, now, seen.ratio)
    if seen.ready != memory.ready:
        memory = evolve(memory, ready=seen.ready, since=now, ratio=seen.ratio)
    settled = now - memory.since >= SETTLE_S and seen.ready >= seen.current
    if seen.ratio > 1:
        return _too_slow(seen, memory, settled, now)
    if memory.base and settled:
        memory = evolve(memory, base=0)
    if now - memory.noted_at > FORGET_S:
        memory = evolve(memory, too_much=math.inf)
    if not seen.rate:
        return 0, "there are no requests", memory
    if not settled:
        return seen.current, "waiting for the last change to show", memory
    if seen.ratio > FAST:
        return seen.current, "that is close to the target", memory
    fewer = min(seen.current - 1, math.ceil(seen.current * max(0.5, math.sqrt(seen.ratio))))
    needed = max(1, math.ceil(seen.rate / (MARGIN * memory.too_much)))
    if needed <= fewer or math.isinf(memory.too_much):
        return max(1, fewer), "there is room to spare", memory
    why = f"{memory.too_much:.3g} requests/s per replica were too many"
    return min(needed, max(1, seen.current)), why, memory


def _too_slow(
    seen: Observation, memory: Memory, settled: bool, now: float
) -> tuple[int, str, Memory]:
    ready = max(seen.ready, 1)
    if not memory.base or (settled and seen.ratio > FALLING * memory.ratio):
        memory = evolve(memory, base=ready, since=now, ratio=seen.ratio, too_much=math.inf)
    elif settled:
        memory = evolve(memory, since=now, ratio=seen.ratio)
    if ready <= memory.base and seen.rate:
        known = 0.0 if math.isinf(memory.too_much) else memory.too_much
        memory = evolve(memory, too_much=max(known, seen.rate / ready), noted_at=now)
    memory = evolve(memory, ratio=max(memory.ratio, seen.ratio))
    factor = min(GROWTH_MAX, math.sqrt(seen.ratio))
    wanted = math.ceil(memory.base * factor)
    # By Little's law, this many requests are open at a time. More replicas than that cannot help.
    useful = math.ceil(seen.rate * seen.latency_s) + 1
    if useful < wanted:
        return max(seen.current, useful), "more replicas than open requests cannot help", memory
    return max(seen.current, wanted), f"too slow, so {memory.base} x {factor:.2f}", memory
