"""Tells the dashboard what an undo or a drain would do. It writes nothing.

    GET plan/{deployments,daemonsets,statefulsets}/NS/NAME      the revisions and their patches
    GET plan/nodes/-/NAME?force=true&ignoreDaemonsets=true      the pods to evict, or a refusal

The writes that follow are those of the CLI, so roles, admission and the audit log apply.
"""

from __future__ import annotations

from typing import Any

from edgek.api.meta import ObjectKey
from edgek.api.relations import revisions
from edgek.cluster.store.api import Document
from edgek.errors import BadRequest
from edgek.server.context import Context, named, not_found
from edgek.server.dashboard.caller import Caller, Handle
from edgek.server.dashboard.drain import described, planned
from edgek.server.http.messages import Query, Reply, Request
from edgek.server.routes import ApiRoute


async def serve(handle: Handle, context: Context, route: ApiRoute, request: Request) -> Reply:
    kind, key = named(route)
    doc = context.store.get(key)
    if doc is None:
        raise not_found(kind, key.name)
    if kind.name == "Node":
        return Reply.json(await _drain(Caller(handle, context, request), key.name, request.query))
    if "revisioned" in kind.all_categories():
        return Reply.json({"revisions": _undo(context, key, doc)})
    raise BadRequest(f"plan action: a {kind.name} can be neither drained nor rolled back")


def _undo(context: Context, key: ObjectKey, doc: Document) -> list[dict[str, Any]]:
    """Oldest first. `patch` is null if the workload already has the revision's template."""
    kind = revisions.holder_kind(doc)
    context.require("list", ObjectKey(kind, key.namespace, ""))
    holders = context.store.list(kind, key.namespace).docs
    found = []
    for number, holder in (known := revisions.numbered(doc, holders)):
        template = revisions.template(holder)
        same = revisions.is_wanted(doc, holder, known[-1][1])
        found.append(
            {
                "revision": number,
                "cause": (holder["metadata"].get("annotations") or {}).get(revisions.CAUSE, ""),
                "images": [c.get("image", "") for c in template["spec"]["containers"]],
                "patch": None if same else revisions.undo_patch(doc, holder),
            }
        )
    return found


async def _drain(caller: Caller, node: str, query: Query) -> dict[str, Any]:
    pods, refused = await planned(caller, node, query)
    return {
        "refusal": refused and {"message": refused[0], "hint": refused[1]},
        "pods": await described(caller, node, pods),
    }
