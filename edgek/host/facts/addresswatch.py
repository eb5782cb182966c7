"""Notifies listeners when this host's address changes.

Netlink events come in bursts, so the address is read QUIET_S after the first one. A host that loses
its address keeps reporting the last one, so a short outage changes nothing.
"""

from __future__ import annotations

import logging
import socket
from collections.abc import Callable

import trio

from edgek.host.facts.address import node_address, node_address_ipv6

log = logging.getLogger(__name__)

QUIET_S = 0.25  # a DHCP client takes about a tenth of a second from address to route
RTMGRP_LINK, RTMGRP_IPV4_IFADDR, RTMGRP_IPV4_ROUTE, RTMGRP_IPV6_IFADDR = 0x1, 0x10, 0x40, 0x100
IPV4_GROUPS = RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV4_ROUTE
MESSAGE_BYTES = 1 << 16


class AddressWatch:
    """`address` is "" until the host first has one."""

    def __init__(self, look: Callable[[], str], groups: int = IPV4_GROUPS) -> None:
        """`groups`: of netlink, whose events trigger a check."""
        self._look = look
        self._groups = groups
        self._listeners: list[Callable[[str], None]] = []
        self.address = look()

    @classmethod
    def of(cls, configured: str, chosen: Callable[[], tuple[str, ...]] = tuple) -> AddressWatch:
        """`configured`: Config.node_ip; when stated, it never changes. `chosen` returns the address
        that a join chose and its VPN device, as `node_address` takes them."""
        return cls(lambda: node_address(configured, *chosen()))

    @classmethod
    def of_ipv6(cls, *, carried: bool) -> AddressWatch:
        """For the one of IPv6, as nodes show it to each other. `carried`: whether this host's pods
        have IPv6; else it has none either, as far as the cluster goes."""
        return cls(node_address_ipv6 if carried else str, RTMGRP_IPV6_IFADDR)

    def listen(self, listener: Callable[[str], None]) -> None:
        """Call `listener(address)` at every change, in trio's thread."""
        self._listeners.append(listener)

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Follow the kernel until cancelled."""
        kind = socket.SOCK_RAW | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK
        with socket.socket(socket.AF_NETLINK, kind, socket.NETLINK_ROUTE) as heard:
            heard.bind((0, self._groups))
            self.check()  # what changed before we listened
            task_status.started()
            while True:
                await trio.lowlevel.wait_readable(heard)
                await trio.sleep(QUIET_S)
                _drain(heard)
                self.check()

    def check(self) -> None:
        found = self._look()
        if not found or found == self.address:
            return
        log.info("node.address was=%s now=%s", self.address or "none", found)
        self.address = found
        for listener in self._listeners:
            listener(found)


def _drain(heard: socket.socket) -> None:
    """What it says does not matter, nor that some of it was lost (ENOBUFS): we look ourselves."""
    while True:
        try:
            heard.recv(MESSAGE_BYTES)
        except BlockingIOError:
            return
        except OSError:
            continue
