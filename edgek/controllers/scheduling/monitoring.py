"""What monitoring agents need of a host: its processes, its mounts and its containers' logs."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from attrs import evolve

from edgek.api.grant import HOST_MOUNTS, HOST_PID, LOGS
from edgek.api.pod import Pod
from edgek.controllers.scheduling.need import Need, granted

VAR_LOG = Path("/var/log")
LOG_FOLDERS = (VAR_LOG / "pods", VAR_LOG / "containers")
DOCKER_LOGS = Path("/var/lib/docker/containers")  # Stock charts still mount it.


def required(pod: Pod) -> Iterator[tuple[str, str]]:
    """Yield the type of each grant without which the pod cannot start, and what it allows."""
    if pod.spec.host_pid:
        yield HOST_PID, "hostPID"
    if any(m.follows_host for c in pod.spec.every_container for m in c.volume_mounts):
        yield HOST_MOUNTS, "HostToContainer mounts"


def needs(pod: Pod) -> Iterator[Need]:
    for type, what in required(pod):
        yield granted(type, f"a grant for {what}")
    paths = [Path(v.host_path.path) for v in pod.spec.volumes if v.host_path]
    # Other pods mount /var/log for the host's own logs, as fail2ban does.
    on_each_node = any(ref.kind == "DaemonSet" for ref in pod.metadata.owner_references)
    if any(map(is_for_logs, paths)) or (on_each_node and VAR_LOG in paths):
        yield evolve(granted(LOGS, "a grant for containers' logs"), required=False)


def is_for_logs(path: Path) -> bool:
    return any(path.is_relative_to(folder) for folder in (*LOG_FOLDERS, DOCKER_LOGS))
