"""One state of the cluster, for an answer that lets other tasks run while it is made."""

from __future__ import annotations

from typing import NamedTuple

from edgek.cluster.cache.snapshot import Snapshot
from edgek.server.context import Context
from edgek.status.behaviours.registry import remembering


class Moment(NamedTuple):
    view: Snapshot  # It never changes, and judges each object once.
    now: float


def moment(context: Context) -> Moment:
    return Moment(remembering(context.cache.snapshot.frozen()), context.now())
