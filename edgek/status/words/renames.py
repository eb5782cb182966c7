"""Words the warnings of `explain/renames.py` for a Compose project.

Only the owner knows whether the new volume should have the old one's data. The copy overwrites
data that is in use, so it is a choice, and never the next step.
"""

from __future__ import annotations

from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import Cause
from edgek.projects import wording
from edgek.status.explain.renames import copy_command
from edgek.status.words.draft import Draft


def draft(cause: Cause, snapshot: Snapshot, _now: float) -> Draft | None:
    if cause.successor is None:
        return None
    project, other = cause.source.namespace, cause.successor.namespace
    old = wording.claim_title(project, cause.source.name, snapshot)
    # In another project, which the reader may not see, the successor has the same name.
    new = wording.claim_title(project, cause.successor.name, snapshot)
    if other == project:
        finding = f"{new} has taken its place"
        condition = "you do not need the old data there"
    else:
        finding = f"{other} has one of that name, so {project} may have been renamed"
        condition = f"{other} does not need the data of {project}"
    copy = copy_command(cause.source, cause.successor)
    return Draft(
        happened=f"Nothing uses {old} of {project} any more, and {finding}.",
        now="Each keeps its own data, and nothing was copied.",
        step=f"if {condition}, end this warning with `edgek project dismiss {project}`.",
        choices=(f"To overwrite {new} of {other} with the old data, first run `{copy}`.",),
        action="dismiss",
    )
