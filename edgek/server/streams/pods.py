"""Serves pods/log, pods/exec and pods/attach.

exec and attach use WebSocket with the subprotocol v5 or v4.channel.k8s.io. The first byte of a
message is its channel: 0 stdin, 1 stdout, 2 stderr, 3 the final Status, 4 resize. In v5, 255 closes
the channel that the next byte names. `remote_command.py` translates SPDY to these messages.

An exec may also have the parameters `user`, `workingDir`, `envFollows` and `detach`. With them, a
client sends `program` in place of `command`, so that an agent which would ignore them runs nothing.
With `envFollows`, the client's first message is on channel 254, and has NAME=VALUE entries with a
zero byte between them. They are in neither the URL nor a header, because proxies log those.
With `keepRunning`, the program goes on when its client is lost.
An attach with `replay` begins with the output that is in the log.

A log can also be read over WebSocket. Kubernetes' subprotocols carry only its bytes. The dashboard
uses log.edgek.dev, with the channels 1 and 3, because a browser cannot read why a handshake failed.
A follower resumes with `after` (see `LogOptions`). It also sends `sinceTime`, for the previous
release, which answers without the first line that says where the log goes on.

Source: Kubernetes' remotecommand constants; KEP-4006.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import aclosing, suppress
from functools import partial
from typing import Any

import orjson
import trio

from edgek.api import results
from edgek.api.core import Namespace
from edgek.api.pod import Pod
from edgek.api.remedies.advice import command, namespace_words
from edgek.api.remedies.steps import edgek
from edgek.cluster.cache import port_reports
from edgek.controllers.admission.steps.podsecurity import ENFORCE
from edgek.errors import BadRequest, EdgekError, PeerUnavailable
from edgek.host.runtime.exec.overrides import Overrides, rules_of
from edgek.pods.logs.reader import LogOptions, since_time
from edgek.server.context import Context, fetch_pod, key_of
from edgek.server.http.messages import TEXT, Answer, Query, Request, Send, Socket, Stream, Upgrade
from edgek.server.routes import ApiRoute
from edgek.server.streams import forward, remote_command
from edgek.server.streams.pod_io import ExecSession
from edgek.status.printers.ages import seconds_of
from edgek.util.classes import evolve, frozen

SUBPROTOCOLS = ("v5.channel.k8s.io", "v4.channel.k8s.io")
LOG_PROTOCOLS = ("log.edgek.dev", "binary.k8s.io", "base64.binary.k8s.io", "")
STDIN, STDOUT, STDERR, ERROR, RESIZE, CLOSE = 0, 1, 2, 3, 4, 255
VARIABLES = 254
AFTER_MAX = 4
VARIABLES_TIMEOUT_S = 30.0
DEFAULT_CONTAINER = "kubectl.kubernetes.io/default-container"


async def log(context: Context, route: ApiRoute, request: Request) -> Answer:
    if request.header("upgrade").lower() != "websocket":
        return _log(context, route, request)
    subprotocol = subprotocol_of(request, LOG_PROTOCOLS)

    async def with_status(socket: Socket) -> None:
        try:
            produce = _log(context, route, request).produce
            await produce(lambda chunk: socket.send(bytes([STDOUT]) + chunk))
            await socket.send(bytes([ERROR]) + orjson.dumps(exit_status(0)))
        except EdgekError as error:
            await forward.send_status(socket, error)

    if subprotocol == LOG_PROTOCOLS[0]:
        return Upgrade(partial(_send_only, with_status), subprotocol)
    # Only the handshake can report an error, so a short read comes before it.
    whole = _log(context, route, request)
    short = Query((("follow", "false"), ("limitBytes", "1"), *request.query.pairs))
    await _log(context, route, evolve(request, query=short)).produce(_ignore)

    async def plain(socket: Socket) -> None:
        with suppress(EdgekError):
            await socket.send(b"")  # Kubernetes starts with an empty message.
            await whole.produce(socket.send)

    return Upgrade(partial(_send_only, plain), subprotocol)


async def _ignore(_chunk: bytes) -> None:
    pass


async def _send_only(produce: Callable[[Socket], Awaitable[None]], socket: Socket) -> None:
    """Runs `produce` until it returns or the client leaves."""

    async def discard() -> None:
        while await socket.receive() is not None:
            pass
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(discard)
        with suppress(trio.BrokenResourceError):  # the client left
            await produce(socket)
        nursery.cancel_scope.cancel()


def _log(context: Context, route: ApiRoute, request: Request) -> Stream:
    query = request.query
    if _is_for_ended_pod(context, route, query):
        return _ended_log(context, route, request)
    pod, container = pod_and_container(context, route, query)
    since = _since(query, context.now())
    if node := forward.elsewhere(context, request, pod):
        if node in port_reports.switched_off(context.cache.snapshot):
            raise _switched_off(pod, node)
        return forward.stream(context, request, node)
    chunks = context.pod_io.logs(
        pod,
        container,
        follow=query.flag("follow"),
        previous=query.flag("previous"),
        since_s=since,
        tail=query.integer("tailLines"),
        timestamps=query.flag("timestamps"),
        limit_bytes=query.integer("limitBytes", least=1),
        after=tuple(query.all("after")[:AFTER_MAX]),
        last_run=query.flag("lastRun"),
    )

    async def produce(send: Send) -> None:
        async with aclosing(chunks):
            async for chunk in chunks:
                await send(chunk)

    return Stream(produce, TEXT, paged=True)


def _is_for_ended_pod(context: Context, route: ApiRoute, query: Query) -> bool:
    if kept := query.get("kept"):
        return kept != "never"
    return context.store.get(key_of(route)) is None


def _ended_log(context: Context, route: ApiRoute, request: Request) -> Stream:
    from edgek.server.streams import ended_logs

    query = request.query
    options = LogOptions(
        tail=query.integer("tailLines"),
        since=since_time(_since(query, context.now())),
        timestamps=query.flag("timestamps"),
        limit_bytes=query.integer("limitBytes", least=1),
    )
    return ended_logs.answer(context, route, request, options)


def _switched_off(pod: Pod, node: str) -> PeerUnavailable:
    hint = "try again when it is on"
    if pod.spec.results and (folder := results.copied_to(pod)):
        copy = edgek("volume", "cp", f"{pod.spec.results.claim_name}:/{folder}", ".")
        hint = f"the log is also among its results: {copy.plus(*namespace_words(pod.key))}"
    message = f"the log of pod {pod.key.name} is on the part-time host {node}, which is off"
    return PeerUnavailable(message, hint=hint)


async def exec_(context: Context, route: ApiRoute, request: Request) -> Answer:
    query = request.query
    pod, container = pod_and_container(context, route, query)
    argv = query.all("program") or query.all("command")
    if not argv:
        raise BadRequest("exec in pod: no command given")
    options = Streams.of(query)

    async def start(socket: Socket) -> ExecSession:
        overrides = _overrides(context, query, pod, container)
        if query.flag("envFollows"):
            overrides = evolve(overrides, variables=await _receive_variables(socket))
        return await context.pod_io.exec(
            pod,
            container,
            argv,
            stdin=options.stdin,
            stdout=options.stdout,
            stderr=options.stderr,
            tty=options.tty,
            overrides=overrides,
        )

    return _session(context, request, pod, options, start)


async def _receive_variables(socket: Socket) -> tuple[str, ...]:
    """Return the NAME=VALUE entries in the client's first message. Raises BadRequest."""
    with trio.move_on_after(VARIABLES_TIMEOUT_S):
        message = await socket.receive()
        if message and message[0] == VARIABLES:
            try:
                return tuple(message[1:].decode().split("\0"))
            except UnicodeDecodeError:
                raise BadRequest("exec in pod: a variable is not valid UTF-8") from None
    raise BadRequest("exec in pod: with envFollows, the first message must have the variables")


def _overrides(context: Context, query: Query, pod: Pod, container: str) -> Overrides:
    """Return what an exec asks for beyond its command, with the pod's rules for its users."""
    keep_running = query.flag("keepRunning")
    if not query.all("program"):
        return Overrides(keep_running=keep_running)
    return evolve(
        user_rules(context, pod, container),
        user=query.get("user"),
        directory=query.get("workingDir"),
        detach=query.flag("detach"),
        keep_running=keep_running,
    )


def user_rules(context: Context, pod: Pod, container: str) -> Overrides:
    """Return the rules of the pod and of its namespace for the users of a container."""
    spec = next(c for c in pod.spec.every_container if c.name == container)
    rules = rules_of(pod.spec, spec)
    namespace = context.cache.snapshot.get(Namespace, "", pod.key.namespace)
    is_restricted = namespace is not None and namespace.metadata.labels.get(ENFORCE) == "restricted"
    return evolve(rules, non_root=rules.non_root or is_restricted)


async def attach(context: Context, route: ApiRoute, request: Request) -> Answer:
    """Like exec, but connects to the container's main process."""
    pod, container = pod_and_container(context, route, request.query)
    options = Streams.of(request.query)

    async def start(_socket: Socket) -> ExecSession:
        if request.query.flag("replay"):
            return await context.pod_io.replay(pod, container, stdin=options.stdin)
        return await context.pod_io.attach(pod, container, stdin=options.stdin)

    return _session(context, request, pod, options, start)


def _session(
    context: Context,
    request: Request,
    pod: Pod,
    options: Streams,
    start: Callable[[Socket], Awaitable[ExecSession]],
) -> Answer:
    is_spdy = request.header("upgrade").lower() == "spdy/3.1"
    subprotocol = SUBPROTOCOLS[0] if is_spdy else subprotocol_of(request)

    async def serve(socket: Socket) -> None:
        try:
            session = await start(socket)
        except EdgekError as error:
            with suppress(trio.BrokenResourceError):  # The client may have left.
                await forward.send_status(socket, error)
            return
        first = STDOUT if options.stdout else STDERR if options.stderr else ERROR
        await run_exec(session, socket, first, closes=subprotocol == SUBPROTOCOLS[0])

    answer = Upgrade(serve, subprotocol)
    if node := forward.elsewhere(context, request, pod):
        answer = forward.socket(context, evolve(request, method="GET"), node, subprotocol)
    streams = 1 + options.stdin + options.stdout + options.stderr + options.tty
    return remote_command.over_spdy(answer, request, streams) if is_spdy else answer


@frozen
class Streams:
    stdin: bool
    stdout: bool
    stderr: bool
    tty: bool

    @classmethod
    def of(cls, query: Query) -> Streams:
        tty = query.flag("tty")
        stderr = query.flag("stderr") and not tty
        found = cls(query.flag("stdin"), query.flag("stdout"), stderr, tty)
        if not (found.stdin or found.stdout or found.stderr):
            raise BadRequest("exec in pod: you must specify at least 1 of stdin, stdout, stderr")
        return found


async def run_exec(session: ExecSession, socket: Socket, first: int, *, closes: bool) -> None:
    """Pumps both ways until the process has ended or the client is gone. An empty message on
    channel `first` tells the client that it has started, as Kubernetes does."""
    async with session, trio.open_nursery() as nursery:

        async def pump_in() -> None:
            while (message := await socket.receive()) is not None:
                await _take(session, message, closes=closes)
            nursery.cancel_scope.cancel()  # the client left

        nursery.start_soon(pump_in)
        try:
            await socket.send(bytes([first]))
            while (out := await session.receive()) is not None:
                await socket.send(bytes([out[0]]) + out[1])
            await socket.send(bytes([ERROR]) + orjson.dumps(exit_status(await session.wait())))
        except EdgekError as error:
            await forward.send_status(socket, error)
        except trio.BrokenResourceError:
            pass  # the client left
        nursery.cancel_scope.cancel()


async def _take(session: ExecSession, message: bytes, *, closes: bool) -> None:
    """One message of the client. What cannot be understood is ignored, as Kubernetes does."""
    match message[:1]:
        case b"\x00" if len(message) > 1:
            try:
                await session.send_stdin(message[1:])
            except trio.BrokenResourceError:
                return  # the process closed its stdin; it may still have things to say
        case b"\x04":
            size = _size(message[1:])
            if size is not None:
                await session.resize(*size)
        case b"\xff" if closes and message[1:2] == b"\x00":
            await session.close_stdin()


def exit_status(code: int) -> dict[str, Any]:
    """The Status that ends an exec: Success, or the exit code as a cause."""
    if code == 0:
        return {"metadata": {}, "status": "Success"}
    return {
        "metadata": {},
        "status": "Failure",
        "message": f"command terminated with non-zero exit code: exit status {code}",
        "reason": "NonZeroExitCode",
        "details": {"causes": [{"reason": "ExitCode", "message": str(code)}]},
    }


def _size(data: bytes) -> tuple[int, int] | None:
    try:
        size = orjson.loads(data)
        width, height = int(size["Width"]), int(size["Height"])
    except ValueError, TypeError, KeyError:
        return None
    return (width, height) if 0 < width < 65536 and 0 < height < 65536 else None


def subprotocol_of(request: Request, supported: tuple[str, ...] = SUBPROTOCOLS) -> str:
    """Chooses the first supported subprotocol that the client offers; "" stands for none. Raises
    BadRequest."""
    if request.header("upgrade").lower() != "websocket" or not request.header("sec-websocket-key"):
        raise BadRequest("reach pod: Upgrade request required").with_facts(cause="UpgradeRequired")
    if request.header("sec-websocket-version") != "13":
        raise BadRequest("reach pod: only WebSocket version 13 is supported")
    offered = [p.strip() for p in request.header("sec-websocket-protocol").split(",")]
    for known in supported:
        if known in offered:
            return known
    names = ", ".join(filter(None, supported))
    raise BadRequest(f"reach pod: offer one of the subprotocols {names}")


def pod_and_container(context: Context, route: ApiRoute, query: Query) -> tuple[Pod, str]:
    """Raises BadRequest if the container is unknown or ambiguous, or the pod has no node."""
    pod = fetch_pod(context, route)
    name = pod.metadata.name
    everyone = [c.name for c in pod.spec.every_container]
    wanted = query.get("container") or pod.metadata.annotations.get(DEFAULT_CONTAINER, "")
    if not wanted and len(pod.spec.containers) == 1:
        wanted = pod.spec.containers[0].name
    if not wanted:
        names = " ".join(everyone)
        raise BadRequest(
            f"a container name must be specified for pod {name}, choose one of: [{names}]"
        )
    if wanted not in everyone:
        raise BadRequest(f"container {wanted[:253]} is not valid for pod {name}")
    if not pod.spec.node_name:
        hint = command("why", pod.key)
        raise BadRequest(f"pod {name} is not assigned to a node yet", hint=str(hint))
    return pod, wanted


def _since(query: Query, now: float) -> float | None:
    """Age in seconds of the oldest wanted line."""
    seconds = query.integer("sinceSeconds", least=1)
    if seconds is not None:
        return float(seconds)
    text = query.get("sinceTime")
    if not text:
        return None
    at = seconds_of(text)
    if at is None:
        raise BadRequest(f"read query sinceTime: expected a time, got {text[:40]!r}")
    return max(0.0, now - at)
