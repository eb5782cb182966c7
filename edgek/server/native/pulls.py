"""The images of `edgek compose`, below /apis/edgek.dev/v1/updates.

POST pull?namespace=&service=&image=&policy=[&node=]   fetches an image on the service's host
POST history?namespace=                                begins the history, before a build
GET  next?namespace=&service=&image=                   the image that `up` would run

`service` names a Deployment, which need not exist. `policy` is a container's imagePullPolicy.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

import orjson

from edgek.api.apps import Deployment
from edgek.api.core import Namespace, Node
from edgek.api.document import Document
from edgek.api.meta import ObjectKey
from edgek.api.pod import PodSpec
from edgek.cluster.cache import hosts
from edgek.errors import BadRequest, Conflict, NotFound
from edgek.host.runtime import image_names
from edgek.host.runtime.credentials import Credentials
from edgek.projects.project import Project, compose_name
from edgek.projects.updates.records import pulled
from edgek.server.context import Context, caught_up, commit_edit
from edgek.server.http.messages import Answer, Reply, Request
from edgek.server.http.slow_answer import slow_answer
from edgek.server.native.image_updates import require_rollback_rights
from edgek.server.native.recovery.missing_images import logins_for
from edgek.server.native.recovery.projects import begin_history
from edgek.server.routes import ApiRoute
from edgek.server.streams import forward
from edgek.server.volumes.answers import is_elsewhere

ANSWER_BYTES_MAX = 1 << 20
_POLICIES = ("Always", "IfNotPresent", "Never")


async def serve(context: Context, route: ApiRoute, request: Request) -> Answer:
    query = request.query
    service = ObjectKey(Deployment.KIND, query.get("namespace"), query.get("service"))
    if not service.namespace:
        raise BadRequest("find a project's images: the query needs namespace=NAME")
    await caught_up(context)
    snapshot = context.cache.snapshot
    context.require("list", service._replace(name=""))
    if route.rest == ("next",):
        image = pulled.for_one_off(service, query.get("image"), snapshot)
        return Reply.json({"image": image.image, "digest": next(iter(image.digests), "")})
    context.require("patch", service._replace(name=""))
    if query.get("policy") != "Never":
        require_rollback_rights(context, _services(context, service.namespace))
    if route.rest == ("history",):
        await _record_what_runs(context, service.namespace)
        return Reply.json({})
    if not query.get("image") or query.get("policy") not in _POLICIES:
        raise BadRequest(f"pull image: the query needs image=NAME and policy={'|'.join(_POLICIES)}")
    work = _fetch_here if request.peer.node else _pull
    return await slow_answer(partial(work, context, request, service))


async def _pull(context: Context, request: Request, service: ObjectKey) -> Document:
    """Fetch the image on the service's host, and record it here, where the next `up` comes."""
    node = _host_of(context, service, request.query.get("node"))
    if is_elsewhere(context, request, node, f"the service {service.name}"):
        answer = orjson.loads(await forward.fetch(context, request, node, ANSWER_BYTES_MAX))
    else:
        answer = await _fetch_here(context, request, service)
    if answer.get("digest"):
        await _record_what_runs(context, service.namespace)
        snapshot = context.cache.snapshot
        namespace = snapshot.get(Namespace, "", service.namespace)
        if namespace is None:
            raise NotFound(f'there is no namespace "{service.namespace}"', hint="create it first")
        name = request.query.get("image")
        now = context.now()
        writes = pulled.record(namespace, name, answer["digest"], answer["id"], snapshot, now)
        await commit_edit(context, writes)
    return {**answer, "node": node}


async def _fetch_here(context: Context, request: Request, service: ObjectKey) -> Document:
    """Fetch the image on this host, and return its state, its id and the digest to record.

    A tag is pulled by its digest, because other pods may start from the host's tag."""
    if context.images is None or context.tags is None:
        raise Conflict("a witness keeps no images", hint="run this on a host that runs pods")
    store = await context.images()
    name = request.query.get("image")
    policy = request.query.get("policy")
    logins = _logins(context, service, name)
    present = await store.present(name, logins)
    if store.is_imported(name):
        return {"state": "Imported", "id": present.id if present else ""}
    is_fixed = "@" in name or name.startswith(image_names.LOCAL)
    if present and (policy != "Always" or is_fixed):
        return {"state": "Present", "id": present.id}
    if policy == "Never":
        return {"state": "Missing", "id": ""}
    if policy != "Always" or is_fixed:
        return {"state": "Pulled", "id": (await store.fetch(name, logins)).id}
    digest = await context.tags().digest_of(name, logins)
    image = await store.fetch(f"{image_names.repository(name)}@{digest}", logins)
    if present is None and await store.runtime.image(name) is None:
        await store.runtime.tag(image.id, image_names.full(name))
    return {"state": "Pulled", "id": image.id, "digest": digest}


def _host_of(context: Context, service: ObjectKey, named: str) -> str:
    """Return the node that the file names, or that has the service's pod or the project's data.

    If that node is unknown, return this one, from which the image is later copied."""
    snapshot = context.cache.snapshot
    project = Project(service.namespace, snapshot)
    workload = snapshot.get(Deployment, service.namespace, service.name)
    pods = project.pods(workload) if workload else []
    of_pods = (pod.spec.node_name for pod in pods)
    of_data = (place.node for place in project.places())
    node = next(filter(None, (named, *of_pods, *of_data)), "")
    if snapshot.get(Node, "", node):
        return node
    return context.config.node_name


def _logins(context: Context, service: ObjectKey, image: str) -> Sequence[Credentials]:
    """Return the registry credentials that the service's pods would have for the image."""
    snapshot = context.cache.snapshot
    workload = snapshot.get(Deployment, service.namespace, service.name)
    spec = workload.template().spec if workload else PodSpec()
    return logins_for(service.namespace, spec, image, snapshot)


async def _record_what_runs(context: Context, project: str) -> None:
    """Give a project with services its history, so that it knows what ran before a new image."""
    snapshot = context.cache.snapshot
    if _services(context, project) and not hosts.awaits_members(snapshot, context.config):
        await begin_history(context, project)


def _services(context: Context, project: str) -> list[Deployment]:
    """Return the Deployments that the project's Compose file has made."""
    return list(filter(compose_name, context.cache.snapshot.list(Deployment, project)))
