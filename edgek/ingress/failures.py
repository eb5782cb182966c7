"""Finds the backends and login servers to which HAProxy cannot connect, and reports their routes.

HAProxy logs each request that no server answered to a socket, so the agent does nothing while all
is well. Only a failure to connect counts: until then the server has seen nothing of the request, so
neither a client nor the application's answer can cause it. The agent then tries the same connection
until it succeeds. That finds the cause, and ends the report on a host that gets no more requests.

Source: HAProxy 2.6 configuration manual, §8.5 (termination states).
"""

from __future__ import annotations

import re
import ssl
from collections.abc import Mapping
from pathlib import Path

import trio
from attrs import define

from edgek.api.meta import ObjectKey
from edgek.cache.snapshot import Snapshot
from edgek.ingress.haproxy import CONNECT_S, LOG_SOCKET
from edgek.ingress.servers import name_of
from edgek.node.health import BACKENDS, HealthRegistry
from edgek.routes.model import Backend, BackendTls, Routes
from edgek.routes.targets import slices_of

FAILURES_MIN, FAILING_S = 3, 10.0  # It takes so many over so long, with no connection between them.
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
_LINE = re.compile(r"(\S\S) (?:\d+\.)?(\S+) (\S+)\n?")  # the format in `haproxy._global`


@define
class _Streak:
    first: float
    last: float
    cause: Fault | None  # None until the agent has tried
    count: int = 0

    @property
    def lasting(self) -> bool:
        return self.count >= FAILURES_MIN and self.last - self.first >= FAILING_S


class Failures:
    def __init__(self, snapshot: Snapshot, health: HealthRegistry) -> None:
        self._snapshot = snapshot
        self._health = health
        self._servers: dict[str, Backend] = {}  # by their names in HAProxy
        self._users: dict[tuple[str, ObjectKey], bool] = {}  # (server, route) -> for its login
        self._streaks: dict[str, _Streak] = {}
        self._unusable: Mapping[str, Fault] = {}
        self._scope = trio.CancelScope()

    def follow(self, routes: Routes, unusable: Mapping[str, Fault]) -> None:
        """Say what the proxy serves, and which outside names it cannot use."""
        self._servers, self._users, self._unusable = {}, {}, unusable
        for route in routes.routes:
            for backend in route.servers:
                self._servers[name := name_of(backend)] = backend
                self._users[name, route.source] = backend not in route.backends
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
        name = name if state in ("SC", "sC") else nowhere
        if self._matters(name):
            now = trio.current_time()
            if name not in self._streaks:
                unresolved = name == nowhere and not self._servers[name].service
                self._streaks[name] = _Streak(now, now, UNRESOLVED if unresolved else None)
                nursery.start_soon(self._probe, name)
            streak = self._streaks[name]
            streak.last, streak.count = now, streak.count + 1
            self._report()

    def _matters(self, name: str) -> bool:
        """A backend without a ready pod has a verdict of its own, and may be stopped on purpose."""
        if (server := self._servers.get(name)) is None:
            return False
        is_login = any(login for (used, _), login in self._users.items() if used == name)
        endpoints = (e for each in slices_of(server, self._snapshot) for e in each.endpoints)
        ready = any(endpoint.conditions.ready is not False for endpoint in endpoints)
        return is_login or ready or bool(server.alias)

    async def _probe(self, name: str) -> None:
        streak = self._streaks[name]
        while self._matters(name):
            quiet_s = trio.current_time() - streak.last
            # HAProxy does not read /etc/hosts, so its own word on a name counts for a while.
            if streak.cause != UNRESOLVED or quiet_s > 6 * FAILING_S:
                fault = await _fault(self._servers[name])
                if fault is None or (quiet_s > FORGET_S and not streak.lasting):
                    break
                if streak.cause not in (fault, UNRESOLVED):
                    streak.cause = fault
                    self._report()
            await trio.sleep(min(PROBE_S_MIN + quiet_s / 10, PROBE_S_MAX))
        del self._streaks[name]
        self._report()

    def _report(self) -> None:
        lines = {}
        for (name, source), is_login in self._users.items():
            server, streak = self._servers[name], self._streaks.get(name)
            alias = server.alias[0] if server.alias else ""
            if cause := self._unusable.get(alias) or (streak and streak.lasting and streak.cause):
                fault, remedy = cause
                title = alias or (f"Service {server.service}" if server.service else server.address)
                title = f"the login server ({title})" if is_login else title
                lines[source] = f"{source}: {fault.format(title)}; {remedy}"
        said = " | ".join(sorted(lines.values())[:NAMED_MAX])
        self._health.report(BACKENDS, ok=not said, reason="Failing", message=said, blocking=False)


async def _fault(server: Backend) -> Fault | None:
    """Connect as HAProxy does, and send no request. None if some endpoint takes the connection."""
    fault = CONNECT
    for place in [(server.address, server.port)] if server.address else server.endpoints or ():
        fault = CONNECT
        try:
            with trio.fail_after(2 * CONNECT_S):
                async with await trio.open_tcp_stream(*place) as stream:
                    if tls := server.tls:
                        fault, host = HANDSHAKE, tls.host or None
                        secure = trio.SSLStream(stream, _context(tls), server_hostname=host)
                        await secure.do_handshake()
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
