"""Listens on netlink for changes to the devices, addresses and routes that edgek depends on.

Most IPv6 events are ignored, because routers renew addresses every few minutes and every pod
removal causes some. Only the loss of edgek's own addresses and routes counts, and networks that
come or go while a LoadBalancer has an IPv6 address.
"""

from __future__ import annotations

import re
import socket
import sys

from edgek.network.links.host import NODE_DEVICE, RTPROT_EDGEK, RTPROT_KERNEL, RTPROT_PEER
from edgek.util.classes import frozen

RTM_NEWLINK, RTM_DELLINK = 16, 17
RTM_NEWADDR, RTM_DELADDR = 20, 21
RTM_NEWROUTE, RTM_DELROUTE = 24, 25
RT_TABLE_MAIN, RT_TABLE_LOCAL = 254, 255
GROUPS = 1 | 0x10 | 0x40 | 0x100 | 0x400  # RTMGRP_LINK, IPV4_IFADDR, _ROUTE, IPV6_IFADDR, _ROUTE
_NODE_DEVICE_NAME = NODE_DEVICE.encode() + b"\0"
_HOST_END = re.compile(rb"ek[0-9a-f]{11}\0")


class LinkEvents:
    """Hears of devices, addresses and routes that go. A non-blocking socket to wait on."""

    def __init__(self) -> None:
        kind = socket.SOCK_RAW | socket.SOCK_CLOEXEC | socket.SOCK_NONBLOCK
        self.socket = socket.socket(socket.AF_NETLINK, kind, socket.NETLINK_ROUTE)
        self.socket.bind((0, GROUPS))
        self.uplinks_matter = False  # with peers: an uplink that comes or moves changes routes
        self.lans_matter = False  # a LAN overlaps the ranges: it may go, or get a pod's route
        self.ipv6_matters = False  # a LoadBalancer has an IPv6 address

    def close(self) -> None:
        self.socket.close()

    def read(self) -> Happened:
        """What happened since the last call. Never blocks."""
        lost = moved = freed = False
        while True:
            try:
                data = self.socket.recv(1 << 16)
            except BlockingIOError:
                matters = self.uplinks_matter or self.lans_matter
                return Happened(lost or (moved and matters), moved or freed)
            except OSError:
                lost = moved = True  # ENOBUFS: some were lost
                continue
            type_ = int.from_bytes(data[4:6], sys.byteorder)
            if type_ not in (RTM_NEWLINK, RTM_DELLINK) and data[16] == socket.AF_INET6:
                if _concerns_ipv6(type_, data):
                    lost = freed = True
                moved = moved or (self.ipv6_matters and _is_network(type_, data))
                continue
            ours = _NODE_DEVICE_NAME in data
            lost = lost or type_ in (RTM_DELADDR, RTM_DELROUTE) or ours
            if type_ == RTM_NEWROUTE:  # The kernel adds its own when a network appears.
                lost = lost or self.lans_matter or data[21] == RTPROT_KERNEL
                moved = moved or data[20] not in (RT_TABLE_MAIN, RT_TABLE_LOCAL)  # a VPN's table
            freed = freed or (type_ == RTM_DELROUTE and data[21] != RTPROT_EDGEK)  # rtm_protocol
            # The kernel takes a device's routes with it when it goes down, and says no word of
            # them; so a change of any device that is not a pod's counts.
            device = type_ in (RTM_NEWLINK, RTM_DELLINK) and not _HOST_END.search(data)
            moved = moved or type_ in (RTM_NEWADDR, RTM_DELADDR) or (device and not ours)


@frozen
class Happened:
    """`lost`: something edgek needs may have gone, or a network has appeared. `reach`: what leads
    to peers, or bars the way, may have changed; a pod that goes is none of it."""

    lost: bool
    reach: bool


def _concerns_ipv6(type_: int, data: bytes) -> bool:
    """Of an address or a route; byte 17 is the length of its prefix, 21 a route's protocol."""
    if type_ == RTM_DELADDR:
        return data[17] == 128
    return type_ == RTM_DELROUTE and data[17] < 128 and data[21] in (RTPROT_EDGEK, RTPROT_PEER)


def _is_network(type_: int, data: bytes) -> bool:
    """Our own routes do not count, or every pass that replaces one would cause the next."""
    is_route = type_ in (RTM_NEWROUTE, RTM_DELROUTE) and data[20] == RT_TABLE_MAIN
    return is_route and data[17] < 128 and data[21] not in (RTPROT_EDGEK, RTPROT_PEER)
