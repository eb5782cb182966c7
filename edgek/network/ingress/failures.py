"""Finds the backends and login servers that HAProxy cannot use, and reports their routes.

HAProxy logs each request that no server answered to a socket, so the agent does nothing while all
is well. A client can cause such a line, so it counts only while the agent's own attempts fail too.
The agent connects, and if the server took a request without answering, it also sends a request, to
which any status will do. That finds the cause, and ends the report without further clients.
A backend gets at least a minute for each request. A restarted agent forgets earlier failures.

HAProxy also logs each 5xx. That is a backend's own affair, but a login server's closes the route.
So the agent asks it as the proxy would for a visitor, and takes a 5xx for a failure.
That request has no cookies.

Source: HAProxy 2.6 configuration manual, §8.5 (termination states).
"""

from __future__ import annotations

import math
import re
import ssl
import time
from collections.abc import Mapping
from pathlib import Path
from string import Template

import trio
from attrs import define, evolve

from edgek.api.machinery.times import epoch_to_wire
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.snapshot import Snapshot
from edgek.host.facts.health import BACKENDS, HealthRegistry
from edgek.network.ingress.haproxy import CONNECT_S, IDLE_S, LOG_SOCKET
from edgek.network.ingress.logins import ANSWER_S
from edgek.network.ingress.servers import name_of
from edgek.network.routes.model import Backend, BackendTls, ForwardLogin, Routes
from edgek.network.routes.targets import slices_of

FAILURES_MIN, FAILING_S = 3, 10.0  # It takes so many over so long, with no success between them.
FORGET_S = 600.0  # for failures that were too few
PROBE_S_MIN, PROBE_S_MAX = 1.0, 10.0  # The pause grows with the time since the last failure.
READ_S = 0.01  # between two lines; the kernel drops the rest of a flood
NAMED_MAX = 50  # routes in the report

Fault = tuple[str, str]  # what fails, and the remedy
CONNECT = (
    "{} takes no connection",
    "start it, and check its port and any firewall or NetworkPolicy in front of it",
)
HANDSHAKE = (
    "the TLS handshake with {} fails",
    "if it speaks plain HTTP, remove backend-protocol or the BackendTLSPolicy, or write http:// "
    "for a login server",
)
ONLY_TLS = (
    "{} speaks TLS on that port",
    "write https:// for a login server, annotate an Ingress with nginx.ingress.kubernetes.io/"
    "backend-protocol=HTTPS (or GRPCS), or use a BackendTLSPolicy or an IngressRoute's scheme",
)
SILENT = (
    "{} takes connections but gives no HTTP answer",
    "restart it if it hangs, or correct the port or protocol, such as backend-protocol for gRPC",
)
ERRS = (
    "{} answers with a server error (5xx)",
    "read its log, and check the path in its URL",
)
AUTHORITY = (
    "the certificate of {} has expired, or its CA is not trusted",
    "renew the certificate, or name its CA in the BackendTLSPolicy or the Middleware",
)
HOST_NAME = (
    "the certificate of {} is for another name",
    "make the certificate agree with the name in the BackendTLSPolicy or the login's URL",
)
UNRESOLVED = (
    "DNS has no IPv4 address for {}",
    "correct the name, or add it to the name server in that host's /etc/resolv.conf",
)
INSIDE = (
    "{} has an address of a host or of the cluster, or a reserved one, which no alias may reach",
    "route to the pods' own Service, or have an administrator list the address in the Endpoints of "
    "a Service without a selector",
)
_HTTP2 = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0"  # the preface, with empty SETTINGS
_OPTIONS = "OPTIONS * HTTP/1.1\r\nHost: localhost\r\n\r\n"  # It names no resource.
_WEBSOCKET = (  # for a server that ignores all else
    "GET / HTTP/1.1\r\nHost: localhost\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
    "Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\n\r\n"
)
_LINE = re.compile(r"(\S\S) (?:\d+\.)?(\S+) (\S+)\n?")  # the format in `haproxy._global`


@define
class _Streak:
    first: float
    last: float
    cause: Fault | None  # None until the agent has tried
    count: int = 0
    unanswered: bool = False  # The server took some request, so a connection proves nothing.

    @property
    def lasting(self) -> bool:
        return self.count >= FAILURES_MIN and self.last - self.first >= FAILING_S


class Failures:
    def __init__(self, snapshot: Snapshot, health: HealthRegistry) -> None:
        self._snapshot = snapshot
        self._health = health
        self._servers: dict[str, Backend] = {}  # by their names in HAProxy
        self._users: dict[tuple[str, ObjectKey], bool] = {}  # (server, route) -> for its login
        self._questions: dict[str, dict[str, float]] = {}  # server -> request -> seconds to wait
        self._since: dict[str, str] = {}  # by the lines of the report
        self._logins: dict[str, dict[str, str]] = {}  # login server -> path -> a request for it
        self._streaks: dict[tuple[str, bool], _Streak] = {}  # by server, and whether it is of 5xx
        self._unusable: Mapping[str, Fault] = {}
        self._scope = trio.CancelScope()

    def follow(self, routes: Routes, unusable: Mapping[str, Fault]) -> None:
        """Say what the proxy serves, and which outside names it cannot use."""
        self._servers, self._users, self._questions, self._unusable = {}, {}, {}, unusable
        self._logins = {}
        for route in routes.routes:
            logins = {step.server: step for step in route.filters if isinstance(step, ForwardLogin)}
            wait_s = math.inf if route.timeout_s == 0 else max(route.timeout_s or 0, IDLE_S)
            for backend in route.servers:
                self._servers[name := name_of(backend)] = backend
                self._users[name, route.source] = backend in logins or backend not in route.backends
                asked = self._questions.setdefault(name, {})
                if login := logins.get(backend):
                    by_path = self._logins.setdefault(name, {})
                    request = by_path.setdefault(login.path, _login_request(login, route.host))
                    asked[request] = ANSWER_S
                else:
                    for request in (_HTTP2,) if backend.http2 else (_OPTIONS, _WEBSOCKET):
                        asked[request] = max(asked.get(request, 0), wait_s)
        self._report()

    def close(self) -> None:
        self._scope.cancel()
        self.follow(Routes(), {})

    async def run(self, directory: Path, *, task_status: trio.TaskStatus[None]) -> None:
        """Until it is closed."""
        with self._scope, trio.socket.socket(trio.socket.AF_UNIX, trio.socket.SOCK_DGRAM) as sock:
            (directory / LOG_SOCKET).unlink(missing_ok=True)
            await sock.bind(str(directory / LOG_SOCKET))
            task_status.started()
            async with trio.open_nursery() as nursery:
                while True:
                    self._count((await sock.recv(1024)).decode(errors="replace"), nursery)
                    await trio.sleep(READ_S)

    def _count(self, line: str, nursery: trio.Nursery) -> None:
        if (found := _LINE.fullmatch(line)) is None:
            return
        state, name, nowhere = found.groups()
        unanswered = state in ("SH", "sH", "PH")
        erred = state == "--" and name in self._logins
        name = name if unanswered or erred or state in ("SC", "sC") else nowhere
        if self._matters(name):
            now = trio.current_time()
            if (name, erred) not in self._streaks:
                unresolved = name == nowhere and not self._servers[name].service
                self._streaks[name, erred] = _Streak(now, now, UNRESOLVED if unresolved else None)
                nursery.start_soon(self._probe, name, erred)
            streak = self._streaks[name, erred]
            streak.last, streak.count = now, streak.count + 1
            streak.unanswered |= unanswered
            self._report()

    def _matters(self, name: str) -> bool:
        """A backend without a ready pod has a verdict of its own, and may be stopped on purpose."""
        if (server := self._servers.get(name)) is None:
            return False
        is_login = any(login for (used, _), login in self._users.items() if used == name)
        endpoints = (e for each in slices_of(server, self._snapshot) for e in each.endpoints)
        ready = any(endpoint.conditions.ready is not False for endpoint in endpoints)
        return is_login or ready or bool(server.alias)

    async def _probe(self, name: str, erred: bool) -> None:
        streak = self._streaks[name, erred]
        await trio.sleep(PROBE_S_MIN)  # Clients must not set the pace.
        while name in self._logins if erred else self._matters(name):
            quiet_s = trio.current_time() - streak.last
            # HAProxy does not read /etc/hosts, so its own word on a name counts for a while.
            if streak.cause != UNRESOLVED or quiet_s > 6 * FAILING_S:
                asked = self._questions[name] if streak.unanswered else {"": 0}
                if erred:
                    asked = dict.fromkeys(self._logins[name].values(), ANSWER_S)
                if streak.cause == SILENT:  # A long wait would hide that it is back.
                    asked = {request: min(wait_s, IDLE_S) for request, wait_s in asked.items()}
                fault = await _fault(self._servers[name], asked, erred)
                if fault is None or (quiet_s > FORGET_S and not streak.lasting):
                    break
                if streak.cause not in (fault, UNRESOLVED):
                    streak.cause = fault
                    self._report()
            await trio.sleep(min(PROBE_S_MIN + quiet_s / 10, PROBE_S_MAX))
        del self._streaks[name, erred]
        self._report()

    def _report(self) -> None:
        lines = {}
        details = {}
        for (name, source), is_login in self._users.items():
            server = self._servers[name]
            streaks = (self._streaks.get((name, erred)) for erred in (False, is_login))
            causes = (streak.cause for streak in streaks if streak and streak.lasting)
            alias = server.alias[0] if server.alias else ""
            if cause := self._unusable.get(alias) or next(filter(None, causes), None):
                fault, remedy = cause
                title = alias or (f"Service {server.service}" if server.service else server.address)
                title = f"the login server ({title})" if is_login else title
                lines[source] = f"{source}: {fault.format(title)}; {remedy}"
                details[source] = {"fault": fault.format(title), "remedy": remedy}
        now = epoch_to_wire(time.time())
        self._since = {line: self._since.get(line, now) for line in sorted(lines.values())}
        said = " | ".join([f"{line} (since {at})" for line, at in self._since.items()][:NAMED_MAX])
        facts = {}
        for source in sorted(lines, key=lambda key: lines[key])[:NAMED_MAX]:
            failure = {**details[source], "since": self._since[lines[source]]}
            facts.update({f"{source} {name}": value for name, value in failure.items()})
        self._health.report(
            BACKENDS, ok=not said, reason="Failing", message=said, blocking=False, facts=facts
        )


def _login_request(login: ForwardLogin, route_host: str) -> str:
    """Return a question about the route's start page. Without its headers, some servers say 500."""
    host = route_host.replace("*", "www") or "localhost"
    path = Template(login.path).safe_substitute(
        scheme="https",
        host=host,
        http_host=host,
        request_method="GET",
        request_uri="/",
        escaped_request_uri="%2F",
    )
    return (
        f"GET {path} HTTP/1.1\r\nHost: {login.host}\r\n"
        f"X-Original-URL: https://{host}/\r\nX-Original-Method: GET\r\n"
        f"X-Forwarded-Proto: https\r\nX-Forwarded-Host: {host}\r\n"
        "X-Forwarded-Uri: /\r\nX-Forwarded-Method: GET\r\n\r\n"
    )


async def _fault(server: Backend, asked: Mapping[str, float], strict: bool) -> Fault | None:
    """None if some endpoint answers one of the requests. With `strict`, a 5xx does not count."""
    fault: Fault | None = CONNECT
    for place in [(server.address, server.port)] if server.address else server.endpoints or ():
        for request, wait_s in asked.items():
            if (fault := await _attempt(server, place, request, wait_s, strict)) is None:
                return None
        if fault == SILENT and not server.tls:
            fault = SILENT if await _attempt(evolve(server, tls=BackendTls()), place) else ONLY_TLS
    return fault


async def _attempt(
    server: Backend,
    place: tuple[str, int],
    request: str = "",
    wait_s: float = 0,
    strict: bool = False,
) -> Fault | None:
    """Connect as HAProxy does. Without a request, that is all."""
    fault = CONNECT
    stream: trio.abc.Stream
    try:
        with trio.fail_after(2 * CONNECT_S) as limit:
            async with await trio.open_tcp_stream(*place) as stream:
                if tls := server.tls:
                    fault, context = HANDSHAKE, _context(tls)
                    context.set_alpn_protocols(["h2"] if server.http2 else [])
                    stream = trio.SSLStream(stream, context, server_hostname=tls.host or None)
                    await stream.do_handshake()
                if not request:
                    return None
                fault, limit.deadline = SILENT, trio.current_time() + wait_s
                await stream.send_all(request.encode())
                answer, needed = b"", len("HTTP/1.1 5" if strict else "HTTP")
                while len(answer) < needed and (more := await stream.receive_some()):
                    answer += more
                if strict and re.match(rb"HTTP/1\.\d 5", answer):
                    return ERRS
                if answer[3:4] == b"\4" if server.http2 else answer.startswith(b"HTTP"):
                    return None
    except (OSError, ValueError, trio.BrokenResourceError, trio.TooSlowError) as error:
        if isinstance(cause := error.__cause__, ssl.SSLCertVerificationError):
            fault = HOST_NAME if "mismatch" in cause.verify_message else AUTHORITY
    return fault


def _context(tls: BackendTls) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = bool(tls.authority and tls.host)
    if tls.authority == "system":
        context.load_default_certs()
    elif tls.authority:
        context.load_verify_locations(cadata=re.sub(r"[^\n -~]", "", tls.authority))
    else:
        context.verify_mode = ssl.CERT_NONE
    return context
