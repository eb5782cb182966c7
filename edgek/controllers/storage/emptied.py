"""Notes that a claim has lost most or all of its files between two copies. The functions are pure.

The note is one of the claim's losses, so the preceding copy stays until a person dismisses it. The
claim is Unsettled until then, or until a restore takes the removal back.
An inbox is meant to become empty, and gets no such note.
"""

from __future__ import annotations

from contextlib import suppress

from edgek.api import parsed_texts
from edgek.api.kinds.persistentvolumeclaim import INBOX, LEFT_AT, PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.cluster.store.api import Write
from edgek.controllers.storage import losses


def is_inbox(claim: PersistentVolumeClaim | None) -> bool:
    """Return whether a person has said that the claim's files come and go."""
    return claim is not None and claim.metadata.annotations.get(INBOX) == "true"


def marked_at(claim: PersistentVolumeClaim, mark: str) -> float:
    """Return the time in one of the claim's annotations, or else one that is before all others."""
    with suppress(ValueError):
        return times.to_epoch(times.from_wire(claim.metadata.annotations.get(mark, "")))
    return float("-inf")


def report(
    claim: PersistentVolumeClaim,
    before: float,
    after: float,
    *,
    node: str = "",
    entry: str = "",
    point: str = "",
) -> tuple[Write, ...]:
    """Return the commit which notes that the copy of `after` lacks most files of that of `before`.

    That earlier copy is an `entry` in the trash of `node`, or the restore point `point`. The commit
    is empty for an inbox, for a folder that a person has agreed to start empty in between, and if
    the claim has this note already."""
    if is_inbox(claim) or (claim.folder() and before < marked_at(claim, LEFT_AT) <= after):
        return ()
    span = f"{times.epoch_to_wire(before)} and {times.epoch_to_wire(after)}"
    cause = f"{parsed_texts.EMPTIED} {span}"
    # The removed files may be of any age, even older than a restored or imported claim.
    loss = losses.Loss(
        cause,
        losses.BEGINNING,
        before,
        node,
        entry,
        reason=losses.EMPTIED,
        point=point,
        noticed=int(after),
    )
    return losses.report(claim, loss)
