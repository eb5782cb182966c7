"""Serves apply, status, why, describe and conflicts under /apis/edgek.dev/v1.

`apply` admits many documents and writes them in one commit, so a file is applied completely or not
at all.
"""

from __future__ import annotations

import time
from itertools import compress
from typing import TYPE_CHECKING, Any, NamedTuple

import orjson
import trio
from attrs import evolve

from edgek.api import codec
from edgek.api.autoscalers import AUTOSCALERS
from edgek.api.decoding.decode import tidy
from edgek.api.files.documents import ERRORS_MAX
from edgek.api.kinds.restorepoint import ProjectHistory
from edgek.api.kinds.workloadpolicy import WorkloadPolicy
from edgek.api.meta import Object, ObjectKey
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.api.registry import KINDS, Kind
from edgek.api.stored import project_record
from edgek.api.workload import WORKLOADS, Workload
from edgek.cluster.store.api import Apply, Document, Listing, Write, Written
from edgek.cluster.store.preview import applied, without_omitted
from edgek.controllers.admission.batch import Batch
from edgek.controllers.admission.request import NamespaceNotFound, field_errors
from edgek.errors import BadRequest, EdgekError, FieldError, Invalid, UnknownRoute
from edgek.projects.wording import has_compose
from edgek.server.context import (
    Context,
    admission,
    caught_up,
    commit_admitted,
    named,
    not_found,
    shown,
)
from edgek.server.http.messages import TEXT, Answer, Reply, Request, Send, Stream
from edgek.server.moment import Moment
from edgek.server.native import conflicts, insight
from edgek.server.native.planning import lacks_of_valid, plan
from edgek.server.rest.allocation_wait import all_addressed
from edgek.server.rest.bodies import read_body
from edgek.server.rest.events import cluster_events
from edgek.server.rest.read import list_in_turns, lookup
from edgek.server.routes import ApiRoute
from edgek.server.statuses import of_error, warning_headers
from edgek.status.behaviours.registry import behaviour_of
from edgek.status.printers.describe import describe
from edgek.util import memory
from edgek.util.routine import Routine
from edgek.util.tasks.timeslice import TimeSlice, pause_after

if TYPE_CHECKING:
    from edgek.server.native.apply_versions import Versions

STATUS_INTERVAL_S = 0.2  # `status?watch=true` collects changes for at least this long.
STATUS_INTERVAL_MAX_S = 2.0
PROBE_S = 2.0  # `why` waits this long for a new probe of the pods' paths.
STATUS_QUIET_S = 5.0  # It also checks this often, because time alone can make objects Unsettled.


async def serve(context: Context, route: ApiRoute, request: Request) -> Answer:
    match route.native, route.rest:
        case "apply", ():
            with memory.bulk():
                return await _apply(context, request)
        case "status", ():
            await caught_up(context)
            return await _status(context, request)
        case "why", (_, _, _):
            await caught_up(context)
            return Reply.json(await explanation(context, request, *named(route), PROBE_S))
        case "describe", (_, _, _):
            return await _describe(context, request, *named(route))
        case "conflicts", ():
            return await conflicts.serve(context, request)
        case _:
            raise UnknownRoute()


# --- apply ---------------------------------------------------------------------------------


class _Item(NamedTuple):
    key: ObjectKey
    doc: Document
    old: Document | None


async def _apply(context: Context, request: Request) -> Reply:
    body = await read_body(request, many=True)
    if not isinstance(body, dict) or not isinstance(body.get("items"), list):
        raise BadRequest('read body: expected {"items": [...]}')
    dry = body.get("dryRun") is True
    if context.rights is not None:
        _authorize_all(context, body["items"], reveals=dry)
    batch = admission(context, body["items"])
    planned = [*body["items"]] if dry and body.get("plan") is True else None
    try:
        items = await _admit_all(context, batch, body["items"])
    except Invalid as error:
        if planned is None:
            raise
        return Reply.json({**of_error(error), "lacks": await lacks_of_valid(context, planned)}, 422)
    ordered = sorted(range(len(items)), key=lambda n: items[n].key.kind != "Namespace")
    warnings = [*batch.warnings, *_rollback_warnings(context, items)]
    versions = await _versions(context, items, body)
    first = versions.retry() if versions and body.get("retry") is True else []
    if versions and body.get("takeImages"):
        versions.take_images()
    taken = versions.records() if versions else {}
    writes: list[Write] = [
        Apply(items[n].key, items[n].doc, records=taken.get(items[n].key, {})) for n in ordered
    ]
    if versions:
        warnings += versions.warnings(writes)
    if dry:
        previews = [_previewed(context, item) for item in items]
        for item, preview in zip(items, previews, strict=True):
            if item.key in taken:
                _add_next_images(preview, taken[item.key])
        extra = {} if planned is None else await plan(context, previews)
        if versions and "takeImages" in body:
            extra |= versions.questions()
        return Reply.json({"items": previews, **extra}, 200, warning_headers(tuple(warnings)))
    if "projectFiles" in body:
        from edgek.projects.updates.triggers import on_apply

        await caught_up(context)
        writes += _record_writes(context, request, body["projectFiles"], items, warnings)
        first += on_apply.writes(
            writes,
            context.cache.snapshot,
            context.config,
            by_hand=True,
            first_images=_first_images(body),
        )
    written = await commit_admitted(context, [*first, *writes]) if writes else []
    written = written[len(first) :]
    if isinstance(request_id := body.get("measured"), str):
        from edgek.server.native.recovery import measured

        projects = {item.key.namespace for item in items if item.key.kind in WORKLOADS}
        await measured.hand_over(context, request_id, sorted(projects))
    await all_addressed(context, [item.key for item in items if item.key.kind == "Service"])
    outcomes: list[dict[str, Any]] = [{}] * len(items)
    for n, done in zip(ordered, written[: len(ordered)], strict=True):
        outcomes[n] = _outcome(items[n], done)
    return Reply.json({"items": outcomes}, 200, warning_headers(tuple(warnings)))


def _first_images(body: dict[str, Any]) -> list[str]:
    """Return the images with which `compose run` says that a new project will start."""
    names = body.get("firstImages", [])
    if not (isinstance(names, list) and all(isinstance(name, str) for name in names)):
        raise BadRequest("read body: firstImages must be a list of image names")
    return names


async def _versions(context: Context, items: list[_Item], body: dict[str, Any]) -> Versions | None:
    """Return the versions of the applied workloads, unless they are of no Compose project."""
    workloads = [item for item in items if item.key.kind in WORKLOADS]
    has_history = (context.cache.snapshot.has(ProjectHistory, it.key.namespace) for it in workloads)
    if not (body.get("takeImages") or any(has_history)):
        return None
    from edgek.server.native.apply_versions import Versions

    await caught_up(context)
    services = []
    for item in workloads:
        service = _as_applied(context, item)
        assert isinstance(service, Workload)
        services.append(service)
    return Versions(services, context.cache.snapshot, context.config.node_name)


def _rollback_warnings(context: Context, items: list[_Item]) -> list[str]:
    """Return the warnings about rollbacks that the applied workloads and policies will not get."""
    relevant = [it for it in items if it.key.kind in (*WORKLOADS, WorkloadPolicy.KIND)]
    stored = (context.cache.snapshot.has(WorkloadPolicy, it.key.namespace) for it in relevant)
    if not (any(it.key.kind == WorkloadPolicy.KIND for it in relevant) or any(stored)):
        return []
    from edgek.server.native import apply_rollbacks

    written = [it for it in relevant if COMPOSE_PROJECT not in it.doc["metadata"].get("labels", {})]
    return list(apply_rollbacks.warnings(context, [_as_applied(context, it) for it in written]))


def _as_applied(context: Context, item: _Item) -> Object:
    stored = item._replace(old=context.store.get(item.key))
    return codec.structure_lenient(_previewed(context, stored)["after"])


def _add_next_images(preview: dict[str, Any], records: dict[str, str]) -> None:
    """Make the preview of a service show the record with its new images."""
    after = preview["after"]
    annotations = {**(after["metadata"].get("annotations") or {}), **records}
    preview["after"] = {**after, "metadata": {**after["metadata"], "annotations": annotations}}
    if preview["before"]:
        preview["outcome"] = "configured"


def _record_writes(
    context: Context, request: Request, stated: Any, items: list[_Item], warnings: list[str]
) -> list[Write]:
    """Return the writes that record the own files of the applied projects. Raises BadRequest."""
    from edgek.controllers.admission.project_records import Recorder

    if not isinstance(stated, list):
        raise BadRequest("read projectFiles: expected a list")
    records = []
    for number, data in enumerate(stated):
        try:
            records.append(project_record.decode(data))
        except ValueError as error:
            remedy = "apply with an edgek command of the agent's version, or omit projectFiles"
            raise BadRequest(f"read projectFiles[{number}]: {error}; {remedy}") from None
    # An overlay may have moved a project's objects to another namespace.
    namespaces = {item.key.namespace for item in items} - {""}
    snapshot, author = context.cache.snapshot, request.user.name
    recorder = Recorder(snapshot, context.config, author, warnings.append, context.rights)
    return recorder.writes(record for record in records if record.project in namespaces)


def _authorize_all(context: Context, documents: list[Any], *, reveals: bool) -> None:
    """Raises Forbidden unless the client may apply every object. A dry run also shows them."""
    for doc in documents:
        try:
            key = _key_of(tidy(doc))
        except EdgekError:
            continue  # Admission reports it, with its place.
        context.require("patch", key)
        if reveals:
            context.require("get", key)


async def _admit_all(context: Context, batch: Batch, documents: list[Any]) -> list[_Item]:
    """Admits every document, or raises Invalid with up to ERRORS_MAX errors. It empties `documents`
    as it goes, so that memory never holds everything twice."""
    items: list[_Item] = []
    errors: list[FieldError] = []
    taken: dict[ObjectKey, int] = {}
    missing: set[str] = set()
    turn = TimeSlice()
    for number, doc in enumerate(documents):
        documents[number] = None
        try:
            item = await _admit(context, batch, doc)
            if (earlier := taken.setdefault(item.key, number)) != number:
                first = f"items[{earlier}]"
                message = f"{item.key} is already defined by {first}"
                raise Invalid(message, (FieldError("metadata.name", message, other_path=first),))
            items.append(item)
        except EdgekError as error:
            if error.message not in missing:
                errors += [evolve(e, path=_path(number, e.path)) for e in field_errors(error)]
            if isinstance(error, NamespaceNotFound):  # It is reported once, not for each object.
                missing.add(error.message)
            if len(errors) >= ERRORS_MAX:
                break
        await turn.rest()
    if errors:
        raise Invalid(f"apply objects: {len(errors)} errors", tuple(errors))
    return items


def _key_of(doc: Any) -> ObjectKey:
    """Also fills in the default namespace. Raises Invalid."""
    kind = codec.kind_of(doc)
    meta = doc.setdefault("metadata", {})
    if not isinstance(meta, dict):
        raise _wrong("metadata", "expected an object")
    name, namespace = meta.get("name"), ""
    if kind.namespaced:
        namespace = meta["namespace"] = meta.get("namespace") or "default"
    else:
        meta.pop("namespace", None)  # as Kubernetes does
    if not isinstance(name, str) or not isinstance(namespace, str) or not name:
        raise _wrong("metadata.name", "expected a name, and strings as name and namespace")
    return ObjectKey(kind.name, namespace, name)


async def _admit(context: Context, batch: Batch, doc: Any) -> _Item:
    doc = tidy(doc)
    key = _key_of(doc)
    old = context.store.get(key)
    if old is not None and old["metadata"].get("deletionTimestamp"):
        hint = f"edgek wait --for delete {key.kind.lower()}/{key.name}, then apply it again"
        raise _wrong("metadata.name", f"{key} is being deleted, so it cannot be applied now", hint)
    return _Item(key, await batch.admit(doc, old, apply=True), old)


def _outcome(item: _Item, done: Written) -> dict[str, Any]:
    # The first apply to a bound claim changes only the store's record of what was applied.
    before, after = (
        {**doc, "metadata": {**doc["metadata"], "resourceVersion": ""}}
        for doc in (item.old or done.doc, done.doc)
    )
    changed = done.changed and before != after
    outcome = "created" if item.old is None else "configured" if changed else "unchanged"
    revision = done.doc["metadata"].get("resourceVersion", "")
    return {**item.key._asdict(), "outcome": outcome, "resourceVersion": revision}


def _previewed(context: Context, item: _Item) -> dict[str, Any]:
    stated = context.store.applied_keys(item.key)
    after = without_omitted(applied(item.old, item.doc), item.doc, stated)
    same = item.old is not None and after == item.old
    outcome = "created" if item.old is None else "unchanged" if same else "configured"
    return {**item.key._asdict(), "outcome": outcome, "before": item.old, "after": after}


def _path(number: int, path: str) -> str:
    return f"items[{number}].{path}" if path else f"items[{number}]"


def _wrong(path: str, message: str, hint: str = "") -> Invalid:
    return Invalid(message, (FieldError(path, message, hint),))


# --- status, why, describe -----------------------------------------------------------------


async def _status(context: Context, request: Request) -> Answer:
    """One JSON document, or with `watch` one line for each change. With `level`, the first line
    waits until earlier changes, including dropped files, have been processed."""
    every = request.query.flag("all")

    async def document() -> dict[str, Any]:
        overviews = None
        if request.query.flag("projects") and has_compose(context.cache.snapshot):
            from edgek.server.native.recovery.projects import compose_overviews

            overviews = compose_overviews
        whole = await insight.status(context, every=every, overviews=overviews)
        if request.query.flag("limits"):
            from edgek.pods.options.container import highest_limits

            whole["containerLimits"] = highest_limits(context.config)
        return whole

    if not request.query.flag("watch"):
        return Reply.json(await document())

    async def produce(send: Send) -> None:
        last_sent: Any = None
        if request.query.flag("level"):
            await send(b"")  # Clients have a shorter timeout for the response's head.
            await context.level()
            await caught_up(context)
        with context.cache.changes(k.cls for k in KINDS.kinds) as changes:
            while True:
                began_s = time.thread_time()
                now = await document()
                pause_s = pause_after(began_s, STATUS_INTERVAL_S, STATUS_INTERVAL_MAX_S)
                if (seen := insight.without_clocks(now)) != last_sent:
                    last_sent = seen
                    await send(orjson.dumps(now) + b"\n")
                await trio.sleep(pause_s)
                with trio.move_on_after(STATUS_QUIET_S):
                    await changes.wait()

    return Stream(produce)


async def explanation(
    context: Context,
    request: Request,
    kind: Kind,
    key: ObjectKey,
    probe_s: float = 0,
    at: Moment | None = None,
) -> dict[str, Any]:
    """The document of `why`. A Node's and a Service's wait `probe_s` for new probes of the pods'
    paths. `?brief=true` leaves out the Routine lines. Raises NotFound."""
    probed = await _probed_paths(context, key, probe_s)
    answer = await insight.why(context, kind, key, at)
    answer["lines"] += probed
    answer["lines"] += await insight.host_path_warnings(context, request, key)
    if kind.cls in AUTOSCALERS:
        from edgek.server import autoscaling

        await autoscaling.add_to_why(context, request, key, answer)
    if request.query.flag("brief"):
        answer["lines"] = [line for line in answer["lines"] if not isinstance(line, Routine)]
    return answer


async def _probed_paths(context: Context, key: ObjectKey, probe_s: float) -> list[str]:
    """A path's fault names addresses and the Services of all namespaces, as its Node does."""
    if context.pod_paths is None or key.kind not in ("Node", "Service"):
        return []
    if not context.may("get", key if key.kind == "Node" else ObjectKey("Node", "", "")):
        return []
    from edgek.status.explain.hosts import paths  # An idle agent does not need its memory.

    hosts = paths.hosts_of(key, context.cache.snapshot)
    results = await context.pod_paths(probe_s) if hosts else {}
    return paths.lines(key, hosts, context.config.node_name, results)


async def _describe(context: Context, request: Request, kind: Kind, key: ObjectKey) -> Reply:
    doc = lookup(context, key)
    if doc is None:
        raise not_found(kind, key.name)
    if kind.name == "Endpoints":
        from edgek.server.rest import endpoints

        context = endpoints.viewing(context)
    far = await cluster_events.about(context, request, doc)
    doc, reader, of_kind = shown(context, doc), _Visible(context), behaviour_of(kind).describe
    while True:
        try:
            text = describe(kind, of_kind, doc, reader, context.now(), far.docs)
        except _NotRead as missing:
            await reader.read(*missing.args)
        else:
            return Reply(200, text.encode(), TEXT, far.headers())


class _NotRead(Exception):
    """The description needs the objects of this kind and namespace."""


class _Visible:
    """The store as the client may list it. A description also shows related objects.

    A description cannot await, so it is begun again once a listing that it needs has been read."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._listings: dict[tuple[str, str], Listing] = {}

    def list(self, kind: str, namespace: str = "") -> Listing:
        if (kind, namespace) not in self._listings:
            raise _NotRead(kind, namespace)
        return self._listings[kind, namespace]

    async def read(self, kind: str, namespace: str) -> None:
        context = self._context
        listing = await list_in_turns(context.store, kind, namespace)
        if not context.may("list", ObjectKey(kind, namespace, "")):
            spaces = (doc["metadata"].get("namespace") or "" for doc in listing.docs)
            allowed = (context.may("list", ObjectKey(kind, space, "")) for space in spaces)
            listing = evolve(listing, docs=tuple(compress(listing.docs, allowed)))
        self._listings[kind, namespace] = listing
