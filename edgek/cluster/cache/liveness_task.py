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
from edgek.cluster.cache.hosts import names_of
from edgek.cluster.cache.node_liveness import LivenessTracker
from edgek.cluster.membership import Membership
from edgek.util.tasks import clock_jump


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
    changed = trio.Event()

    def wake() -> None:
        changed.set()

    membership.listen(lambda _: wake())
    cache.observe(lambda obj, _: wake() if isinstance(obj, Member) else None)
    tracker = LivenessTracker(membership.view.me, trio.current_time())
    async with trio.open_nursery() as nursery:
        nursery.start_soon(clock_jump.run, wake)
        while True:
            changed = trio.Event()
            every = cache.snapshot.list(Member)
            members = names_of(every)
            view, off, mono = membership.view, failovers.off_among(every), trio.current_time()
            cache.present(tracker.look(view, members, wall=clock(), mono=mono, said_off=off))
            task_status.started()
            task_status = trio.TASK_STATUS_IGNORED
            due = tracker.due()
            with trio.move_on_at(math.inf if due is None else due):
                await changed.wait()
