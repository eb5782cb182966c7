"""The host's side of a pod's LAN address: a macvlan device in the pod, and a route to it.

A macvlan device cannot talk to its own parent, so host and pod route each other's addresses over
the pod's veth. `lan_helper.py` does the work inside the pod. The device ends with the pod's network
namespace, and the route with its veth.
"""

from __future__ import annotations

import errno
import json
import socket
import sys
from collections.abc import Awaitable, Callable, Sequence
from contextlib import closing, suppress
from ipaddress import IPv4Interface
from pathlib import Path
from typing import Any, NamedTuple

import trio

from edgek.errors import NetworkUnavailable
from edgek.network.links.announce import IFF_LOWER_UP, MACVLAN_BRIDGE
from edgek.network.links.events import LinkEvents
from edgek.network.links.host import RTPROT_EDGEK, Links, cause
from edgek.network.links.thread import LinkThread

DEVICE = "net1"  # as Multus names a pod's second interface
HELPER_TIMEOUT_S = 60.0  # Its waits for probes and for a DHCP server add up to 23 s.
_HELPER = str(Path(__file__).with_name("lan_helper.py"))
_ONLINK = 4


class Wish(NamedTuple):
    """The fields from `name` on begin the helper's request."""

    pid: int  # of a process in the pod
    interface: str
    name: str
    mac: str
    address: str
    gateway: str


class LanOutcome(NamedTuple):
    address: str = ""  # with its prefix length; "" if the pod did not get it
    renew_s: float | None = None
    reason: str = ""
    message: str = ""


class LanDevice:
    """Its methods raise NetworkUnavailable. `inside` runs a program in a process's network."""

    def __init__(
        self, uid: str, links: Links, thread: LinkThread, inside: Callable[..., Awaitable[bytes]]
    ) -> None:
        self._uid, self._links, self._thread, self._inside = uid, links, thread, inside
        self._interface = self._address = ""
        self._seen: object = None  # the uplink at the last attempt

    async def keep(self, wish: Wish, pod_ip: str, ranges: Sequence[str]) -> LanOutcome:
        """Take the address, or renew and announce it again."""
        self._interface = wish.interface
        self._seen = index, _, hosts = await self._thread.run(self._uplink)
        if not index:
            return LanOutcome(reason="NoCarrier", message=f"there is no interface {wish.interface}")
        request = json.dumps([*wish[2:], index, hosts, ranges, pod_ip])
        answer: dict[str, Any] = {}
        for _ in range(2):  # The first answer may be that the device is out of date.
            await self._thread.run(self._create, wish.pid, index)
            argv = [sys.executable, "-I", "-S", _HELPER, request]
            answer = json.loads(await self._inside(wish.pid, argv, timeout_s=HELPER_TIMEOUT_S))
            if "address" not in answer:
                await self.remove(wish.pid)
            if answer:
                break
        self._address = answer.get("address", "")
        await self._thread.run(self._route)
        return LanOutcome(**answer)

    async def remove(self, pid: int) -> None:
        """`pid` is 0 if the pod's sandbox has ended."""
        self._address = ""
        if pid:
            script = f"! ip link show {DEVICE} || ip link delete {DEVICE}"
            await self._inside(pid, ["sh", "-c", script])
        await self._thread.run(self._route)

    async def follow(self, changed: Callable[[], None]) -> None:
        """Restore the route if it is deleted, and report changes of the host's interface."""
        with closing(LinkEvents()) as events:
            events.uplinks_matter = True
            while True:
                await trio.lowlevel.wait_readable(events.socket)
                with suppress(NetworkUnavailable):  # The veth is going, or the next event retries.
                    if events.read().lost and self._interface:
                        if await self._thread.run(self._uplink) != self._seen:
                            changed()
                        if self._address:
                            await self._thread.run(self._route)

    def _uplink(self) -> tuple[int, bool, list[str]]:
        """Return its index (0 if it is missing), its carrier and all addresses of the host."""
        link = self._links.link(self._interface) or {"index": 0, "flags": 0}
        hosts = [str(lan.address.ip) for lan in self._links.lans()]
        return link["index"], bool(link["flags"] & IFF_LOWER_UP), hosts

    def _create(self, pid: int, uplink: int) -> None:
        how = {"kind": "macvlan", "link": uplink, "macvlan_mode": MACVLAN_BRIDGE, "net_ns_pid": pid}
        try:
            self._links.do("create", DEVICE, "link", "add", ifname=DEVICE, **how)
        except NetworkUnavailable as error:
            if cause(error) != errno.EEXIST:
                raise

    def _route(self) -> None:
        links, end = self._links, self._links.find(self._uid)
        if end is None or not end.addresses:
            return
        how: dict[str, object] = {
            "oif": end.index,
            "gateway": end.addresses[0],
            "proto": RTPROT_EDGEK,
        }
        own = IPv4Interface(self._address) if self._address else None
        for route in links.read("get_routes", family=socket.AF_INET, **how):
            if (dst := route.get_attr("RTA_DST")) != (own and str(own.ip)):
                links.do("withdraw", dst, "route", "del", dst=f"{dst}/32", **how)
        if own is not None:
            near = (str(lan.address.ip) for lan in links.lans() if lan.address.ip in own.network)
            how |= {"prefsrc": source} if (source := next(near, "")) else {}
            how |= {"dst": f"{own.ip}/32", "flags": _ONLINK}
            links.do("route", str(own.ip), "route", "replace", **how)
