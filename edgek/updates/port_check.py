"""In an update of its images or group, a service with no health check is judged by its ports.

One open port is enough, since images publish ports of features that are off. The pod's node reads
its sockets (`pods/probes/listening.py`). The functions are pure.
"""

from __future__ import annotations

from edgek.api import digests
from edgek.api.pod import Pod, PodTemplateSpec
from edgek.api.podspec.hostports import as_docker, host_ports
from edgek.api.updates import group_of
from edgek.api.workload import Workload
from edgek.controllers.networking.backends import sockets_of


def probed(template: Pod | PodTemplateSpec) -> set[int]:
    """Return the published container ports that are probed if there is no health check."""
    pod = Pod(metadata=template.metadata, spec=template.spec)
    if not as_docker(pod) or any(c.readiness_probe for c in pod.spec.containers):
        return set()
    return {port.container_port for port in host_ports(pod) if port.protocol == "TCP"}


def fault(workload: Workload, pod: Pod) -> str:
    """Return the fault of an updated pod that has opened none of its probed ports, or ""."""
    closed = set(sockets_of(pod).closed)
    is_judged = digests.is_taken(workload) or group_of(workload)
    if not (closed and is_judged):
        return ""
    ports = probed(pod)
    if not ports or not ports <= closed:
        return ""
    return f"nothing listens on its published port {', '.join(map(str, sorted(ports)))}"
