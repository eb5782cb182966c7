"""Explains the state of a pod's LAN address."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.kinds.workloadpolicy import LAN_ADDRESS, WorkloadPolicy
from edgek.api.meta import Condition, get_condition
from edgek.api.pod import Pod
from edgek.api.remedies.steps import Step, edgek, sudo_edgek
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.policies import lan_policy, needs_lease
from edgek.controllers.settled import SETTLING, UNSETTLED, Verdict, seconds_since
from edgek.projects.wording import edit
from edgek.status.explain.owners import tell
from edgek.status.explain.remedies import GRACE_S


def lacking(pod: Pod, condition: Condition, snapshot: Snapshot, now: float) -> Verdict:
    """A pod that moves waits for its predecessor's address, so there is a grace period."""
    since_s, reason = seconds_since(condition.last_transition_time, now), condition.message or ""
    if since_s < GRACE_S or (policy := lan_policy(pod, snapshot)) is None:
        return Verdict(SETTLING, reason, since_s, changes_in_s=GRACE_S - since_s % GRACE_S)
    host, grant = pod.spec.node_name or "", sudo_edgek("host", "lan", "INTERFACE")
    other = Step("name another interface:", grant, host=host)
    steps = {
        "NotGranted": [Step("run", grant, host=host)],
        "NoCarrier": [Step(f"connect host {host} to the LAN"), other],
        "InUse": [Step("stop the other holder"), edit("choose another address", policy)],
        "NoLease": [Step("check the LAN's DHCP server"), edit("choose a fixed address", policy)],
    }.get(condition.reason or "", [Step("run", edgek("doctor"), host=host)])
    plain = f"host {host} has no grant for a LAN" if condition.reason == "NotGranted" else ""
    told = tell(pod, snapshot, reason, "It has no address on the LAN", plain)
    return Verdict(UNSETTLED, reason, since_s, remedy=steps, told=told)


def why(pod: Pod, policy: WorkloadPolicy, snapshot: Snapshot) -> Iterator[str]:
    told = get_condition(pod.status.conditions, LAN_ADDRESS)
    yield f"on the LAN, its MAC address is {policy.mac()}"
    if told is not None and told.message:
        yield told.message
    yield "NetworkPolicies and the host's firewall do not cover its LAN address"
    if not needs_lease(pod, snapshot):
        yield (
            "its node probes by ARP before it takes the address, but after a partition two pods "
            "can have it until the hosts meet; only onPartition: witness rules that out"
        )
