"""The newer images of workloads, at /apis/edgek.dev/v1/updates[?namespace=&workload=KIND/NAME...].

GET                       lists what the last checks have found
POST .../check            first asks the registries, for the workloads that the client may change
POST .../versions         asks the registries for newer versions of those workloads' tags
POST .../take[?dryRun=]   takes the offers of one namespace, and then lists
     [&measured=ID]       names the request under which the client has measured its restore point
"""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api.core import Namespace
from edgek.api.document import Document
from edgek.api.meta import ObjectKey
from edgek.api.stored import digests
from edgek.api.stored.update_record import as_run
from edgek.api.workload import Workload
from edgek.controllers.access import powers
from edgek.controllers.access.authorizer import Access
from edgek.controllers.runtime.events import event_document, put_event
from edgek.errors import BadRequest, Conflict, NotFound
from edgek.projects import wording
from edgek.projects.project import Project, updatable
from edgek.projects.updates import probation
from edgek.projects.updates.triggers import start_update
from edgek.server.context import Context, caught_up, commit_edit, dry_run
from edgek.server.http.messages import Reply, Request
from edgek.server.native.recovery import measured
from edgek.server.retries import with_retries
from edgek.server.routes import ApiRoute
from edgek.status.reports.newer_images import Problems, item


async def serve(context: Context, route: ApiRoute, request: Request) -> Reply:
    await caught_up(context)
    if route.rest == ("versions",):
        return Reply.json({"newerVersions": await _newer_versions(context, request)})
    problems: Problems | None = None
    checked: list[Workload] = []
    if route.rest == ("check",):
        checked = [w for w in _chosen(context, request) if context.may("patch", w.key)]
        if checked and context.tags is None:
            raise Conflict("a witness asks no registry; run this on a host that runs pods")
        problems = await context.tags().check(checked) if checked and context.tags else None
    elif route.rest:
        await with_retries(context, lambda: _take(context, request))
    snapshot, now, fresh = context.cache.snapshot, context.now(), {w.key for w in checked}
    named = bool(request.query.get("workload"))
    items = [
        item(w, snapshot, now, problems if w.key in fresh else None, named=named)
        for w in sorted(_chosen(context, request), key=lambda w: (w.key.namespace, w.key.name))
    ]
    return Reply.json({"items": items})


async def _newer_versions(context: Context, request: Request) -> list[Document]:
    """It uses the workloads' pull Secrets, and so needs the same right as a check."""
    chosen = {w.key: as_run(w) for w in _chosen(context, request) if context.may("patch", w.key)}
    found = await context.tags().newer_versions(chosen.values()) if chosen and context.tags else {}
    entries: list[Document] = []
    for (key, image), newer in sorted(found.items()):
        if newer.tags or newer.problem:
            containers = digests.with_stand_ins(chosen[key]).spec.every_container
            container = [each.name for each in containers if each.image == image][-1]
            entry: Document = {
                "namespace": key.namespace,
                "kind": key.kind,
                "name": key.name,
                "service": wording.service_of(chosen[key], context.cache.snapshot, container),
                "image": image,
                "tags": newer.tags,
                "major": newer.major,
                "source": newer.source,
                "problem": newer.problem,
            }
            entries.append(entry)
    return entries


def _chosen(context: Context, request: Request) -> list[Workload]:
    """Return the named workloads, or else all that the client may list."""
    snapshot, namespace = context.cache.snapshot, request.query.get("namespace")
    found = {w.key: w for w in updatable(snapshot, namespace or None)}
    parts = (word.partition("/") for word in request.query.all("workload"))
    named = dict.fromkeys(ObjectKey(kind, namespace, name) for kind, _, name in parts)
    for key in named:
        context.require("get", key)
        if key not in found:
            raise NotFound(f"found no {key} to update; name a Deployment, StatefulSet or DaemonSet")
    if namespace and not named:
        context.require("list", ObjectKey("Deployment", namespace, ""))
        if not (found or snapshot.get(Namespace, "", namespace)):
            raise NotFound(f'there is no namespace "{namespace}"; edgek get namespaces lists them')
    listed = (key for key in found if context.may("list", key._replace(name="")))
    return [found[key] for key in named or listed]


def taking(context: Context, request: Request) -> start_update.Taking:
    """Return the commit that would take the offers of the chosen workloads."""
    chosen = _chosen(context, request)
    named = bool(request.query.get("workload"))
    return start_update.take(chosen, context.cache.snapshot, context.config.node_name, named=named)


async def _take(context: Context, request: Request) -> None:
    if not request.query.get("namespace"):
        raise BadRequest("take updates: projects update one at a time, so name a namespace")
    snapshot, node, now = context.cache.snapshot, context.config.node_name, context.now()
    chosen = _chosen(context, request)
    result = taking(context, request)
    for workload in (w for w in chosen if any(n.about.key == w.key for n in result.notices)):
        members = Project(workload.key.namespace, snapshot).affected_by_update(workload)
        require_rollback_rights(context, members)
    if result.refusal:
        raise Conflict(f"nothing was updated: {result.refusal}")
    if result.writes and not dry_run(request):
        said = ((n.about, n.type, n.reason, n.message) for n in result.notices)
        events = (event_document(*s, component="update", host=node, now=now) for s in said)
        await commit_edit(context, [*result.writes, *map(put_event, events)])
        await caught_up(context)
        query = request.query
        await measured.hand_over(context, query.get("measured"), [query.get("namespace")])


def require_rollback_rights(context: Context, members: Iterable[Workload]) -> None:
    """Raise Forbidden unless the client may restart every member and replace its claims' files.

    Both `edgek update` and `edgek compose pull` need these rights."""
    if (rights := context.rights) is None or rights.is_administrator:
        return
    for member in members:
        rights.require_to("patch", member.key)
        powers.refuse(member.key, rights)
        if probation.has_claims(member):
            claims = ObjectKey("PersistentVolumeClaim", member.key.namespace, "")
            rights.require(Access.to("update", claims, "files"))
