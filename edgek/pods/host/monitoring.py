"""Sets up a container that sees the host's processes, its mounts or other containers' logs."""

from __future__ import annotations

import os
from pathlib import Path

from attrs import evolve

from edgek.api.grant import LOGS
from edgek.api.pod import Pod
from edgek.api.volume import Volume
from edgek.controllers.scheduling.monitoring import DOCKER_LOGS, LOG_FOLDERS, is_for_logs, required
from edgek.host.mounts.model import Mount
from edgek.host.runtime.podman.oom import CGROUPS
from edgek.pods.dependencies import Dependencies


def require_grants(pod: Pod, deps: Dependencies) -> None:
    for type, what in required(pod):
        deps.grants.require(type, what)


def with_log_volumes(pod: Pod, deps: Dependencies) -> Pod:
    """Replace Docker's log folder by an empty one, if it is absent or closed to edgek. Raises
    ConfigError if a log folder is absent for want of the grant."""

    def usable(volume: Volume) -> Volume:
        path = Path(volume.host_path.path if volume.host_path else "/")
        if not is_for_logs(path) or os.path.exists(path):
            return volume
        deps.grants.require(LOGS, "reading containers' logs")
        return Volume(name=volume.name) if path == DOCKER_LOGS else volume

    return evolve(pod, spec=evolve(pod.spec, volumes=tuple(map(usable, pod.spec.volumes))))


def with_log_files(mounts: tuple[Mount, ...], deps: Dependencies) -> tuple[Mount, ...]:
    """Add the pods' directories at their path on the host, where the links in /var/log lead.
    They are mounted read-only."""
    above = {*LOG_FOLDERS[0].parents}
    shown = [m for m in mounts if m.host_path and (m.source in above or is_for_logs(m.source))]
    if not shown or not deps.grants.of(LOGS):
        return mounts
    pods = Path(os.path.realpath(deps.config.state_dir), "pods")
    # Nothing can be mounted on a link, and the mount above it shows the same files.
    same = {m.source for m in shown if Path(m.destination) == m.source}
    hidden = {path for path in same if path in LOG_FOLDERS and not same.isdisjoint(path.parents)}
    kept = (m for m in mounts if Path(m.destination) not in (*hidden, pods))
    return (*kept, Mount(str(pods), pods, True, host_path=True))


def cgroup_parent(deps: Dependencies) -> str | None:
    """Return where a container gets its cgroup: "" if systemd gives it one, None if nowhere.

    Without a PID namespace, only a cgroup ends the processes that its main process leaves. A VPN
    client's packets are recognised by its cgroup."""
    if (info := deps.runtime_info.info) is None or info.makes_cgroups:
        return ""
    lines = Path("/proc/self/cgroup").read_text().splitlines()
    own = next((line.removeprefix("0::") for line in lines if line.startswith("0::")), "/")
    return own if os.access(f"{CGROUPS}{own}/cgroup.procs", os.W_OK) else None
