"""Serves the status, scale, finalize and eviction subresources."""

from __future__ import annotations

from functools import partial
from typing import Any

from edgek.api import codec
from edgek.api.decoding.decode import invalid, oversized
from edgek.api.decoding.validation import REPLICAS_MAX, replicas_max
from edgek.api.kinds.namespace import NamespaceSpec
from edgek.api.kinds.pod_state import is_terminal
from edgek.api.meta import LabelSelector
from edgek.api.pod import Pod
from edgek.api.presentation import as_stored, present
from edgek.api.selectors import selector_text
from edgek.cluster.store.api import Document, PutStatus, Replace, Scale, Write
from edgek.controllers.disruption import may_evict
from edgek.controllers.lifecycle.namespace import FINALIZER
from edgek.controllers.runtime.disruptions import EVICTED, disrupt
from edgek.controllers.runtime.writes import revision
from edgek.errors import BadRequest, BudgetsOverlap, BudgetSpent, Conflict, FieldError, Invalid
from edgek.server import statuses
from edgek.server.context import (
    Context,
    admission,
    caught_up,
    commit_edit,
    dry_run,
    fetch,
    key_of,
    kind_of,
    revision_of,
)
from edgek.server.http.messages import Reply, Request
from edgek.server.rest import status_metadata
from edgek.server.rest.bodies import ensure_object, read_body
from edgek.server.rest.patch import PATCH_ATTEMPTS_MAX, patched
from edgek.server.rest.write import DeleteOptions, check_identity, conflict, known_fields, preview
from edgek.server.routes import ApiRoute
from edgek.server.writers import manager_of
from edgek.util.tasks.timeslice import offload


async def status(context: Context, route: ApiRoute, request: Request) -> Reply:
    """GET, PUT or PATCH of the status. Of the rest, only labels and annotations are written."""
    if route.verb == "get":
        return Reply.json(fetch(context, route))
    kind, key = kind_of(route), key_of(route)
    for _ in range(PATCH_ATTEMPTS_MAX):
        old = fetch(context, route)
        doc = as_stored(await _changed(old, request, route), old)
        expected = _expected(doc, old, route)
        marked = status_metadata.changed(kind, old, doc, removes=route.verb == "patch")
        # Operators such as kopf note their progress in fields of their own.
        sent = {"status": doc.get("status")}
        doc, warnings = await known_fields(request, kind, sent, default="Warn")
        result, writes, uid = old, list[Write](), old["metadata"].get("uid")
        # Annotations can restore data or open a route, so the right to `status` is not enough.
        if marked is not None and not (context.may("patch", key) or context.may("update", key)):
            warnings = (*warnings, status_metadata.NOT_ALLOWED)
        elif marked is not None:
            admitted = await admission(context).admit(marked, old)
            writes.append(Replace(key, admitted, expected, uid, old, manager_of(request)))
            result, expected = preview(admitted, old), None  # The first write checks the revision.
        if (doc.get("status") or {}) != old.get("status", {}):
            new = await offload(partial(_with_status, old, doc.get("status") or {}), old, doc)
            await admission(context).admit(new, old, subresource=route.subresource)
            writes.append(PutStatus(key, new.get("status", {}), uid=uid, expected=expected))
            result = {**result, "status": new.get("status", {})}
        headers = statuses.warning_headers(warnings)
        if not writes or dry_run(request):
            return Reply.json(result, 200, headers)
        try:
            written = await commit_edit(context, writes)
        except Conflict:
            if route.verb == "replace":
                break
            continue
        return Reply.json(written[-1].doc, 200, headers)
    raise conflict(kind, route.name)


async def scale(context: Context, route: ApiRoute, request: Request) -> Reply:
    """GET, PUT or PATCH of autoscaling/v1 Scale; stamps only the `scale` register."""
    kind = kind_of(route)
    for _ in range(PATCH_ATTEMPTS_MAX):
        old = fetch(context, route)
        now = scale_document(old)
        if route.verb == "get":
            return Reply.json(now)
        if route.verb == "replace":
            doc = await read_body(request)
        else:
            doc = await patched(None, now, request)
        replicas = replicas_in(doc, old)
        expected = _expected(doc, old, route)
        new = {**old, "spec": {**old["spec"], "replicas": replicas}}
        batch = admission(context)
        batch.warnings = unknown_in_scale(doc, now, request)
        await batch.admit(new, old, subresource=route.subresource)
        headers = statuses.warning_headers(batch.warnings)
        if dry_run(request):
            return Reply.json({**now, "spec": {"replicas": replicas}}, 200, headers)
        write = Scale(
            key_of(route), replicas, old["metadata"].get("uid"), expected, manager_of(request)
        )
        try:
            (written,) = await commit_edit(context, [write])
        except Conflict:
            if route.verb == "replace":
                break
            continue
        return Reply.json(scale_document(written.doc), 200, headers)
    raise conflict(kind, route.name)


async def finalize(context: Context, route: ApiRoute, request: Request) -> Reply:
    """Sets a Namespace's spec.finalizers, and makes the same change in metadata.finalizers, which
    is what delays a deletion. The built-in finalizer can be removed only during a deletion.
    As in Kubernetes, that leaves behind whatever the namespace still has."""
    kind = kind_of(route)
    sent = ensure_object(await read_body(request), kind)
    old = fetch(context, route)
    check_identity(sent["metadata"], old, route, kind)
    expected = _expected(sent, old, route)
    wanted = codec.structure_as(NamespaceSpec, sent.get("spec") or {}).finalizers
    held, had = old["metadata"].get("finalizers", ()), present(old)["spec"]["finalizers"]
    removed = {*had, FINALIZER} if "deletionTimestamp" in old["metadata"] else {*had} - {FINALIZER}
    names = [name for name in held if name in wanted or name not in removed]
    names += [name for name in dict.fromkeys(wanted) if name not in (*held, *had, FINALIZER)]
    meta = {**old["metadata"], "finalizers": names}
    new = {**old, "metadata": meta, "spec": {"finalizers": [*wanted]}}
    admitted = await admission(context).admit(new, old)
    if dry_run(request):
        return Reply.json(preview(admitted, old))
    write = Replace(key_of(route), admitted, expected, meta["uid"], old, manager_of(request))
    (written,) = await commit_edit(context, [write])
    return Reply.json(written.doc)


async def evict(context: Context, route: ApiRoute, request: Request) -> Reply:
    """Deletes a pod if its disruption budget allows it, and updates the budget in the same
    transaction. Raises BudgetSpent otherwise."""
    body = await read_body(request) if request.body.strip() else {}
    if not isinstance(body, dict):
        raise BadRequest("read body: expected an Eviction")
    options = DeleteOptions.of_document(body.get("deleteOptions") or {}, request)
    for _ in range(PATCH_ATTEMPTS_MAX):
        await caught_up(context)
        doc = fetch(context, route)
        admission(context).admit_delete(doc, subresource=route.subresource)
        options.check(doc, kind_of(route), route.name)
        pod = codec.structure_lenient(doc)
        assert isinstance(pod, Pod)
        spent = _spent_budget(context, pod)
        if dry_run(request) or options.dry_run:
            return Reply.json({**statuses.success(), "code": 201}, 201)
        write = options.write(key_of(route), doc)
        deletion = (write,) if is_terminal(pod) else disrupt(pod, EVICTED, write)
        context.evicting(doc["metadata"]["uid"])
        try:
            await commit_edit(context, [*spent, *deletion])
        except Conflict:  # another eviction spent it: count again
            continue
        return Reply.json({**statuses.success(), "code": 201}, 201)
    raise conflict(kind_of(route), route.name)


def _spent_budget(context: Context, pod: Pod) -> list[Write]:
    """The write that records the eviction in the budget. Raises BudgetSpent or BudgetsOverlap."""
    verdict = may_evict(pod, context.cache.snapshot, context.now())
    pdb = verdict.pdb
    if verdict.several:
        hint = "make only one budget select the pod, or delete the pod"
        raise BudgetsOverlap(f"evict pod: {verdict.refusal}", hint=hint)
    if verdict.refusal:
        raise BudgetSpent(
            f"Cannot evict pod as it would violate the pod's disruption budget. {verdict.refusal}.",
        ).with_facts(budget=pdb.key.name if pdb else "")
    if pdb is None:
        return []
    status = codec.unstructure_part(pdb.status)
    return [PutStatus(pdb.key, status, uid=pdb.metadata.uid, expected=revision(pdb))]


def scale_document(doc: Document) -> dict[str, Any]:
    meta = doc["metadata"]
    kept = ("name", "namespace", "uid", "resourceVersion", "creationTimestamp")
    spec, status_ = doc.get("spec") or {}, doc.get("status") or {}
    return {
        "kind": "Scale",
        "apiVersion": "autoscaling/v1",
        "metadata": {k: meta[k] for k in kept if k in meta},
        "spec": {"replicas": spec.get("replicas", 1)},
        "status": {
            "replicas": status_.get("replicas") or 0,
            "selector": _selector(spec.get("selector")),
        },
    }


def _selector(selector: Any) -> str:
    """Format a LabelSelector, or the plain map of labels that older kinds use."""
    if selector and all(isinstance(value, str) for value in selector.values()):
        return selector_text(selector)
    return selector_text(codec.structure_as(LabelSelector, selector)) if selector else ""


async def _changed(old: Document, request: Request, route: ApiRoute) -> dict[str, Any]:
    if route.verb == "replace":
        return ensure_object(await read_body(request, old=old), kind_of(route))
    return await patched(kind_of(route), old, request)


def _with_status(old: Document, status: Any) -> Document:
    if errors := oversized(status):
        raise invalid(old, errors)
    meta = {k: v for k, v in old["metadata"].items() if k != "managedFields"}
    return codec.unstructure(codec.structure({**old, "metadata": meta, "status": status}))


def _expected(doc: dict[str, Any], old: Document, route: ApiRoute) -> Any:
    """The revision the write is conditional on. Raises Conflict when the client's is outdated."""
    if not isinstance(doc, dict) or not isinstance(doc.get("metadata", {}), dict):
        raise BadRequest("read body: metadata must be an object")
    requested = revision_of(doc)
    if requested is not None and requested != revision_of(old):
        raise conflict(kind_of(route), route.name)
    return revision_of(old) if requested is not None or route.verb == "patch" else None


def unknown_in_scale(doc: Document, current: Document, request: Request) -> tuple[str, ...]:
    """Returns the warnings, or raises Invalid. A Scale without replicas means 0, so there a
    misspelled field or another kind would stop every pod."""
    spec = doc.get("spec") or {}
    if not isinstance(spec, dict):
        raise BadRequest("read body: spec must be an object")
    is_stated = spec.get("replicas") is not None
    if not is_stated and doc.get("kind") not in (None, "", "Scale"):
        raise BadRequest(f"read body: expected a Scale, the object says {doc['kind']!s:.80}")
    paths = [f"{key!s:.80}" for key in doc if key not in current]
    paths += [f"spec.{key!s:.80}" for key in spec if key != "replicas"]
    mode = request.query.get("fieldValidation") or ("Warn" if is_stated else "Strict")
    if paths and mode not in ("Warn", "Ignore"):
        error = FieldError(paths[0], "unknown field")
        raise Invalid(f"read Scale: {error}", (error,))
    return tuple(f'unknown field "{path}"' for path in paths[:10] if mode == "Warn")


def replicas_in(doc: Any, old: Document) -> int:
    spec = doc.get("spec") if isinstance(doc, dict) else None
    value = spec.get("replicas") if isinstance(spec, dict) else None
    if value is None:  # Kubernetes' clients leave out a zero
        return 0
    if type(value) is not int or not 0 <= value <= replicas_max(old):
        error = FieldError("spec.replicas", f"expected a number from 0 to {REPLICAS_MAX}")
        raise Invalid(f"read Scale: {error}", (error,))
    return value
