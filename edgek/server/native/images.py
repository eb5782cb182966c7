"""The images of this node and its peers, at /apis/edgek.dev/v1/images.

GET                     list them
GET    ?namespace=NAME  list those that the namespace's pods may run
POST   [?name=NAME]     import the docker or OCI archive in the body, which may be of any size
GET    ?volumes=NAME    the VOLUMEs of an image, or null if it is not here; POST pulls it first
GET    ?ports=NAME      the TCP ports of its EXPOSE, or null if it is not here
GET    ?hasCheck=NAME   whether it has a HEALTHCHECK, or null if it is not here
GET    ?has=ID          whether this node's Podman has that image now
DELETE ?name=NAME       remove one
"""

from __future__ import annotations

from edgek.api.meta import ObjectKey
from edgek.errors import BadRequest
from edgek.server.context import Context
from edgek.server.http.messages import Answer, Reply, Request
from edgek.server.routes import ApiRoute

_OF_NODES = ("nodes", "unreachable")


async def serve(context: Context, _route: ApiRoute, request: Request) -> Answer:
    if context.images is None:
        raise BadRequest("this host is a witness: it runs no pods and keeps no images")
    store = await context.images()
    namespace = request.query.get("namespace")
    if namespace and request.method in ("GET", "HEAD"):  # Its permission allows nothing else.
        items = sorted(await store.list_for(namespace), key=lambda item: item["name"])
        if not context.may("list", ObjectKey("Node", "", "")):
            items = [{k: v for k, v in item.items() if k not in _OF_NODES} for item in items]
        return Reply.json({"items": items})
    name = request.query.get("name")
    if image := request.query.get("volumes"):
        while request.upload is not None and await request.upload():
            pass
        return Reply.json({"volumes": await store.volumes(image, pull=request.method == "POST")})
    if request.method == "GET" and request.query.get("ports"):
        return Reply.json({"ports": await store.ports(request.query.get("ports"))})
    if request.method == "GET" and request.query.get("hasCheck"):
        from edgek.pods.probes import health

        found = await store.inspect(request.query.get("hasCheck"))
        return Reply.json({"hasCheck": found and await health.has_check(found, store.runtime)})
    if request.method == "GET" and request.query.get("has"):
        return Reply.json({"has": await store.runtime.image(request.query.get("has")) is not None})
    if request.upload is not None:
        return Reply.json({"items": await store.load(request.upload, name)})
    if request.method == "DELETE":
        if not name:
            raise BadRequest("remove image: the query needs name=NAME")
        notes: list[str] = []
        answer = {"removed": await store.remove(name, notes.append)}
        return Reply.json(answer | {"notes": notes} if notes else answer)
    return Reply.json({"items": sorted(await store.list_cluster(), key=lambda item: item["name"])})
