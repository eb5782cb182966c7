"""Adds the computed Endpoints of Services that have a selector to the stored ones.

Handlers that read get a view of the store, so paging, selectors, tables and watches work as for
any other kind. Handlers that write get the store itself.
"""

from __future__ import annotations

import uuid
from collections.abc import Iterable, Sequence
from typing import Any, cast

import orjson
from attrs import evolve

from edgek.api.kinds.endpointslice import SERVICE_NAME_LABEL
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Document, Event, EventType, Listing, Revision, Store, Watcher
from edgek.errors import Forbidden
from edgek.server.context import Context, key_of
from edgek.server.routes import ApiRoute

KIND, SERVICE, SLICE = "Endpoints", "Service", "EndpointSlice"
APPLY_SET_LABEL = "applyset.kubernetes.io/part-of"  # kubectl would prune an object that has it.


def context_for(context: Context, route: ApiRoute) -> Context:
    """Returns the context for a request about Endpoints. Raises Forbidden."""
    if route.verb in ("get", "list"):
        return viewing(context)
    key = key_of(route)
    if route.name and _selects(context.store.get(_as(SERVICE, key))):
        if route.verb == "delete" and context.store.get(key) is not None:
            return context
        raise Forbidden(
            f'endpoints "{route.name}" is forbidden: it follows the selector of its Service',
            hint="remove the Service's selector to list the addresses yourself",
        )
    return context


def viewing(context: Context) -> Context:
    return evolve(context, store=cast("Store", _View(context.store)))


class _View:
    """The store, with the computed Endpoints in it."""

    def __init__(self, store: Store) -> None:
        self._store = store

    def __getattr__(self, name: str) -> Any:
        return getattr(self._store, name)

    def get(self, key: ObjectKey) -> Document | None:
        return _current(self._store, [key])[key] if key.kind == KIND else self._store.get(key)

    def list(
        self, kind: str, namespace: str = "", *, limit: int = 0, after: ObjectKey | None = None
    ) -> Listing:
        if kind != KIND:
            return self._store.list(kind, namespace, limit=limit, after=after)
        stored = self._store.list(KIND, namespace)
        services = filter(_selects, self._store.list(SERVICE, namespace).docs)
        names = sorted({_name(doc) for doc in (*stored.docs, *services)})
        keys = [
            ObjectKey(KIND, *n) for n in names if not after or n > (after.namespace, after.name)
        ]
        page = keys[:limit] if limit else keys
        left = len(keys) - len(page)
        docs = tuple(filter(None, _current(self._store, page).values()))
        return evolve(stored, docs=docs, next=page[-1] if left else None, remaining=left)

    def watch(self, _kinds: Sequence[str], since: Revision | None = None) -> _Watch:
        return _Watch(self._store, self._store.watch([KIND, SERVICE, SLICE], since))


class _Watch:
    """Reports the current state of each Endpoints object after one of its sources has changed."""

    def __init__(self, store: Store, sources: Watcher) -> None:
        self._store, self._sources = store, sources

    def __enter__(self) -> _Watch:
        return self

    def __exit__(self, *exc: object) -> None:
        self._sources.__exit__(*exc)

    @property
    def revision(self) -> Revision:
        return self._sources.revision

    async def batch(self) -> list[Event]:
        while True:
            causes: dict[ObjectKey, list[Event]] = {}
            for event in await self._sources.batch():
                if name := _service_of(event.doc) if event.key.kind == SLICE else event.key.name:
                    causes.setdefault(ObjectKey(KIND, event.key.namespace, name), []).append(event)
            docs = _current(self._store, causes)
            events = [e for key, doc in docs.items() if (e := _event(key, doc, causes[key]))]
            if events:
                return sorted(events, key=lambda event: event.revision)


def _event(key: ObjectKey, doc: Document | None, causes: list[Event]) -> Event | None:
    """The event has the revision of its last cause, so that a client can resume from it."""
    own = [e for e in causes if e.key.kind == KIND or _concerns_selector(e)]
    revision = causes[-1].revision
    if doc is None and not own:
        return None
    if doc is None:
        type_, doc = EventType.DELETED, _source(own[-1].doc)
    elif own and own[0].type is EventType.ADDED:
        type_ = EventType.ADDED
    else:
        type_ = EventType.MODIFIED
    doc = {**doc, "metadata": {**doc["metadata"], "resourceVersion": str(revision)}}
    before = (own[0].prev and _source(own[0].prev)) if own else doc
    return Event(revision, type_, key, doc, before)


def _concerns_selector(event: Event) -> bool:
    """Whether the event is about a Service that has a selector, or may have had one."""
    unknown = event.prev is None and event.type is EventType.MODIFIED
    return event.key.kind == SERVICE and (unknown or _selects(event.doc) or _selects(event.prev))


def _source(doc: Document) -> Document:
    return _computed(doc, ()) if doc["kind"] == SERVICE else doc


def _current(store: Store, keys: Iterable[ObjectKey]) -> dict[ObjectKey, Document | None]:
    services = {key: store.get(_as(SERVICE, key)) for key in keys}
    slices: dict[tuple[str, str], list[Document]] = {}
    for namespace in {key.namespace for key in services}:
        for doc in store.list(SLICE, namespace).docs:
            slices.setdefault((namespace, _service_of(doc)), []).append(doc)
    return {
        key: _computed(service, slices.get((key.namespace, key.name), ()))
        if service is not None and _selects(service)
        else store.get(key)
        for key, service in services.items()
    }


def _computed(service: Document, slices: Sequence[Document]) -> Document:
    """Lists the Service's first IP family, with one subset for each set of ports."""
    meta = service["metadata"]
    family = (service["spec"].get("ipFamilies") or ("IPv4",))[0]
    subsets: dict[bytes, dict[str, Any]] = {}
    for slice_ in (s for s in slices if s["addressType"] == family):
        ports = [{k: v for k, v in port.items() if v} for port in slice_.get("ports") or ()]
        for endpoint in slice_.get("endpoints") or ():
            conditions = endpoint.get("conditions") or {}
            ready = conditions.get("ready") is not False
            if conditions.get("terminating") and not ready:
                continue
            more = {k: endpoint[k] for k in ("hostname", "nodeName", "targetRef") if k in endpoint}
            subset = subsets.setdefault(orjson.dumps(ports), {"ports": ports} if ports else {})
            group = subset.setdefault("addresses" if ready else "notReadyAddresses", [])
            group.append({"ip": endpoint["addresses"][0], **more})
    labels = {k: v for k, v in (meta.get("labels") or {}).items() if k != APPLY_SET_LABEL}
    revision = max(int(doc["metadata"]["resourceVersion"]) for doc in (service, *slices))
    return {
        "apiVersion": "v1",
        "kind": KIND,
        "metadata": {
            **{field: meta[field] for field in ("name", "namespace", "creationTimestamp")},
            "uid": str(uuid.uuid5(uuid.NAMESPACE_OID, meta["uid"])),
            "resourceVersion": str(revision),
            "labels": labels | {"endpoints.kubernetes.io/managed-by": "endpoint-controller"},
        },
        **({"subsets": list(subsets.values())} if subsets else {}),
    }


def _selects(service: Document | None) -> bool:
    spec = service["spec"] if service is not None else {}
    return bool(spec.get("selector")) and spec.get("type") != "ExternalName"


def _service_of(slice_: Document) -> str:
    return str((slice_["metadata"].get("labels") or {}).get(SERVICE_NAME_LABEL, ""))


def _name(doc: Document) -> tuple[str, str]:
    return doc["metadata"]["namespace"], doc["metadata"]["name"]


def _as(kind: str, key: ObjectKey) -> ObjectKey:
    return ObjectKey(kind, key.namespace, key.name)
