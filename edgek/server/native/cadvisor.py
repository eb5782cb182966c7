"""Collects the series that kubelet serves at /metrics/cadvisor, with its labels."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from edgek.api.core import Node
from edgek.api.pod import Pod
from edgek.host.facts import counters
from edgek.host.facts.counters import Reading
from edgek.host.facts.usage import read_host


def read(
    node: Node | None, pods: Iterable[Pod], processes: Mapping[str, Mapping[str, int]]
) -> list[Reading]:
    """`processes` maps a pod's uid and a container's name to its pid. Call it in a thread."""
    found = list(_of_machine(node))
    for pod in pods:
        found += _of_pod(pod, processes.get(pod.metadata.uid or "", {}))
    return found


def _of_machine(node: Node | None) -> Iterator[Reading]:
    host = read_host()
    yield "container_cpu_usage_seconds_total", {"id": "/", "cpu": "total"}, host.cpu_s
    yield "container_memory_working_set_bytes", {"id": "/"}, host.memory
    capacity = node.status.capacity if node is not None else {}
    for resource, name in (("cpu", "machine_cpu_cores"), ("memory", "machine_memory_bytes")):
        if resource in capacity:
            yield name, {}, capacity[resource].milli / 1000


def _of_pod(pod: Pod, pids: Mapping[str, int]) -> Iterator[Reading]:
    spec, meta = pod.spec, pod.metadata
    own = {"namespace": meta.namespace or "", "pod": meta.name, "id": f"/kubepods/pod{meta.uid}"}
    if pids and not spec.host_network:  # The host's traffic is not the pod's.
        network = counters.of_network(next(iter(pids.values())))
        yield from ((name, {**own, **more}, value) for name, more, value in network)
    running = {s.name: s for s in pod.status.every_container if s.name in pids and s.container_id}
    for container in spec.every_container:
        if (status := running.get(container.name)) is None:
            continue
        id_ = (status.container_id or "").rpartition("/")[2]
        labels = {**own, "id": f"{own['id']}/{id_}", "name": id_, "container": container.name}
        labels["image"] = status.image or container.image or ""
        readings = counters.of_container(pids[container.name])
        yield from ((name, {**labels, **more}, value) for name, more, value in readings)
        limit = int(container.resources.limits.get("memory", 0))
        yield "container_spec_memory_limit_bytes", labels, limit
        if started := status.state.running and status.state.running.started_at:
            yield "container_start_time_seconds", labels, started.timestamp()
