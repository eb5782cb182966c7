"""Holds whether ports 80 and 443 of this host are forwarded to its Ingress proxy.

Every host runs its own proxy, so this state is local and is not stored. The Ingress task sets it,
and the dataplane programs the ports like NodePorts, so the proxy needs no right to bind a low port.
In the other direction, the dataplane says for which Services the proxy must be ready to wait, where
their ports lead, and whether a port is in use.
"""

from __future__ import annotations

from collections.abc import Callable

from edgek.api.meta import ObjectKey
from edgek.network.nftables.render import Port


class HostPorts:
    """`gateway` is the address on which the proxy listens, or "" if the ports are not forwarded."""

    def __init__(self, gateway: str = "") -> None:
        self.gateway = gateway
        self.sleepers: frozenset[ObjectKey] = frozenset()  # Services that may have to wake first
        self.refusal = ""  # why the proxy does not get a port
        self.port: Callable[[bytes], Port | None] = lambda _: None  # the dataplane's, by its key
        self.table_changed: Callable[[], None] = lambda: None  # The dataplane calls it.
        self._listeners: list[Callable[[], None]] = []
        self._proxy_listeners: list[Callable[[], None]] = []

    def listen(self, listener: Callable[[], None]) -> None:
        self._listeners.append(listener)

    def forward_to(self, gateway: str) -> None:
        if gateway != self.gateway:
            self.gateway = gateway
            for listener in self._listeners:
                listener()

    def listen_as_proxy(self, listener: Callable[[], None]) -> None:
        self._proxy_listeners.append(listener)

    def refuse(self, why: str) -> None:
        if why != self.refusal:
            self.refusal = why
            for listener in self._proxy_listeners:
                listener()

    def set_sleepers(self, sleepers: frozenset[ObjectKey]) -> None:
        if sleepers != self.sleepers:
            self.sleepers = sleepers
            for listener in self._proxy_listeners:
                listener()
