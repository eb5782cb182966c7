"""Adds up the CPU or memory that the target's ready pods use, as `edgek top` measures it.

A node samples only the ready pods that an autoscaler watches, each every INTERVAL_S. CPU use is the
mean between two samples. The first is taken after the pod became ready, so the work of starting
never counts. Kubernetes also ignores a window that began before then (`groupPods` in
pkg/controller/podautoscaler). An answer says how long it holds, and the nodes are not asked again
before then.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

import trio

from edgek.api.kinds.autoscaler import Autoscaler
from edgek.api.kinds.horizontalpodautoscaler import HorizontalPodAutoscaler
from edgek.api.kinds.pod_state import is_ready, ready_condition
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.workload import Workload
from edgek.autoscaling.sensors.interface import Agent, Environment, Reader, Reading
from edgek.cluster.cache.snapshot import Snapshot
from edgek.host.facts.usage import Sample, between, read_container
from edgek.pods.reporting.usage import Processes
from edgek.util.classes import frozen

INTERVAL_S = 5.0
EARLY_S = 0.5  # Reads come once a second, and the one at which a sample is due must ask.

# pod uid -> "cpu" (cores), "memory" (bytes) or "holds" (seconds) -> amount
Usage = dict[str, dict[str, float]]


def reader(resource: str, environment: Environment) -> Reader:
    return _Reader(resource, environment)


class _Reader(Reader):
    def __init__(self, resource: str, environment: Environment) -> None:
        self._resource = resource
        self._environment = environment
        self._last: tuple[tuple[Pod, ...], float, Reading] | None = None  # with its expiry

    async def read(self) -> Reading | None:
        pods = self._environment.pods()
        if not pods:
            return Reading(0, pods=0)
        now = trio.current_time()
        if self._last is not None and self._last[0] == pods and now < self._last[1]:
            return self._last[2]
        answers, silent = await self._environment.ask_nodes("resources")
        amounts, partial, holds_s = [], "", INTERVAL_S
        for pod in pods:
            node = pod.spec.node_name or ""
            use = answers.get(node, {}).get(pod.metadata.uid, {})
            holds_s = min(holds_s, use.get("holds", 0.0))
            if (amount := use.get(self._resource)) is not None:
                amounts.append(amount)
            elif node in silent:
                partial = f"no answer from {node}"
            else:
                partial = partial or f"pod {pod.metadata.name} has not been measured yet"
        missed = {pod.spec.node_name or "" for pod in pods}.intersection(silent)
        reading = Reading(sum(amounts), partial, len(amounts), tuple(sorted(missed)))
        self._last = (pods, now + holds_s - EARLY_S, reading) if amounts else None
        return reading if amounts else None


@frozen
class _Measured:
    run: object  # the pod's processes and its Ready condition; a change of either begins anew
    at: float
    samples: Mapping[int, Sample]  # by pid
    use: dict[str, float]


class _Sampler:
    def __init__(self) -> None:
        self._pods: dict[str, _Measured] = {}  # by uid

    async def usage(self, snapshot: Snapshot, running: Processes) -> Usage:
        runs = {
            uid: (frozenset(running[uid].values()), ready_condition(pod))
            for pod in watched_pods(snapshot)
            if running.get(uid := pod.metadata.uid or "") and is_ready(pod)
        }
        now = trio.current_time()
        # An old sample, from before a pause in the questions, says nothing about the present.
        known = {
            uid: last
            for uid, last in self._pods.items()
            if last.run == runs.get(uid) and now - last.at < 3 * INTERVAL_S
        }
        due = [uid for uid in runs if uid not in known or now - known[uid].at >= INTERVAL_S]
        pids = [pid for uid in due for pid in runs[uid][0]]
        samples = await trio.to_thread.run_sync(_sample, pids) if pids else {}
        for uid in due:
            before = known.pop(uid, None)
            if runs[uid][0] <= samples.keys():
                own = {pid: samples[pid] for pid in runs[uid][0]}
                known[uid] = _Measured(runs[uid], now, own, _use(before, own, now))
        self._pods = known
        return {uid: m.use | {"holds": m.at + INTERVAL_S - now} for uid, m in known.items()}


_samplers: dict[object, _Sampler] = {}  # by pod manager


async def measure(agent: Agent) -> Usage:
    """Return what this node's watched pods use. One that just became ready has no "cpu" yet."""
    pods = agent.report.pods
    if pods is None:
        return {}
    sampler = _samplers.setdefault(pods, _Sampler())
    return await sampler.usage(agent.cache.snapshot, pods.processes())


def watched_pods(snapshot: Snapshot) -> Iterator[Pod]:
    for key in _watched_workloads(snapshot):
        workload = snapshot.find(key)
        if isinstance(workload, Workload) and (selector := workload.selector()) is not None:
            yield from snapshot.list(Pod, key.namespace, selector)


def _watched_workloads(snapshot: Snapshot) -> Iterator[ObjectKey]:
    for scaler in snapshot.list(Autoscaler):
        if any(sensor.cpu or sensor.memory for sensor in scaler.spec.sensors):
            yield scaler.target_key()
    yield from (hpa.target_key() for hpa in snapshot.list(HorizontalPodAutoscaler))


def _sample(pids: list[int]) -> dict[int, Sample]:
    return {pid: sample for pid in pids if (sample := read_container(pid)) is not None}


def _use(before: _Measured | None, samples: Mapping[int, Sample], now: float) -> dict[str, float]:
    use: dict[str, float] = {"memory": sum(sample.memory for sample in samples.values())}
    if before is not None:
        seconds = now - before.at
        use["cpu"] = sum(between(before.samples[p], s, seconds).cpu for p, s in samples.items())
    return use
