"""Runs a container's probes: HTTP, TCP and gRPC from the agent, and commands in the container.

`schedule.py` decides when a probe is due and what its results mean. This module does the I/O and
never calls Podman. Each probe has one attempt in flight and each attempt has a deadline, so hanging
probes do not pile up.

As in the kubelet, HTTP status 200 to 399 is success, a redirect is followed only on the same host
(any other counts as success), and TLS certificates are not checked. An attempt that the agent could
not make is UNKNOWN, which neither fails nor passes.
"""

from __future__ import annotations

import logging
import os
import random
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from urllib.parse import SplitResult, urljoin, urlsplit

import h11
import trio

from edgek import __version__
from edgek.api.container import Container, GRPCAction, HTTPGetAction, Probe, TCPSocketAction
from edgek.api.pod import Pod
from edgek.api.podspec.options import PROBE_VARIABLES, listed
from edgek.errors import EdgekError, NotFound
from edgek.host.mounts.variables.expansion import expand, written
from edgek.host.runtime.exec.nsexec import Zygote
from edgek.host.runtime.exec.oci import container_id
from edgek.host.runtime.exec.overrides import NONE, Overrides
from edgek.host.runtime.model import ProbeFacts
from edgek.pods.probes.grpc import NotServing, check_health
from edgek.pods.probes.schedule import Due, ProbeResult, Probes
from edgek.util.classes import define, field
from edgek.util.net.sockets import connect

log = logging.getLogger(__name__)

_EXPANDING = Overrides(expands=True)

PROBE_BODY_BYTES_MAX = 10 << 10  # As in the kubelet, the rest of a body is ignored.
REDIRECTS_MAX = 10
NOT_RUNNABLE = (126, 127)  # exit codes for a program that cannot be run or is not found
TRY_AGAIN = (408, 425, 429)  # HTTP's client errors that do not blame the request

Outcome = tuple[ProbeResult, str]


class Prober:
    """Runs the probes of containers; `edgek.pods.dependencies.Probing`."""

    def __init__(
        self,
        zygote: Zygote,
        *,
        identify: Callable[[int], str] = container_id,
        rng: random.Random | None = None,
    ) -> None:
        """`identify` returns the id of the container that a pid belongs to."""
        self._zygote = zygote
        self._gates = zygote.gates
        self._identify = identify
        self._rng = rng or random.Random()

    async def run(
        self,
        pod: Pod,
        container: Container,
        pid: int,
        address: Callable[[], str],
        report: Callable[[ProbeFacts], None],
        emit: Callable[[str, str, str], None],
        unhealthy_s: float = float("inf"),
        started_at: float = float("-inf"),
        quote: Callable[[str], str] = str,
    ) -> None:
        """Probe one run of a container until it fails or this is cancelled. `report` is called at
        once and on every change, and `emit` with the type, reason and message of each Event.
        `quote` makes of a failure's output the text for both."""
        age, now = process_age_s(pid), trio.current_time()
        was = self._before(pod, container, pid)
        probes = Probes(
            container,
            now=now,
            # The runtime creates the process before it starts the container. The process's age is
            # only a bound, for an adopted container whose start was read from a clock that jumped.
            started_at=min(now, max(started_at, now - age)),
            rng=self._rng,
            was_started=was.started,
            was_ready=was.ready,
            unhealthy_s=unhealthy_s,
        )
        expands = container.name in listed(pod.metadata.annotations, PROBE_VARIABLES)
        loop = _ProbeLoop(self, probes, container, pid, address, expands, quote)
        await loop.run(report, emit)

    def known(self, pod: Pod, container: Container, pid: int) -> ProbeFacts:
        """Return what `run` will report first. For a container that was probed before the agent
        restarted, that is the pod's status, so that the pod stays in its Services."""
        was = self._before(pod, container, pid)
        started = was.started or container.startup_probe is None
        ready = started and (was.ready or container.readiness_probe is None)
        return ProbeFacts(started=started, ready=ready)

    def _before(self, pod: Pod, container: Container, pid: int) -> ProbeFacts:
        """Return what the pod's status says, if it describes this run of the container."""
        statuses = (*pod.status.container_statuses, *pod.status.init_container_statuses)
        status = next((s for s in statuses if s.name == container.name), None)
        if status is not None and status.state.running is not None and status.container_id:
            running = self._identify(pid)
            if running and status.container_id.endswith(running):
                return ProbeFacts(started=bool(status.started), ready=status.ready)
        return ProbeFacts(started=False, ready=False)

    async def probe(
        self,
        probe: Probe,
        container: Container,
        pid: int,
        address: str,
        timeout_s: float,
        *,
        expands: bool = False,
    ) -> Outcome:
        """Make one attempt, which ends within `timeout_s`. For a command, the time until it starts
        is not counted. An attempt that a freeze of the pod interrupts is repeated afterwards.

        With `expands`, a command gets the variables that the container has, also from Secrets."""
        while True:
            async with self._gates.while_open(pid):
                if expands and probe.exec is not None:
                    return await self._exec(probe.exec.command, pid, timeout_s, _EXPANDING)
                return await self._attempt(probe, container, pid, address, timeout_s)

    async def _attempt(
        self, probe: Probe, container: Container, pid: int, address: str, timeout_s: float
    ) -> Outcome:
        if probe.exec is not None:
            known = written(container.env)
            argv = [expand(word, known) for word in probe.exec.command]
            return await self._exec(argv, pid, timeout_s)
        if probe.http_get is not None:
            return await probe_http(probe.http_get, container, address, timeout_s)
        if probe.tcp_socket is not None:
            return await probe_tcp(probe.tcp_socket, container, address, timeout_s)
        if probe.grpc is not None:
            return await probe_grpc(probe.grpc, address, timeout_s)
        return ProbeResult.SUCCESS, ""

    async def _exec(
        self, argv: Sequence[str], pid: int, timeout_s: float, overrides: Overrides = NONE
    ) -> Outcome:
        try:
            done = await self._zygote.run(pid, argv, timeout_s=timeout_s, overrides=overrides)
        except EdgekError as error:
            # The pod worker sees a container's exit itself. Other errors are the agent's.
            return ProbeResult.UNKNOWN, str(error) if not isinstance(error, NotFound) else "gone"
        output = done.output.decode(errors="replace").strip()
        if done.timed_out:
            return ProbeResult.FAILURE, f"command timed out after {timeout_s:g}s: {output}".rstrip(
                ": "
            )
        if done.exit_code == 0:
            return ProbeResult.SUCCESS, output
        result = ProbeResult.REJECTED if done.exit_code in NOT_RUNNABLE else ProbeResult.FAILURE
        return result, output or f"command ended with exit code {done.exit_code}"


@define(eq=False, slots=False)
class _ProbeLoop:
    """Starts the probes of one run of a container when they are due."""

    _prober: Prober
    _probes: Probes
    _container: Container
    _pid: int
    _address: Callable[[], str]
    _expands: bool  # as in `Prober.probe`
    _quote: Callable[[str], str]  # as in `Prober.run`
    _finished: trio.Event = field(factory=trio.Event)

    async def run(
        self, report: Callable[[ProbeFacts], None], emit: Callable[[str, str, str], None]
    ) -> None:
        probes = self._probes
        facts = self._facts()
        report(facts)
        async with trio.open_nursery() as nursery:
            while not probes.failed:
                for due in probes.due(trio.current_time()):
                    nursery.start_soon(self._try, due, emit)
                next_at = probes.next_at()
                with trio.CancelScope(deadline=float("inf") if next_at is None else next_at):
                    await self._finished.wait()
                if self._finished.is_set():
                    self._finished = trio.Event()
                if facts != (facts := self._facts()):
                    report(facts)
            nursery.cancel_scope.cancel()

    async def _try(self, due: Due, emit: Callable[[str, str, str], None]) -> None:
        try:
            result, message = await self._prober.probe(
                due.probe,
                self._container,
                self._pid,
                self._address(),
                due.timeout_s,
                expands=self._expands,
            )
        except Exception as error:  # A bug in one probe must not affect other pods.
            log.exception("probe.broke container=%s", self._container.name)
            result, message = ProbeResult.FAILURE, f"{type(error).__name__}: {error}"
        message = "" if result is ProbeResult.SUCCESS else self._quote(message)
        for event in self._probes.finished(due.kind, result, message, trio.current_time()):
            emit(event.type, event.reason, f"{self._container.name}: {event.message}")
        self._finished.set()

    def _facts(self) -> ProbeFacts:
        p = self._probes
        return ProbeFacts(
            started=p.started,
            ready=p.ready,
            failed=p.failed,
            grace_s=p.grace_s,
            unhealthy=p.unhealthy,
            failing=p.failing,
            rejected=p.rejected,
            not_run=p.not_run,
        )


# --- http ----------------------------------------------------------------------------------


async def probe_http(
    action: HTTPGetAction, container: Container, address: str, timeout_s: float
) -> Outcome:
    """GET; success is 200..399."""
    if port_number(action.port, container) is None:
        return ProbeResult.UNKNOWN, _no_port(action.port, container)
    status, why = await ask_http(action, container, address, timeout_s)
    if 200 <= status < 400:
        return ProbeResult.SUCCESS, ""
    is_wrong = 400 <= status < 500 and status not in TRY_AGAIN
    result = ProbeResult.REJECTED if is_wrong else ProbeResult.FAILURE
    return result, why or f"HTTP probe failed with statuscode: {status}"


async def ask_http(
    action: HTTPGetAction, container: Container, address: str, timeout_s: float
) -> tuple[int, str]:
    """Return the response's status, or 0 and the reason if there is no response."""
    port = port_number(action.port, container)
    if port is None:
        return 0, _no_port(action.port, container)
    scheme = (action.scheme or "HTTP").lower()
    host = action.host or address
    path = action.path or "/"
    url = f"{scheme}://{_bracketed(host)}:{port}{path if path.startswith('/') else '/' + path}"
    headers = [(h.name, h.value) for h in action.http_headers]
    try:
        with trio.fail_after(timeout_s):
            return await _get_following(url, headers), ""
    except trio.TooSlowError:
        return 0, f'Get "{url}": no answer within {timeout_s:g}s'
    except (OSError, ValueError) as error:
        return 0, f'Get "{url}": {_why(error)}'
    except h11.LocalProtocolError as error:  # a header or path that is not HTTP
        return 0, f'Get "{url}": {error}'


async def _get_following(url: str, headers: Sequence[tuple[str, str]]) -> int:
    """The status of the last answer; redirects are followed on the same host only."""
    first = urlsplit(url)
    for _ in range(REDIRECTS_MAX):
        status, location = await _get(urlsplit(url), headers)
        if not 300 <= status < 400 or not location:
            return status
        url = urljoin(url, location)
        to = urlsplit(url)
        if to.hostname != first.hostname or to.scheme not in ("http", "https"):
            return status  # another host's health is not this container's
    raise ValueError(f"stopped after {REDIRECTS_MAX} redirects")


async def _get(url: SplitResult, headers: Sequence[tuple[str, str]]) -> tuple[int, str]:
    """(status, Location) of one request; the body is read up to its limit and dropped."""
    from edgek.util.net import http_client  # An agent without HTTP probes does not need it.

    host, port = url.hostname or "", url.port or (443 if url.scheme == "https" else 80)
    target = (url.path or "/") + (f"?{url.query}" if url.query else "")
    stream: trio.abc.Stream = await connect(host, port)
    async with stream:
        if url.scheme == "https":
            tls = http_client.unverified_tls()
            stream = trio.SSLStream(stream, tls, server_hostname=host, https_compatible=True)
        http, head = http_client.Connection(stream), None
        fields = _headers(f"{_bracketed(host)}:{port}", headers)
        try:
            await http.ask(h11.Request(method="GET", target=target.encode(), headers=fields))
            head = await http.head()
            await http.read(PROBE_BODY_BYTES_MAX)
        except http_client.HTTPError as error:
            if not http.ended:  # If the body is only cut short, the status counts.
                raise ValueError(_why(error.original or error)) from None
    if head is None:
        raise ValueError("the connection was closed without an answer")
    locations = (value.decode("latin-1") for name, value in head.headers if name == b"location")
    return head.status_code, next(locations, "")


def _headers(host: str, more: Sequence[tuple[str, str]]) -> list[tuple[bytes, bytes]]:
    """Return the default headers, overridden by the probe's own."""
    own = {name.lower() for name, _ in more}
    ours = [
        ("Host", host),
        ("User-Agent", f"edgek-probe/{__version__}"),
        ("Accept", "*/*"),
        ("Connection", "close"),
    ]
    every = [(n, v) for n, v in ours if n.lower() not in own] + list(more)
    return [(n.encode("ascii"), v.encode("latin-1")) for n, v in every]


# --- tcp -----------------------------------------------------------------------------------


async def probe_tcp(
    action: TCPSocketAction, container: Container, address: str, timeout_s: float
) -> Outcome:
    """Succeed if the connection is accepted."""
    port = port_number(action.port, container)
    if port is None:
        return ProbeResult.UNKNOWN, _no_port(action.port, container)
    where = f"{_bracketed(action.host or address)}:{port}"
    try:
        with trio.fail_after(timeout_s):
            stream = await connect(action.host or address, port)
            await trio.aclose_forcefully(stream)
    except trio.TooSlowError:
        return ProbeResult.FAILURE, f"connect to {where}: no answer within {timeout_s:g}s"
    except (OSError, ValueError) as error:  # ValueError means an invalid host name.
        return ProbeResult.FAILURE, f"connect to {where}: {_why(error)}"
    return ProbeResult.SUCCESS, ""


# --- grpc ----------------------------------------------------------------------------------


async def probe_grpc(action: GRPCAction, address: str, timeout_s: float) -> Outcome:
    """Succeed if the health service reports SERVING."""
    where = f"{_bracketed(address)}:{action.port}"
    try:
        with trio.fail_after(timeout_s):
            await check_health(address, action.port, action.service or "")
    except trio.TooSlowError:
        return ProbeResult.FAILURE, f"ask {where} for its health: no answer within {timeout_s:g}s"
    except (OSError, trio.BrokenResourceError, NotServing) as error:
        return ProbeResult.FAILURE, f"ask {where} for its health: {_why(error)}"
    return ProbeResult.SUCCESS, ""


# --- helpers -------------------------------------------------------------------------------


def port_number(port: int | str, container: Container) -> int | None:
    """Resolve a port's number or name. Return None if the container has no such port."""
    if isinstance(port, int):
        return port
    named = next((p.container_port for p in container.ports if p.name == port), None)
    return int(port) if named is None and port.isdecimal() else named


def _no_port(port: int | str, container: Container) -> str:
    return f"container {container.name} has no port named {port}"


def process_age_s(pid: int) -> float:
    """How long ago the process started, by the clock that counts through suspend; 0 if gone."""
    try:
        fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return 0.0
    started = int(fields[19]) / os.sysconf("SC_CLK_TCK")
    return max(0.0, time.clock_gettime(time.CLOCK_BOOTTIME) - started)


def _bracketed(host: str) -> str:
    return f"[{host}]" if ":" in host else host


def _why(error: BaseException) -> str:
    """Return the message of the kernel or the protocol, without trio's wrapping."""
    cause: BaseException = error
    while cause.__cause__ is not None:
        cause = cause.__cause__
    if isinstance(cause, BaseExceptionGroup):
        cause = cause.exceptions[0]
    if isinstance(cause, OSError) and cause.errno:
        return os.strerror(cause.errno).lower() if cause.errno > 0 else str(cause)
    return str(cause) or type(cause).__name__
