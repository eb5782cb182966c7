"""Finds out whether a ready pod listens on the ports that it publishes or its Services send to.

It reads the pod's table of sockets, and makes no connection. It looks when the pod becomes ready
and when the needed ports change, and again only for as long as one of them is closed. A published
port may be optional, so while another one is open, it stops looking after `OPTIONAL_S`.

It also tells the dataplane which published ports are open only by IPv4, for `network/ipv6_relay`.

UDP, headless Services, and pods with hostNetwork or a runtime class are not checked.
"""

from __future__ import annotations

from contextlib import suppress
from math import inf
from pathlib import Path

from edgek.api.core import Service
from edgek.api.kinds.hostports import as_docker, host_ports
from edgek.cluster.cache.snapshot import Snapshot
from edgek.network.backends import Sockets, needs, target_port
from edgek.network.ports.listeners import tcp_ipv4_only, tcp_listeners
from edgek.network.routes.usage import routed_ports
from edgek.pods.dependencies import ServiceRouting
from edgek.pods.state import PodState
from edgek.util.backoff import next_backoff_s

PROC = Path("/proc")
AGAIN_S_MIN, AGAIN_S_MAX = 0.25, 10.0
OPTIONAL_S = 600.0

# the containers' pids; the groups of ports that Services need; the published ports
_Question = tuple[tuple[int, ...], set[frozenset[int]], frozenset[int]]


class PortWatch:
    def __init__(self, state: PodState, snapshot: Snapshot, routing: ServiceRouting | None) -> None:
        self.found: Sockets | None = None  # None: no needed port is known to be closed
        self._state = state
        self._snapshot = snapshot
        self._routing = routing
        self._ipv4_only: frozenset[int] = frozenset()  # as the dataplane was last told
        self._asked: _Question | None = None
        self._pause_s, self._due, self._since = 0.0, inf, 0.0

    def is_outdated(self) -> bool:
        return self._question() != self._asked

    def look(self, now: float) -> float:
        """Update `found` if that is due, and return when it is next due."""
        question = self._question()
        if question != self._asked:
            self._asked, self._pause_s, self._due, self._since = question, 0.0, now, now
        if now >= self._due:
            self.found = _closed(*question) if question is not None else None
            if question is not None:
                self._report_ipv4_only(question[0][0], question[2])
            self._pause_s = next_backoff_s(self._pause_s, AGAIN_S_MIN, AGAIN_S_MAX)
            self._due = now + self._pause_s if self.found is not None else inf
            if self.found and question and now > self._since + OPTIONAL_S:
                closed, groups = {*self.found.closed}, (*question[1], question[2])
                self._due = self._due if any(g and g <= closed for g in groups) else inf
        return self._due

    def _report_ipv4_only(self, pid: int, published: frozenset[int]) -> None:
        if not published or self._routing is None:
            return
        with suppress(OSError):  # The container has just exited.
            found = published & tcp_ipv4_only(PROC / str(pid) / "net")
            if found != self._ipv4_only:
                self._ipv4_only = found
                self._routing.note_ipv4_only(self._state.key, found)

    def _question(self) -> _Question | None:
        state, pod = self._state, self._state.pod
        # The table would be the host's, or another runtime may have a network stack of its own.
        if pod.spec.host_network or pod.spec.runtime_class_name:
            return None
        pids = []
        for spec in pod.spec.containers:
            running, probes = state.running(spec.name), state.probes.get(spec.name)
            if running is None or probes is None or not (probes.started and probes.ready):
                return None
            pids.append(running.pid)
        groups = {
            frozenset(filter(None, (target_port(port, pod) for port in ports)))
            for service in self._snapshot.selecting(Service, pod.key.namespace, pod.metadata.labels)
            for ports in needs(service, routed_ports(service, self._snapshot))
        }
        ports = host_ports(pod) if as_docker(pod) else ()
        published = frozenset(p.container_port for p in ports if p.protocol == "TCP")
        return (tuple(pids), groups, published) if pids and (groups or published) else None


def _closed(
    pids: tuple[int, ...], groups: set[frozenset[int]], published: frozenset[int]
) -> Sockets | None:
    try:
        open_, loopback = tcp_listeners(PROC / str(pids[0]) / "net")
    except OSError:  # The container has just exited.
        return None
    closed = sorted(
        {port for group in groups if not group & open_ for port in group} | (published - open_)
    )
    local = tuple(port for port in closed if port in loopback)
    return Sockets(tuple(closed), tuple(sorted(open_)), local) if closed else None
