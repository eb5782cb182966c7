"""Serves the API on the unix socket, and on the TLS port while somebody needs that.

Until then, the TLS listener and its libraries are not imported.
"""

from __future__ import annotations

import logging
from collections.abc import Awaitable, Callable

import trio
from attrs import evolve

from edgek.api.kinds.serviceaccount import ServiceAccount
from edgek.api.kinds.user import User
from edgek.api.meta import Object
from edgek.api.pod import Pod
from edgek.cluster.accounts import api_needed
from edgek.cluster.store.api import Document
from edgek.server import app
from edgek.server.context import Context
from edgek.server.listener import Server, limits_of, listening
from edgek.server.port import Port
from edgek.util.net.sockets import bind

log = logging.getLogger(__name__)

BIND_RETRY_S = 5.0


async def run(
    context: Context, *, task_status: trio.TaskStatus[Server] = trio.TASK_STATUS_IGNORED
) -> None:
    """Serves the API until cancelled. Raises Unavailable if another agent is on the socket."""
    config, port, agent_status = context.config, context.port, context.status_source

    def whole_status() -> Document:
        local, over_tls = server.counts(), port.counts() if port else {}
        return {"api": {k: n + over_tls.get(k, 0) for k, n in local.items()}, **agent_status()}

    context = evolve(context, status_source=whole_status)
    server = Server(app.make_handler(context), limits_of(config), config.connections_max)
    with listening(config.socket, config.socket_group) as listener:
        async with trio.open_nursery() as nursery:
            if port is not None and not config.witness:
                nursery.start_soon(_open_while_needed, port, context)
            task_status.started(server)
            await server.serve(listener)


async def _open_while_needed(port: Port, context: Context) -> None:
    port.report("")
    if any(port.logins_folder.glob("*.json")):
        _reconcile_logins(context)
    with context.cache.changes((User, ServiceAccount, Pod), _keeps_its_spec) as changes:

        async def follow_objects() -> None:
            await changes.wait()
            if port.logins is not None:
                _reconcile_logins(context)

        while True:
            while not _is_needed(port, context):
                await _wait_for_change(port, follow_objects)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_serve, port, context)
                while _is_needed(port, context):
                    await _wait_for_change(port, follow_objects)
                port.tried = trio.Event()
                nursery.cancel_scope.cancel()
            port.number = 0
            port.report("")
            log.info("api.port_closed")


def _keeps_its_spec(new: Object, old: Object | None) -> bool:
    """Only a pod's spec says whether it has a token."""
    return isinstance(new, Pod) and isinstance(old, Pod) and new.spec == old.spec


def _reconcile_logins(context: Context) -> None:
    from edgek.server.dashboard import lasting

    lasting.reconcile(context)


async def _wait_for_change(port: Port, wait_for_objects: Callable[[], Awaitable[object]]) -> None:
    """Wait until an object changes, or until a login link begins or ceases to hold the port."""

    async def wait_for_hold(is_held: bool) -> None:
        await port.wait_held(is_held)
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(wait_for_hold, not port.is_held())
        await wait_for_objects()
        nursery.cancel_scope.cancel()


async def _serve(port: Port, context: Context) -> None:
    from edgek.server.tls_listener import TLSListener

    wanted = context.config.api_port
    while True:
        try:
            sockets = bind(wanted)
            break
        except OSError as error:
            port.report(
                f"listen on TCP port {wanted}: {error.strerror or error}; stop the program "
                "that uses it, or set api_port to a free port"
            )
            port.tried.set()
            await trio.sleep(BIND_RETRY_S)
    port.number = sockets[0].getsockname()[1]
    port.report("")
    port.tried.set()
    log.info("api.port_opened port=%d", port.number)
    listener = TLSListener(context, port.trust, port.addresses)
    port.counts = listener.counts
    port.fingerprint = listener.fingerprint
    await listener.serve(sockets)


def _is_needed(port: Port, context: Context) -> bool:
    if port.is_held():
        return True
    snapshot = context.cache.snapshot
    return bool(snapshot.list(User)) or api_needed(snapshot, context.config.node_name)
