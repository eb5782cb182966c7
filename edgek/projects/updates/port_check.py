"""Judges a Compose service that has no health check by its TCP ports. The functions are pure.

The project's history records the ports on which each service listens. During a probation the pod's
node compares them with the new version's (`pods/versions/ports.py`), and reports the result in the
condition LISTENING. Without a record, one open published port is enough.

EXPOSE does not count once the version listens on a new port that the file names. If the old version
listened, but on no port that is still named, any port will do. UDP, loopback addresses and the
host's network do not count. If a supervisor restarts the program, the probation begins again.
"""

from __future__ import annotations

import math
import re
from collections.abc import Mapping, Set

from edgek.api import records
from edgek.api.kinds.hostports import as_docker, host_ports
from edgek.api.kinds.pod import LISTENING
from edgek.api.kinds.restorepoint import HISTORY, ProjectHistory
from edgek.api.machinery import times
from edgek.api.meta import Condition, get_condition
from edgek.api.pod import Pod, PodTemplateSpec
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.api.stored import digests
from edgek.api.stored.group_record import PROBATION
from edgek.api.stored.update_record import group_of
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.naming import short_hash
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.network.backends import sockets_of

# On a ProjectHistory, followed by a hash of the workload's name: "PORT PORT ...".
PORTS_PREFIX = f"{records.PREFIX}ports-"
RECORDED_MAX = 64
STEADY_S = 20.0  # A port that has closed twice counts as open only after this long.

Listeners = Mapping[int, Set[int]]  # the inodes of the listening sockets, by port


def recorded(workload: Workload, snapshot: Snapshot) -> frozenset[int] | None:
    """Return the ports on which the service's good version listened, or None if that is unknown."""
    history = snapshot.get(ProjectHistory, workload.key.namespace, HISTORY)
    text = history.metadata.annotations.get(_annotation_key(workload)) if history else None
    return None if text is None else frozenset(map(int, re.findall("[0-9]{1,5}", text)))


def record(workload: Workload, ports: Set[int], snapshot: Snapshot) -> tuple[Write, ...]:
    """Return the write that records the service's ports in the history, if they have changed."""
    history = snapshot.get(ProjectHistory, workload.key.namespace, HISTORY)
    if history is None:
        return ()
    text = " ".join(map(str, sorted(ports)[:RECORDED_MAX])) or "none"
    return edit(history, with_annotations(history, {_annotation_key(workload): text}))


def has_own_sockets(pod: Pod) -> bool:
    """Return whether the pod is a Compose service whose sockets its node can tell from others."""
    is_hidden = pod.spec.host_network or pod.spec.runtime_class_name
    return COMPOSE_SERVICE in pod.metadata.labels and not is_hidden


def needs_port_check(workload: Workload, pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether the pod is on probation, and needs the condition LISTENING to pass."""
    group = group_of(workload)
    if not (group and group.phase == PROBATION and workload.metadata.uid in group.judged):
        return False
    is_probed = any(container.readiness_probe for container in pod.spec.containers)
    return has_own_sockets(pod) and not is_probed and bool(recorded(workload, snapshot))


def required_ports(old: Set[int], new: Set[int], named: Set[int], of_image: Set[int]) -> Set[int]:
    """Return the ports of the old version on which the new one must listen, if there are any.

    `named` are those that the project publishes, routes or exposes. A version that has moved to one
    of them need not listen on its image's EXPOSE, which is often inherited from a base image."""
    has_moved = bool((named & new) - old)
    return old & (named if has_moved else named | of_image)


class Continuity:
    """Tracks the listening sockets of one run of a pod, to notice that a supervisor restarts it.

    The program may be back before the next check, but then its socket has another inode."""

    def __init__(self) -> None:
        self._last: Listeners = {}
        self._closings = 0
        self._closed_at = -math.inf

    def fault(self, listeners: Listeners, ports: Set[int], now: float) -> str:
        """Record the current listeners, and return what is wrong with the required ports, or ""."""
        kept = {port for port, inodes in self._last.items() if inodes & listeners.get(port, set())}
        closed = self._last.keys() - kept
        has_closed = bool(closed & ports) if ports else bool(closed and not kept)
        self._last = listeners
        if has_closed:
            self._closings += 1
            self._closed_at = now
        if self._closings > 1 and now < self._closed_at + STEADY_S:
            return "the program keeps closing its port, as if a supervisor restarted it"
        if missing := ports - listeners.keys():
            return f"nothing listens on port {_listed(missing)}, where the old version did"
        if not listeners:
            return "nothing listens on any port, although the old version did"
        return "the program has closed its port and opened it again" if has_closed else ""


def condition(fault: str) -> Condition:
    """Return the condition LISTENING for a fault of the ports, or for none."""
    if fault:
        return Condition(type=LISTENING, status="False", reason="NotListening", message=fault)
    return Condition(type=LISTENING, status="True")


def listens_since(pod: Pod) -> float:
    """Return since when the pod's required ports have been open, or 0 if its node does not say."""
    report = get_condition(pod.status.conditions, LISTENING)
    if not (report and report.status == "True" and report.last_transition_time):
        return 0.0
    return times.to_epoch(report.last_transition_time)


def probed_ports(template: Pod | PodTemplateSpec) -> set[int]:
    """Return the published container ports that are probed if there is no health check."""
    pod = Pod(metadata=template.metadata, spec=template.spec)
    if not as_docker(pod) or any(c.readiness_probe for c in pod.spec.containers):
        return set()
    return {port.container_port for port in host_ports(pod) if port.protocol == "TCP"}


def fault(workload: Workload, pod: Pod, snapshot: Snapshot) -> str:
    """Return why the ports of an updated pod keep it from passing, or ""."""
    if needs_port_check(workload, pod, snapshot):
        report = get_condition(pod.status.conditions, LISTENING)
        if report is None:
            return "its ports have not been checked yet"
        return report.message or ""
    is_judged = digests.is_taken(workload) or group_of(workload)
    if not is_judged or recorded(workload, snapshot) is not None:
        return ""
    ports = probed_ports(pod)
    if not ports or not ports <= set(sockets_of(pod).closed):
        return ""
    return f"nothing listens on its published port {_listed(ports)}"


def _annotation_key(workload: Workload) -> str:
    """Return the name of the history's annotation with the workload's ports."""
    return PORTS_PREFIX + short_hash(workload.key.name, length=10)


def _listed(ports: Set[int]) -> str:
    return ", ".join(map(str, sorted(ports)))
