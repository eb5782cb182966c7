"""Serves PATCH: JSON patch, merge patch and strategic merge patch.

After a concurrent write, the patch is applied to the newer object, at most PATCH_ATTEMPTS_MAX
times. A patch that names a resourceVersion or uid gets Conflict instead.

Server-side apply is in `apply.py`.
"""

from __future__ import annotations

import copy
from functools import partial
from typing import Any

from edgek.api.patch import merge as patches
from edgek.api.presentation import present
from edgek.api.registry import Kind
from edgek.cluster.store.api import Document, Replace
from edgek.errors import BadRequest, Conflict, Unsupported
from edgek.server.context import (
    Context,
    admission,
    commit_admitted,
    dry_run,
    key_of,
    kind_of,
    revision_of,
)
from edgek.server.http.messages import Reply, Request
from edgek.server.http.negotiate import APPLY, media_type
from edgek.server.rest.allocation_wait import addressed
from edgek.server.rest.bodies import ensure_object, read_json, read_yaml
from edgek.server.rest.write import (
    check_identity,
    conflict,
    edited_owners,
    fetch_to_change,
    known_fields,
    own_metadata,
    preview,
)
from edgek.server.routes import ApiRoute
from edgek.server.statuses import warning_headers
from edgek.server.writers import manager_of
from edgek.util.tasks.timeslice import offload

PATCH_ATTEMPTS_MAX = 8

STRATEGIC = "application/strategic-merge-patch+json"
MERGE = "application/merge-patch+json"
JSON_PATCH = "application/json-patch+json"


async def patch(context: Context, route: ApiRoute, request: Request) -> Reply:
    kind = kind_of(route)
    for _ in range(PATCH_ATTEMPTS_MAX):
        old = fetch_to_change(context, route)
        doc = ensure_object(copy.copy(await patched(kind, old, request)), kind)
        doc["metadata"] = dict(doc["metadata"])
        meta = own_metadata(doc, kind, route.namespace)
        check_identity(meta, old, route, kind)
        if revision_of(doc) not in (None, revision_of(old)):
            raise conflict(kind, route.name)
        batch = admission(context)
        doc, batch.warnings = await known_fields(request, kind, doc, old)
        admitted = await batch.admit(doc, old)
        headers = warning_headers(batch.warnings)
        if dry_run(request):
            return Reply.json(preview(admitted, old), 200, headers)
        write = Replace(
            key_of(route),
            admitted,
            expected=revision_of(old),
            uid=old["metadata"].get("uid"),
            base=old,
            manager=manager_of(request),
            managed_fields=await edited_owners(context, request, old, doc, admitted),
        )
        try:
            (written,) = await commit_admitted(context, [write])
        except Conflict:
            continue
        return Reply.json(await addressed(context, written.doc), 200, headers)
    raise conflict(kind, route.name)


async def patched(kind: Kind | None, old: Document, request: Request) -> dict[str, Any]:
    """`old` with the request's patch applied; `kind` None means no strategic merge keys.

    Raises Unsupported for an unknown patch type, BadRequest or Invalid for a wrong patch."""
    if kind is not None and media_type(request) == APPLY:  # These subresources have no owners.
        from edgek.api.patch.fieldsets import merge

        return merge(old, ensure_object(await read_yaml(request.body), kind))
    body = read_json(request.body)
    old = present(old)
    new = await offload(partial(_patched, kind, old, body, media_type(request)), old, body)
    if request.query.get("fieldManager") == "kubectl-client-side-apply" and "spec" in old:
        from edgek.api.patch.shared_ports import repair

        return await offload(partial(repair, old, new), old, new)
    return new


def _patched(kind: Kind | None, old: Document, body: Any, media: str) -> dict[str, Any]:
    if media == JSON_PATCH:
        if not isinstance(body, list):
            raise BadRequest("read patch: expected a list of operations")
        new = patches.json_patch(old, body)
        if not isinstance(new, dict):
            raise BadRequest("read patch: it leaves no object")
        return new
    if media not in (STRATEGIC, MERGE):
        raise Unsupported(
            f"read patch: {media[:80] or 'no content-type'} is not a patch type",
            hint=f"send {STRATEGIC}, {MERGE}, {JSON_PATCH} or {APPLY}",
        )
    if not isinstance(body, dict):
        raise BadRequest("read patch: expected an object")
    if media == STRATEGIC and kind is not None:
        return dict(patches.strategic_merge(old, body, kind.name))
    return dict(patches.json_merge(old, body))
