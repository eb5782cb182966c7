"""`edgek proxy`: serves the agent's API on a local TCP port, for kubectl and other clients.

Bytes are forwarded unchanged. The Host header of each connection's first request must name
localhost, which keeps web pages from reaching the API through DNS rebinding. The client must
be a local user who may use the socket.
"""

from __future__ import annotations

import json
import re
from typing import TYPE_CHECKING

import click

from edgek.cli import options
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.host.facts import local_users

if TYPE_CHECKING:
    import trio

HEAD_BYTES_MAX = 65_536
HEAD_TIMEOUT_S = 30.0
READ_BYTES = 65_536
CONNECTIONS_MAX = 200  # the agent has 256
_LOCAL = re.compile(rb"\r\nhost:[ \t]*(localhost|127\.0\.0\.1|\[::1\])(:\d+)?[ \t]*\r\n", re.I)
_REFUSAL = b"HTTP/1.1 403 Forbidden\r\ncontent-length: 0\r\nconnection: close\r\n\r\n"


@click.command(
    epilog=options.examples("""
edgek proxy --port 8001
kubectl --server http://127.0.0.1:8001 get pods
""")
)
@click.option("--port", type=click.IntRange(0, 65535), default=8001, show_default=True)
@click.option(
    "--all-users",
    is_flag=True,
    help="Serve every user of this machine. Each of them can then administer the cluster.",
)
def proxy(port: int, all_users: bool) -> None:
    """Serve the API on 127.0.0.1 for kubectl and other clients, until interrupted.

    It serves only you, root and the members of the socket's group.
    """
    import trio

    client = Client()
    client.require_socket("proxy", "give the kubeconfig to your client, or use kubectl proxy")
    client.request("GET", "/version").body()  # Fail now if the agent cannot be reached.
    client.close()
    try:
        trio.run(_serve, client.path, port, all_users)
    except KeyboardInterrupt:
        click.echo("", err=True)


async def listen(port: int) -> tuple[list[trio.SocketListener], int]:
    """Listen on 127.0.0.1, and also return the port, which 0 leaves to the kernel."""
    import trio

    try:
        listeners = await trio.open_tcp_listeners(port, host="127.0.0.1")
    except OSError as error:
        raise Failure(
            f"listen on 127.0.0.1:{port}: {error.strerror}", "choose another port with --port"
        ) from error
    return listeners, listeners[0].socket.getsockname()[1]


async def _serve(path: str, port: int, all_users: bool) -> None:
    import trio

    listeners, port = await listen(port)
    click.echo(f"kubectl --server http://127.0.0.1:{port} get pods")
    slots = trio.Semaphore(CONNECTIONS_MAX)

    async def handle(stream: trio.SocketStream) -> None:
        async with slots:
            await forward(stream, path, all_users)

    await trio.serve_listeners(handle, listeners)


def _user_refusal(client: tuple[str, int], server: tuple[str, int], path: str) -> bytes:
    """The response for a client that may not use the socket, or b"" for one that may."""
    uid = local_users.uid_of(client, server)
    if uid is not None and local_users.may_use(uid, path):
        return b""
    message = (
        f"edgek proxy does not serve uid {'unknown' if uid is None else uid} (hint: add the user "
        "to the socket's group, give it a kubeconfig with edgek user create, or use --all-users)"
    )
    status = {"kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure"}
    body = json.dumps({**status, "message": message, "reason": "Forbidden", "code": 403})
    head = "HTTP/1.1 403 Forbidden\r\ncontent-type: application/json\r\nconnection: close\r\n"
    return f"{head}content-length: {len(body)}\r\n\r\n{body}".encode()


async def forward(stream: trio.SocketStream, path: str, all_users: bool = False) -> None:
    """One connection, both ways, until either side ends it."""
    import trio

    async def pump(source: trio.SocketStream, sink: trio.SocketStream) -> None:
        while data := await source.receive_some(READ_BYTES):
            await sink.send_all(data)
        await sink.send_eof()

    try:
        head = b""
        with trio.fail_after(HEAD_TIMEOUT_S):
            while b"\r\n\r\n" not in head and len(head) < HEAD_BYTES_MAX:
                data = await stream.receive_some(READ_BYTES)
                if not data:
                    return
                head += data
        if not _LOCAL.search(head.partition(b"\r\n\r\n")[0] + b"\r\n"):
            await stream.send_all(_REFUSAL)
            return
        ends = stream.socket.getpeername(), stream.socket.getsockname()
        if not all_users and (no := await trio.to_thread.run_sync(_user_refusal, *ends, path)):
            await stream.send_all(no)
            return
        async with await trio.open_unix_socket(path) as agent, trio.open_nursery() as nursery:
            await agent.send_all(head)
            nursery.start_soon(pump, stream, agent)
            await pump(agent, stream)
            nursery.cancel_scope.cancel()
    except* trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError, OSError:
        pass  # The client or the agent closed the connection.
