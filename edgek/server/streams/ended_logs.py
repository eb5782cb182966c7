"""Serves pods/log for a pod that is gone, from the host that keeps the end of its logs.

No stored object says which host that is, so all reachable ones are asked. The parameter `kept` is
for edgek's own clients: `record` asks what is kept, `log` asks one member for it, and `never` is
for a follower that has already read the pod's log.
"""

from __future__ import annotations

from contextlib import aclosing, suppress
from typing import NamedTuple

import trio

from edgek.api.core import Namespace, Node
from edgek.errors import BadRequest, EdgekError, NotFound
from edgek.pods.logs import ended
from edgek.pods.logs.ended_record import Record, decode
from edgek.pods.logs.reader import LogOptions, read_log
from edgek.server import statuses
from edgek.server.context import Context
from edgek.server.http.messages import TEXT, Call, Headers, Query, Request, Send, Stream
from edgek.server.routes import ApiRoute
from edgek.server.streams import forward
from edgek.util.classes import evolve

ASK_S = 3.0
RECORD_BYTES_MAX = 16 << 10
NAMED_MAX = 5


class _Kept(NamedTuple):
    node: str
    record: Record


def answer(context: Context, route: ApiRoute, request: Request, options: LogOptions) -> Stream:
    """The stream raises NotFound if no reachable host keeps the pod's logs."""
    warnings: list[str] = []

    async def produce(send: Send) -> None:
        node, record = await _find(context, route, request)
        if request.query.get("kept") == "record":
            await send(record.encode())
            return
        container = _container(record, request.query)
        which = f" of container {container}" if len(record.containers) > 1 else ""
        warnings.append(
            f"pod {record.name} is gone; this is the end of its log{which}, which {node} has kept"
        )
        if node != context.config.node_name:
            query = Query((("kept", "log"), *request.query.pairs))
            await forward.stream(context, evolve(request, query=query), node).produce(send)
            return
        previous = request.query.flag("previous")
        path = ended.log_of(context.config.state_dir, record, container, previous=previous)
        if previous and not await trio.Path(path).exists():
            raise BadRequest(
                f"previous terminated container {container} in pod {record.name} not found"
            )
        async with aclosing(read_log(path, options)) as chunks:
            async for chunk in chunks:
                await send(chunk)

    def head() -> tuple[int, Headers]:
        fields = (("content-type", TEXT), ("cache-control", "no-cache, private"))
        chunked = ("transfer-encoding", "chunked")
        return 200, (*fields, chunked, *statuses.warning_headers(tuple(warnings)))

    return Stream(produce, TEXT, paged=True, head=head)


def _container(record: Record, query: Query) -> str:
    wanted = query.get("container") or record.containers[0]
    if wanted not in record.containers:
        raise NotFound(
            f"pod {record.name} is gone, and no log of a container {wanted[:253]} is kept",
            hint=f"these have one: {', '.join(record.containers)}",
        )
    return wanted


async def _find(context: Context, route: ApiRoute, request: Request) -> _Kept:
    """Return the last pod of that name or UID. A member that asks gets only this host's."""
    snapshot, me = context.cache.snapshot, context.config.node_name
    missing = f'pods "{route.name}" not found'
    namespace = snapshot.get(Namespace, "", route.namespace)
    if namespace is None:
        raise NotFound(missing)
    uid = namespace.metadata.uid or ""
    own = await trio.to_thread.run_sync(
        ended.find, context.config.state_dir, route.namespace, uid, route.name
    )
    found = [_Kept(me, own)] if own else []
    asks = context.remote is not None and not request.peer.node
    silent = {node.key.name for node in snapshot.list(Node)} - {me} if asks else set()

    async def ask(node: str) -> None:
        # A member that still has the pod, and knows no `kept`, sends one byte of its log.
        call = Call("GET", request.path, Query((("kept", "record"), ("limitBytes", "1"))))
        with suppress(EdgekError):
            with suppress(NotFound):
                record = decode(await forward.fetch(context, call, node, RECORD_BYTES_MAX))
                if record is not None and record.namespace_uid == uid:
                    found.append(_Kept(node, record))
            silent.discard(node)

    with trio.move_on_after(ASK_S):
        async with trio.open_nursery() as nursery:
            for node in silent - context.cache.presence.away.keys():
                nursery.start_soon(ask, node)
    if not found:
        raise NotFound(missing, hint=_not_kept(sorted(silent)))
    return max(found, key=lambda kept: kept.record.removed_at)


def _not_kept(silent: list[str]) -> str:
    if not silent:
        return "no host keeps the log of an earlier pod with that name"
    names = ", ".join(silent[:NAMED_MAX]) + (", ..." if len(silent) > NAMED_MAX else "")
    return f"no reachable host keeps its log; it may be on a host that is away: {names}"
