"""Runs the admission chain for objects that will be written to the store in one commit."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from functools import cached_property, partial
from typing import TYPE_CHECKING, Any, cast

import trio
from attrs import evolve

from edgek.api.cluster import Member
from edgek.api.codec import structure_lenient
from edgek.api.core import Namespace, Node, Service
from edgek.api.kinds.limitrange import LimitRange
from edgek.api.kinds.resourcequota import ResourceQuota
from edgek.api.kinds.workloadpolicy import WorkloadPolicy
from edgek.api.meta import Object, ObjectKey, ObjectMeta
from edgek.cluster.cache import part_time
from edgek.cluster.cache.cache import Cache
from edgek.cluster.cache.index import Index
from edgek.cluster.cache.node_liveness import EVERYBODY, NodeLiveness
from edgek.cluster.store.api import Document, Store
from edgek.config import Config
from edgek.controllers.admission import chain
from edgek.controllers.admission.request import AdmissionRequest, T, Tally
from edgek.controllers.admission.steps import home
from edgek.controllers.admission.steps.service_addresses import (
    record_node_ports,
    requests_addresses,
)
from edgek.util.tasks.timeslice import offload

if TYPE_CHECKING:
    from edgek.controllers.access.authorizer import Rights

CATCH_UP_S = 0.5  # The cache normally follows the store within milliseconds.


class Batch:
    """Admits the objects of one API request, file or import, and is their `View`.

    The view shows the store as it will be after the commit. It includes the Namespaces among
    `documents` and the Services admitted so far, and omits the Services whose uids are in
    `deleting`. A writer that requests no Service addresses needs no `cache`.
    """

    def __init__(
        self,
        store: Store,
        config: Config,
        cache: Cache | None,
        documents: Iterable[Any] = (),
        deleting: Iterable[str] = (),
        *,
        from_file: bool = False,
        rights: Rights | None = None,
    ) -> None:
        self.warnings: tuple[str, ...] = ()
        self._store = store
        self._config = config
        self._cache = cache
        self._from_file = from_file
        self._rights = None if rights is None or rights.is_administrator else rights
        self._deleting = frozenset(deleting)
        self._new_labels = _namespace_labels(documents)
        self._found: dict[ObjectKey, Object | None] = {}
        self._tally = Tally(self._deleting)
        self._rules: dict[tuple[str, str], tuple[Object, ...]] = {}

    @cached_property
    def _services(self) -> Index:
        return Index([Service])

    async def admit(
        self,
        doc: Document,
        old: Document | None,
        *,
        apply: bool = False,
        subresource: str = "",
        validated: Object | None = None,
        was_stored: bool = False,
    ) -> Document:
        """The document to store. `old` is the stored one, if any. Raises as the chain does."""
        request = AdmissionRequest(
            doc,
            old,
            self,
            self._config,
            subresource,
            apply,
            was_stored=was_stored,
            validated=validated,
            home=self._home,
            rights=self._rights,
            tally=self._tally,
        )
        request = await offload(partial(chain.run, request, chain.STEPS[:1]), doc, old)
        addresses = requests_addresses(request.doc)
        namespace = request.key.namespace
        counts = namespace and not self._tally.used and self.list(ResourceQuota, namespace)
        compares = counts or request.doc["kind"] == WorkloadPolicy.KIND
        if (addresses or compares) and self._cache is not None:  # It must show the latest writes.
            with trio.move_on_after(CATCH_UP_S):
                await self._cache.wait_revision(self._store.revision())
        request = chain.run(request, chain.STEPS[1:])
        if addresses and self._cache is not None:  # A join's import also has allocated ports.
            request = record_node_ports(request)
        if addresses:
            self._services.put(request.typed())
        if self._rights is not None and request.doc["kind"] in ("Role", "ClusterRole"):
            self._found[request.key] = request.typed()  # A binding in the same file may name it.
        self.warnings += request.warnings
        return request.doc

    def admit_delete(self, old: Document, *, subresource: str = "") -> None:
        """Raises as the chain does if the stored document may not be deleted."""
        request = AdmissionRequest(
            old, old, self, self._config, subresource, delete=True, rights=self._rights
        )
        chain.run(request, chain.STEPS)

    def find(self, key: ObjectKey) -> Object | None:
        if key not in self._found:
            doc = self._store.get(key)
            obj = structure_lenient(doc) if doc is not None else None
            if key.kind == Namespace.KIND and key.name in self._new_labels:
                meta = obj.metadata if obj is not None else ObjectMeta(name=key.name)
                labels = {**meta.labels, **self._new_labels[key.name]}
                obj = Namespace(metadata=evolve(meta, labels=labels))
            self._found[key] = obj
        return self._found[key]

    def list(self, cls: type[T], namespace: str | None = None) -> tuple[T, ...]:
        if namespace and cls.KIND in (ResourceQuota.KIND, LimitRange.KIND, WorkloadPolicy.KIND):
            if (cls.KIND, namespace) not in self._rules:
                self._rules[cls.KIND, namespace] = self._stored(cls, namespace)
            return cast("tuple[T, ...]", self._rules[cls.KIND, namespace])
        if namespace and self._cache is not None:  # Decoding a namespace's pods would be slow.
            return self._cache.snapshot.list(cls, namespace)
        return self._stored(cls, namespace or "")

    @property
    def presence(self) -> NodeLiveness:
        return self._cache.snapshot.presence if self._cache else EVERYBODY

    def _stored(self, cls: type[T], namespace: str) -> tuple[T, ...]:
        docs = self._store.list(cls.KIND, namespace).docs
        return tuple(cast("T", structure_lenient(doc)) for doc in docs)

    def indexed(self, cls: type[T], index: str, value: str) -> tuple[T, ...]:
        stored = self._cache.snapshot.indexed(cls, index, value) if self._cache else ()
        admitted = self._services.indexed(cls, index, value) if cls.KIND == Service.KIND else ()
        return (*(obj for obj in stored if obj.metadata.uid not in self._deleting), *admitted)

    def _home(self) -> Mapping[str, str]:
        me, elsewhere = self._config.node_name, self._from_file or self._config.witness
        nodes = self._cache.snapshot.list(Node) if self._cache else self.list(Node)
        members, marked = self.list(Member), part_time.among(nodes)
        return home.choose(me, members, self.presence, oldest_node=elsewhere, part_time=marked)


def _namespace_labels(documents: Iterable[Any]) -> dict[str, Mapping[str, str]]:
    """The labels of each Namespace among documents that have not been validated yet."""
    found: dict[str, Mapping[str, str]] = {}
    for doc in documents:
        is_namespace = isinstance(doc, Mapping) and doc.get("kind") == Namespace.KIND
        meta = doc.get("metadata") if is_namespace else None
        if isinstance(meta, Mapping) and isinstance(meta.get("name"), str):
            labels = meta.get("labels")
            found.setdefault(meta["name"], labels if isinstance(labels, Mapping) else {})
    return found
