"""Records the writes that a claim went on without. The functions are pure.

Each loss is an annotation of its own, so that losses from both sides of a partition merge, and a
dismissal (`admission/steps/storage.py`) removes only those that the dismissing node knew.
"""

from __future__ import annotations

import json
import math
import zlib
from collections.abc import Iterator
from contextlib import suppress

from edgek.api import parsed_texts
from edgek.api.document import Document
from edgek.api.kinds.persistentvolume import NODE, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import LOSS_PREFIX, PersistentVolumeClaim
from edgek.api.kinds.pod_state import created_at
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.claims.known_copies import problem_of, recover_command
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.util.classes import asdict, field, frozen

ROLLBACK = "Rollback"  # the reason of a gap that the rollback of an update leaves
FAILOVER = "Failover"  # that of a gap which a whole project has, after its volumes were lost
EMPTIED = "Emptied"  # that of files which were removed between two copies; see `emptied.py`
SHOWN_MAX = 3
BEGINNING = 1.0  # of time; 0 would pass for no time


@frozen
class Gap:
    """What a switch leaves behind. The times are seconds since the epoch."""

    cause: str  # a clause, such as "its replica on node n2 was promoted"
    since: float  # the time of the data that the claim goes on from
    until: float  # now; equal to `since` if that data is final
    reason: str = field(default="", kw_only=True)

    def is_rollback(self) -> bool:
        return self.reason == ROLLBACK


@frozen
class Loss(Gap):
    """Writes that are not in the claim, and where they are."""

    node: str = ""
    copy: str = ""  # the name of a volume or of an entry of the trash; "" if there is none
    point: str = field(default="", kw_only=True)  # the restore point that has them, if any
    # A person has agreed to it at a prompt, and the restore has saved the present first.
    is_confirmed: bool = field(default=False, kw_only=True)
    # For an emptying: the time of the first copy that lacks the files.
    noticed: int = field(default=0, kw_only=True)

    def is_rewind(self) -> bool:
        """Return whether a restore point caused the loss. Any other rollback names a copy."""
        return self.is_rollback() and not self.copy


def marks(*losses: Loss) -> dict[str, str | None]:
    """Return the claim's annotations for these losses."""
    texts = map(_encoded, losses)
    return {f"{LOSS_PREFIX}{zlib.crc32(text.encode()):08x}": text for text in texts}


def _encoded(loss: Loss) -> str:
    doc = asdict(loss)
    for key in ("reason", "point", "is_confirmed", "noticed"):
        if not doc[key]:  # The loss's name depends on this text, also in 2026.12.6.
            del doc[key]
    return json.dumps(doc, separators=(",", ":"))


def regained(claim: PersistentVolumeClaim, copy: str, node: str = "") -> dict[str, str | None]:
    """Return the changes of annotations when the claim goes on from this volume or entry. With
    `node`, only the writes on that node are regained."""
    return {
        name: None
        for name, loss in _read(claim)
        if copy and loss.copy == copy and node in ("", loss.node)
    }


def regained_from(claim: PersistentVolumeClaim, point: str) -> dict[str, str | None]:
    """Return the changes of annotations when the claim goes on from this restore point."""
    return {name: None for name, loss in _read(claim) if loss.point == point}


def report(claim: PersistentVolumeClaim, loss: Loss) -> tuple[Write, ...]:
    return edit(claim, with_annotations(claim, marks(loss)))


def of(claim: PersistentVolumeClaim) -> list[Loss]:
    """Return the losses that nobody has dismissed, oldest first."""
    return sorted((loss for _, loss in _read(claim)), key=lambda loss: (loss.since, loss.until))


def pending(claim: PersistentVolumeClaim) -> list[Loss]:
    """Return the losses that wait for a person's decision, oldest first. They make it Unsettled.

    The others only keep their copies: a confirmed restore, and an emptying that was taken back."""
    every = of(claim)
    return [loss for loss in every if not (loss.is_confirmed or _is_mended(claim, loss, every))]


def _is_mended(claim: PersistentVolumeClaim, loss: Loss, every: list[Loss]) -> bool:
    """Return whether the loss is an emptying that the claim's present data has not been through."""
    instant = math.inf  # It follows the data back through each rewind.
    for rewind in sorted(filter(Loss.is_rewind, every), key=lambda each: -each.until):
        if rewind.until < instant:  # Otherwise a later restore has gone to before this one.
            if rewind.since < loss.noticed <= rewind.until:
                return True
            instant = rewind.since
    return is_recovered(claim, loss, every, math.inf)


def is_recovered(
    claim: PersistentVolumeClaim, emptying: Loss, every: list[Loss], instant: float
) -> bool:
    """Return whether the claim's data of an instant comes from a copy from before the emptying,
    which a recovery or a rollback has put in place of the emptied volume."""
    undated = (BEGINNING, created_at(claim))  # what a loss has for a copy of unknown age
    for later in sorted(every, key=lambda each: -each.until):
        if later.noticed or later.until >= instant:
            continue
        if _is_switch(later) and later.since not in undated and later.since <= emptying.until:
            # A host that was cut off may have gone on with the emptied volume, and copied it.
            others = (e for e in every if not (e.noticed or e.is_rewind() or _is_switch(e)))
            has_rival = any(each.since <= later.until and instant <= each.until for each in others)
            return 0 < emptying.noticed <= later.until and not has_rival
        instant = later.since  # Any other loss may have brought the emptied data back.
    return False


def _is_switch(loss: Loss) -> bool:
    return bool(loss.is_rollback() and loss.copy) or parsed_texts.is_recovery(loss.cause)


def failed_over_with(claim: PersistentVolumeClaim, snapshot: Snapshot) -> list[str]:
    """Return the names of the other claims that have lost writes in a failover of this one."""

    def moments(each: PersistentVolumeClaim) -> set[float]:
        return {loss.until for loss in of(each) if loss.reason == FAILOVER}

    own = moments(claim)
    every = snapshot.list(PersistentVolumeClaim, claim.key.namespace)
    return sorted(each.key.name for each in every if each.key != claim.key and own & moments(each))


def describe(claim: PersistentVolumeClaim, snapshot: Snapshot, said: str = "") -> str:
    """Say what the claim has lost and what to do about it, or return "". Advice that is in `said`
    is not repeated."""
    found = pending(claim)
    if not found:
        return ""
    told = [sentence(loss, snapshot) for loss in found[-SHOWN_MAX:]]
    if more := len(found) - len(told):
        told.append(f"`edgek why` lists {more} earlier")
    key, command = claim.key, f"`{recover_command(claim.key)}`"
    look = "" if command in said else f"{command} lists its copies, and "
    told.append(f"{look}`edgek dismiss pvc/{key.name} -n {key.namespace}` accepts this")
    if all(loss.reason == EMPTIED for loss in found):
        inbox = f"edgek project dismiss {key.namespace} --inbox {key.name}"
        told.append(f"if it is meant to become empty, `{inbox}` accepts that for good")
    return "; ".join(told)


def sentence(loss: Loss, snapshot: Snapshot, noun: str = "node") -> str:
    return f"{loss.cause}, so it lacks any writes {span(loss)}, {_place(loss, snapshot, noun)}"


def span(loss: Gap) -> str:
    """Return the time of the lost writes as a phrase."""
    since, until = times.epoch_to_wire(loss.since), times.epoch_to_wire(loss.until)
    return f"until {until}" if loss.since <= BEGINNING else f"from {since} to {until}"


def _place(loss: Loss, snapshot: Snapshot, noun: str) -> str:
    volume = snapshot.get(PersistentVolume, "", loss.copy)
    copy = f"pv/{loss.copy}" if noun == "node" else "its former volume"
    if loss.reason == EMPTIED:  # Restore points and backups may have the files too.
        entry = f"the entry {loss.copy}, in the trash of {noun} {loss.node}"
        return f"which are kept in {f'the backup {loss.point}' if loss.point else entry}"
    if loss.point:
        return f"which are only in the restore point {loss.point}"
    if not loss.copy:
        return "of which no copy is known"
    if volume is not None and volume.is_folder() and volume.node() != loss.node:
        choose = f"edgek annotate pv/{loss.copy} {NODE}={loss.node} --overwrite"
        where = f"{volume.data_path()} on {noun} {loss.node}"
        if claims.is_superseded(volume, snapshot):  # Its node no longer decides the claim's files.
            return f"which are only in {where}"
        return f"which are only in {where}; `{choose}` goes on from those files instead"
    if volume is not None and problem_of(volume, snapshot):
        return f"which were only in {copy} on {noun} {loss.node}, and that is unusable"
    if volume is not None:
        return f"which are only in {copy} on {noun} {loss.node}"
    deleted = snapshot.is_deleted(ObjectKey(PersistentVolume.KIND, "", loss.copy))
    if deleted and loss.copy.startswith("folder-"):  # A folder never goes to the trash.
        return f"which are only in the folder that it left on {noun} {loss.node}"
    what = "the deleted volume" if deleted else "the entry"
    return f"which are only in {what} {loss.copy}, in the trash of {noun} {loss.node}"


def _read(claim: PersistentVolumeClaim) -> Iterator[tuple[str, Loss]]:
    for name, text in claim.metadata.annotations.items():
        if name.startswith(LOSS_PREFIX):
            with suppress(KeyError, OSError, OverflowError, TypeError, ValueError):
                doc = _upgraded(json.loads(text))
                since, until = (
                    times.to_epoch(times.from_epoch(doc[k])) for k in ("since", "until")
                )
                loss = Loss(
                    str(doc["cause"]),
                    since,
                    until,
                    str(doc["node"]),
                    str(doc["copy"]),
                    reason=str(doc.get("reason", "")),
                    point=str(doc.get("point", "")),
                    is_confirmed=doc.get("is_confirmed") is True,
                    noticed=int(doc.get("noticed") or 0),
                )
                yield name, loss


def _upgraded(doc: Document) -> Document:
    """Add the fields that older releases stored only as words of the cause.

    The annotation itself is never rewritten, so the loss keeps its name."""
    cause = str(doc["cause"])
    if not doc.get("reason") and parsed_texts.is_rollback(cause):
        return {**doc, "reason": ROLLBACK}
    if not doc.get("noticed") and (noticed := parsed_texts.emptied_at(cause)):
        return {**doc, "noticed": noticed}
    return doc
