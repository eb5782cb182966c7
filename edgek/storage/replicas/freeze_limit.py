"""Keeps a replica's pass from freezing containers if it would not end within `freezeLimit`.

How long the last passes take depends on the caches, the link and the file system. So where there is
doubt, they are first run and timed without a freeze, which needs no further walk of a watched
volume. There is doubt after a slow first pass, and after an overrun until they fit again.
"""

from __future__ import annotations

from collections.abc import Sequence
from math import ceil
from typing import Any

from edgek.api.duration import Duration
from edgek.api.kinds.volumereplica import FREEZE_LIMIT, VolumeReplica
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import freeze_limits
from edgek.errors import EdgekError, Unavailable
from edgek.projects import origins


class FreezeHistory:
    """What is known about the last passes of one batch of replicas."""

    def __init__(self) -> None:
        self.has_fitted: bool | None = None  # at their latest run, if there was one

    def is_in_doubt(self, ahead_s: float, limit_s: float) -> bool:
        """Return whether they may exceed the limit, after copying ahead has taken `ahead_s`."""
        return ahead_s > limit_s if self.has_fitted is None else not self.has_fitted


def seconds(replicas: Sequence[VolumeReplica]) -> float:
    """Return the limit of replicas that pass together, which is the longest of theirs."""
    return max((replica.spec.freeze_limit or FREEZE_LIMIT).seconds for replica in replicas)


def refusal(
    replicas: Sequence[VolumeReplica], needed_s: float, unwatched: str, snapshot: Snapshot
) -> Unavailable:
    """Return the error for a pass that does not fit. A status has no hint, so its message has the
    remedy. `unwatched` is any reason why a volume's files cannot be watched."""
    cause = f"; the files cannot be watched, because {unwatched}" if unwatched else ""
    remedy = origins.at_source(freeze_limits.remedy(replicas[0].key, needed_s), snapshot).text()
    return Unavailable(
        f"finding and copying the last changes takes {ceil(needed_s)} s, which is more than the "
        f"freezeLimit of {seconds(replicas):g} s, so nothing was frozen{cause}; {remedy}"
    ).with_facts(needed_freeze=f"{ceil(needed_s)}s", unwatched=unwatched)


def status_after(error: EdgekError | None) -> dict[str, Any]:
    """Return the fields of a replica's status that say what a `refusal` has measured."""
    if error is None or "needed_freeze" not in error.facts:
        return {"needed_freeze": None}
    return {
        "needed_freeze": Duration.parse(error.facts["needed_freeze"]),
        "unwatched": error.facts["unwatched"] or None,
    }
