"""Records the result of a snapshot's check on its restore point, where every host can read it."""

from __future__ import annotations

import logging
from collections.abc import Sequence

from edgek.api.kinds.restorepoint import RestorePoint
from edgek.cluster.store.api import Write
from edgek.errors import EdgekError
from edgek.projects.updates.points import damage
from edgek.storage.commits import HasStore, commit
from edgek.storage.copies.interface import SNAPSHOT_PREFIX, copy_name

log = logging.getLogger(__name__)


async def record(
    context: HasStore, node: str, copy: str, files: str, *, is_partial: bool = False
) -> None:
    """Record the damaged `files` of the node's copy, or "" for none, if it is part of a point.

    A check of only some files `is_partial`, and so neither ends nor replaces a finding. A store
    that cannot be written, as on a full disk, must not hinder the check or the restore."""

    def plan() -> Sequence[Write]:
        for point in context.cache.snapshot.list(RestorePoint):
            for claim in point.spec.claims:
                if claim.node == node and copy_name(claim.uid, point.key.name) == copy:
                    earlier = damage.files_of(point, claim.uid) if is_partial else ""
                    return damage.record(point, claim.uid, earlier or files)
        return ()

    if not (copy.startswith(SNAPSHOT_PREFIX) and plan()):
        return
    try:
        await commit(context, plan)
    except EdgekError as error:
        log.warning("volumes.damage_not_recorded name=%s error=%s", copy, error)
