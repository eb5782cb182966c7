"""Serves edgek's own subresources of a pod, which need the rights of pods/exec.

POST signal?container=&signal=NAME   sends a signal, such as SIGHUP, to a container's main process
POST grace?seconds=N                 sets the grace period of a deletion that is about to follow
"""

from __future__ import annotations

from edgek.errors import BadRequest
from edgek.server.context import Context, dry_run, fetch_pod
from edgek.server.http.messages import Reply, Request
from edgek.server.routes import ApiRoute
from edgek.server.streams import forward
from edgek.util.signal_names import signal_number

GRACE_S_MAX = 365 * 86400


async def serve(context: Context, route: ApiRoute, request: Request) -> Reply:
    pod = fetch_pod(context, route)
    if dry_run(request):
        raise BadRequest(f"pods/{route.verb} has no dry run")
    query = request.query
    if node := forward.elsewhere(context, request, pod):
        await forward.fetch(context, request, node, forward.REFUSAL_BYTES_MAX)
    elif route.verb == "signal":
        number = signal_number(query.get("signal"))
        if number is None:
            raise BadRequest(f"invalid signal: {query.get('signal')[:40]}")
        await context.pod_io.signal(pod, query.get("container"), number)
    else:
        seconds = query.integer("seconds")
        if seconds is None:
            raise BadRequest("set grace period: no seconds given")
        context.pod_io.set_grace(pod, min(seconds, GRACE_S_MAX))
    return Reply.json({"status": "Success"})
