"""Serves watches as lines of JSON.

The store watcher is opened before the initial list, so no change is missed. A client that falls
behind the store's buffer gets an ERROR event with status 410 and must list again. An idle watch
sends only bookmarks, if the client allows them. When a node becomes unreachable or returns, its
Node and Pods are sent as MODIFIED with unchanged revisions.

Source: Kubernetes API concepts, "Efficient detection of changes" and "Watch bookmarks".
"""

from __future__ import annotations

import math
from contextlib import ExitStack

import orjson
import trio

from edgek.api.core import Node
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.registry import Kind
from edgek.cluster.store.api import Document, Event, Revision, Watcher
from edgek.errors import Compacted
from edgek.server import statuses
from edgek.server.context import Context, kind_of, parse_revision, shown
from edgek.server.http.messages import TEXT, Query, Request, Send, Stream
from edgek.server.http.negotiate import Wanted, wanted
from edgek.server.rest.events import cluster_events
from edgek.server.rest.events.merge_events import EVENTS_MAX, SeenEvents, newest
from edgek.server.rest.read import as_row, columns_of, select_all
from edgek.server.rest.rollouts import answered
from edgek.server.rest.selection import Selection
from edgek.server.routes import ApiRoute
from edgek.status.behaviours.registry import behaviour_of
from edgek.status.printers import tables
from edgek.status.printers.tables import as_metadata
from edgek.status.printers.texttable import Style, TextTable
from edgek.util.classes import define, frozen
from edgek.util.tasks.timeslice import TimeSlice

BOOKMARK_INTERVAL_S = 60.0
EVENTS_PER_WRITE = 500  # initial events sent in one piece
CONTENT_TYPE = "application/json;stream=watch"


async def watch(context: Context, route: ApiRoute, request: Request) -> Stream:
    """Raises Compacted (410) when the asked revision is no longer kept, or never was ours."""
    selection = Selection.of(route, request.query).within(context.rights, "watch")
    selection, request = await cluster_events.with_owned(context, selection, request)
    query = request.query
    since = parse_revision(query.get("resourceVersion"))
    timeout_s = query.integer("timeoutSeconds") or math.inf  # 0, too: as long as it is wanted
    initial = query.flag("sendInitialEvents") if query.all("sendInitialEvents") else not since
    following = None if initial else since or None
    watcher = context.store.watch([selection.kind], following)
    want = wanted(request)
    if want.shape not in ("Table", "Text"):
        selection = selection.without_history()
    kind = kind_of(route)
    is_text = want.shape == "Text"
    text = TextTable(kind, columns_of(context, kind), Style.of(query)) if is_text else None
    encoder = _Encoder(context, kind, want, text)
    bookmarks = query.flag("allowWatchBookmarks")
    everywhere = selection.kind == "Event" and initial and query.flag("hosts")
    if everywhere and (nodes := cluster_events.others(context, request)):
        whole = _ClusterEventWatch(context, nodes, selection, query, encoder, watcher)
        return Stream(whole.produce, CONTENT_TYPE if text is None else TEXT)

    async def produce(send: Send) -> None:
        with (
            watcher,
            trio.move_on_after(timeout_s),
            _LivenessChanges(context, selection) as liveness,
        ):
            await send(b"")
            seen = Revision(0)
            if initial:
                seen = await _send_initial(
                    context, selection, encoder, send, marked=query.flag("sendInitialEvents")
                )
            following = _Following(watcher, liveness, selection, encoder, send)
            await following.run(bookmarks=bookmarks, seen=seen)

    return Stream(produce, CONTENT_TYPE if text is None else TEXT)


async def _send_initial(
    context: Context, selection: Selection, encoder: _Encoder, send: Send, *, marked: bool
) -> Revision:
    """Everything that exists as ADDED; returns the revision it is of."""
    docs, revision = await select_all(context, selection)
    docs = [shown(context, doc) for doc in docs]
    for at in range(0, len(docs), EVENTS_PER_WRITE):
        await send(encoder.lines([("ADDED", d) for d in docs[at : at + EVENTS_PER_WRITE]]))
    if marked:
        await send(encoder.bookmark(revision, initial_end=True))
    return revision


@frozen
class _ClusterEventWatch:
    """A watch of all members' Events. It cannot name unreachable nodes in a header, because the
    response starts before they are asked."""

    context: Context
    nodes: tuple[str, ...]
    selection: Selection
    query: Query
    encoder: _Encoder
    watcher: Watcher

    async def produce(self, send: Send) -> None:
        timeout_s = self.query.integer("timeoutSeconds") or math.inf
        with self.watcher, trio.move_on_after(timeout_s):
            await send(b"")
            docs, seen = await select_all(self.context, self.selection)
            far = await cluster_events.gather(self.context, self.nodes, self.selection, self.query)
            whole = newest([*docs, *far.docs], EVENTS_MAX)
            await send(self.encoder.lines([("ADDED", doc) for doc in whole]))
            await self._follow(send, seen, SeenEvents(far.docs))

    async def _follow(self, send: Send, seen: Revision, sent: SeenEvents) -> None:
        turn = trio.Lock()

        async def send_in_turn(data: bytes) -> None:
            async with turn:
                await send(data)

        async def emit(doc: Document) -> None:
            await send_in_turn(self.encoder.lines([("MODIFIED", doc)]))

        asked = (self.context, self.nodes, self.selection, self.query)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cluster_events.follow, *asked, sent, emit)
            with _LivenessChanges(self.context, self.selection) as liveness:
                here = _Following(
                    self.watcher, liveness, self.selection, self.encoder, send_in_turn
                )
                await here.run(bookmarks=False, seen=seen)
            nursery.cancel_scope.cancel()


class _LivenessChanges:
    """Collects the nodes that became unreachable or returned, for watches of Nodes and Pods."""

    def __init__(self, context: Context, selection: Selection) -> None:
        self._context = context
        self._selection = selection
        self._names: set[str] = set()
        self._stack = ExitStack()
        self.scope: trio.CancelScope | None = None  # of a wait that a change ends

    def __enter__(self) -> _LivenessChanges:
        if self._selection.kind in (Node.KIND, Pod.KIND, "GitSource"):
            self._stack.enter_context(self._context.cache.attending(self._note))
        return self

    def __exit__(self, *exc: object) -> None:
        self._stack.close()

    def _note(self, names: frozenset[str]) -> None:
        self._names |= names
        if self.scope is not None:
            self.scope.cancel()

    @property
    def pending(self) -> bool:
        return bool(self._names)

    def take(self) -> list[tuple[str, Document]]:
        names, self._names = sorted(self._names), set()
        keys = dict.fromkeys(key for name in names for key in self._keys(name))
        docs = (self._context.store.get(key) for key in keys)
        return [("MODIFIED", d) for d in docs if d is not None and self._selection.selects(d)]

    def _keys(self, name: str) -> list[ObjectKey]:
        if self._selection.kind == Node.KIND:
            return [ObjectKey(Node.KIND, "", name)]
        if self._selection.kind == "GitSource":
            metas = (doc["metadata"] for doc in self._context.store.list("GitSource").docs)
            return [ObjectKey("GitSource", "", meta["name"]) for meta in metas]
        pods = self._context.cache.snapshot.on_node(name)
        asked = self._selection.namespace
        return [pod.key for pod in pods if not asked or pod.key.namespace == asked]


@frozen
class _Following:
    """Sends the changes that follow the initial events."""

    watcher: Watcher
    liveness: _LivenessChanges
    selection: Selection
    encoder: _Encoder
    send: Send

    async def run(self, *, bookmarks: bool, seen: Revision) -> None:
        try:
            while True:
                await self._next(BOOKMARK_INTERVAL_S if bookmarks else math.inf, seen)
        except Compacted as error:
            await self.send(self.encoder.error(error))

    async def _next(self, patience_s: float, seen: Revision) -> None:
        events: list[Event] = []
        with trio.CancelScope() as scope, trio.move_on_after(patience_s) as quiet:
            self.liveness.scope = scope
            if not self.liveness.pending:
                events = await self.watcher.batch()
        self.liveness.scope = None
        if events and self.selection.withheld:  # The same commit may name the Secret.
            await self.encoder.context.cache.wait_revision(events[-1].revision)
        lines, turn = list[tuple[str, Document]](), TimeSlice()
        for event in events:
            if event.revision > seen and (line := self.selection.translate(event)) is not None:
                lines.append(line)
            await turn.rest()
        lines += self.liveness.take()
        if lines:
            lines = [(type_, shown(self.encoder.context, doc)) for type_, doc in lines]
            await self.send(self.encoder.lines(lines))
        elif quiet.cancelled_caught:
            await self.send(self.encoder.bookmark(self.watcher.revision))


@define
class _Encoder:
    """Encodes events as objects, one-row Tables (with the columns sent once) or plain text."""

    context: Context
    _kind: Kind
    _want: Wanted
    _text: TextTable | None
    _headers: bool = True

    def lines(self, events: list[tuple[str, Document]]) -> bytes:
        if self._text is not None:
            return self._text.render([doc for _, doc in events], self.context.now()).encode()
        return b"".join(_line(type_, self._shaped(doc)) for type_, doc in events)

    def bookmark(self, revision: Revision, *, initial_end: bool = False) -> bytes:
        if self._text is not None:
            return b""
        meta: dict[str, object] = {"resourceVersion": str(revision)}
        if initial_end:
            meta["annotations"] = {"k8s.io/initial-events-end": "true"}
        kind = self._kind
        doc: dict[str, object]
        if self._want.shape == "Table":
            doc = tables.table(behaviour_of(kind).columns, (), 0.0, metadata=meta, headers=False)
        else:
            doc = {"kind": kind.name, "apiVersion": kind.api_version, "metadata": meta}
        return _line("BOOKMARK", doc)

    def error(self, error: Compacted) -> bytes:
        if self._text is not None:
            return f"(fell behind: {error})\n".encode()
        return _line("ERROR", statuses.of_error(error))

    def _shaped(self, doc: Document) -> Document:
        if self._want.has_objects:
            doc = answered(doc)
        if self._want.shape == "Table":
            table = as_row(self.context, self._kind, doc, self._want, self._headers)
            self._headers = False
            return table
        return as_metadata(doc) if self._want.shape.startswith("PartialObjectMetadata") else doc


def _line(type_: str, doc: Document) -> bytes:
    return b'{"type":"' + type_.encode() + b'","object":' + orjson.dumps(doc) + b"}\n"
