"""Reads just enough of iptables-legacy to tell whether Docker's FORWARD policy drops pods' traffic.

Source: linux/netfilter_ipv4/ip_tables.h and linux/netfilter_ipv6/ip6_tables.h.
"""

from __future__ import annotations

import ctypes
import socket
import struct
from ipaddress import ip_network
from pathlib import Path

_GET_INFO, _GET_ENTRIES = 64, 65
_INFO = struct.Struct("32s4x20x8xI8x4xI")  # the table, the place of FORWARD's policy, the size
_ENTRIES = struct.Struct("32sI4x")
_DROP = struct.pack("i", -1)
# By IP version: the modules' prefix, the socket's family and level, and where a verdict lies.
_FAMILIES = {
    4: ("ip", socket.AF_INET, socket.IPPROTO_IP, 144),
    6: ("ip6", socket.AF_INET6, socket.IPPROTO_IPV6, 200),
}


def docker_drops(pod_range: str) -> bool:
    """Any rule that names the range is taken to allow it."""
    pods = ip_network(pod_range)
    ip, family, level, verdict = _FAMILIES[pods.version]
    modules = Path("/sys/module")
    if (modules / f"{ip}_tables").exists() and not (modules / f"{ip}table_filter").exists():
        return False  # The question would load that module.
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as sock:
            _, policy, size = _INFO.unpack(
                _ask(sock, level, _GET_INFO, _INFO.pack(b"filter", 0, 0))
            )
            question = _ENTRIES.pack(b"filter", size) + bytes(size)
            rules = _ask(sock, level, _GET_ENTRIES, question)[_ENTRIES.size :]
    except OSError:
        return False
    drops = rules.startswith(_DROP, policy + verdict)
    return drops and b"DOCKER-USER" in rules and pods.network_address.packed not in rules


def _ask(sock: socket.socket, level: int, option: int, question: bytes) -> bytes:
    """`socket.getsockopt` cannot pass a question to the kernel."""
    data, size = ctypes.create_string_buffer(question, len(question)), ctypes.c_uint(len(question))
    if ctypes.CDLL(None).getsockopt(sock.fileno(), level, option, data, ctypes.byref(size)):
        raise OSError("the kernel did not list the table")
    return data.raw
