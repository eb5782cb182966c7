"""Says which writes a project lacks after a failover or a removal, or that its disk is full."""

from __future__ import annotations

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import WARNING, Cause
from edgek.controllers.storage import losses
from edgek.projects import wording
from edgek.status.explain import failovers, shortages
from edgek.status.words import general
from edgek.status.words.draft import Draft
from edgek.util.classes import evolve


def draft(cause: Cause, snapshot: Snapshot, _now: float) -> Draft | None:
    claim = snapshot.find(cause.source)
    if not isinstance(claim, PersistentVolumeClaim):
        return None
    if cause.state == WARNING:
        left = failovers.left_folders(claim, snapshot)
        is_left = left is not None and left.text == cause.reason
        return general.draft(cause, snapshot, is_titled=False) if is_left else None
    if cause.remedy.endswith(shortages.of_claim(claim.key)):
        return _on_full_disk(cause, claim, snapshot)
    if (failover := failovers.of_claim(claim, snapshot)) and failover.remedy == cause.remedy:
        return _failed_over(cause, claim, snapshot)
    return (
        _lost(cause, claim, snapshot) if cause.reason == losses.describe(claim, snapshot) else None
    )


def _on_full_disk(cause: Cause, claim: PersistentVolumeClaim, snapshot: Snapshot) -> Draft:
    _, project, name = claim.key
    place = wording.claim_title(project, name, snapshot)
    told = evolve(
        general.draft(cause, snapshot),
        happened=f"The disk with {place} of {project} is full",
        now="Services cannot write to that disk.",
    )
    volume = claims.volume_of(claim, snapshot)
    if claim.folder() and volume and volume.is_folder():
        return evolve(told, step=shortages.of_path(claim.folder()), choices=())
    return told


def _failed_over(cause: Cause, claim: PersistentVolumeClaim, snapshot: Snapshot) -> Draft:
    project = claim.key.namespace
    return evolve(
        general.draft(cause, snapshot, is_titled=False),
        step=f"accept the loss with `edgek project dismiss {project}`",
        choices=(f"Look for a backup with newer data in `edgek project history {project}`.",),
    )


def _lost(cause: Cause, claim: PersistentVolumeClaim, snapshot: Snapshot) -> Draft:
    pending = losses.pending(claim)
    told = [losses.sentence(loss, snapshot) for loss in pending[-losses.SHOWN_MAX :]]
    if earlier := len(pending) - len(told):
        told.append(f"{earlier} more came before these")
    plain = general.draft(evolve(cause, reason="; ".join(told)), snapshot)
    if any(loss.reason != losses.EMPTIED for loss in pending):
        return plain
    inbox = f"edgek project dismiss {claim.key.namespace} --inbox {claim.key.name}"
    for_good = f"If it is meant to become empty, accept that for good with `{inbox}`."
    return evolve(plain, choices=(*plain.choices, for_good))
