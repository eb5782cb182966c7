"""Collects Events from the other members when a client reads them.

An Event is stored only on the node where it happened. Requests from a member are answered locally,
so they cannot loop. A member that does not answer within ANSWER_S is named in a Warning header and
is not an error, because operators read events when hosts are down.

A watch follows only this node's Events unless it has `hosts=true`, as `edgek events -w` does.
Otherwise every long-running watcher would hold a connection to every node.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from urllib.parse import quote

import trio

from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Document
from edgek.errors import EdgekError
from edgek.server.context import Context
from edgek.server.http.messages import Call, Query, Request
from edgek.server.rest.events.merge_events import (
    EVENTS_MAX,
    Gathered,
    SeenEvents,
    newest,
    read_answer,
    read_line,
)
from edgek.server.rest.selection import Selection

ANSWER_S = 1.0  # for all of them: a LAN answers in 10 ms, and a person waits
AT_ONCE_MAX = 16  # members asked at a time; each costs a handshake (4 ms of a core) and one answer
FOLLOWED_MAX = 64  # members that one watch follows, the first by name; each costs a connection
AGAIN_S = 5.0  # delay before reconnecting to a member
LINE_BYTES_MAX = 64 << 10  # of a watch; an Event has 1 kB, its message at most 1,024 characters
ANSWER_BYTES_MAX = 4 << 20  # of one member: a ring of 1,000 is 1 MB


def others(context: Context, request: Request) -> tuple[str, ...]:
    """The other members' names. There are none for a request that came from a member."""
    if context.remote is None or request.peer.node:
        return ()
    names = (
        doc["metadata"]["name"]
        for doc in context.store.list("Member").docs
        if not doc["metadata"].get("deletionTimestamp")
    )
    return tuple(name for name in names if name != context.config.node_name)


async def with_owned(
    context: Context, selection: Selection, request: Request
) -> tuple[Selection, Request]:
    """Add the Events of the selected object's parts, if the query has `owned=true`."""
    if selection.kind != "Event" or not request.query.flag("owned"):
        return selection, request
    from edgek.server.rest.events import owned  # An idle agent does not need it.

    return await owned.widened(context, selection, request)


async def gather(
    context: Context, nodes: tuple[str, ...], selection: Selection, query: Query
) -> Gathered:
    """The selected Events of `nodes`. `query` holds the client's selectors."""
    if not context.may("list", ObjectKey("Event", selection.namespace, "")):
        return Gathered()
    peer_request = _peer_request(selection, query)
    missing = dict.fromkeys(nodes, "")  # who has not answered, and why if that is known
    found: list[Document] = []
    room = trio.Semaphore(AT_ONCE_MAX)

    async def ask(node: str) -> None:
        from edgek.server.streams import forward  # An idle agent does not need it.

        try:
            body = await forward.fetch(context, peer_request, node, ANSWER_BYTES_MAX)
            docs = [d for d in read_answer(body) if _is_of(selection, d)]
        except EdgekError as error:
            missing[node] = error.message
        else:
            del missing[node]
            found[:] = newest([*found, *docs], EVENTS_MAX)
        finally:
            room.release()

    with trio.move_on_after(ANSWER_S):
        async with trio.open_nursery() as nursery:
            for node in nodes:
                await room.acquire()
                nursery.start_soon(ask, node)
    late = f"no answer in {ANSWER_S:g} s"
    silent = ((node, why or late) for node, why in sorted(missing.items()))
    return Gathered(tuple(found), tuple(silent))


async def follow(
    context: Context,
    nodes: tuple[str, ...],
    selection: Selection,
    query: Query,
    seen: SeenEvents,
    emit: Callable[[Document], Awaitable[None]],
) -> None:
    """Calls `emit` with each new selected Event of `nodes`, until cancelled. An unreachable node is
    retried. A node that joins later is not followed."""
    peer_request = _peer_request(selection, query, (("watch", "true"),))

    async def take(line: bytes) -> None:
        doc = read_line(line)
        if doc is not None and _is_of(selection, doc) and seen.is_new(doc):
            await emit(doc)

    async def follow_one(node: str) -> None:
        from edgek.server.streams import forward  # An idle agent does not need it.

        while True:
            with suppress(EdgekError):
                await forward.follow(context, peer_request, node, take, LINE_BYTES_MAX)
            await trio.sleep(AGAIN_S)

    async with trio.open_nursery() as nursery:
        for node in nodes[:FOLLOWED_MAX]:
            nursery.start_soon(follow_one, node)


async def about(context: Context, request: Request, doc: Document) -> Gathered:
    """Events of other nodes about one object."""
    nodes = others(context, request)
    if not nodes:
        return Gathered()
    meta = doc["metadata"]
    fields = f"involvedObject.kind={doc['kind']},involvedObject.name={meta['name']}"
    query = Query((("fieldSelector", fields),))
    selection = Selection.about_events(meta.get("namespace") or "default", query)
    return await gather(context, nodes, selection, query)


async def one(context: Context, request: Request, key: ObjectKey) -> Document | None:
    """The Event of that name from any member, or None."""
    nodes = others(context, request)
    if not nodes:
        return None
    query = Query((("fieldSelector", f"metadata.name={key.name}"),))
    selection = Selection.about_events(key.namespace, query)
    return next(iter((await gather(context, nodes, selection, query)).docs), None)


def _peer_request(
    selection: Selection, query: Query, more: tuple[tuple[str, str], ...] = ()
) -> Call:
    where = f"namespaces/{quote(selection.namespace, safe='')}/" if selection.namespace else ""
    selectors = ((name, query.get(name)) for name in ("fieldSelector", "labelSelector"))
    pairs = tuple((name, value) for name, value in selectors if value)
    return Call("GET", f"/api/v1/{where}events", Query(pairs + more))


def _is_of(selection: Selection, doc: Document) -> bool:
    """Applies the selection again, in case the other node did not understand it."""
    where = selection.namespace
    return where in ("", doc["metadata"]["namespace"]) and selection.selects(doc)
