"""The dependencies that every handler gets, and helpers that handlers share."""

from __future__ import annotations

import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext
from typing import TYPE_CHECKING, Protocol

import trio

from edgek.api import codec
from edgek.api.core import Node
from edgek.api.kinds.rbac import ClusterRole
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.registry import KINDS, Kind
from edgek.cluster.cache import port_reports
from edgek.cluster.cache.cache import Cache
from edgek.cluster.cache.node_liveness import present_node, present_pod
from edgek.cluster.store.api import Document, Revision, Store, Write, Written
from edgek.config import Config
from edgek.controllers.admission import gate
from edgek.controllers.admission.batch import Batch
from edgek.errors import BadRequest, NotFound, UnknownRoute
from edgek.server.http.messages import Request
from edgek.server.port import Port
from edgek.server.routes import ApiRoute
from edgek.server.statuses import resource
from edgek.status.printers import describe_storage
from edgek.util.classes import frozen

if TYPE_CHECKING:
    from edgek.cluster.journal.occurrence import Gather
    from edgek.cluster.security.authority import Authority
    from edgek.cluster.turns.task import Turn, Turns
    from edgek.controllers.access.authorizer import Rights
    from edgek.images.store import ImageStore
    from edgek.images.tags.checks import Checker
    from edgek.pods.exec.io import NodePodIO
    from edgek.storage.replicas.task import Replicas
    from edgek.storage.volumes.volumes import NodeVolumes

CATCH_UP_S = 0.5  # the cache follows within milliseconds; a status must come even if it cannot
REVISION_DIGITS_MAX = 20

Remote = Callable[[str], Awaitable[trio.abc.Stream]]  # node name -> a stream that speaks HTTP/1.1


class ClusterAdministration(Protocol):
    """Administers the cluster, as `edgek.agent.peers.admin.ClusterAdmin` does."""

    def describe(self) -> Document: ...
    def create_token(self, ttl_s: int, uses: int) -> Document: ...
    def list_tokens(self) -> Document: ...
    def revoke_token(self, id_: str) -> Document: ...
    async def joined(self) -> None: ...
    async def join(self, text: str, mode: str, name: str) -> Document: ...
    def members(self, monotonic: float) -> Document: ...
    async def remove_node(self, name: str, *, force: bool) -> Document: ...
    def list_keys(self) -> Document: ...
    async def rotate_keys(self) -> Document: ...
    async def voters(self) -> Document: ...
    async def set_voters(self, names: Iterable[str], lease_s: float | None) -> Document: ...
    def user_objects(self) -> list[Document]: ...
    def authority(self) -> Authority: ...
    def replace_authority(self, restored: Authority) -> bool: ...


class Autoscaling(Protocol):
    """This node's autoscaling loops, as `edgek.autoscaling.task.Loops` runs them."""

    def reports(self) -> Sequence[Document]: ...
    async def measure(self, topic: str) -> object: ...


@frozen
class Context:
    config: Config
    store: Store
    cache: Cache
    pod_io: NodePodIO
    status_source: Callable[[], Document]
    level: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint  # see report.Report.level
    now: Callable[[], float] = time.time
    cluster: ClusterAdministration | None = None
    remote: Remote | None = None
    # A witness has none of these three. They wait until the part has started.
    images: Callable[[], Awaitable[ImageStore]] | None = None
    volumes: Callable[[], Awaitable[NodeVolumes]] | None = None
    autoscaling: Callable[[], Awaitable[Autoscaling]] | None = None
    tags: Callable[[], Checker] | None = None  # A witness has none.
    pod_paths: Callable[[float], Awaitable[Document]] | None = None  # `PathProber.ask`
    replicas: Callable[[], Replicas | None] = lambda: None  # None until there is a VolumeReplica
    port_obstacle: Callable[[Pod], str] = lambda _: ""  # why a new pod would wait on this node
    port: Port | None = None  # None if this agent has no TLS port
    rights: Rights | None = None  # of this request's client; None for the socket and for members
    past: Gather | None = None  # asks the journals of all hosts
    evicting: Callable[[str], None] = lambda uid: None  # is told before a pod is evicted
    turns: Turns | None = None
    turn: Turn | None = None  # of this request, if it may write

    def may(self, verb: str, key: ObjectKey) -> bool:
        """Whether the client has this permission. An empty name stands for every object."""
        return self.rights is None or self.rights.may(verb, key)

    def require(self, verb: str, key: ObjectKey) -> None:
        """Like `may`, but raises Forbidden."""
        if self.rights is not None:
            self.rights.require_to(verb, key)


def admission(context: Context, documents: Iterable[object] = ()) -> Batch:
    """Admits the objects of one request. `documents` are all of them, if there are several."""
    return Batch(context.store, context.config, context.cache, documents, rights=context.rights)


def kind_of(route: ApiRoute) -> Kind:
    assert route.kind is not None, "resource routes carry their kind"
    return route.kind


def key_of(route: ApiRoute) -> ObjectKey:
    return ObjectKey(kind_of(route).name, route.namespace, route.name)


def named(route: ApiRoute) -> tuple[Kind, ObjectKey]:
    """The object of a path that ends in KIND/NAMESPACE/NAME, with "-" for no namespace."""
    if len(route.rest) != 3:
        raise UnknownRoute()
    word, namespace, name = route.rest
    kind = find_kind(word)
    where = namespace if kind.namespaced and namespace != "-" else ""
    return kind, ObjectKey(kind.name, where, name)


def not_found(kind: Kind, name: str) -> NotFound:
    return NotFound(f'{resource(kind)} "{name}" not found')


def fetch(context: Context, route: ApiRoute) -> Document:
    """The object the route names. Raises NotFound."""
    found = context.store.get(key_of(route))
    if found is None:
        raise not_found(kind_of(route), route.name)
    return found


def fetch_pod(context: Context, route: ApiRoute) -> Pod:
    pod = codec.structure_lenient(fetch(context, route))
    assert isinstance(pod, Pod)
    return pod


def shown(context: Context, doc: Document) -> Document:
    """The document as clients see it: a Node that is unreachable says so, and so do its pods and
    GitSources. Never use the result as the base of a write."""
    presence = context.cache.presence
    if doc["kind"] == Node.KIND:
        doc = port_reports.present_node(present_node(doc, presence), context.cache.snapshot)
        return _with_port(doc, context.config.api_port)
    if presence.away and doc["kind"] == Pod.KIND:
        return present_pod(doc, presence)
    if presence.away and doc["kind"] == "GitSource":
        from edgek.status.behaviours.gitsource import presented

        return presented(doc, context.cache.snapshot)
    if "aggregationRule" in doc:
        return _with_aggregated_rules(context, doc)
    return doc


def built_in(kind: str, store: Store) -> dict[str, Document]:
    """The objects of a kind that exist without being stored, by name."""
    if kind == "ClusterRole":
        from edgek.controllers.access.built_in import ROLES

        return {name: codec.unstructure(role) for name, role in ROLES.items()}
    return describe_storage.built_in(kind, store)


def revision_of(document: Document) -> Revision | None:
    """metadata.resourceVersion, None when absent. Raises BadRequest when it is no number."""
    return parse_revision(document.get("metadata", {}).get("resourceVersion") or "")


def parse_revision(text: str) -> Revision | None:
    if not text:
        return None
    if not (isinstance(text, str) and text.isascii() and text.isdigit()) or (
        len(text) > REVISION_DIGITS_MAX
    ):
        raise BadRequest(f"read resourceVersion: expected a decimal number, got {str(text)[:40]!r}")
    return Revision(int(text))


def dry_run(request: Request) -> bool:
    """Whether the query asks for a dry run. Raises BadRequest for any value but `All`."""
    if not request.query.pairs:
        return False
    values = request.query.all("dryRun")
    if any(v != "All" for v in values):
        raise BadRequest('read query: dryRun must be "All"')
    return bool(values)


def find_kind(word: str) -> Kind:
    """Finds a kind by its name, plural or short name. Raises NotFound."""
    kind = KINDS.find(word)
    if kind is None:
        raise NotFound(f'the server doesn\'t have a resource type "{word}"')
    return kind


def _with_port(node: Document, port: int) -> Document:
    """A host's Node with the port at which Prometheus looks for kubelet's metrics."""
    status = node.get("status") or {}
    endpoints = {"daemonEndpoints": {"kubeletEndpoint": {"Port": port}}}
    return {**node, "status": {**status, **endpoints}} if status.get("addresses") else node


def _with_aggregated_rules(context: Context, doc: Document) -> Document:
    """A ClusterRole with the rules that it collects, which are never stored."""
    from edgek.controllers.access.authorizer import rules_of

    role = codec.structure_lenient(doc)
    assert isinstance(role, ClusterRole)
    rules = rules_of(role, context.cache.snapshot)
    return {**doc, "rules": [codec.unstructure_part(rule) for rule in rules]}


async def caught_up(context: Context) -> None:
    """Waits briefly for the cache to reach the store, so that a client sees its own writes."""
    with trio.move_on_after(CATCH_UP_S):
        await context.cache.wait_revision(context.store.revision())


async def commit(context: Context, writes: Sequence[Write]) -> None:
    """Commit the writes, and wait until the cache shows them."""
    if writes:
        await commit_edit(context, writes)
        await context.cache.wait_revision(context.store.revision())


async def commit_edit(context: Context, writes: Sequence[Write]) -> Sequence[Written]:
    """Like `store.commit`, once it is this request's turn (`edits.py`)."""
    async with _in_turn(context, writes):
        return await context.store.commit(writes)


async def commit_admitted(context: Context, writes: Sequence[Write]) -> Sequence[Written]:
    """Like `commit_edit`, for writes that quotas count. Raises OverLimit."""
    async with _in_turn(context, writes):
        return await gate.commit(context.store, context.cache, writes)


def _in_turn(context: Context, writes: Sequence[Write]) -> AbstractAsyncContextManager[None]:
    return nullcontext() if context.turn is None else context.turn.taken(writes)
