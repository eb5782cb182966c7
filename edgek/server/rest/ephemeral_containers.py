"""Serves pods/ephemeralcontainers, which adds a debug container to a running pod.

Only `spec.ephemeralContainers` of the body is used. As in Kubernetes, existing entries cannot be
changed or removed.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from edgek.api import codec
from edgek.api.decoding.decode import examine, invalid
from edgek.api.pod import Pod
from edgek.cluster.store.api import Document, Replace
from edgek.errors import BadRequest, Conflict, FieldError
from edgek.server.context import (
    Context,
    admission,
    commit_edit,
    dry_run,
    fetch,
    key_of,
    kind_of,
    revision_of,
)
from edgek.server.http.messages import Reply, Request
from edgek.server.rest.bodies import ensure_object, read_body
from edgek.server.rest.patch import PATCH_ATTEMPTS_MAX, patched
from edgek.server.rest.write import conflict, known_fields, preview
from edgek.server.routes import ApiRoute
from edgek.server.statuses import warning_headers
from edgek.util.tasks.timeslice import offload

FIELD = "ephemeralContainers"
DEBUGGERS_MAX = 16  # of one pod; they stay for its life


async def ephemeral_containers(context: Context, route: ApiRoute, request: Request) -> Reply:
    """Raises Invalid, Forbidden (by the namespace's security level), Conflict."""
    kind = kind_of(route)
    for _ in range(PATCH_ATTEMPTS_MAX):
        old = fetch(context, route)
        if route.verb == "get":
            return Reply.json(old)
        if route.verb == "replace":
            asked = ensure_object(await read_body(request, old=old), kind)
        else:
            asked = ensure_object({**await patched(kind, old, request)}, kind)
        if revision_of(asked) not in (None, revision_of(old)):
            raise conflict(kind, route.name)
        asked, warnings = await known_fields(request, kind, asked, old)
        if not isinstance(spec := asked.get("spec") or {}, dict):
            raise BadRequest("read body: spec must be an object")
        containers = spec.get(FIELD) or []
        new = await offload(partial(_with, old, containers), old, containers)
        await admission(context).admit(new, old, subresource=route.subresource)
        if dry_run(request):
            return Reply.json(preview(new, old), 200, warning_headers(warnings))
        uid = old["metadata"].get("uid")
        write = Replace(key_of(route), new, expected=revision_of(old), uid=uid, base=old)
        try:
            (written,) = await commit_edit(context, [write])
        except Conflict:
            continue
        return Reply.json(written.doc, 200, warning_headers(warnings))
    raise conflict(kind, route.name)


def _with(old: Document, asked: Any) -> Document:
    """The pod with these ephemeral containers, defaulted. Raises Invalid."""
    pod, errors = examine({**old, "spec": {**old["spec"], FIELD: asked}})
    if errors or not isinstance(pod, Pod):
        raise invalid(old, errors)
    before = codec.structure_lenient(old)
    assert isinstance(before, Pod)
    had, wanted = before.spec.ephemeral_containers, pod.spec.ephemeral_containers
    if wanted[: len(had)] != had:
        message = "existing ephemeral containers cannot be changed or removed"
        raise invalid(old, [FieldError(f"spec.{FIELD}", message, reason="FieldValueForbidden")])
    if len(wanted) > DEBUGGERS_MAX:
        message = f"expected at most {DEBUGGERS_MAX}, got {len(wanted)}"
        raise invalid(old, [FieldError(f"spec.{FIELD}", message)])
    added = {FIELD: codec.unstructure(pod)["spec"][FIELD]} if wanted else {}
    return {**old, "spec": {**old["spec"], **added}}
