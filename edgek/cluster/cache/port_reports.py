"""What the hosts report about each other's ports, in the condition `AgentReachesPeers`. Pure."""

from __future__ import annotations

import re

from edgek.api.kinds.node import AGENT_REACHES_PEERS, HOST_IS_ON, UNREACHED_INDEX, Node
from edgek.api.meta import Condition, get_condition
from edgek.cluster.cache import part_time
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.port_probe import FAULTS, Finding
from edgek.cluster.store.api import Document
from edgek.util.classes import frozen

_FACT = re.compile(r"fault=(\S+) confirmed=(yes|no) peerPort=(\d{1,5}) gossipPort=(\d{1,5})\b")
_FAULTS = {fault.value: fault for fault in FAULTS}
_IS_ON = {
    "type": HOST_IS_ON,
    "status": "True",
    "reason": "ProbeAnswered",
    "message": "it is out of contact with the cluster, but not switched off",
}


@frozen
class PortReport:
    """One host's finding about another."""

    by: str
    fault: Finding
    is_confirmed: bool
    peer_port: int
    gossip_port: int

    def fact(self) -> str:
        confirmed = "yes" if self.is_confirmed else "no"
        ports = f"peerPort={self.peer_port} gossipPort={self.gossip_port}"
        return f"fault={self.fault.value} confirmed={confirmed} {ports}"


def condition_of(name: str, snapshot: Snapshot) -> Condition | None:
    node = snapshot.get(Node, "", name)
    return get_condition(node.status.conditions, AGENT_REACHES_PEERS) if node else None


def made_by(name: str, snapshot: Snapshot) -> dict[str, PortReport]:
    """Return a host's reports by peer, as far as this release knows their faults."""
    condition, reports = condition_of(name, snapshot), {}
    for peer, fact in condition.facts.items() if condition else ():
        found = _FACT.match(fact)
        if found and found[1] in _FAULTS:
            is_confirmed, ports = found[2] == "yes", (int(found[3]), int(found[4]))
            reports[peer] = PortReport(name, _FAULTS[found[1]], is_confirmed, *ports)
    return reports


def about(name: str, snapshot: Snapshot) -> list[PortReport]:
    """Return the reports of the reachable hosts about this one. Each says that it is on."""
    nodes = snapshot.indexed(Node, UNREACHED_INDEX, name)
    reporters = sorted({node.key.name for node in nodes}.difference(snapshot.presence.away))
    return [report for by in reporters if (report := made_by(by, snapshot).get(name))]


def switched_off(snapshot: Snapshot) -> frozenset[str]:
    """Return the unreachable part-time hosts that nobody has found to be on.

    Only what edgek says depends on this. What it does depends on `part_time.absent`.
    """
    return frozenset(name for name in part_time.absent(snapshot) if not about(name, snapshot))


def present_node(doc: Document, snapshot: Snapshot) -> Document:
    """Return the Node for clients, which says so if it is unreachable although it is on."""
    name = doc["metadata"]["name"]
    if name not in snapshot.presence.away or not about(name, snapshot):
        return doc
    status = doc.get("status") or {}
    conditions = [*(status.get("conditions") or ()), _IS_ON]
    return {**doc, "status": {**status, "conditions": conditions}}
