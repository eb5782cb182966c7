"""Keeps a replica's pass from freezing containers if it would not end within `freezeLimit`.

How long the last passes take depends on the caches, the link and the file system. So where there is
doubt, they are first run and timed without a freeze. There is doubt after a slow first
pass, and after an overrun until they fit again.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from math import ceil

from edgek.api.advice import command
from edgek.api.kinds.volumereplica import FREEZE_LIMIT, FREEZE_LIMIT_MAX, VolumeReplica
from edgek.errors import Unavailable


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


def refusal(replicas: Sequence[VolumeReplica], needed_s: float, unwatched: str) -> Unavailable:
    """Return the error for a pass that does not fit. A status has no hint, so its message has the
    remedy. `unwatched` is any reason why a volume's files cannot be watched."""
    cause = f"; the files cannot be watched, because {unwatched}" if unwatched else ""
    remedy = "no limit is that long, so put the volume on a faster disk or on one with reflinks"
    if needed_s < FREEZE_LIMIT_MAX.seconds:
        advised_s = ceil(min(2 * needed_s, FREEZE_LIMIT_MAX.seconds))
        patch = json.dumps({"spec": {"freezeLimit": f"{advised_s}s"}})
        raising = command("patch", replicas[0].key, "--type=merge", "-p", patch)
        remedy = f"to allow it, as an administrator run `{raising}`"
    return Unavailable(
        f"finding and copying the last changes takes {ceil(needed_s)} s, which is more than the "
        f"freezeLimit of {seconds(replicas):g} s, so nothing was frozen{cause}; {remedy}"
    )
