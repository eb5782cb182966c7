"""Serves get and list from the store, as objects, metadata or a Table.

Events are also collected from the other members (see `cluster_events.py`).

All pages of a list show the objects that existed at its first page, but an object with a status, or
an Event, may appear in a later state. A page is current instead if another node is asked for it, or
if its revision has left the log. `resourceVersionMatch=Exact` answers 410 in those cases.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from attrs import evolve

from edgek.api.kinds.restorepoint import ProjectHistory
from edgek.api.meta import ObjectKey
from edgek.api.registry import KINDS, Kind
from edgek.cluster.store.api import Document, Listing, Revision, Store, key_in
from edgek.cluster.store.reading import ReadSide
from edgek.errors import Compacted, FieldError, Invalid, NotFound
from edgek.server.context import (
    Context,
    built_in,
    fetch,
    key_of,
    kind_of,
    parse_revision,
    shown,
)
from edgek.server.http.messages import TEXT, Answer, Headers, Query, Reply, Request
from edgek.server.http.negotiate import Wanted, wanted
from edgek.server.moment import moment
from edgek.server.rest.events import cluster_events
from edgek.server.rest.events.cluster_events import gather, others
from edgek.server.rest.events.merge_events import EVENTS_MAX, last_seen, newest
from edgek.server.rest.rollouts import answered
from edgek.server.rest.selection import Selection, continue_token, read_token
from edgek.server.rest.sorting import sort_by
from edgek.server.routes import ApiRoute
from edgek.status.behaviours.registry import behaviour_of, preparing
from edgek.status.printers import tables
from edgek.status.printers.texttable import Style, TextTable
from edgek.util.tasks.sliced import mapping
from edgek.util.tasks.timeslice import TimeSlice, in_turns

PAGE = 500  # objects read at once while a selector is looking for its limit
API_SERVICE_KINDS = ("Service", "Endpoints", "EndpointSlice")


async def get(context: Context, route: ApiRoute, request: Request) -> Reply:
    kind = kind_of(route)
    doc = shown(context, await _find(context, route, request))
    (doc,) = await _with_readings(context, route, request, [doc])
    want = wanted(request)
    if want.has_objects:
        doc = answered(doc)
    if want.shape == "Text":
        return await as_text(context, kind, [doc], request.query)
    if want.shape == "Table":
        return Reply.json(as_row(context, kind, doc, want))
    if want.shape == "PartialObjectMetadata":
        return Reply.json(tables.as_metadata(doc))
    return Reply.json(doc)


async def _find(context: Context, route: ApiRoute, request: Request) -> Document:
    """Raises NotFound."""
    try:
        return fetch(context, route)
    except NotFound:
        for doc in unstored(context, kind_of(route).name, route.namespace):
            if doc["metadata"]["name"] == route.name and not route.subresource:
                return doc
        found = built_in(kind_of(route).name, context.store).get(route.name)
        if found is not None and (found["kind"] == "ClusterRole" or _only_reads(request)):
            return found
        if route.subresource or kind_of(route).name != "Event":
            raise
        far = await cluster_events.one(context, request, key_of(route))
        if far is None:
            raise
        return far


def _only_reads(request: Request) -> bool:
    """Whether the client may find a built-in StorageClass by its name. Helm and `kubectl apply`
    must not, or they could not create the class that replaces it."""
    is_for_people = wanted(request).shape in ("Table", "Text")
    command = request.header("kubectl-command") or request.header("user-agent")
    return is_for_people or command in ("kubectl get", "kubectl describe", "edgek get")


def unstored(context: Context, kind: str, namespace: str) -> list[Document]:
    """Return the `default` ServiceAccounts, or this kind's part of the `kubernetes` Service."""
    if kind == "ServiceAccount":
        from edgek.server.rest.service_accounts import default_accounts

        return default_accounts(context.store, namespace)
    if kind not in API_SERVICE_KINDS or namespace not in ("", "default"):
        return []
    from edgek.server.rest.api_service import computed

    return [doc] if (doc := computed(context, kind)) else []


def lookup(context: Context, key: ObjectKey) -> Document | None:
    """Return the object that a person means by this key, be it stored, built in or computed."""
    if key.kind == "Endpoints":
        from edgek.server.rest import endpoints

        context = endpoints.viewing(context)
    doc = context.store.get(key) or built_in(key.kind, context.store).get(key.name)
    computed = () if doc else unstored(context, key.kind, key.namespace)
    return doc or next((d for d in computed if d["metadata"]["name"] == key.name), None)


async def _with_readings(
    context: Context, route: ApiRoute, request: Request, docs: list[Document]
) -> list[Document]:
    if not docs or kind_of(route).name != "HorizontalPodAutoscaler":
        return docs
    from edgek.server.autoscaling import with_current_metrics

    return await with_current_metrics(context, request, key_of(route), docs)


def columns_of(context: Context, kind: Kind) -> tuple[tables.Column, ...]:
    behaviour = behaviour_of(kind)
    live = behaviour.live_columns
    return live(context.cache.snapshot, context.may) if live else behaviour.columns


async def _columns_for_list(context: Context, kind: Kind) -> tuple[tables.Column, ...]:
    """Like `columns_of`, for rows between which other tasks run."""
    behaviour = behaviour_of(kind)
    if behaviour.live_columns is None:
        return behaviour.columns
    view = moment(context).view
    for first in view.list(kind.cls)[:1]:
        await in_turns(preparing(first, view))
    return behaviour.live_columns(view, context.may)


async def as_text(context: Context, kind: Kind, docs: list[Document], query: Query) -> Reply:
    table = TextTable(kind, await _columns_for_list(context, kind), Style.of(query))
    text = await in_turns(table.rendering(docs, context.now()))
    return Reply(200, text.encode(), TEXT)


def as_row(
    context: Context, kind: Kind, doc: Document, want: Wanted, headers: bool = True
) -> Document:
    """A Table of one object."""
    meta = {"resourceVersion": doc["metadata"].get("resourceVersion", "")}
    columns, now = columns_of(context, kind), context.now()
    return tables.table(columns, [doc], now, metadata=meta, include=want.include, headers=headers)


def as_list(kind: str, version: str, meta: Document, items: Sequence[Document]) -> Document:
    return {"kind": f"{kind}List", "apiVersion": version, "metadata": meta, "items": items}


async def list_(context: Context, route: ApiRoute, request: Request) -> Answer:
    kind, query = kind_of(route), request.query
    selection = Selection.of(route, query).within(context.rights, "list")
    selection, request = await cluster_events.with_owned(context, selection, request)
    want = wanted(request)
    if want.shape not in ("Table", "Text") and context.cache.snapshot.has(ProjectHistory):
        selection = selection.without_history()
    docs, meta, headers = await _everywhere(context, request, selection)
    docs = await _with_readings(context, route, request, docs)
    if kind.name == "Event" and want.shape in ("Table", "Text"):
        docs.sort(key=last_seen)  # Tables show Events in time order.
    with_built_in = kind.name == "ClusterRole" or not selection.name or _only_reads(request)
    if with_built_in and "continue" not in meta:
        docs += filter(selection.selects, built_in(kind.name, context.store).values())
    # A program that lists Services would try to change or delete the built-in one.
    hidden = kind.name in API_SERVICE_KINDS and want.shape not in ("Table", "Text")
    if "continue" not in meta and not hidden:
        more = list(filter(selection.selects, unstored(context, kind.name, route.namespace)))
        docs = sorted((*docs, *more), key=key_in) if more else docs
    if kind.name in ("Node", "ClusterRole") or context.cache.presence.away:
        docs = await in_turns(mapping(partial(shown, context), docs))
    if want.has_objects:
        docs = await in_turns(mapping(answered, docs))
    if path := query.get("sortBy"):
        docs = sort_by(path, docs)
    if want.shape == "Text":
        return evolve(await as_text(context, kind, docs, query), headers=headers)
    if want.shape == "Table":
        columns, now = await _columns_for_list(context, kind), context.now()
        body = tables.table(columns, (), now, metadata=meta)
        row = partial(tables.row, columns, now=now, include=want.include)
        body["rows"] = await in_turns(mapping(row, docs))
        return Reply.json(body, headers=headers)
    if want.shape.startswith("PartialObjectMetadata"):
        items = [tables.as_metadata(doc) for doc in docs]
        return Reply.json(as_list("PartialObjectMetadata", "meta.k8s.io/v1", meta, items))
    return Reply.json(as_list(kind.name, kind.api_version, meta, docs), headers=headers)


async def _everywhere(
    context: Context, request: Request, selection: Selection
) -> tuple[list[Document], dict[str, Any], Headers]:
    """Like `_select`, but adds other members' Events. Those come as one page of at most EVENTS_MAX,
    whatever `limit` says. The revision is this node's."""
    paged = request.query.get("continue") or _exact_revision(request.query)
    if selection.kind != "Event" or paged or not (nodes := others(context, request)):
        return *await _select(context, selection, request.query), ()
    docs, at = await select_all(context, selection)
    far = await gather(context, nodes, selection, request.query)
    whole = newest([*docs, *far.docs], EVENTS_MAX)
    return whole, {"resourceVersion": str(at)}, far.headers()


async def select_all(context: Context, selection: Selection) -> tuple[list[Document], Revision]:
    """Every selected document as of one revision."""
    if selection.name:
        named, revision = _named(context, selection), context.store.revision()
        return await _selected(selection, named), revision
    listing = await list_in_turns(context.store, selection.kind, selection.namespace)
    return await _selected(selection, listing.docs), listing.revision


async def list_in_turns(store: Store, kind: str, namespace: str = "") -> Listing:
    """Return `store.list`, and let other tasks run meanwhile unless it is a view of a store."""
    if isinstance(store, ReadSide):
        return await in_turns(store.listing(kind, namespace))
    return store.list(kind, namespace)


async def _selected(selection: Selection, docs: Sequence[Document]) -> list[Document]:
    """Filters in time slices, because a selector of 8 kB takes a millisecond for each object."""
    if selection.everything:
        return list(docs)
    found, turn = list[Document](), TimeSlice()
    for doc in docs:
        if selection.selects(doc):
            found.append(doc)
        await turn.rest()
    return found


async def _select(
    context: Context, selection: Selection, query: Query
) -> tuple[list[Document], dict[str, Any]]:
    """The asked page and its ListMeta. Pages after the first show the objects of the first one's
    revision, so that a watch from there sees each later change once."""
    limit = query.integer("limit") or 0
    after, revision = None, _exact_revision(query)
    if revision:
        context = await _as_of(context, selection, revision, exact=True)
    elif token := query.get("continue"):
        revision, after = read_token(token, selection.kind)
        with suppress(Compacted):  # A token of another node goes on with the present objects.
            context = await _as_of(context, selection, revision, exact=False)
    if not limit and after is None:
        docs, at = await select_all(context, selection)
        return docs, {"resourceVersion": str(revision or at)}
    docs, at, following, remaining = await _page(context, selection, limit, after)
    meta: dict[str, Any] = {"resourceVersion": str(revision or at)}
    if following is not None:
        meta["continue"] = continue_token(revision or at, following)
        if selection.everything:
            meta["remainingItemCount"] = remaining
    return docs, meta


def _exact_revision(query: Query) -> int | None:
    """The revision that `resourceVersionMatch=Exact` asks for. Raises Invalid."""
    match = query.get("resourceVersionMatch")
    if match in ("", "NotOlderThan"):
        return None
    revision = parse_revision(query.get("resourceVersion"))
    if match != "Exact" or not revision or query.get("continue"):
        why = "expected NotOlderThan, or Exact with a resourceVersion above 0 and no continue"
        raise Invalid(f"read query: {why}", (FieldError("resourceVersionMatch", why),))
    return revision


async def _as_of(context: Context, selection: Selection, at: int, *, exact: bool) -> Context:
    from edgek.cluster.store.past import as_of

    past = await as_of(
        context.store, selection.kind, selection.namespace, Revision(at), exact=exact
    )
    return evolve(context, store=past)


async def _page(
    context: Context, selection: Selection, limit: int, after: ObjectKey | None
) -> tuple[list[Document], Revision, ObjectKey | None, int]:
    found: list[Document] = []
    first: Revision | None = None
    turn = TimeSlice()
    while True:
        size = limit if selection.everything else max(limit, PAGE)
        listing = context.store.list(
            selection.kind, selection.namespace, limit=size if limit else 0, after=after
        )
        first = first or listing.revision
        for doc in listing.docs:
            if selection.everything or selection.selects(doc):
                found.append(doc)
                if len(found) == limit:
                    last = doc is listing.docs[-1]
                    following = None if last and listing.next is None else key_in(doc)
                    return found, first, following, listing.remaining
            await turn.rest()
        after = listing.next
        if after is None:
            return found, first, None, 0


def _named(context: Context, selection: Selection) -> Sequence[Document]:
    """A list by name is a get when the namespace is known too."""
    if selection.namespace or not KINDS.by_name[selection.kind].namespaced:
        doc = context.store.get(ObjectKey(selection.kind, selection.namespace, selection.name))
        return () if doc is None else (doc,)
    return context.store.list(selection.kind).docs
