"""Serves /apis/edgek.dev/v1/processes/NAMESPACE/POD/CONTAINER, for `edgek compose top`."""

from __future__ import annotations

import orjson
import trio

from edgek.host.facts import usage
from edgek.server.context import Context, fetch_pod
from edgek.server.http.messages import Answer, Reply, Request
from edgek.server.routes import ApiRoute
from edgek.server.streams import forward

ANSWER_BYTES_MAX = 8 << 20


async def serve(context: Context, route: ApiRoute, request: Request) -> Answer:
    """List a container's processes. One that does not run has none. Raises NotFound."""
    pod = fetch_pod(context, route)
    if node := forward.elsewhere(context, request, pod):
        body = await forward.fetch(context, request, node, ANSWER_BYTES_MAX)
        return Reply.json(orjson.loads(body))
    pid = context.pod_io.processes().get(pod.metadata.uid or "", {}).get(route.rest[0])
    items = await trio.to_thread.run_sync(usage.list_processes, pid) if pid else []
    return Reply.json({"items": items})
