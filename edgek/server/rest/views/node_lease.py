"""Shows a Node as the Lease that `kubectl describe node` asks for. No Lease is stored or listed."""

from __future__ import annotations

from edgek.api.machinery import times
from edgek.server.context import Context, fetch
from edgek.server.http.messages import Reply, Request
from edgek.server.rest.answers import VerbOf
from edgek.server.routes import ApiRoute


async def serve(_verb_of: VerbOf, context: Context, route: ApiRoute, _request: Request) -> Reply:
    """It counts as renewed for as long as this node can reach the other. Raises NotFound."""
    created = fetch(context, route)["metadata"]["creationTimestamp"]
    away = context.cache.presence.away.get(route.name)
    renewed = times.epoch_to_wire(context.now() if away is None else away.since)
    meta = {"name": route.name, "namespace": "kube-node-lease", "creationTimestamp": created}
    return Reply.json(
        {
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": meta,
            "spec": {"holderIdentity": route.name, "renewTime": renewed.replace("Z", ".000000Z")},
        }
    )
