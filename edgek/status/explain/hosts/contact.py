"""The verdicts of a host that does not answer, whose agent hangs or whose ports are closed. Pure.

Gossip's suspicion alone is Settling, because a lossy link causes it too. Only what the probes of
the ports have confirmed is Unsettled, and so reaches a Notifier.
"""

from __future__ import annotations

from edgek.api.core import Node
from edgek.api.remedies.steps import Command, Step, Steps, edgek
from edgek.cluster.cache import hosts, port_reports
from edgek.cluster.cache.hosts import HostState
from edgek.cluster.cache.port_reports import PortReport
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.port_probe import CLOSED_PORTS, Finding
from edgek.controllers.settled import (
    SETTLED,
    SETTLING,
    UNSETTLED,
    Explanation,
    Verdict,
    named,
    seconds_since,
)
from edgek.network.path_probe import NAT
from edgek.status.explain.hosts import paths
from edgek.util.classes import evolve

MOMENT_S = 2.0  # A shorter suspicion changes no verdict.
_RESTART = Command(("sudo", "systemctl", "restart", "edgek"))
_NO_NAMES = "Containers there keep running, but cannot look up names."
_NO_CONTACT = "it is on, but its agent is not in contact with the cluster"
_NOT_HEARD = "has not answered since this host's agent started"
_EFFECTS = {
    Finding.PEER_PORT: "Logs, exec and copies of images or data fail in that direction.",
    Finding.GOSSIP_PORT: "Hosts use that port to see which of them are alive.",
    Finding.BOTH_PORTS: "Hosts use these ports to see which of them are alive, and for all data.",
}


def with_doubts(verdict: Verdict, node: Node, snapshot: Snapshot, now: float) -> Verdict:
    """Return the verdict of a host that is not away, with what gossip and the probes have found.

    `verdict` is what its own last report says."""
    name = node.metadata.name
    state = hosts.state(name, snapshot)
    reports = port_reports.about(name, snapshot)
    confirmed = [report for report in reports if report.is_confirmed]
    is_flapping = any(it.fault in CLOSED_PORTS and not it.is_confirmed for it in reports)
    hung = [report for report in confirmed if report.fault is Finding.HUNG]
    closed = [
        report
        for report in confirmed
        if report.fault in CLOSED_PORTS and not _is_told_as_nat(name, report.by, snapshot)
    ]
    if state is HostState.SUSPECT and hung:
        found = _of_reports(name, hung, snapshot, now)
    elif verdict.state == UNSETTLED:
        return verdict
    elif closed:
        found = _of_reports(name, closed, snapshot, now)
    elif is_flapping:  # It was unreachable although it is on, and no probe has passed since.
        found = Verdict(SETTLING, _NO_CONTACT)
    elif state is HostState.SUSPECT:
        found = _of_suspect(verdict, name, snapshot, now)
    elif state is HostState.UNKNOWN and node.is_part_time():  # It may well be off.
        found = Verdict(SETTLED, f"it is a part-time host, and {_NOT_HEARD}")
    elif state is HostState.UNKNOWN:
        found = Verdict(SETTLING, f"it {_NOT_HEARD}")
    else:
        return verdict
    return evolve(found, warnings=verdict.warnings)


def _of_suspect(verdict: Verdict, name: str, snapshot: Snapshot, now: float) -> Verdict:
    suspect = snapshot.presence.suspect[name]
    since_s = max(0.0, now - suspect.since)
    if since_s < MOMENT_S:
        return evolve(verdict, changes_in_s=MOMENT_S - since_s)
    if not suspect.is_busy:
        return Verdict(SETTLING, "it does not answer, and may have lost its link or power", since_s)
    told = Explanation(f"The agent of host {name} does not answer", _NO_NAMES, is_host_wide=True)
    reason = "its agent does not answer, so its pods have no DNS"
    return Verdict(SETTLING, reason, since_s, told=told)


def of_running_host(name: str, snapshot: Snapshot, now: float) -> Verdict | None:
    """Return the verdict of an unreachable host, if probes show that it is on."""
    reports = port_reports.about(name, snapshot)
    if confirmed := [report for report in reports if report.is_confirmed]:
        return _of_reports(name, confirmed, snapshot, now)
    if reports:
        return Verdict(SETTLING, _NO_CONTACT)
    return None


def _of_reports(name: str, reports: list[PortReport], snapshot: Snapshot, now: float) -> Verdict:
    first = reports[0]
    if first.fault is Finding.HUNG:
        reason, told, steps = _hung(name)
    elif first.fault is Finding.ADRIFT:
        reason = "it is on, but exchanges no objects with the other hosts"
        told = Explanation(f"Host {name} is on, but exchanges no objects with the other hosts")
        steps = (Step("see why with", edgek("status"), host=name),)
    else:
        reporters = [report.by for report in reports if report.fault is first.fault]
        reason, told, steps = _closed(name, first, named("host", reporters))
    condition = port_reports.condition_of(first.by, snapshot)
    since_s = seconds_since(condition.last_transition_time if condition else None, now)
    topic = f"contact {name}"  # It stays one cause while the host is alive, suspect and away.
    return Verdict(UNSETTLED, reason, since_s, remedy=steps, told=told, topic=topic)


def _hung(name: str) -> tuple[str, Explanation, Steps]:
    reason = "it is on, but its agent does not answer, so its pods have no DNS"
    told = Explanation(
        f"Host {name} is on, but its agent does not answer", _NO_NAMES, is_host_wide=True
    )
    restart = Step("run", _RESTART, ", which stops no container", host=name)
    return reason, told, (restart, Step("wait for it", condition="if its disk is only busy"))


def _closed(name: str, report: PortReport, reporters: str) -> tuple[str, Explanation, Steps]:
    peer, gossip = f"TCP {report.peer_port}", f"TCP and UDP {report.gossip_port}"
    ports = {Finding.PEER_PORT: peer, Finding.GOSSIP_PORT: gossip}.get(report.fault)
    ports = ports or f"{peer}, and {gossip}"
    reason = f"it is on, but {reporters} cannot reach it on {ports}"
    happened = f"Host {name} is on, but {reporters} cannot reach it on {ports}"
    firewalls = f"in the firewall of {name}, and in any between it and {reporters}"
    steps = Step(f"open {ports} {firewalls}"), Step(paths.VPN, condition="if there is NAT")
    return reason, Explanation(happened, _EFFECTS[report.fault]), steps


def _is_told_as_nat(name: str, reporter: str, snapshot: Snapshot) -> bool:
    """The probe of the pods' path has found the same closed port, and tells more."""
    path = paths.faults_of(reporter, snapshot).get(name)
    return path is not None and path.state == NAT
