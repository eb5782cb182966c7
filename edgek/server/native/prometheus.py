"""Serves this node's metrics in Prometheus' text format, at the paths of kubelet.

Every value is one that the agent or the kernel keeps anyway, and it is read only during a scrape. A
client library would add a second set of counters and 2 MB of memory. Container metrics have the
names of cAdvisor and kube-state-metrics, so that Kubernetes dashboards work. Some counters restart
at midnight or with the agent, which `rate()` handles.

Source: https://prometheus.io/docs/instrumenting/exposition_formats/
"""

from __future__ import annotations

import os
import resource
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any

import trio

from edgek.api.core import Node
from edgek.api.kinds.pod_state import container_statuses
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.access.authorizer import Access
from edgek.controllers.settled import SETTLED, SETTLING, UNSETTLED, WARNING, Summary
from edgek.errors import NotFound, PeerUnavailable
from edgek.host.facts.counters import Reading
from edgek.host.facts.usage import Sample
from edgek.server.context import Context, fetch
from edgek.server.http.messages import Call, Reply, Request
from edgek.server.moment import moment
from edgek.server.native import cadvisor
from edgek.server.routes import ApiRoute
from edgek.server.streams import forward
from edgek.status.behaviours.registry import judging_all
from edgek.util.classes import evolve, frozen
from edgek.util.tasks.timeslice import in_turns

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
PAGES = (("metrics",), ("metrics", "cadvisor"))
PAGE_BYTES_MAX = 16 << 20  # of another node's page; a container takes about 8 kB
KUBELET_PORT = "10250"  # Some scrape configurations name it in the path of the proxy.
Labels = Mapping[str, str]
Samples = Iterable[tuple[Labels, float]]


@frozen
class Family:
    """One metric: what it is called, what it says, and its samples."""

    name: str
    help: str
    samples: Samples

    @property
    def kind(self) -> str:
        return "counter" if self.name.endswith("_total") else "gauge"


async def serve(context: Context, route: ApiRoute, _request: Request) -> Reply:
    """Accepts the permission that kubelet asks for, or else the one that the API server does."""
    of_node = Access.to("get", ObjectKey(Node.KIND, "", context.config.node_name), "metrics")
    if context.rights is not None and not context.rights.allows(of_node):
        by_path = route.rest == ("metrics",)
        context.rights.require(Access("get", path="/metrics") if by_path else of_node)
    return await _page(context, route.rest)


async def proxy(context: Context, route: ApiRoute, request: Request) -> Reply:
    """Serves nodes/proxy. It leads only to the metrics, so it gives no way into a node's pods."""
    name, _, port = route.name.removeprefix("https:").partition(":")
    fetch(context, evolve(route, name=name))
    if route.rest not in PAGES or port not in ("", KUBELET_PORT, str(context.config.api_port)):
        raise NotFound("proxy request: a node serves only /metrics and /metrics/cadvisor")
    if name == context.config.node_name:
        return await _page(context, route.rest)
    if context.remote is None or request.peer.node:
        raise PeerUnavailable(f"ask node {name}: this node cannot forward the request")
    # The client needs only nodes/proxy, so this node asks in its own name.
    asked = Call("GET", "/" + "/".join(route.rest))
    body = await forward.fetch(evolve(context, rights=None), asked, name, PAGE_BYTES_MAX)
    return Reply(200, body, CONTENT_TYPE)


async def _page(context: Context, page: tuple[str, ...]) -> Reply:
    name, snapshot = context.config.node_name, context.cache.snapshot
    node, pods = snapshot.get(Node, "", name), tuple(snapshot.on_node(name))
    if page == ("metrics",):
        whole = await in_turns(judging_all(*moment(context)))
        families = [
            *agent(name, context.status_source()),
            *settledness(whole),
            *volumes(node, pods, snapshot),
            *containers(pods, await context.pod_io.readings()),
            *process(),
        ]
    else:
        found = await trio.to_thread.run_sync(cadvisor.read, node, pods, context.pod_io.processes())
        families = _grouped(found, "As cAdvisor defines it.")
    return Reply(200, render(families).encode(), CONTENT_TYPE)


def _single(name: str, help_: str, value: float) -> Family:
    return Family(name, help_, [({}, value)])


def _grouped(readings: Iterable[Reading], help_: str) -> list[Family]:
    samples: dict[str, list[tuple[Labels, float]]] = {}
    for name, labels, value in readings:
        samples.setdefault(name, []).append((labels, value))
    return [Family(name, help_, each) for name, each in samples.items()]


def render(families: Iterable[Family]) -> str:
    """A family without samples is left out."""
    return "".join(line for family in families for line in _lines(family))


def _lines(family: Family) -> Iterator[str]:
    samples = tuple(family.samples)
    if samples:
        yield f"# HELP {family.name} {family.help}\n# TYPE {family.name} {family.kind}\n"
    for labels, value in samples:
        pairs = ",".join(f'{name}="{_escaped(text)}"' for name, text in labels.items())
        yield f"{family.name}{{{pairs}}} {value!r}\n" if pairs else f"{family.name} {value!r}\n"


def _escaped(text: str) -> str:
    return text.replace("\\", r"\\").replace("\n", r"\n").replace('"', r"\"")


# --- figures -------------------------------------------------------------------------------


def agent(node: str, status: Mapping[str, Any]) -> Iterator[Family]:
    """From the agent's part of `edgek status`; a part that has not started is left out."""
    version = str(status.get("version", ""))
    yield Family("edgek_info", "The agent of this node.", [({"node": node, "version": version}, 1)])
    yield Family("kubelet_node_name", "The node's name.", [({"node": node}, 1)])
    health = status.get("health", {})
    yield Family(
        "edgek_part_healthy",
        "Whether a part of the agent is healthy.",
        [({"part": part}, int(values["ok"])) for part, values in health.items()],
    )
    for (part, field), (name, help_) in _PLAIN.items():
        value = status.get(part, {}).get(field)
        yield Family(name, help_, [] if value is None else [({}, value)])
    loops = status.get("controllers", {})
    for field, name in _LOOPS.items():
        yield Family(
            f"edgek_controller_{field}_total",
            f"{name} of a controller.",
            [({"controller": controller}, values[field]) for controller, values in loops.items()],
        )


_LOOPS = {"reconciles": "Reconciles", "writes": "Writes", "errors": "Failed reconciles"}
_PLAIN = {
    ("api", "requests"): ("edgek_api_requests_total", "Requests answered."),
    ("api", "failures"): ("edgek_api_failures_total", "Requests answered with an error."),
    ("api", "connections"): ("edgek_api_connections", "Connections open."),
    ("store", "objects"): ("edgek_store_objects", "Objects in the store."),
    ("store", "bytesWrittenToday"): (
        "edgek_store_written_bytes_total",
        "Bytes written to disk by commits.",
    ),
    ("store", "commitsToday"): ("edgek_store_commits_total", "Commits."),
    ("store", "mapBytesUsed"): ("edgek_store_size_bytes", "Size of the store."),
    ("store", "watchers"): ("edgek_store_watchers", "Watches open."),
    ("runtime", "pods"): ("edgek_pods", "Pods on this node, in any state."),
    ("runtime", "quarantinedCount"): (
        "edgek_pods_unknown",
        "Running pods that are not in the store (quarantined).",
    ),
    ("runtime", "eventsDropped"): ("edgek_events_dropped_total", "Pod events that were dropped."),
    ("network", "elements"): ("edgek_network_elements", "Elements in the nftables table."),
    ("network", "transactions"): (
        "edgek_network_transactions_total",
        "Changes of the nftables table.",
    ),
    ("dns", "queries"): ("edgek_dns_queries_total", "DNS queries received."),
    ("dns", "dropped"): ("edgek_dns_dropped_total", "DNS queries dropped."),
}


def settledness(whole: Summary) -> Iterator[Family]:
    """The cluster's verdict as this node sees it."""
    yield Family(
        "edgek_cluster_state",
        "1 for the state that the cluster is in.",
        [({"state": state}, int(state == whole.state)) for state in (SETTLED, SETTLING, UNSETTLED)],
    )
    states = [verdict.state for _, verdict in whole.objects]
    yield _single("edgek_settling_objects", "Objects that are Settling.", states.count(SETTLING))
    yield _single("edgek_unsettled_objects", "Objects that are Unsettled.", states.count(UNSETTLED))
    yield Family(
        "edgek_causes",
        "Root causes, warnings and changes in progress.",
        [
            ({"state": state}, sum(cause.state == state for cause in whole.causes))
            for state in (UNSETTLED, WARNING, SETTLING)
        ],
    )
    cycles = {(key, f.type): f.count for key, v in whole.objects for f in v.findings}
    yield Family(
        "edgek_oscillation_cycles",
        "Cycles of an oscillation that is not over.",
        [({**key._asdict(), "type": type_}, count) for (key, type_), count in cycles.items()],
    )


def containers(pods: Iterable[Pod], held: Mapping[str, Mapping[str, Sample]]) -> Iterator[Family]:
    """Container metrics. `held` maps a pod's uid and a container's name to its sample."""
    pods = tuple(pods)
    readings = [
        ({**_names(pod), "container": name}, reading)
        for pod in pods
        for name, reading in sorted(held.get(pod.metadata.uid or "", {}).items())
    ]
    yield _single(
        "kubelet_running_pods", "Pods that have a running container.", sum(map(bool, held.values()))
    )
    yield Family(
        "kubelet_running_containers",
        "Running containers.",
        [({"container_state": "running"}, len(readings))],
    )
    for name, field, help_ in (
        ("container_cpu_usage_seconds_total", "cpu_s", "Processor time used."),
        ("container_memory_working_set_bytes", "memory", "Working set memory."),
        ("container_processes", "processes", "Processes."),
    ):
        yield Family(name, help_, [(labels, getattr(r, field)) for labels, r in readings])
    yield Family(
        "kube_pod_container_status_restarts_total",
        "Restarts.",
        [
            ({**_names(pod), "container": status.name}, status.restart_count)
            for pod in pods
            for status in container_statuses(pod)
        ],
    )


def volumes(node: Node | None, pods: Iterable[Pod], snapshot: Snapshot) -> list[Family]:
    """The claims that this node's pods use, once their volumes have been measured."""
    used = {v.name: v.used_bytes for v in node.status.volumes} if node is not None else {}
    named = {c.key: c for pod in pods for c in claims.claims_of(pod, snapshot).values() if c}
    found: list[Reading] = []
    for key, claim in named.items():
        volume = claims.volume_of(claim, snapshot)
        if volume is not None and (taken := used.get(volume.metadata.name)) is not None:
            labels = {"namespace": key.namespace, "persistentvolumeclaim": key.name}
            size = volume.capacity_bytes()
            figures = {"capacity": size, "used": taken, "available": max(0, size - taken)}
            found += [(f"kubelet_volume_stats_{k}_bytes", labels, n) for k, n in figures.items()]
    return _grouped(found, "Of the size of the claim's volume, as last measured.")


def _names(pod: Pod) -> dict[str, str]:
    return {"namespace": pod.metadata.namespace or "", "pod": pod.metadata.name}


def process() -> Iterator[Family]:
    """The agent's own process, by the names of every Prometheus client."""
    used = resource.getrusage(resource.RUSAGE_SELF)
    pages = int(Path("/proc/self/statm").read_text().split()[1])
    yield _single(
        "process_cpu_seconds_total", "Processor time of the agent.", used.ru_utime + used.ru_stime
    )
    yield _single(
        "process_resident_memory_bytes", "Memory of the agent.", pages * resource.getpagesize()
    )
    yield _single(
        "process_open_fds", "Open file descriptors of the agent.", len(os.listdir("/proc/self/fd"))
    )
