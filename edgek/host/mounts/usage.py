"""Computes a pod's storage limits, and decides when its disk usage must be measured.

An emptyDir is limited by its `sizeLimit`, a container's writable layer and logs by its
`ephemeral-storage` limit, and the pod by the sum of the containers' limits. The kernel limits an
emptyDir in memory.

A rootless agent has no project quotas, and watching every directory would cost too much memory. But
a directory cannot grow unless its file system's free space shrinks, which is cheap to check. So
`is_due` allows a scan only when enough was written to use up a large share of the pod's remaining
allowance. A deletion elsewhere can hide growth, so a scan is also due after HIDDEN_S if anything
changed. An idle disk is never scanned.

Source: kubelet's pkg/kubelet/eviction (localStorageEviction).
"""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from edgek.api.container import Container
from edgek.api.pod import Pod
from edgek.api.quantity import Quantity
from edgek.util.classes import field, frozen

STORAGE, MEMORY = "ephemeral-storage", "Memory"
MEMORY_BYTES = 64 << 20  # of an emptyDir in memory where no limit at all is known
LOOK_S = 10.0  # between two checks of the free space, as in kubelet
HIDDEN_S = 300.0  # growth that a deletion elsewhere has hidden is seen after so long
SHARE = 0.5  # scan again when this share of the remaining allowance was written
WORK_SHARE = 0.02  # the most CPU time to spend on scanning one pod


@frozen(kw_only=True)
class StorageLimits:
    volumes: Mapping[str, Quantity] = field(factory=dict)  # emptyDirs on disk, by name
    containers: Mapping[str, Quantity] = field(factory=dict)
    total: int | None = None  # bytes

    @property
    def any(self) -> bool:
        return bool(self.volumes or self.total is not None)


@frozen(kw_only=True)
class Usage:
    """Bytes on disk. `volumes`: every emptyDir on disk; `containers`: layer and logs of each."""

    volumes: Mapping[str, int] = field(factory=dict)
    containers: Mapping[str, int] = field(factory=dict)

    @property
    def total(self) -> int:
        return sum(self.volumes.values()) + sum(self.containers.values())


@frozen(kw_only=True)
class DiskScan:
    """The result of one scan. `taken` is the number of used bytes on the file system then."""

    at: float  # monotonic seconds
    took_s: float
    taken: int
    left: int  # bytes to the nearest limit


def limits_of(pod: Pod) -> StorageLimits:
    dirs = {v.name: v.empty_dir for v in pod.spec.volumes if v.empty_dir and v.name in on_disk(pod)}
    volumes = {
        name: d.size_limit for name, d in dirs.items() if d.size_limit and d.size_limit.value
    }
    apps, inits = (_limits(containers) for containers in _side_by_side(pod))
    total = max(sum(map(int, apps.values())), max(map(int, inits.values()), default=0))
    return StorageLimits(volumes=volumes, containers={**inits, **apps}, total=total or None)


def on_disk(pod: Pod) -> tuple[str, ...]:
    """Return the names of the emptyDirs that are on disk."""
    dirs = ((v.name, v.empty_dir) for v in pod.spec.volumes)
    return tuple(name for name, d in dirs if d is not None and d.medium != MEMORY)


def memory_size(pod: Pod, name: str, allocatable: Mapping[str, Quantity]) -> int:
    """Bytes that an emptyDir in memory may hold: its own limit, but never more than its pod's
    memory, or the node's. What is written there counts as memory of the container that wrote."""
    own = next(v.empty_dir.size_limit for v in pod.spec.volumes if v.empty_dir and v.name == name)
    node = allocatable.get("memory")
    bounds = [own, _memory(pod), node]
    return min((int(b) for b in bounds if b is not None and int(b)), default=MEMORY_BYTES)


def excess(limits: StorageLimits, usage: Usage) -> str | None:
    """Return Kubernetes' eviction message if a limit is exceeded, or else None."""
    for name, limit in limits.volumes.items():
        if usage.volumes.get(name, 0) > int(limit):
            return f'Usage of EmptyDir volume "{name}" exceeds the limit "{limit}". '
    if limits.total is not None and usage.total > limits.total:
        return (
            "Pod ephemeral local storage usage exceeds the total limit of containers "
            f"{_readable(limits.total)}. "
        )
    for name, limit in limits.containers.items():
        if usage.containers.get(name, 0) > int(limit):
            return f'Container {name} exceeded its local ephemeral storage limit "{limit}". '
    return None


def left(limits: StorageLimits, usage: Usage) -> int:
    """Bytes that the pod can write at least before it is over a limit."""
    slack = [int(limit) - usage.volumes.get(n, 0) for n, limit in limits.volumes.items()]
    slack += [int(limit) - usage.containers.get(n, 0) for n, limit in limits.containers.items()]
    if limits.total is not None:
        slack.append(limits.total - usage.total)
    return max(0, min(slack, default=0))


def is_due(last: DiskScan | None, now: float, taken: int, *, either_way: bool = False) -> bool:
    """Whether the pod may have come near its limits since the last walk. With `either_way`, freed
    space counts like written space, so that a deletion elsewhere does not delay the walk."""
    if last is None:
        return True
    if now - last.at < last.took_s / WORK_SHARE or taken == last.taken:
        return False
    change = abs(taken - last.taken) if either_way else taken - last.taken
    return change >= last.left * SHARE or now - last.at >= HIDDEN_S


def parse_du(output: bytes, places: Mapping[str, Path]) -> dict[str, int]:
    """Return each named path's size from the output of `du -sxB1`, or 0 if it is missing."""
    sizes = dict.fromkeys(places, 0)
    names = {str(path): name for name, path in places.items()}
    for line in output.decode(errors="replace").splitlines():
        size, _, path = line.partition("\t")
        if path in names and size.isdigit():
            sizes[names[path]] = int(size)
    return sizes


def _memory(pod: Pod) -> int | None:
    """Return the pod's total memory limit, or None if a container has no limit."""
    side_by_side, one_by_one = _side_by_side(pod)
    inits = [c.resources.limits.get("memory") for c in one_by_one]
    apps = [c.resources.limits.get("memory") for c in side_by_side]
    every = [int(limit) for limit in (*inits, *apps) if limit is not None]
    if len(every) < len(inits) + len(apps):
        return None
    return max(sum(every[len(inits) :]), *every[: len(inits)], 0)


def _side_by_side(pod: Pod) -> tuple[tuple[Container, ...], tuple[Container, ...]]:
    """Those that run together, and the init containers before them, which run one by one."""
    sidecars = tuple(c for c in pod.spec.init_containers if c.is_sidecar)
    return (
        (*pod.spec.containers, *sidecars),
        tuple(c for c in pod.spec.init_containers if not c.is_sidecar),
    )


def _limits(containers: tuple[Container, ...]) -> dict[str, Quantity]:
    found = ((c.name, c.resources.limits.get(STORAGE)) for c in containers)
    return {name: limit for name, limit in found if limit is not None and limit.value}


def _readable(size: int) -> str:
    """As Kubernetes writes a sum of quantities: the largest binary unit that is exact."""
    for unit in ("", "Ki", "Mi", "Gi"):
        if size % 1024:
            return f"{size}{unit}"
        size //= 1024
    return f"{size}Ti"
