"""Chooses the pod to evict from a node that is short of memory or process IDs.

An eviction must help. So a pod is evicted only if it holds a noticeable amount, and either another
node can take it or it causes the shortage. Docker would leave every other pod running.

The order is kubelet's. For memory, pods that use more than they request come first, then the lowest
priority, then the most usage above the request. For process IDs, the lowest priority comes first,
then the most processes. System-critical pods are never evicted.

Source: Kubernetes' pkg/kubelet/eviction/helpers.go (rankMemoryPressure, rankPIDPressure).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping

from edgek.api.kinds.pod_state import is_active
from edgek.api.pod import Pod
from edgek.controllers.scheduler.priority import BUILT_IN
from edgek.controllers.scheduling.demand import demand
from edgek.host.facts.health import MEMORY, Shortage
from edgek.host.facts.usage import Sample

CRITICAL = min(BUILT_IN.values())
Found = Mapping[str, Mapping[str, Sample]]  # pod uid -> container name -> usage
NOTICEABLE = 0.1  # of what should stay available; evicting a pod that holds less frees nothing
EXHAUSTED = 0.5  # of what should stay available; below it, the kernel will soon kill a process


def choose(
    shortage: Shortage,
    pods: Iterable[Pod],
    found: Found,
    priority: Callable[[Pod], int],
    can_move: Callable[[Pod], bool],
    is_spared: Callable[[Pod], bool],
) -> Pod | None:
    """Return the pod to evict, or None. A pod that `is_spared` is evicted only if it can move."""
    rank = by_memory if shortage.part == MEMORY else by_processes
    ranked = rank(pods, found, priority)
    for pod in ranked:
        if _is_cause(shortage, pod, found) and not is_spared(pod):
            return pod
    noticeable = (p for p in ranked if held(shortage, p, found) >= NOTICEABLE * shortage.least)
    return next(filter(can_move, noticeable), None)


def held(shortage: Shortage, pod: Pod, found: Found) -> int:
    """Return how much the pod holds of the resource that is short."""
    return _memory(pod, found) if shortage.part == MEMORY else _processes(pod, found)


def in_use(shortage: Shortage, found: Found) -> int:
    """Return how much of the resource is in use, by pods or by anything else."""
    samples = [sample for containers in found.values() for sample in containers.values()]
    of_pods = sum(s.memory if shortage.part == MEMORY else s.processes for s in samples)
    return max(shortage.used, of_pods)


def _is_cause(shortage: Shortage, pod: Pod, found: Found) -> bool:
    """Return whether the node is about to run out, and the pod holds more than everything else.

    What a pod has requested is its own. A large pod on a node that still has a little left, or has
    swap, is no cause: it may run like that for years."""
    amount = held(shortage, pod, found)
    requested = demand(pod).get("memory", 0) if shortage.part == MEMORY else 0
    is_exhausted = shortage.left + shortage.swap <= EXHAUSTED * shortage.least
    return is_exhausted and amount > requested and 2 * amount > in_use(shortage, found)


def by_memory(pods: Iterable[Pod], found: Found, priority: Callable[[Pod], int]) -> list[Pod]:
    """Return the pods in eviction order, leaving out those that use no memory."""

    def rank(pod: Pod) -> tuple[bool, int, int]:
        beyond = _memory(pod, found) - demand(pod).get("memory", 0)
        return beyond <= 0, priority(pod), -beyond

    return sorted((p for p in _evictable(pods, priority) if _memory(p, found)), key=rank)


def by_processes(pods: Iterable[Pod], found: Found, priority: Callable[[Pod], int]) -> list[Pod]:
    """Return the pods in eviction order, leaving out those without processes."""
    return sorted(
        (p for p in _evictable(pods, priority) if _processes(p, found)),
        key=lambda pod: (priority(pod), -_processes(pod, found)),
    )


def _evictable(pods: Iterable[Pod], priority: Callable[[Pod], int]) -> Iterable[Pod]:
    return (p for p in pods if is_active(p) and priority(p) < CRITICAL)


def _memory(pod: Pod, found: Found) -> int:
    return sum(c.memory for c in found.get(pod.metadata.uid or "", {}).values())


def _processes(pod: Pod, found: Found) -> int:
    return sum(c.processes for c in found.get(pod.metadata.uid or "", {}).values())
