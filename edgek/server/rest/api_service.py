"""Computes the Service `default/kubernetes`, and its Endpoints and EndpointSlice of all nodes.

They are never stored. A stored object of the same name takes the place of one, and a stored Service
the place of all three.

They cannot be changed. A watch, or a list as JSON or YAML, has them only for a client that may not
change or delete them, so that `delete --all` works.
"""

from __future__ import annotations

import uuid
from collections.abc import Sequence
from typing import Any, cast

from attrs import evolve

from edgek.api.codec import unstructure
from edgek.api.kinds.endpointslice import SERVICE_NAME_LABEL
from edgek.api.meta import ObjectKey
from edgek.api.registry import KINDS
from edgek.cluster import accounts
from edgek.cluster.store.api import Document, Event, EventType, Listing, Revision, Store, Watcher
from edgek.server.context import Context

NAMESPACE, NAME = "default", "kubernetes"
_SOURCES = ("Node", "Service")


def computed(context: Context, kind: str) -> Document | None:
    """Returns the object of one of the three kinds, unless it is stored."""
    store, config = context.store, context.config
    home = store.get(ObjectKey("Namespace", "", NAMESPACE))
    if home is None or store.get(_key(kind)) or store.get(_key("Service")):
        return None
    service = unstructure(accounts.api_service(config.dns_address, config.api_port))
    meta = service["metadata"] | {
        "uid": str(uuid.uuid5(uuid.NAMESPACE_OID, home["metadata"]["uid"] + kind)),
        "creationTimestamp": home["metadata"]["creationTimestamp"],
        "resourceVersion": home["metadata"]["resourceVersion"],
    }
    head = {"apiVersion": KINDS.by_name[kind].api_version, "kind": kind, "metadata": meta}
    if kind == "Service":
        return service | head
    nodes = store.list("Node")
    found = list(filter(None, map(_address, nodes.docs)))
    ports = [{"name": "https", "port": config.api_port, "protocol": "TCP"}]
    meta["resourceVersion"] = str(nodes.revision)
    if kind == "Endpoints":
        meta["labels"] = {"endpointslice.kubernetes.io/skip-mirror": "true"}
        addresses = [{"ip": ip} for ip in found]
        return head | ({"subsets": [{"addresses": addresses, "ports": ports}]} if found else {})
    meta |= {"labels": {SERVICE_NAME_LABEL: NAME}, "generation": 1}
    endpoints = [{"addresses": [ip], "conditions": {"ready": True}} for ip in found]
    return head | {"addressType": "IPv4", "endpoints": endpoints, "ports": ports}


def _address(node: Document) -> str:
    addresses = (node.get("status") or {}).get("addresses") or ()
    internal = (a["address"] for a in addresses if a["type"] == "InternalIP")
    return next((address for address in internal if ":" not in address), "")


def _key(kind: str) -> ObjectKey:
    return ObjectKey(kind, NAMESPACE, NAME)


def viewing(context: Context, kind: str) -> Context:
    """Returns the context for a list or a watch of `kind`. A client that may change such objects
    does not get the computed one, because `apply` and `delete` of all that is listed would fail."""
    if any(context.may(verb, _key(kind)) for verb in ("update", "patch", "delete")):
        return context
    return evolve(context, store=cast("Store", _View(context, kind)))


class _View:
    """The store, with the computed object of one kind in it."""

    def __init__(self, context: Context, kind: str) -> None:
        self._context, self._store, self._kind = context, context.store, kind

    def __getattr__(self, name: str) -> Any:
        return getattr(self._store, name)

    def get(self, key: ObjectKey) -> Document | None:
        own = computed(self._context, self._kind) if key == _key(self._kind) else None
        return own or self._store.get(key)

    def list(self, kind: str, namespace: str = "", **page: Any) -> Listing:
        listing = self._store.list(kind, namespace, **page)
        key, after, last = _key(kind), page.get("after"), listing.next
        on_page = (after is None or after < key) and (last is None or key < last)
        wanted = kind == self._kind and namespace in ("", NAMESPACE) and on_page
        if not wanted or (own := computed(self._context, kind)) is None:
            return listing
        docs = (*listing.docs, own)
        ordered = sorted(docs, key=lambda d: (d["metadata"]["namespace"], d["metadata"]["name"]))
        return evolve(listing, docs=tuple(ordered))

    def watch(self, kinds: Sequence[str], since: Revision | None = None) -> _Watch:
        sources = self._store.watch(sorted({*kinds, *_SOURCES}), since)
        return _Watch(self._context, self._kind, kinds, sources, resumed=since is not None)


class _Watch:
    """Passes on the events of `kinds`, and adds one when the computed object changes."""

    def __init__(
        self, context: Context, kind: str, kinds: Sequence[str], sources: Watcher, *, resumed: bool
    ) -> None:
        self._context, self._key, self._kinds, self._sources = context, _key(kind), kinds, sources
        self._last = computed(context, kind)
        self._unsure = resumed  # The client may know an earlier state.

    def __enter__(self) -> _Watch:
        return self

    def __exit__(self, *exc: object) -> None:
        self._sources.__exit__(*exc)

    @property
    def revision(self) -> Revision:
        return self._sources.revision

    async def batch(self) -> list[Event]:
        while True:
            seen = await self._sources.batch()
            events = [event for event in seen if event.key.kind in self._kinds]
            if any(_is_source(event.key) for event in seen):
                events += self._changes(seen[-1].revision)
            if events:
                return events

    def _changes(self, revision: Revision) -> list[Event]:
        before, unsure = _at(self._last, revision), self._unsure
        now = _at(computed(self._context, self._key.kind), revision)
        self._last, self._unsure = now, False
        if now is not None and (now != before or unsure):
            type_ = EventType.MODIFIED if before else EventType.ADDED
            return [Event(revision, type_, self._key, now, before)]
        if now is None and before and self._context.store.get(self._key) is None:
            return [Event(revision, EventType.DELETED, self._key, before, before)]
        return []


def _is_source(key: ObjectKey) -> bool:
    return key.kind == "Node" or key == _key(key.kind)


def _at(doc: Document | None, revision: Revision) -> Document | None:
    return doc and {**doc, "metadata": {**doc["metadata"], "resourceVersion": str(revision)}}
