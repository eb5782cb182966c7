"""Serves services/proxy and pods/proxy: one HTTP request to a pod or to an endpoint of a Service.

The pod is not trusted. It never sees the client's credentials, its pages run in a sandbox with an
origin of their own, it cannot set state for the API's origin, and it can redirect only to itself.
Scripts in that sandbox can call neither the API nor the pod.
"""

from __future__ import annotations

import random
import re
from collections.abc import Iterable, Iterator
from contextlib import suppress
from urllib.parse import unquote, urljoin, urlsplit

import h11
import trio

from edgek.api.kinds.endpoints import address_problem
from edgek.api.kinds.endpointslice import SERVICE_NAME_LABEL, EndpointSlice
from edgek.api.meta import LabelSelector, ObjectKey
from edgek.api.remedies.advice import command
from edgek.cluster.store.api import Document
from edgek.errors import BadRequest, EdgekError, Forbidden, NotFound, Unsupported
from edgek.server.context import Context, fetch, kind_of, shown
from edgek.server.http.messages import Answer, Headers, Reply, Request, Send, Stream
from edgek.server.routes import ApiRoute
from edgek.server.streams.tunnel import port_number
from edgek.util.classes import evolve, frozen
from edgek.util.net.http_client import Connection, HTTPError, authority, unverified_tls

CONNECT_TIMEOUT_S = 10.0
SILENCE_TIMEOUT_S = 300.0  # for the head of the answer, and for each piece of its body
HEAD_BYTES_MAX = 65_536
SANDBOX = ("content-security-policy", "sandbox allow-scripts allow-downloads")

_HOP = "connection|keep-alive|proxy-.*|te|trailer|transfer-encoding|upgrade"
_NOT_TO_POD = re.compile(
    f"{_HOP}|host|expect|content-length|authorization|cookie|impersonate-.*|sec-websocket-.*"
    "|(x-)?edgek-.*|x-remote-.*|x-forwarded-.*|forwarded"
)
_NOT_TO_CLIENT = re.compile(
    f"{_HOP}|date|set-cookie2?|access-control-.*|www-authenticate|clear-site-data|refresh|link"
    "|alt-svc|strict-transport-security|service-worker-allowed|nel|report-to|reporting-endpoints"
)


class NoEndpoint(EdgekError):
    reason = "ServiceUnavailable"
    status = 503


class BadGateway(EdgekError):
    reason = "InternalError"
    status = 502


@frozen
class ProxyTarget:
    scheme: str
    address: str
    port: int

    @property
    def authority(self) -> str:
        return authority(self.address, self.port)


async def proxy(context: Context, route: ApiRoute, request: Request) -> Answer:
    if request.header("upgrade").lower().startswith(("websocket", "spdy")):
        raise Unsupported("proxy request: upgrades are not supported", hint="use port-forward")
    target = _target(context, route)
    # The first seven segments are api/v1/namespaces/NS/KIND/NAME/proxy.
    *parts, path = f"{request.path.lstrip('/')}/".split("/", 7)
    prefix, query = "/" + "/".join(parts), f"?{request.query.text}" if request.query.text else ""
    if not path and request.method in ("GET", "HEAD"):  # Relative links need the slash.
        return Reply(301, headers=(("location", f"{prefix}/{query}"),))
    exchange = _Exchange(target, request, prefix, f"/{path[:-1]}{query}")
    return Stream(exchange.produce, head=lambda: exchange.head)


def _target(context: Context, route: ApiRoute) -> ProxyTarget:
    match route.name.split(":"):
        case [name]:
            scheme, port = "http", ""
        case [name, port]:
            scheme = "http"
        case ["http" | "https" as scheme, name, port]:
            pass
        case _:
            raise BadRequest("proxy request: expected NAME, NAME:PORT or https:NAME:PORT")
    doc = shown(context, fetch(context, evolve(route, name=name)))
    is_pod = kind_of(route).name == "Pod"
    address, number = _of_pod(doc, port) if is_pod else _of_service(context, doc, port)
    if problem := address_problem(address):
        raise Forbidden(f"proxy request to {address}: {problem}")
    return ProxyTarget(scheme, address, number)


def _of_pod(pod: Document, port: str) -> tuple[str, int]:
    name, status = pod["metadata"]["name"], pod.get("status") or {}
    if status.get("phase") != "Running" or not status.get("podIP"):  # It may be another's by now.
        hint = command("why", ObjectKey("Pod", pod["metadata"]["namespace"], name))
        raise BadRequest(f"proxy request: pod {name} is not running", hint=str(hint))
    declared = (p for c in pod["spec"]["containers"] for p in c.get("ports") or ())
    matching = (p["containerPort"] for p in declared if port in ("", p.get("name")))
    number = port_number(port) or next(matching, 0 if port else 80)
    if not number:
        raise NotFound(f"proxy request: pod {name} has no port {port[:63]!r}")
    return status["podIP"], number


def _of_service(context: Context, service: Document, port: str) -> tuple[str, int]:
    namespace, name = service["metadata"]["namespace"], service["metadata"]["name"]
    ports = [p for p in service["spec"].get("ports") or () if p.get("protocol", "TCP") == "TCP"]
    chosen = [p for p in ports if port in (p.get("name", ""), str(p["port"]))]
    if not chosen and (port or len(ports) != 1):
        known = ", ".join(f"{name}:{p.get('name') or p['port']}" for p in ports) or "none"
        raise NotFound(f"proxy request: Service {name} has no such TCP port; it has {known}")
    port_name = (chosen or ports)[0].get("name", "")
    labelled = LabelSelector(match_labels={SERVICE_NAME_LABEL: name})
    ready = [
        (endpoint.addresses[0], p.port)
        for slice_ in context.cache.snapshot.list(EndpointSlice, namespace, labelled)
        for p in slice_.ports
        if (p.name or "") == port_name and p.port
        for endpoint in slice_.endpoints
        if endpoint.conditions.ready is not False
        and endpoint.node_name not in context.cache.presence.away
    ]
    if not ready:
        hint = command("why", ObjectKey("Service", namespace, name))
        raise NoEndpoint(f'no endpoints available for service "{name}"', hint=str(hint))
    return random.choice([e for e in ready if ":" not in e[0]] or ready)


class _Exchange:
    """One request and its answer, over a connection of their own."""

    def __init__(self, target: ProxyTarget, request: Request, prefix: str, path: str) -> None:
        self._target, self._request, self._prefix, self._path = target, request, prefix, path
        self.head: tuple[int, Headers] = (0, ())

    async def produce(self, send: Send) -> None:
        target = self._target
        http = Connection(await connect(target), HEAD_BYTES_MAX, SILENCE_TIMEOUT_S)
        try:
            await self._ask(http)
            head = await http.head()
            self.head = head.status_code, (*self._answer_headers(head), SANDBOX)
            await send(b"")
            while data := await http.piece():
                await send(data)
        except trio.TooSlowError as error:
            raise _failed(target, f"no answer in {SILENCE_TIMEOUT_S:.0f} s") from error
        except HTTPError as error:
            raise _failed(target, f"no complete {target.scheme} answer") from error
        finally:
            await trio.aclose_forcefully(http.stream)

    async def _ask(self, http: Connection) -> None:
        request = self._request
        headers = [
            ("host", self._target.authority),
            ("connection", "close"),
            ("x-forwarded-uri", request.path),
            *_passed(request.headers.items(), _NOT_TO_POD),
        ]
        if request.body or request.method not in ("GET", "HEAD"):
            headers.append(("content-length", str(len(request.body))))
        encoded = [(name.encode(), value.encode("latin-1")) for name, value in headers]
        head = h11.Request(method=request.method, target=self._path, headers=encoded)
        try:
            with suppress(HTTPError):  # It may have answered without reading the body.
                await http.ask(head, request.body)
        except trio.TooSlowError as error:
            raise _failed(self._target, "it does not read the request") from error

    def _answer_headers(self, response: h11.Response) -> Iterator[tuple[str, str]]:
        # h11 sends only ASCII, and a body has either chunks or a length.
        pairs = [(n.decode(), v.decode("ascii", "backslashreplace")) for n, v in response.headers]
        chunked = "transfer-encoding" in dict(pairs)
        for name, value in _passed(pairs, _NOT_TO_CLIENT):
            if name == "location":
                if location := self._location(value):
                    yield name, location
                elif 300 <= response.status_code < 400:
                    raise _failed(self._target, f"it redirects elsewhere, to {value[:200]}")
            elif not (chunked and name == "content-length"):
                yield name, value

    def _location(self, value: str) -> str:
        """The location as a path of the proxy, or "" if it is not on the target. A client would
        follow it with its credentials, so it must not lead to the API."""
        target = self._target
        try:
            url = urlsplit(urljoin(f"{target.scheme}://{target.authority}{self._path}", value))
            default = 443 if url.scheme == "https" else 80
            found = ProxyTarget(url.scheme, url.hostname or "", url.port or default)
        except ValueError:
            return ""
        if found != target or ".." in re.split(r"[/\\]", unquote(url.path)):
            return ""
        return url._replace(scheme="", netloc="", path=self._prefix + (url.path or "/")).geturl()


def _passed(headers: Iterable[tuple[str, str]], dropped: re.Pattern[str]) -> list[tuple[str, str]]:
    return [(name, value) for name, value in headers if not dropped.fullmatch(name)]


async def connect(target: ProxyTarget) -> trio.abc.Stream:
    """Raises BadGateway."""
    try:
        with trio.fail_after(CONNECT_TIMEOUT_S):
            stream = await trio.open_tcp_stream(target.address, target.port)
    except trio.TooSlowError as error:
        raise _failed(target, f"no connection in {CONNECT_TIMEOUT_S:.0f} s") from error
    except OSError as error:
        raise _failed(target, "the connection was refused, or there is no route") from error
    if target.scheme == "http":
        return stream
    return trio.SSLStream(stream, unverified_tls(), https_compatible=True)


def _failed(target: ProxyTarget, why: str) -> BadGateway:
    return BadGateway(f"proxy request to {target.authority}: {why}")
