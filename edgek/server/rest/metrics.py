"""Serves metrics.k8s.io/v1beta1 for `edgek top` and `kubectl top`.

Usage is measured only on request, on all members at once. Requests from a member are answered
locally, so they cannot loop. A member that does not answer is left out, as in Kubernetes, and is
named in the extra field `silent`. Without a memory cgroup, an annotation says that the figure is a
sum over processes.

Source: k8s.io/metrics/pkg/apis/metrics/v1beta1.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator
from typing import Any

import orjson
import trio

from edgek.api.core import Node
from edgek.api.machinery import times
from edgek.api.pod import Pod
from edgek.api.selectors import parse_label_selector
from edgek.cluster.store.api import Document
from edgek.errors import EdgekError, NotFound
from edgek.host.facts.usage import Measured, Use
from edgek.server.context import Context
from edgek.server.http.messages import Answer, Reply, Request
from edgek.server.rest.events.cluster_events import others
from edgek.server.routes import METRICS, ApiRoute
from edgek.server.streams import forward

ANSWER_S = 4.0  # a member measures for a second; a busy host answers late
AT_ONCE_MAX = 16  # members asked at a time
ANSWER_BYTES_MAX = 1 << 20  # of one member: a pod costs 400 bytes
API_VERSION = "/".join(METRICS)
SUMMED = {"edgek.dev/memory": "summed-from-processes"}


async def serve(context: Context, route: ApiRoute, request: Request) -> Answer:
    """Raises NotFound."""
    match route.rest:
        case ("nodes",):
            return await _list(context, request, "NodeMetricsList", _nodes)
        case ("nodes", name):
            return await _one(context, request, name, name, _nodes)
        case ("pods",):
            return await _list(context, request, "PodMetricsList", _pods)
        case ("namespaces", namespace, "pods"):
            return await _list(context, request, "PodMetricsList", _pods, namespace)
        case ("namespaces", namespace, "pods", name):
            pod = context.cache.snapshot.get(Pod, namespace, name)
            node = pod.spec.node_name if pod is not None else None
            return await _one(context, request, name, node or "", _pods, namespace)
        case _:
            raise NotFound("the server could not find the requested resource")


Describe = Callable[[Context, Measured], Iterator[Document]]


async def _list(
    context: Context, request: Request, kind: str, describe: Describe, namespace: str = ""
) -> Reply:
    async def own() -> Iterable[Document]:
        return describe(context, await context.pod_io.usage())

    gathering = Gathering(context, request)
    docs = await gathering.collect(own)
    selects = parse_label_selector(request.query.get("labelSelector"))
    chosen = (d for d in docs if namespace in ("", d["metadata"].get("namespace")) and selects(d))
    items = sorted(chosen, key=lambda d: (d["metadata"].get("namespace"), d["metadata"]["name"]))
    body = {"kind": kind, "apiVersion": API_VERSION, "metadata": {}, "items": items}
    silent = [{"node": n, "message": why} for n, why in sorted(gathering.silent.items())]
    return Reply.json(body | ({"silent": silent} if silent else {}))


async def _one(
    context: Context,
    request: Request,
    name: str,
    node: str,
    describe: Describe,
    namespace: str = "",
) -> Reply:
    """The metrics of one node or pod, measured on `node`."""
    if node in ("", context.config.node_name) or context.remote is None or request.peer.node:
        docs = list(describe(context, await context.pod_io.usage()))
    else:
        docs = [orjson.loads(await forward.fetch(context, request, node, ANSWER_BYTES_MAX))]
    for doc in docs:
        if (doc["metadata"].get("namespace", ""), doc["metadata"]["name"]) == (namespace, name):
            return Reply.json(doc)
    raise NotFound(f'{"pods" if namespace else "nodes"} "{name}" has no metrics')


class Gathering:
    """Sends one request to every member and collects this node's items meanwhile."""

    def __init__(self, context: Context, request: Request) -> None:
        self._context = context
        self._request = request
        self._docs: list[Document] = []
        self.silent = dict.fromkeys(others(context, request), f"no answer in {ANSWER_S:g} s")

    async def collect(self, own: Callable[[], Awaitable[Iterable[Document]]]) -> list[Document]:
        with trio.move_on_after(ANSWER_S):
            async with trio.open_nursery() as nursery:
                room = trio.Semaphore(AT_ONCE_MAX)
                for node in tuple(self.silent):
                    nursery.start_soon(self._ask, node, room)
                self._docs.extend(await own())
        return self._docs

    async def _ask(self, node: str, room: trio.Semaphore) -> None:
        async with room:
            try:
                body = await forward.fetch(self._context, self._request, node, ANSWER_BYTES_MAX)
                self._docs += orjson.loads(body)["items"]
            except EdgekError as error:
                self.silent[node] = error.message
            except KeyError, TypeError, ValueError:
                self.silent[node] = "its answer is malformed"
            else:
                del self.silent[node]


# --- documents -----------------------------------------------------------------------------


def _nodes(context: Context, measured: Measured) -> Iterator[Document]:
    node = context.cache.snapshot.get(Node, "", context.config.node_name)
    if node is not None:
        meta = {"name": node.metadata.name, "labels": dict(node.metadata.labels)}
        usage = {"usage": _usage(measured.node)}
        yield {**_document("NodeMetrics", meta, measured, exact=True), **usage}


def _pods(context: Context, measured: Measured) -> Iterator[Document]:
    for pod in context.cache.snapshot.on_node(context.config.node_name):
        uses = measured.pods.get(pod.metadata.uid or "")
        if not uses:
            continue
        meta = {
            "name": pod.metadata.name,
            "namespace": pod.metadata.namespace,
            "labels": dict(pod.metadata.labels),
        }
        containers = [{"name": name, "usage": _usage(use)} for name, use in sorted(uses.items())]
        exact = all(use.exact for use in uses.values())
        doc = _document("PodMetrics", meta, measured, exact=exact)
        yield {**doc, "containers": containers}


def _document(kind: str, meta: dict[str, Any], measured: Measured, *, exact: bool) -> Document:
    at = times.epoch_to_wire(measured.at)
    annotations = {} if exact else {"annotations": SUMMED}
    return {
        "kind": kind,
        "apiVersion": API_VERSION,
        "metadata": {**meta, "creationTimestamp": at, **annotations},
        "timestamp": at,
        "window": f"{measured.window_s:.3f}s",
    }


def _usage(use: Use) -> dict[str, str]:
    return {"cpu": f"{round(use.cpu * 1e9)}n", "memory": f"{use.memory // 1024}Ki"}
