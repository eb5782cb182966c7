"""Serves create, replace, delete and deletecollection, each as one store commit."""

from __future__ import annotations

import secrets
import uuid
from collections.abc import Sequence
from functools import partial
from itertools import islice
from typing import Any

from edgek.api.decoding import unknown_fields
from edgek.api.kinds.pod_state import least_grace_s
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.registry import Kind
from edgek.api.results import LEAST_GRACE_S
from edgek.cluster.store.api import Create, Delete, Document, Replace, Revision, key_in
from edgek.cluster.store.preview import with_assigned
from edgek.controllers.admission.reserved import is_ensured
from edgek.controllers.lifecycle.gc import FOREGROUND, ORPHAN
from edgek.controllers.lifecycle.namespace import FINALIZER as NAMESPACE_FINALIZER
from edgek.controllers.lifecycle.namespace import completed
from edgek.errors import AlreadyExists, BadRequest, Conflict, Forbidden, NotFound
from edgek.projects.stopping import is_waking
from edgek.server import statuses
from edgek.server.context import (
    Context,
    admission,
    built_in,
    commit_admitted,
    commit_edit,
    dry_run,
    fetch,
    key_of,
    kind_of,
    parse_revision,
    revision_of,
)
from edgek.server.http.messages import Headers, Reply, Request
from edgek.server.rest.allocation_wait import addressed
from edgek.server.rest.bodies import ensure_object, read_body
from edgek.server.rest.read import as_list, select_all, unstored
from edgek.server.rest.selection import Selection
from edgek.server.routes import ApiRoute
from edgek.server.writers import manager_of
from edgek.util.classes import evolve, frozen
from edgek.util.tasks.timeslice import offload

MANAGERS_MAX = 100  # of one object, because each write to it handles all of them
GENERATED_CHARS = 5
DELETE_ATTEMPTS_MAX = 8  # of a collection, each as it is by then
GENERATE_ATTEMPTS_MAX = 8  # 27**5 names; eight collisions in a row are a bug
_ALPHABET = "bcdfghjklmnpqrstvwxz2456789"  # Kubernetes' own: spells no words
_FINALIZERS = {"Foreground": (FOREGROUND,), "Orphan": (ORPHAN,)}
# Kubernetes answers the deletion of these kinds with the object, and of the others with a Status.
_ANSWERED_WHOLE = (
    "Pod",
    "Service",
    "PersistentVolume",
    "PersistentVolumeClaim",
    "StorageClass",
    "ServiceAccount",
    "ResourceQuota",
)
_GRACE_DEFAULT_S = 30  # of a Pod, where the manifest does not say


async def create(context: Context, route: ApiRoute, request: Request) -> Reply:
    kind = kind_of(route)
    doc = ensure_object(await read_body(request), kind)
    meta = own_metadata(doc, kind, route.namespace)
    prefix = meta.get("generateName") or ""
    if not isinstance(prefix, str):
        raise BadRequest("read body: generateName must be a string")
    attempts = GENERATE_ATTEMPTS_MAX if prefix and not meta.get("name") else 1
    for attempt in range(attempts):
        if attempts > 1:
            meta["name"] = generated_name(prefix)
        try:
            return await _create(context, route, request, doc)
        except AlreadyExists:
            if attempt == attempts - 1:
                raise
    raise AssertionError("the loop returns or raises")


async def _create(context: Context, route: ApiRoute, request: Request, doc: Document) -> Reply:
    kind = kind_of(route)
    batch = admission(context)
    doc, batch.warnings = await known_fields(request, kind, doc)
    admitted = await batch.admit(doc, None)
    headers = statuses.warning_headers(batch.warnings)
    key = ObjectKey(kind.name, route.namespace, admitted["metadata"]["name"])
    if dry_run(request):
        if context.store.get(key) is not None:
            raise _NameTaken(kind, key.name)
        made = {"uid": str(uuid.uuid4()), "creationTimestamp": times.epoch_to_wire(context.now())}
        meta = {**admitted["metadata"], **made, "generation": 1}
        return Reply.json({**admitted, "metadata": meta}, 201, headers)
    try:
        (written,) = await commit_admitted(context, [Create(key, completed(admitted))])
    except AlreadyExists as error:
        raise _NameTaken(kind, key.name) from error
    return Reply.json(await addressed(context, written.doc), 201, headers)


async def replace(context: Context, route: ApiRoute, request: Request) -> Reply:
    kind, old = kind_of(route), fetch_to_change(context, route)
    doc = ensure_object(await read_body(request, old=old), kind)
    meta = own_metadata(doc, kind, route.namespace)
    check_identity(meta, old, route, kind)
    expected = revision_of(doc)
    batch = admission(context)
    doc, batch.warnings = await known_fields(request, kind, doc, old)
    admitted = await batch.admit(doc, old)
    headers = statuses.warning_headers(batch.warnings)
    if dry_run(request):
        return Reply.json(preview(admitted, old), 200, headers)
    base = old if kind.home else None  # Its controller may write a record in the meantime.
    owners = await edited_owners(context, request, old, doc, admitted)
    write = Replace(
        key_of(route),
        admitted,
        expected,
        meta.get("uid") or None,
        base,
        manager_of(request),
        owners,
    )
    try:
        (written,) = await commit_admitted(context, [write])
    except Conflict as error:
        raise conflict(kind, route.name) from error
    return Reply.json(await addressed(context, written.doc), 200, headers)


async def delete(context: Context, route: ApiRoute, request: Request) -> Reply:
    kind = kind_of(route)
    doc = fetch_to_change(context, route)
    _refuse_running_host(context, doc)
    _refuse_member_while_behind(context, doc)
    options = await DeleteOptions.of(request)
    admission(context).admit_delete(doc)
    options.check(doc, kind, route.name)
    write, headers = _deletion(context, options, doc), _losses(context, options, kind, [doc])
    if dry_run(request) or options.dry_run:
        gone = not (write.grace_s or write.add_finalizers or doc["metadata"].get("finalizers"))
    else:
        try:
            (written,) = await commit_edit(context, [write])
        except Conflict as error:
            raise conflict(kind, route.name) from error
        doc, gone = written.doc, written.deleted
    if gone and kind.name not in _ANSWERED_WHOLE:
        done = statuses.success(kind, route.name, doc["metadata"].get("uid", ""))
        return Reply.json(done, 200, headers)
    at = times.epoch_to_wire(context.now())
    marks = {"deletionTimestamp": at, "deletionGracePeriodSeconds": write.grace_s}
    marked = not gone or kind.name == "Pod"
    shown = {**doc, "metadata": {**marks, **doc["metadata"]}} if marked else doc
    return Reply.json(shown, 200, headers)


def fetch_to_change(context: Context, route: ApiRoute) -> Document:
    """Raises NotFound, or Forbidden for an object that can be read but is not stored. After
    NotFound, kubectl would wait for ever for such an object to go away."""
    try:
        return fetch(context, route)
    except NotFound:
        kind = kind_of(route)
        names = [d["metadata"]["name"] for d in unstored(context, kind.name, route.namespace)]
        if kind.name == "ClusterRole":
            names += built_in(kind.name, context.store)
        if route.name not in names:
            raise
    why = "it is built in and cannot be " + ("deleted" if route.verb == "delete" else "changed")
    raise Forbidden(f'{kind.plural} "{route.name}" is forbidden: {why}')


def _refuse_running_host(context: Context, doc: Document) -> None:
    if doc["kind"] != "Node":
        return
    name = doc["metadata"]["name"]
    is_member = context.store.get(ObjectKey("Member", "", name)) is not None
    has_host = is_member or name == context.config.node_name
    if has_host and name not in context.cache.presence.away:
        raise Forbidden(
            f'nodes "{name}" is forbidden: its host is running and would recreate it',
            hint=f"edgek drain {name} empties it, edgek node remove {name} removes it",
        )


def _refuse_member_while_behind(context: Context, doc: Document) -> None:
    """Raise Forbidden for a deletion that would avoid the check in `partial_history.py`."""
    if doc["kind"] == "Member" and context.cache.presence.behind is not None:
        name = doc["metadata"]["name"]
        raise Forbidden(
            f'members "{name}" is forbidden: this host is catching up',
            hint=f"run: edgek node remove {name}",
        )


def _deletion(context: Context, options: DeleteOptions, doc: Document) -> Delete:
    write = options.write(key_in(doc), doc)
    return evolve(write, grace_s=0) if _discarded(context, options, doc) else write


def _discarded(context: Context, options: DeleteOptions, doc: Document) -> str:
    """Say which results the deletion gives up, or return ""."""
    snapshot = context.cache.snapshot
    found = snapshot.find(key_in(doc)) if options.grace_s == 0 else None
    if not isinstance(found, Pod):
        return ""
    from edgek.controllers.jobs.discarding import loss_by_force  # An idle agent does not need it.

    return loss_by_force(found, snapshot)


def _losses(
    context: Context, options: DeleteOptions, kind: Kind, docs: Sequence[Document]
) -> Headers:
    """Warns of the claims whose volumes are on the hosts that are being deleted, and of results
    that are discarded."""
    if kind.name == "Pod":
        losses = filter(None, (_discarded(context, options, doc) for doc in docs))
        return statuses.warning_headers(tuple(islice(losses, 10)))
    if kind.name not in ("Node", "Member"):
        return ()
    from edgek.controllers.storage import stranded

    found = (stranded.warnings(doc["metadata"]["name"], context.cache.snapshot) for doc in docs)
    return statuses.warning_headers(tuple(text for each in found for text in each))


async def delete_collection(context: Context, route: ApiRoute, request: Request) -> Reply:
    kind = kind_of(route)
    options = await DeleteOptions.of(request)
    for attempt in range(DELETE_ATTEMPTS_MAX):
        selection = Selection.of(route, request.query).within(context.rights, "deletecollection")
        docs, revision = await select_all(context, selection.without_history())
        batch = admission(context)
        for doc in docs:
            _refuse_running_host(context, doc)
            _refuse_member_while_behind(context, doc)
            batch.admit_delete(doc)
        headers = _losses(context, options, kind, docs)
        if not docs or dry_run(request) or options.dry_run:
            break
        writes = [_deletion(context, options, doc) for doc in docs]
        try:
            docs = [written.doc for written in await commit_edit(context, writes)]
        except NotFound:  # One was deleted meanwhile, so the whole commit failed.
            if attempt == DELETE_ATTEMPTS_MAX - 1:
                raise
            continue
        revision = context.store.revision()
        break
    listed = as_list(kind.name, kind.api_version, {"resourceVersion": str(revision)}, docs)
    return Reply.json(listed, 200, headers)


@frozen
class DeleteOptions:
    grace_s: int | None = None
    propagation: str = "Background"
    uid: str | None = None
    expected: Revision | None = None
    dry_run: bool = False

    @classmethod
    async def of(cls, request: Request) -> DeleteOptions:
        """From the body, else from the query. Raises BadRequest."""
        return cls.of_document(await read_body(request) if request.body.strip() else {}, request)

    @classmethod
    def of_document(cls, body: object, request: Request) -> DeleteOptions:
        """Raises BadRequest."""
        if not isinstance(body, dict):
            raise BadRequest("read DeleteOptions: expected an object")
        grace = body.get("gracePeriodSeconds")
        if grace is None:
            grace = request.query.integer("gracePeriodSeconds")
        if grace is not None and (type(grace) is not int or not 0 <= grace < 2**31):
            raise BadRequest("read DeleteOptions: gracePeriodSeconds must be a number >= 0")
        propagation = body.get("propagationPolicy") or request.query.get("propagationPolicy")
        if not propagation:
            propagation = "Orphan" if body.get("orphanDependents") else "Background"
        if propagation not in ("Background", "Foreground", "Orphan"):
            raise BadRequest(
                "read DeleteOptions: propagationPolicy must be Background, Foreground or Orphan"
            )
        conditions = body.get("preconditions", {})
        if not isinstance(conditions, dict):
            raise BadRequest("read DeleteOptions: preconditions must be an object")
        expected = parse_revision(conditions.get("resourceVersion") or "")
        dry = body.get("dryRun") == ["All"]
        return cls(grace, propagation, conditions.get("uid") or None, expected, dry)

    def check(self, doc: Document, kind: Kind, name: str) -> None:
        """Raises Conflict when a precondition does not hold."""
        meta = doc["metadata"]
        for field, want in (("uid", self.uid), ("resourceVersion", self.expected)):
            if want is not None and str(want) != meta.get(field):
                raise Conflict(
                    f'Operation cannot be fulfilled on {statuses.resource(kind)} "{name}": '
                    f"Precondition failed: {field} in precondition: {want}, "
                    f"in object meta: {meta.get(field)}"
                )

    def write(self, key: ObjectKey, doc: Document) -> Delete:
        """Raises Forbidden."""
        if is_ensured(key):
            raise Forbidden(
                f'namespaces "{key.name}" is forbidden: this namespace may not be deleted',
                hint="edgek delete KIND --all deletes what is in it",
            )
        finalizers: tuple[str, ...] = _FINALIZERS.get(self.propagation, ())
        if key.kind == "Namespace":
            finalizers = (*finalizers, NAMESPACE_FINALIZER)  # its content goes first
        return Delete(
            key,
            uid=self.uid or doc["metadata"].get("uid"),
            expected=self.expected,
            grace_s=grace_of(doc, self.grace_s),
            add_finalizers=finalizers,
        )


def grace_of(doc: Document, asked_s: int | None) -> int:
    """The grace period of a deletion in seconds. It is 0 except for a Pod that may be running."""
    spec, status = doc.get("spec") or {}, doc.get("status") or {}
    if doc.get("kind") != "Pod" or not spec.get("nodeName"):
        return 0
    if status.get("phase") in ("Succeeded", "Failed") and not is_waking(doc):
        return 0
    for_results_s = LEAST_GRACE_S if spec.get("results") else 0
    if asked_s is not None:
        return max(asked_s, for_results_s)
    stated = spec.get("terminationGracePeriodSeconds")
    least_s = least_grace_s(doc.get("metadata", {}).get("labels") or {})
    return _GRACE_DEFAULT_S if stated is None else max(int(stated), least_s, for_results_s)


async def known_fields(
    request: Request, kind: Kind, doc: Document, old: Document | None = None, default: str = ""
) -> tuple[Any, tuple[str, ...]]:
    """Applies `fieldValidation=Warn` or `Ignore`, and returns the document and the warnings.

    Otherwise unknown fields stay in the document, and admission refuses them."""
    mode, dropped = request.query.get("fieldValidation") or default, list[str]()
    if mode not in ("Warn", "Ignore"):
        return doc, ()

    def pruned() -> Any:
        rest, newer = unknown_fields.split(doc, old or {})
        rest = unknown_fields.prune(rest, kind.cls, dropped)
        unknown_fields.graft(rest, newer)
        return rest

    doc = await offload(pruned, doc, old)
    return doc, tuple(f'unknown field "{path}"' for path in dropped if mode == "Warn")


def own_metadata(doc: dict[str, Any], kind: Kind, namespace: str) -> dict[str, Any]:
    """The body's metadata with the path's namespace. Raises BadRequest if it names another."""
    meta: dict[str, Any] = doc["metadata"]
    if not kind.namespaced:
        meta.pop("namespace", None)  # as Kubernetes does
    in_body = meta.get("namespace") or ""
    if in_body and in_body != namespace:
        raise BadRequest(
            f"the namespace of the provided object does not match the namespace sent on the "
            f"request: {in_body!r:.255} is not {namespace!r}"
        )
    if kind.namespaced:
        meta["namespace"] = namespace
    return meta


def check_name(meta: dict[str, Any], route: ApiRoute) -> None:
    """Fills in the path's name. Raises BadRequest if the body has another."""
    if meta.setdefault("name", route.name) != route.name:
        raise BadRequest(
            f"the name of the object ({str(meta['name'])[:253]}) does not match the name on the "
            f"URL ({route.name})"
        )


def check_identity(meta: dict[str, Any], old: Document, route: ApiRoute, kind: Kind) -> None:
    """Like `check_name`, and raises Conflict if the body has another uid than `old`."""
    check_name(meta, route)
    uid = meta.get("uid")
    if uid and uid != old["metadata"].get("uid"):
        raise Conflict(
            f'Operation cannot be fulfilled on {statuses.resource(kind)} "{route.name}": '
            f"uid {uid} belongs to a different object with that name"
        )


async def edited_owners(
    context: Context, request: Request, old: Document, sent: Document, admitted: Document
) -> list[dict[str, Any]] | None:
    """The new managedFields if an update has edited them, else None. Raises BadRequest."""
    had, wanted = old["metadata"].get("managedFields"), sent["metadata"].get("managedFields")
    if not had or wanted is None or wanted == had:
        return None
    work = partial(_edited, wanted, old, admitted, manager_of(request), context.now())
    return await offload(work, old, sent)


def _edited(
    entries: Any, old: Document, new: Document, manager: str, now: float
) -> list[dict[str, Any]]:
    """The managedFields after an update that has sent its own. `[{}]` clears them."""
    from edgek.api.patch import fieldsets, managers

    if entries in ([], [{}]):
        return []
    try:
        if not isinstance(entries, list) or len(entries) > MANAGERS_MAX:
            raise ValueError(f"expected a list of at most {MANAGERS_MAX} entries")
        owners = managers.from_wire(entries)
        for entry in entries:
            times.parse(entry.get("time") or times.epoch_to_wire(now))
        for path in managers.owned_by(owners, owners):
            fieldsets.text(path)
    except ValueError as error:
        hint = "leave them out to keep them, or send [{}] to clear them"
        raise BadRequest(f"read metadata.managedFields: {error}", hint=hint) from None
    time = times.epoch_to_wire(now)
    owners = managers.updated(owners, old, as_stored(old, new), managers.Manager(manager), time)
    return managers.to_wire(owners, old["apiVersion"])


def as_stored(old: Document, admitted: Document) -> Document:
    """An admitted update with what the store keeps: its allocations, binding and status."""
    return {**with_assigned(old, admitted), "metadata": preview(admitted, old)["metadata"]}


def preview(admitted: Document, old: Document) -> Document:
    """The result of a dry run: the admitted document with the current system fields and status."""
    kept = (
        "uid",
        "resourceVersion",
        "generation",
        "creationTimestamp",
        "deletionTimestamp",
        "managedFields",
    )
    now = {k: v for k, v in old["metadata"].items() if k in kept}
    doc = {**admitted, "metadata": {**admitted["metadata"], **now}}
    return doc | ({"status": old["status"]} if "status" in old else {})


def conflict(kind: Kind, name: str) -> Conflict:
    return Conflict(
        f'Operation cannot be fulfilled on {statuses.resource(kind)} "{name}": the object has been '
        "modified; please apply your changes to the latest version and try again"
    )


def generated_name(prefix: str) -> str:
    return prefix + "".join(secrets.choice(_ALPHABET) for _ in range(GENERATED_CHARS))


class _NameTaken(AlreadyExists):
    def __init__(self, kind: Kind, name: str) -> None:
        super().__init__(f'{statuses.resource(kind)} "{name}" already exists')
        self.name = name
