"""Reads this host's capacity and system information once, at startup.

A fact that cannot be read is empty. Allocatable resources are capped by the limits of the root
cgroup and of the pod user's slice. All paths are relative to `root`, so tests can supply their own.
"""

from __future__ import annotations

import os
from pathlib import Path

from edgek import __version__
from edgek.api.core import NodeSystemInfo
from edgek.api.quantity import Quantity, Resources
from edgek.host.facts.usage import memory_info, read_number, read_text
from edgek.util.classes import frozen

# uname's names -> Go's, which Kubernetes manifests select by (kubernetes.io/arch), if they differ
ARCHITECTURES = {
    "x86_64": "amd64",
    "aarch64": "arm64",
    "armv7l": "arm",
    "armv6l": "arm",
    "i686": "386",
}


@frozen
class NodeFacts:
    hostname: str
    capacity: Resources  # cpu, memory, pods
    allocatable: Resources
    info: NodeSystemInfo


def read_facts(
    *,
    pods_max: int,
    memory_reserved: int = 0,
    root: Path = Path("/"),
    uid: int | None = None,
    state_dir: Path | None = None,
) -> NodeFacts:
    """Read this host. `memory_reserved`: bytes of the machine's that pods may not ask for. `uid`:
    the user whose Podman runs the pods (default: this process'). With `state_dir`, the node also
    offers ephemeral storage and process IDs."""
    uname = os.uname()
    cpus = _cpus(root)
    memory = memory_info(root).get("MemTotal", 0)
    slices = cgroup_ofs(root, os.getuid() if uid is None else uid)
    cpu_limits = [limit for path in slices if (limit := _cpu_limit_milli(path)) is not None]
    memory_limits = [limit for path in slices[1:] if (limit := _memory_limit(path)) is not None]
    ours = min([memory, *filter(None, [_memory_limit(slices[0])])])  # the system's, too
    left = max(0, ours - memory_reserved)
    allocatable = _resources(min([cpus * 1000, *cpu_limits]), min([left, *memory_limits]), pods_max)
    more = _storage_and_pids(state_dir, root) if state_dir is not None else {}
    return NodeFacts(
        hostname=uname.nodename,
        capacity={**_resources(cpus * 1000, memory, pods_max), **more},
        allocatable={**allocatable, **more},
        info=NodeSystemInfo(
            architecture=ARCHITECTURES.get(uname.machine, uname.machine),
            boot_id=read_text(root / "proc/sys/kernel/random/boot_id"),
            kernel_version=uname.release,
            kube_proxy_version=f"edgek-{__version__}",
            kubelet_version=f"edgek-{__version__}",
            machine_id=read_text(root / "etc/machine-id"),
            operating_system="linux",
            os_image=_os_image(root),
            system_uuid=read_text(root / "sys/class/dmi/id/product_uuid"),
        ),
    )


def _resources(cpu_milli: int, memory: int, pods: int) -> Resources:
    cpu = str(cpu_milli // 1000) if cpu_milli % 1000 == 0 else f"{cpu_milli}m"
    return {
        "cpu": Quantity.parse(cpu),
        "memory": Quantity.parse(f"{memory // 1024}Ki"),
        "pods": Quantity.parse(str(pods)),
    }


def _storage_and_pids(state_dir: Path, root: Path) -> Resources:
    """A container's limit on either is also its request, so the node must offer them."""
    disk = os.statvfs(state_dir)
    pids = read_text(root / "proc/sys/kernel/pid_max")
    return {
        "ephemeral-storage": Quantity.parse(f"{disk.f_blocks * disk.f_frsize // 1024}Ki"),
        "pids": Quantity.parse(pids if pids.isdigit() else "32768"),
    }


def _cpus(root: Path) -> int:
    """Online processors, by /proc/cpuinfo (every architecture writes "processor" lines)."""
    lines = read_text(root / "proc/cpuinfo").splitlines()
    return sum(line.startswith("processor") for line in lines) or os.cpu_count() or 1


def _os_image(root: Path) -> str:
    for line in read_text(root / "etc/os-release").splitlines():
        name, _, value = line.partition("=")
        if name == "PRETTY_NAME":
            return value.strip().strip('"')
    return ""


def cgroup_ofs(root: Path, uid: int) -> list[Path]:
    """cgroup v2 directories whose limits bind the pods; the first is the whole machine's."""
    top = root / "sys/fs/cgroup"
    user = top / f"user.slice/user-{uid}.slice"
    return [top, user.parent, user, user / f"user@{uid}.service"]


def _cpu_limit_milli(path: Path) -> int | None:
    quota, _, period = read_text(path / "cpu.max").partition(" ")
    if quota.isdigit() and period.isdigit() and int(period):
        return int(quota) * 1000 // int(period)
    return None


def _memory_limit(path: Path) -> int | None:
    return read_number(path / "memory.max")
