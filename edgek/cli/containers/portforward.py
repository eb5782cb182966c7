"""`edgek port-forward`: forwards local ports to a pod on any host.

Each connection is one WebSocket to the agent. For a Service or a workload, each connection chooses
a pod again, so a rollout ends only the connections that were open.
"""

from __future__ import annotations

import socket
import sys
from collections.abc import Sequence
from functools import partial
from typing import Any, NamedTuple

import click

from edgek.api import parsed_texts
from edgek.cli import complete, options, pod_arguments
from edgek.client import kinds
from edgek.client.channels import open_socket
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.targets import Target

READ_BYTES = 65_536
CONNECTIONS_MAX = 100  # at once; the agent has 256 for everybody
DATA = b"\x00"
END = b"\xff\x00"
PORT_BYTES = 2  # each channel begins with the port
LOCALHOST = ("127.0.0.1", "::1")


class Port(NamedTuple):
    local: int  # 0: any free one
    remote: str  # a number or a name


@click.command(
    "port-forward",
    epilog=options.examples("""
edgek port-forward web 8080:80               http://localhost:8080 is port 80 of pod web
edgek port-forward svc/web 8080:http 9090    a Service's ports, by number or name
edgek port-forward deploy/web :80            use any free local port, and print it
edgek port-forward --address 0.0.0.0 web 80  also accept connections from other hosts
"""),
)
@click.argument("pod", metavar="POD | KIND/NAME", shell_complete=complete.pods)
@click.argument("ports", metavar="[LOCAL:]REMOTE...", nargs=-1, required=True)
@click.option(
    "--address",
    default="localhost",
    show_default=True,
    metavar="ADDRESS,...",
    help="The local addresses to listen on.",
)
@options.namespace_option
def port_forward(pod: str, ports: tuple[str, ...], address: str, namespace: str) -> None:
    """Forward local ports to a pod, until interrupted."""
    import trio

    wanted = [parse(port) for port in ports]
    destination = _Destination(namespace, pod_arguments.target(Client(), namespace, pod))
    numbers = [destination.port(port.remote) for port in wanted]
    destination.check()
    addresses = [
        a for given in address.split(",") for a in (LOCALHOST if given == "localhost" else (given,))
    ]
    try:
        trio.run(_serve, destination, list(zip(wanted, numbers, strict=True)), addresses)
    except BaseExceptionGroup as group:
        failures, others = group.split(Failure)
        if failures is not None:
            raise _flat(failures)[0] from None
        if others is not None and others.split(KeyboardInterrupt)[1] is not None:
            raise
    except KeyboardInterrupt:
        pass


def parse(text: str) -> Port:
    """Parse "8080:80", "80" or ":http". Raises Failure."""
    local, colon, remote = text.rpartition(":")
    number = local or ("0" if colon else remote)
    if colon or remote.isdigit():
        if remote and number.isdigit() and int(number) < 65536:
            return Port(int(number), remote)
    elif remote:
        return Port(0, remote)
    raise Failure(f"expected [LOCAL:]REMOTE, got {text}", "for example 8080:80")


class _Destination:
    """Resolves the named object to a running pod and its ports. Its methods block."""

    def __init__(self, namespace: str, target: Target) -> None:
        self._client = Client()
        self._namespace = namespace
        self._target = target

    def open(self, port: int) -> tuple[socket.socket, bytes]:
        """A new WebSocket to that port, and what was read ahead. In any thread. Raises Failure."""
        client = Client()
        opened = open_socket(client, f"{self._find(client, 'portforward')}?ports={port}")
        return opened.raw, opened.ahead

    def _find(self, client: Client, subresource: str = "") -> str:
        name = pod_arguments.running(client, self._namespace, str(self._target))
        return kinds.find("pods").path(self._namespace, name, subresource)

    def check(self) -> None:
        """Raises Failure when there is no such pod, or none that runs."""
        self._client.get(self._find(self._client))

    def port(self, given: str) -> int:
        """Resolve a Service's port, or a container's named port, to the pod's port number."""
        target, wanted = self._target, given
        if target.kind.name == "Service":
            doc = self._client.get(target.kind.path(self._namespace, target.name))
            ports = (doc.get("spec") or {}).get("ports") or ()
            found = [p for p in ports if given in (str(p["port"]), p.get("name"))]
            if not found:
                numbers = ", ".join(str(p["port"]) for p in ports)
                raise Failure(f"{target} has no port {given}", f"it has {numbers}")
            wanted = str(found[0].get("targetPort") or found[0]["port"])
        return int(wanted) if wanted.isdigit() else self._named(wanted)

    def _named(self, name: str) -> int:
        spec = self._client.get(self._find(self._client))["spec"]
        for container in spec["containers"]:
            for port in container.get("ports") or ():
                if port.get("name") == name:
                    return int(port["containerPort"])
        raise Failure(f"{self._target} has no port named {name}", "use the port number")


async def _serve(
    destination: _Destination, ports: Sequence[tuple[Port, int]], addresses: Sequence[str]
) -> None:
    import trio

    slots = trio.Semaphore(CONNECTIONS_MAX)
    async with trio.open_nursery() as nursery:
        for port, number in ports:
            for listener in await _listen(port.local, addresses):
                bound = listener.socket.getsockname()
                shown = f"[{bound[0]}]" if ":" in bound[0] else bound[0]
                click.echo(f"Forwarding from {shown}:{bound[1]} -> {number}")
                handler = partial(_handle, destination, number, bound[1], slots)
                nursery.start_soon(trio.serve_listeners, handler, [listener])


async def _listen(port: int, addresses: Sequence[str]) -> list[Any]:
    """Listen on the same port on all addresses. ::1 is optional. Raises Failure."""
    import trio

    found: list[Any] = []
    for address in addresses:
        try:
            found += await trio.open_tcp_listeners(port, host=address)
        except OSError as error:
            if address == "::1" and found:
                continue  # The host has no IPv6, or the port is in use there.
            raise Failure(
                f"listen on {address}:{port}: {error.strerror}",
                "choose another local port: LOCAL:REMOTE",
            ) from error
        port = found[0].socket.getsockname()[1]
    return found


async def _handle(
    destination: _Destination, port: int, local: int, slots: Any, stream: Any
) -> None:
    """Serve one connection. Its errors are printed, so that the others continue."""
    import trio

    async with slots:
        click.echo(f"Handling connection for {local}")
        try:
            await _forward(destination, port, stream)
        except* Failure as failures:
            for failure in _flat(failures):
                sys.stderr.write(f"edgek: port {port}: {failure}\n")
        except* trio.BrokenResourceError, trio.ClosedResourceError, OSError:
            pass  # one side left


async def _forward(destination: _Destination, port: int, stream: Any) -> None:
    import trio

    from edgek.server.http.websocket import WebSocket

    raw, ahead = await trio.to_thread.run_sync(destination.open, port)
    async with trio.SocketStream(trio.socket.from_stdlib_socket(raw)) as far:
        await pump(stream, WebSocket(far, ahead, client=True))


async def pump(stream: Any, far: Any) -> None:
    """Copy bytes both ways until both sides have finished or one disconnects. Raises Failure for a
    message on the error channel."""
    import trio

    async with trio.open_nursery() as nursery:
        sent = trio.Event()

        async def outward() -> None:
            while data := await stream.receive_some(READ_BYTES):
                await far.send(DATA + data)
            await far.send(END)
            sent.set()

        nursery.start_soon(outward)
        begun: set[bytes] = set()
        while (message := await far.receive()) is not None:
            channel, data = message[:1], message[1:]
            if message == END:
                await stream.send_eof()
                await sent.wait()
                break
            if channel not in begun:
                begun.add(channel)
                data = data[PORT_BYTES:]
            if channel == DATA and data:
                await stream.send_all(data)
            elif channel != DATA and data:
                problem, hint = parsed_texts.split_hint(data.decode("utf-8", "replace"))
                raise Failure(problem, hint)
        nursery.cancel_scope.cancel()


def _flat(group: BaseExceptionGroup[Failure]) -> list[Failure]:
    found: list[Failure] = []
    for error in group.exceptions:
        found += _flat(error) if isinstance(error, BaseExceptionGroup) else [error]
    return found
