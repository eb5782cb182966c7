"""What is advised when a copy needs a longer freeze than its `freezeLimit`. Pure."""

from __future__ import annotations

import json
from math import ceil
from typing import Any

from edgek.api.kinds.volumereplica import FREEZE_LIMIT_MAX
from edgek.api.meta import ObjectKey
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import Command, Step


def advised_s(needed_s: float) -> int | None:
    """Return the limit for a freeze that took so long, or None if no limit is long enough."""
    if needed_s >= FREEZE_LIMIT_MAX.seconds:
        return None
    return ceil(min(2 * ceil(needed_s), FREEZE_LIMIT_MAX.seconds))


def patch(limit_s: int) -> dict[str, Any]:
    """Return the merge patch that gives a replica or a schedule this limit."""
    return {"spec": {"freezeLimit": f"{limit_s}s"}}


def patch_command(key: ObjectKey, limit_s: int) -> Command:
    return command("patch", key, "--type=merge", "-p", json.dumps(patch(limit_s)))


def remedy(key: ObjectKey, needed_s: float) -> Step:
    """Return the remedy for a replica or a schedule whose freeze needs at least so long."""
    limit_s = advised_s(needed_s)
    if limit_s is None:
        return Step(
            "no limit is that long, so put the volume on a faster disk or on one with reflinks"
        )
    return Step("an administrator can raise the limit with", patch_command(key, limit_s))
