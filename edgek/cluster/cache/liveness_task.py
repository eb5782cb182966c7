"""The task that keeps node liveness in the cache up to date.

`node_liveness.py` makes the decisions. The task wakes when the gossip view changes, a Member is
changed, the clock is set, or its timer expires.
"""

from __future__ import annotations

import math
from collections.abc import Callable

import trio

from edgek.api.cluster import Member
from edgek.api.stored import failovers
from edgek.cluster.cache.cache import Cache
from edgek.cluster.cache.node_liveness import LivenessTracker
from edgek.cluster.membership import Membership
from edgek.util import clock_jump


async def run(
    membership: Membership,
    cache: Cache,
    clock: Callable[[], float],
    *,
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Run until cancelled. `cache` must have started, and `clock` is wall time.

    The task reports as started after its first check, so that no Node is read without its liveness.
    """
    changed = [trio.Event()]
    membership.listen(lambda _: changed[0].set())
    cache.observe(lambda obj, _: changed[0].set() if isinstance(obj, Member) else None)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(clock_jump.run, lambda: changed[0].set())
        await _track(membership, cache, clock, changed, task_status)


async def _track(
    membership: Membership,
    cache: Cache,
    clock: Callable[[], float],
    changed: list[trio.Event],
    task_status: trio.TaskStatus[None],
) -> None:
    tracker = LivenessTracker(membership.view.me, trio.current_time())
    while True:
        event = changed[0] = trio.Event()
        staying = (m for m in cache.snapshot.list(Member) if m.metadata.deletion_timestamp is None)
        members = [m.metadata.name for m in staying]
        view = membership.view
        off = failovers.off_among(cache.snapshot.list(Member))
        mono = trio.current_time()
        cache.present(tracker.look(view, members, wall=clock(), mono=mono, said_off=off))
        task_status.started()
        task_status = trio.TASK_STATUS_IGNORED
        due = tracker.due()
        with trio.move_on_at(math.inf if due is None else due):
            await event.wait()
