"""Explains the state of a pod's LAN address."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.advice import command
from edgek.api.kinds.workloadpolicy import LAN_ADDRESS, LAN_COMMAND, WorkloadPolicy
from edgek.api.meta import Condition, get_condition
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.policies import lan_policy, needs_lease
from edgek.controllers.settled import SETTLING, UNSETTLED, Settled, seconds_since
from edgek.status.explain.remedies import GRACE_S

_REMEDIES = {
    "NotGranted": f"on node {{node}}, run `{LAN_COMMAND}`",
    "NoCarrier": f"connect node {{node}} to the LAN, or name another interface: {LAN_COMMAND}",
    "InUse": "stop the other holder, or choose another address: {edit}",
    "NoLease": "check the LAN's DHCP server, or choose a fixed address: {edit}",
}


def lacking(pod: Pod, condition: Condition, snapshot: Snapshot, now: float) -> Settled:
    """A pod that moves waits for its predecessor's address, so there is a grace period."""
    since_s, reason = seconds_since(condition.last_transition_time, now), condition.message or ""
    if since_s < GRACE_S or (policy := lan_policy(pod, snapshot)) is None:
        return Settled(SETTLING, reason, since_s, changes_in_s=GRACE_S - since_s % GRACE_S)
    remedy = _REMEDIES.get(condition.reason or "", "run `edgek doctor` on node {node}")
    remedy = remedy.format(node=pod.spec.node_name, edit=command("edit", policy.key))
    return Settled(UNSETTLED, reason, since_s, remedy=remedy)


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
