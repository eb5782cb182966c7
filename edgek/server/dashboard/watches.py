"""Carries all of a page's watches over one WebSocket. Each message is one JSON object.

    from the page   {"id": 1, "path": "/api/v1/pods"}    subscribes
                    {"id": 1}                            unsubscribes
    to the page     {"id": 1, "reset": true}             a new list begins
                    {"id": 1, "put": [...], "deleted": [...]}
                    {"id": 1, "listed": true}            the list is complete; changes follow
                    {"id": 1, "value": {...}}            the status, whenever it changes
                    {"id": 1, "error": STATUS}           the subscription has ended
                    {"node": ..., "user": ..., ...}      first, and when the user's roles change
                    {}                                   every second, as a sign of life

A page that reads slowly holds up only its own watches, which list again if they fall behind.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Any

import orjson
import trio
from attrs import evolve

from edgek.api.kinds.rbac import RoleBinding
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Document
from edgek.controllers.access.authorizer import Rights
from edgek.errors import BadRequest, Compacted, EdgekError, Forbidden, TooManyRequests
from edgek.server import permissions, routes, statuses
from edgek.server.context import Context, kind_of
from edgek.server.http.messages import Answer, Query, Reply, Request, Send, Socket, Stream, Upgrade
from edgek.server.routes import ApiRoute

PROTOCOL = "watch.edgek.dev"
SUBSCRIPTIONS_MAX = 100
PATH_CHARS_MAX = 8192
OBJECTS_PER_MESSAGE = 100  # On a slow link, a longer message would look like silence.
HEARTBEAT_S = 1.0
STALL_S = 30.0
RELIST_S = 1.0
METRICS_S = 10.0  # Resource use is measured on request, so it cannot be watched.
_WATCH = (("watch", "true"), ("sendInitialEvents", "true"), ("hosts", "true"))

Message = dict[str, Any]
Outbox = trio.MemorySendChannel[Message]
Dispatch = Callable[[Context, ApiRoute, Request], Awaitable[Answer]]  # serves an authorized request


async def serve(
    dispatch: Dispatch, context: Context, _route: ApiRoute, request: Request
) -> Upgrade:
    if request.header("upgrade").lower() != "websocket" or not request.header("sec-websocket-key"):
        raise BadRequest(f"watch collections: expected a WebSocket with the protocol {PROTOCOL}")
    return Upgrade(_Page(dispatch, context, request).run, PROTOCOL)


class _Page:
    """The subscriptions of one WebSocket."""

    def __init__(self, dispatch: Dispatch, context: Context, request: Request) -> None:
        self._dispatch, self._context = dispatch, context
        self._request = Request("GET", "", peer=request.peer, user=request.user)
        self._subscriptions: dict[int, tuple[str, trio.CancelScope]] = {}
        # One task writes, because a subscription may be cancelled in the middle of a message.
        self._outbox, self._unsent = trio.open_memory_channel[Message](0)

    async def run(self, socket: Socket) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._write, socket, nursery.cancel_scope)
            nursery.start_soon(self._beat, nursery)
            while asked := _parse(await socket.receive()):
                number, path = asked
                if old := self._subscriptions.pop(number, None):
                    old[1].cancel()
                if path and len(self._subscriptions) >= SUBSCRIPTIONS_MAX:
                    error = TooManyRequests(f"subscribe: a page has at most {SUBSCRIPTIONS_MAX}")
                    await self._outbox.send({"id": number, "error": statuses.of_error(error)})
                elif path:
                    self._start(nursery, number, path)
            nursery.cancel_scope.cancel()

    async def _write(self, socket: Socket, whole: trio.CancelScope) -> None:
        with suppress(trio.BrokenResourceError, trio.TooSlowError):
            async for message in self._unsent:
                with trio.fail_after(STALL_S):
                    await socket.send(orjson.dumps(message))
        whole.cancel()

    async def _beat(self, nursery: trio.Nursery) -> None:
        """Also authorizes and lists every subscription again when the user's roles change."""
        config, user = self._context.config, self._request.user.name
        ports = [config.ingress_http_port, config.ingress_https_port]
        hello = {"node": config.node_name, "user": user, "routePorts": ports}
        rules = _all_rules(self._context.rights)
        await self._outbox.send(hello)
        while True:
            await trio.sleep(HEARTBEAT_S)
            before, rules = rules, _all_rules(self._context.rights)
            if rules != before:
                for number, (path, scope) in list(self._subscriptions.items()):
                    scope.cancel()
                    self._start(nursery, number, path)
            with suppress(trio.WouldBlock):  # A page that does not read must not delay the check.
                self._outbox.send_nowait({})
            if rules != before:
                nursery.start_soon(self._outbox.send, hello)

    def _start(self, nursery: trio.Nursery, number: int, path: str) -> None:
        scope = trio.CancelScope()
        self._subscriptions[number] = path, scope
        subscription = _Subscription(self._dispatch, self._context, self._outbox, number)
        nursery.start_soon(subscription.run, self._request, path, scope)


def _parse(data: bytes | None) -> tuple[int, str] | None:
    """The id and path of a message. None ends the connection."""
    with suppress(ValueError):
        match orjson.loads(data or b""):
            case {"id": int(number), "path": str(path)} if len(path) <= PATH_CHARS_MAX:
                return number, path
            case {"id": int(number), **rest} if not rest:
                return number, ""
    return None


class _Subscription:
    def __init__(self, dispatch: Dispatch, context: Context, outbox: Outbox, number: int) -> None:
        self._dispatch, self._context = dispatch, context
        self._outbox, self._number = outbox, number

    async def run(self, base: Request, target: str, scope: trio.CancelScope) -> None:
        with scope:
            try:
                path, _, text = target.partition("?")
                pairs = tuple(p for p in Query.parse(text).pairs if p[0].endswith("Selector"))
                request = evolve(base, path=path, query=Query(pairs))
                while True:
                    await self._follow(routes.parse("GET", path), request)
            except EdgekError as error:
                await self._send(error=statuses.of_error(error))

    async def _send(self, **message: Any) -> None:
        await self._outbox.send({"id": self._number, **message})

    async def _follow(self, route: ApiRoute, request: Request) -> None:
        """Returns when it is time to list again."""
        if route.native == "status" and not route.rest:
            await self._watch(route, request, self._send_status)
        elif route.verb == "list":
            await self._collection(route, request)
        elif route.verb == "metrics":
            await self._metrics(route, request)
        else:
            raise BadRequest("subscribe: expected the path of a collection, or of the status")

    async def _watch(self, route: ApiRoute, request: Request, send: Send) -> None:
        watching = evolve(request, query=Query((*request.query.pairs, *_WATCH)))
        with suppress(Compacted):
            answer = await self._dispatch(self._context, route, watching)
            assert isinstance(answer, Stream)
            await answer.produce(send)
        await trio.sleep(RELIST_S)

    async def _send_status(self, lines: bytes) -> None:
        for line in lines.splitlines():
            await self._send(value=orjson.loads(line))

    async def _collection(self, route: ApiRoute, request: Request) -> None:
        visible = _visible(self._context.rights, route, request)
        is_events, writes = kind_of(route).name == "Event", 0

        async def send(lines: bytes) -> None:
            nonlocal writes
            events = [orjson.loads(line) for line in lines.splitlines()]
            changes = [e for e in events if e["type"] in ("ADDED", "MODIFIED", "DELETED")]
            await self._send_changes([e for e in changes if visible(e["object"])])
            writes += 1  # The first write is empty. All hosts' Events follow without a bookmark.
            if (is_events and writes == 2) or any(e["type"] == "BOOKMARK" for e in events):
                await self._send(listed=True)

        await self._send(reset=True)
        await self._watch(route, request, send)

    async def _send_changes(self, events: list[Message]) -> None:
        last = list({_name(event["object"]): event for event in events}.items())
        for at in range(0, len(last), OBJECTS_PER_MESSAGE):
            part = last[at : at + OBJECTS_PER_MESSAGE]
            await self._send(
                put=[_for_page(e["object"]) for _, e in part if e["type"] != "DELETED"],
                deleted=[name for name, e in part if e["type"] == "DELETED"],
            )

    async def _metrics(self, route: ApiRoute, request: Request) -> None:
        if self._context.rights is not None:
            permissions.authorize(route, request, self._context.rights)
        answer = await self._dispatch(self._context, route, request)
        assert isinstance(answer, Reply)
        found = orjson.loads(answer.body)
        await self._send(reset=True, put=found.get("items", [found]), listed=True)
        await trio.sleep(METRICS_S)


def _name(doc: Document) -> str:
    return f"{doc['metadata'].get('namespace', '')}/{doc['metadata']['name']}"


def _for_page(doc: dict[str, Any]) -> dict[str, Any]:
    """Drops managedFields. A Secret keeps only its keys, also of its annotations, because tools
    copy whole manifests into those."""
    meta = doc["metadata"]
    meta.pop("managedFields", None)
    if doc.get("kind") == "Secret":
        for holder, field in ((doc, "data"), (doc, "stringData"), (meta, "annotations")):
            if holder.get(field):
                holder[field] = dict.fromkeys(holder[field], "")
    return doc


def _bound_namespaces(rights: Rights) -> set[str]:
    return {binding.key.namespace for binding in rights.snapshot.list(RoleBinding)}


def _all_rules(rights: Rights | None) -> object:
    """A value that changes when the user's permissions do.

    It makes `rights` look its rules up again, or a subscription that is started because of the
    change could still be authorized by a role that was just taken away."""
    if rights is None:
        return None
    rights.refresh(rights.snapshot)
    everywhere = rights.rules()
    own = {at: rights.rules(at) for at in _bound_namespaces(rights)}
    return everywhere, {at: rules for at, rules in own.items() if rules != everywhere}


def _visible(
    rights: Rights | None, route: ApiRoute, request: Request
) -> Callable[[Document], bool]:
    """Which objects of a collection the user may see. Raises Forbidden if there can be none."""
    if rights is None:
        return lambda _: True

    def authorize(namespace: str) -> None:
        for query in (request.query, Query((*request.query.pairs, *_WATCH))):
            asked = evolve(request, query=query)
            permissions.authorize(evolve(route, namespace=namespace), asked, rights)

    def allowed(namespace: str) -> bool:
        if kind.name == "Namespace":
            return rights.may("get", ObjectKey(kind.name, "", namespace))
        with suppress(Forbidden):
            authorize(namespace)
            return kind.namespaced
        return False

    kind = kind_of(route)
    try:
        authorize(route.namespace)
    except Forbidden:
        some = set() if route.namespace else set(filter(allowed, _bound_namespaces(rights)))
        if not some:
            raise
        return lambda doc: doc["metadata"]["namespace" if kind.namespaced else "name"] in some
    return lambda _: True
