"""The sentences and steps that the verdicts of claims and replicas share."""

from __future__ import annotations

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import ObjectKey
from edgek.api.remedies.steps import Command, Step, edgek
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims.known_copies import recover_command
from edgek.controllers.settled import Explanation
from edgek.projects import wording


def told(
    claim: PersistentVolumeClaim, snapshot: Snapshot, rest: str, now: str = "", start: str = "The"
) -> Explanation | None:
    """Return such as "The folder ./data of blog REST". A manifest's owner reads the reason."""
    if not wording.is_of_compose(claim):
        return None
    _, project, name = claim.key
    place = wording.claim_title(project, name, snapshot).removeprefix("the ")
    return Explanation(f"{start} {place} of {project}{rest}", now)


def recover(claim: ObjectKey, sentence: str = "choose among its copies with") -> Step:
    return Step(sentence, recover_command(claim))


def dismissal(claim: PersistentVolumeClaim) -> Command:
    if wording.is_of_compose(claim):
        return edgek("project", "dismiss", claim.key.namespace)
    return edgek("dismiss", f"pvc/{claim.key.name}", "-n", claim.key.namespace)
