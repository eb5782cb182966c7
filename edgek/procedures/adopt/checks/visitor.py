"""Asks a group's ports and routes as a visitor does, before, during and after a move.

What answered before must answer again, and the time in between is the downtime. It is printed
for each route, and the longest counts for the group. Requests have the user agent `edgek-adopt`.

A TCP port answers if it accepts a connection and keeps it open. For `GET /`, 2xx or 3xx must stay
so, 401 or 403 must stay so, and another 4xx must be the same, but 429 always counts. After 404 or
5xx, any status will do. A wrong status below 500 ends the wait after PATIENCE_S.
"""

from __future__ import annotations

import http.client
import json
import socket
import ssl
import threading
import time
from collections.abc import Collection, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from functools import cache
from pathlib import Path
from typing import NamedTuple

from attrs import define

from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.procedures.adopt.checks import routes
from edgek.procedures.adopt.common import cluster
from edgek.procedures.docker.docker import Container
from edgek.procedures.manifests.compose import local_node
from edgek.util import atomic
from edgek.util.humanize import table

CONNECT_S = 1.0
ANSWER_S = 10.0
HOLD_S = 0.3  # A forwarder with nothing behind it accepts a connection, and closes it at once.
SILENT_S = 3.0  # A port that answers no request within this time does not speak HTTP.
PAUSE_UP_S, PAUSE_DOWN_S = 0.5, 0.2
PAUSE_PORT_S = 5.0  # once it is back: MySQL blocks a host after 100 connections without a login
PATIENCE_S = 30.0  # with a wrong answer, such as 403, which waiting seldom mends
TELL_S = 15.0
POLL_S = 0.1
NAMES_MAX = 100  # for one port
OPEN, SILENT, NONE = 1, 2, 0  # the answers of a port without HTTP; others are HTTP's statuses
_USUAL = (("http", 80), ("https", 443))
# Their programs wait for the client too, but log a request as an attack, or print it.
_NOT_HTTP = (53, 139, 389, 445, 515, 636, 853, 1883, 5432, 5672, 6379, 8883, 9100, 11211, 27017)
_UNKNOWN_NAME = "edgek-adopt.invalid"


class VisitedRoute(NamedTuple):
    scheme: str  # "tcp", "http" or "https"
    address: str  # "" for the host's own
    port: int
    host: str = ""
    path: str = "/"

    def __str__(self) -> str:
        if self.scheme == "tcp":
            return f"port {self.port}"
        is_usual = (self.scheme, self.port) in _USUAL
        port = "" if is_usual else f":{self.port}"
        return f"{self.scheme}://{self.host or _target(self)}{port}{self.path.rstrip('/')}"


class Check(NamedTuple):
    route: VisitedRoute
    before: int  # its answer
    may_be_lost: bool = False  # It may lead to a container that does not move.


@cache
def _own_address() -> str:
    """Return this host's address on the LAN. An allow-list treats it as it treats visitors."""
    with suppress(Failure, KeyError, OSError):
        for entry in cluster.every("Node")[local_node()]["status"]["addresses"]:
            if entry["type"] == "InternalIP":
                with socket.create_server((entry["address"], 0)):  # It is still this host's.
                    return str(entry["address"])
    return "127.0.0.1"


def _target(route: VisitedRoute) -> str:
    """Return the address to connect to."""
    return "::1" if route.address == "::" else route.address or _own_address()


def ask(route: VisitedRoute, timeout_s: float = ANSWER_S) -> int:
    return _ask_port(route) if route.scheme == "tcp" else _ask_http(route, timeout_s)[0]


def _ask_port(route: VisitedRoute) -> int:
    """Connect without sending anything. Return OPEN for a greeting, or else SILENT or NONE."""
    with suppress(OSError), socket.create_connection((_target(route), route.port), CONNECT_S) as to:
        to.settimeout(HOLD_S)
        try:
            return OPEN if to.recv(1) else NONE
        except TimeoutError:
            return SILENT
    return NONE


@cache
def _tls() -> ssl.SSLContext:
    """Return a context that accepts any certificate, since nothing is sent that needs trust."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def _ask_http(route: VisitedRoute, timeout_s: float) -> tuple[int, str]:
    """Return the status of a GET request, and the headers that tell one site from another."""
    address = _target(route)
    with (
        suppress(OSError, ValueError, http.client.HTTPException),
        closing(http.client.HTTPConnection(route.host or address, route.port)) as connection,
    ):
        connection.sock = socket.create_connection((address, route.port), CONNECT_S)
        connection.sock.settimeout(timeout_s)
        if route.scheme == "https":
            connection.default_port = 443
            name = route.host or None
            connection.sock = _tls().wrap_socket(connection.sock, server_hostname=name)
        connection.request("GET", route.path, headers={"User-Agent": "edgek-adopt"})
        with connection.getresponse() as response:
            marks = (response.getheader(key, "") for key in ("Content-Type", "Content-Length"))
            return response.status, " ".join(marks)
    return NONE, ""


def is_as_before(before: int, now: int) -> bool:
    """Return whether an answer is as good as the earlier one. A protected route must stay so."""
    if now == NONE or before in (OPEN, SILENT):
        return now != NONE
    if before == 404 or before >= 500:  # Only the port answered, and no application.
        return True
    if before < 400:
        return now < 400 or now == 429
    return now in ((401, 403, 429) if before in (401, 403) else (before, 429))


def _survey_port(
    address: str, port: int, inside: int, names: Collection[str]
) -> dict[VisitedRoute, int]:
    """Return the answer of a port, and of each host name that it treats as a site of its own.

    A trial request shows whether the port speaks HTTPS or HTTP.
    `inside` is the container's port."""
    plain = VisitedRoute("tcp", address, port)
    first = _ask_port(plain)
    if first != SILENT or inside in _NOT_HTTP:
        return {} if first == NONE else {plain: first}
    # A server of HTTPS answers plain HTTP with 400, and a proxy may need a name for its handshake.
    for scheme in ("https", "http"):
        own = VisitedRoute(scheme, address, port)
        answer = ask(own, ANSWER_S if (scheme, inside) in _USUAL else SILENT_S)
        if answer != NONE:
            break
    else:
        own, answer = plain, first
    if own.scheme == "tcp" and not names:
        return {own: answer}
    scheme = "https" if own.scheme == "tcp" or answer == 400 else own.scheme
    unknown = _ask_http(VisitedRoute(scheme, address, port, _UNKNOWN_NAME), SILENT_S)
    named = [VisitedRoute(scheme, address, port, name) for name in sorted(names)[:NAMES_MAX]]
    with ThreadPoolExecutor(8) as pool:
        timeout_s = SILENT_S if own.scheme == "tcp" else ANSWER_S
        answers = list(pool.map(lambda route: _ask_http(route, timeout_s), named))
    found = {own: answer}
    for route, (status, marks) in zip(named, answers, strict=True):
        if (status, marks) != unknown and status not in (NONE, 404) and status < 500:
            found[route] = status
    return found


def survey(
    moving: Sequence[Container],
    staying: Sequence[Container],
    more: Iterable[VisitedRoute] = (),
    gone: Sequence[Container] = (),
) -> list[Check]:
    """Return the ports and routes that answer now, twice alike.

    `staying` are the containers that the moving ones will no longer reach by name, and those that
    are `gone` will run nowhere. `more` are routes that are known otherwise."""
    declared = {name for each in (*moving, *staying) for name in routes.declared_names(each)}

    def of_container(container: Container) -> list[Check]:
        ports = routes.ports(container)
        text = routes.configuration(container) if ports else ""
        names = routes.configured_names(text)
        is_cut_off = container in staying or routes.mentions(text, (*staying, *gone))
        checks: list[Check] = []
        for (address, port), inside in ports.items():
            is_web = port in routes.WEB_PORTS or inside in routes.WEB_PORTS
            answers = _survey_port(address, port, inside, names | declared if is_web else names)
            checks += (Check(route, answer, is_cut_off) for route, answer in answers.items())
        return checks

    with ThreadPoolExecutor(8) as pool:
        found = {c.route: c for each in pool.map(of_container, (*moving, *staying)) for c in each}
        others = [route for route in dict.fromkeys(more) if route not in found]
        for route, answer in zip(others, pool.map(ask, others), strict=True):
            found[route] = Check(route, answer, may_be_lost=bool(staying))
        checks = [check for check in found.values() if check.before != NONE]
        again = pool.map(ask, (check.route for check in checks))
        return [c for c, now in zip(checks, again, strict=True) if is_as_before(c.before, now)]


def store(files: Iterable[Path], checks: Sequence[Check]) -> None:
    """Keep the answers in each file, for a move that is interrupted while nothing answers."""
    rows = [{**c.route._asdict(), "answer": c.before, "mayBeLost": c.may_be_lost} for c in checks]
    for file in files:
        atomic.write(file, json.dumps({"version": 1, "routes": rows}, indent=1).encode())


def load(files: Iterable[Path]) -> list[Check]:
    """Return the answers that `store` has kept. A missing or unreadable file has none."""
    found = {}
    for file in files:
        with suppress(OSError, ValueError, KeyError, TypeError):
            for row in json.loads(file.read_bytes())["routes"]:
                route = VisitedRoute(*(row[field] for field in VisitedRoute._fields))
                found[route] = Check(route, row["answer"], row["mayBeLost"])
    return list(found.values())


@define
class _Seen:
    """What the visitor has seen of one route."""

    check: Check
    answer: int
    asked_at: float = 0.0  # when the request for that answer began
    down_at: float | None = None  # when it first failed
    up_at: float | None = None  # since when it answers again

    def note(self, answer: int, began: float, ended: float) -> None:
        if not is_as_before(self.check.before, answer):
            self.up_at = None
            self.down_at = began if self.down_at is None else self.down_at
        elif self.down_at is not None and self.up_at is None:
            self.up_at = ended
        self.answer = answer
        self.asked_at = began

    @property
    def is_up(self) -> bool:
        return is_as_before(self.check.before, self.answer)

    @property
    def downtime_s(self) -> float:
        return 0.0 if self.down_at is None or self.up_at is None else self.up_at - self.down_at

    @property
    def pause_s(self) -> float:
        """The time until the next request."""
        if self.check.route.scheme == "tcp" and self.up_at is not None:
            return PAUSE_PORT_S
        return PAUSE_UP_S if self.is_up else PAUSE_DOWN_S

    def problem(self) -> str:
        """Say how the route answers in place of what it did."""
        if self.answer == NONE:
            return f"{self.check.route} does not answer"
        return f"{self.check.route} answers {self.answer}, and answered {self.check.before} before"


class Visitor:
    """Keeps asking each route in a thread of its own."""

    def __init__(self, checks: Sequence[Check], *, saw_start: bool) -> None:
        self._seen = [_Seen(check, check.before) for check in checks]
        self._saw_start = saw_start  # If not, an interrupted command has begun the outage.
        self._ended = threading.Event()
        self._began = time.monotonic()
        self._awaited_at = 0.0  # An older answer does not count.

    @contextmanager
    def visiting(self) -> Iterator[None]:
        """Ask the routes for the length of the block."""
        for seen in self._seen:
            threading.Thread(target=self._visit, args=(seen,), daemon=True).start()
        try:
            yield
        finally:
            self._ended.set()

    def _visit(self, seen: _Seen) -> None:
        while not self._ended.is_set():
            began = time.monotonic()
            seen.note(ask(seen.check.route), began, time.monotonic())
            ended = time.monotonic()
            # A slow page must not keep a small host busy while everything starts.
            due = ended + max(seen.pause_s, 4 * (ended - began) if seen.is_up else 0)
            while time.monotonic() < due and began >= self._awaited_at:
                time.sleep(POLL_S)

    def await_answers(self, timeout_s: float, console: Console) -> list[str]:
        """Wait until each route answers as before, to a request that begins from now on.

        Return a warning for each route that may be lost and is. Raises Failure for any other."""
        began = self._awaited_at = time.monotonic()
        has_told = False
        while True:
            waited_s = time.monotonic() - began
            down = [seen for seen in self._seen if not seen.is_up]
            needed = [seen for seen in down if not _is_cut_off(seen)]
            is_fresh = all(seen.asked_at >= began for seen in self._seen)
            if is_fresh and not needed and (not down or waited_s > TELL_S):
                return [f"Warning: {seen.problem()}." for seen in down]
            is_wrong = any(NONE < seen.answer < 500 for seen in needed)
            is_late = bool(timeout_s) and waited_s > timeout_s
            if needed and is_fresh and (is_late or (is_wrong and waited_s > PATIENCE_S)):
                raise Failure("\n".join(seen.problem() for seen in needed))
            if needed and waited_s > TELL_S and not has_told:
                console.say(f"Waiting, because {needed[0].problem()}.")
                has_told = True
            time.sleep(POLL_S)

    def report(self, ready_at: float) -> str:
        """Describe the downtime. Without a route, it has lasted until `ready_at`."""
        answering = {str(s.check.route): s for s in self._seen if s.is_up}
        if not self._saw_start:
            return "The downtime is not known, because the command was interrupted."
        if not answering:
            return f"Downtime: {ready_at - self._began:.1f} s. No published port could be asked."
        longest_s = max(seen.downtime_s for seen in self._seen)
        rows = [(f"  {name}", f"{answering[name].downtime_s:.1f} s") for name in sorted(answering)]
        return f"Downtime, as a visitor saw it: {longest_s:.1f} s\n{table(rows).rstrip()}"


def _is_cut_off(seen: _Seen) -> bool:
    """Return whether a failure may come from a container that the person has left behind."""
    return seen.check.may_be_lost and (seen.answer in (NONE, 404) or seen.answer >= 500)
