"""The verdict of a pod that only copies its results."""

from __future__ import annotations

from edgek.api import results
from edgek.api.kinds.pod_state import is_deleting
from edgek.api.meta import Condition
from edgek.api.pod import Pod
from edgek.api.remedies.advice import command, namespace_words
from edgek.api.remedies.steps import Command, Step, edgek
from edgek.controllers.settled import SETTLED, SETTLING, UNSETTLED, Verdict, seconds_since

PATIENCE_S = 60.0  # A new claim is bound, and a freeze is over, long before that.


def discarding(pod: Pod) -> Command:
    return edgek("delete", f"pod/{pod.key.name}", "--force", *namespace_words(pod.key))


def verdict(pod: Pod, copy: Condition, now: float) -> Verdict:
    claim, host = results.claim_key(pod), pod.spec.node_name
    since_s = seconds_since(copy.last_transition_time, now)
    if copy.reason == results.COPYING:
        state = SETTLING if is_deleting(pod) else SETTLED
        return Verdict(state, f"copying its results to the volume {claim.name}", since_s)
    reason = f"its results stay on host {host} for now: {copy.message}"
    if copy.reason == results.WAITING and since_s < PATIENCE_S:
        return Verdict(SETTLING, reason, since_s, changes_in_s=PATIENCE_S - since_s)
    place = copy.facts.get("path", "the pod's emptyDir")
    fetch = Step(f"take the files from {place} as root", host=host or "", is_choice=True)
    again = ", after which its Job runs it again unless you delete that too"
    then = "" if is_deleting(pod) else again
    discard = Step("give them up with", discarding(pod), then, is_choice=True)
    if copy.reason == results.WAITING:
        look = Step("see what holds up the volume with", command("why", claim))
        return Verdict(UNSETTLED, reason, since_s, remedy=(look, fetch, discard), causes=(claim,))
    files = edgek("volume", "ls", f"{claim.name}:/", *namespace_words(claim))
    steps = (
        Step("list its files with", files, ", and remove some with `edgek volume rm`"),
        Step("move the volume to a host with more room with `edgek volume move`"),
    )
    return Verdict(UNSETTLED, reason, since_s, remedy=(*steps, fetch, discard))
