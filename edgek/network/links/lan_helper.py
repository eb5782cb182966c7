"""Gives a pod's macvlan device its LAN address, or renews it. It runs as root of the pod's user and
network namespaces, where it can open the packet sockets that the agent cannot.

Its argument is a `LanRequest` in JSON, and it prints an answer in JSON. All its state is in the
kernel: the device's alias is written last and names the request, and a leased address expires with
its lease. It imports nothing of edgek.

A new device has a random MAC address until probes have shown that nobody has the pod's. Otherwise
the probes would draw a holder's traffic to this switch port. A holder answers for a reserved
link-local address too, so it is found even if its leased address is unknown.

Sources: RFC 5227 (probes and announcements), RFC 2131 and 2132 (DHCP), RFC 3927 §2.1.
"""

from __future__ import annotations

import ctypes
import json
import os
import select
import socket
import struct
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from ipaddress import IPv4Address, IPv4Interface, ip_network
from pathlib import Path
from typing import NamedTuple

DEVICE = "net1"
HOST = "via 169.254.1.1 dev eth0"
ARP, IP = 0x0806, 0x0800
PROBES_S = (0.3, 0.3, 0.6)  # the wait after each probe
DHCP_S = (2.0, 4.0, 4.0)  # A server may spend 3 s on checking an address.
DISCOVER, OFFER, REQUEST, DECLINE, ACK, NAK = range(1, 7)
MASK, ROUTER, NAME, WANTED, LEASE, TYPE, SERVER, WISHES, CLIENT = 1, 3, 12, 50, 51, 53, 54, 55, 61
COOKIE, NOBODY, FOREVER = b"\x63\x82\x53\x63", bytes(4), 0xFFFFFFFF
RENEW_S_MIN = 5
# Classic BPF that passes only UDP to port 68, so that a busy pod's traffic hides no reply.
_FILTER = (0x30, 0, 0, 9, 0x15, 0, 3, 17, 0x28, 0, 0, 22, 0x15, 0, 1, 68, 6, 0, 0, 1500, 6, 0, 0, 0)
_SO_ATTACH_FILTER = 26
# Replies to the host and the cluster take another device than the request, hence loose filters.
_SYSCTLS = {"ipv4/conf/all/rp_filter": "2", "ipv4/conf/all/arp_ignore": "0"}
_SYSCTLS |= {f"ipv4/conf/{DEVICE}/arp_ignore": "0", f"ipv6/conf/{DEVICE}/accept_ra": "0"}


class LanRequest(NamedTuple):
    name: str  # for the DHCP server's list
    mac: str
    address: str  # with its prefix length, or "dhcp"
    gateway: str
    uplink: int  # the index of the host's interface
    hosts: Sequence[str]  # the host's addresses
    ranges: Sequence[str]  # of pods and Services
    pod_ip: str


class LanRefused(Exception):
    """The arguments are the reason and the message of the pod's condition."""


def keep(asked: LanRequest) -> dict[str, object]:
    """Return the address and when to renew it, or nothing if the device must be made again."""
    (link,) = json.loads(_ip(f"address show dev {DEVICE}", options=("-json", "-details")))
    alias = " ".join(map(str, asked[:5]))
    held = [a for a in link["addr_info"] if a["family"] == "inet"]
    if "ifalias" not in link:
        if "LOWER_UP" not in _reset():
            raise LanRefused("NoCarrier", "the host's interface to the LAN is not connected")
        address, left_s = _acquire(asked)
    elif link["ifalias"] == alias and held:
        address = IPv4Interface((held[0]["local"], held[0]["prefixlen"]))
        left_s = _renew(asked, address, held[0]["valid_life_time"])
        if not left_s:
            return {}
    else:
        return {}
    hosts = (f"route replace {host} {HOST} proto 107" for host in asked.hosts)
    _ip("route flush proto 107", *hosts, f"link set {DEVICE} alias '{alias}'")
    mac = _bytes(asked.mac)
    list(_exchange(ARP, _arp(mac, address.packed, bytes(6), address.packed), (0.05, 0.0)))
    renew_s = None if left_s == FOREVER else max(RENEW_S_MIN, left_s / 2)
    return {"address": str(address), "renew_s": renew_s}


def _reset() -> str:
    """Raise the device without addresses, and return its description."""
    for name, value in _SYSCTLS.items():
        with suppress(FileNotFoundError):  # a kernel without IPv6
            Path("/proc/sys/net", name).write_text(value)
    return _ip(f"address flush dev {DEVICE}", f"link set {DEVICE} up", f"link show {DEVICE}")


def _acquire(asked: LanRequest) -> tuple[IPv4Interface, int]:
    mac, temporary = _bytes(asked.mac), b"\x06" + os.urandom(5)
    marker = IPv4Address(b"\xa9\xfe\xff" + mac[-1:])
    _ip(f"link set {DEVICE} address {temporary.hex(':')}")
    _probe(temporary, mac, marker)
    _ip(
        f"link set {DEVICE} down",  # The IPv6 link-local address follows the MAC address.
        f"link set {DEVICE} address {asked.mac} up",
        f"route replace local {marker} dev {DEVICE}",
    )
    lease: dict[int, bytes] = {}
    if asked.address == "dhcp":
        address, gateway, lease = _lease(asked)
    else:
        address, gateway = IPv4Interface(asked.address), asked.gateway
    try:
        if any(address.ip in ip_network(own) for own in (*asked.hosts, *asked.ranges)):
            raise LanRefused(
                "InUse", f"{address.ip} belongs to the host or to the cluster's ranges"
            )
        _probe(mac, mac, address.ip)
    except LanRefused:
        if lease:
            _dhcp(asked, DECLINE, {WANTED: address.packed, SERVER: lease.get(SERVER, NOBODY)})
        raise
    left_s = _lease_s(lease)
    _ip(
        _address(address, left_s),
        *(f"route replace {to} dev {DEVICE}" for to in ("224.0.0.0/4", "255.255.255.255")),
        *(f"route replace {to} {HOST}" for to in (*asked.ranges, "default metric 1000")),
        f"route replace default {HOST} table 107",
        f"route replace default {f'via {gateway} dev {DEVICE}' if gateway else HOST}",
    )
    if "lookup 107" not in _ip("rule show"):  # for Services' clients on the LAN
        _ip(f"rule add from {asked.pod_ip} lookup 107")
    return address, left_s


def _address(address: IPv4Interface, left_s: int) -> str:
    return f"address replace {address} brd + dev {DEVICE} valid_lft {left_s} preferred_lft {left_s}"


def _probe(own: bytes, mac: bytes, address: IPv4Address) -> None:
    """Raise LanRefused if another machine has `address`. While `own` is not yet `mac`, raise it if
    another has `mac`. Of two that probe at once, the lower MAC address wins."""
    for packet in _exchange(ARP, _arp(own, NOBODY, mac, address.packed), PROBES_S):
        sender, has, wants_mac, wants = packet[8:14], packet[14:18], packet[18:24], packet[24:28]
        wins = has == NOBODY and sender < own
        if own != mac and (sender == mac or (wins and wants_mac == mac)):
            raise LanRefused("InUse", f"another pod has the MAC address {mac.hex(':')}")
        if own == mac != sender and address.packed == (wants if wins else has):
            raise LanRefused("InUse", f"the machine {sender.hex(':')} has {address}")


def _arp(sender: bytes, has: bytes, wants_mac: bytes, wants: bytes) -> bytes:
    return struct.pack("!HHBBH", 1, IP, 6, 4, 1) + sender + has + wants_mac + wants


def _lease(asked: LanRequest) -> tuple[IPv4Interface, str, dict[int, bytes]]:
    lease = _dhcp(asked, DISCOVER, {})
    if lease:
        lease = _dhcp(asked, REQUEST, {WANTED: lease[WANTED], SERVER: lease.get(SERVER, NOBODY)})
    if lease.get(TYPE) != bytes([ACK]):
        raise LanRefused("NoLease", f"no DHCP server gave a lease to {asked.mac}")
    ip, router = IPv4Address(lease[WANTED]), IPv4Address(lease.get(ROUTER, b"")[:4].ljust(4, b"\0"))
    length = int.from_bytes(lease.get(MASK, b"\xff\xff\xff")[:4], "big").bit_count()
    if ip.is_multicast or ip.is_loopback or ip.is_reserved or ip.is_unspecified or length < 8:
        raise LanRefused("NoLease", f"the DHCP server gave the unusable address {ip}/{length}")
    address = IPv4Interface((ip, length))
    return address, str(router) if router in address.network and router != ip else "", lease


def _renew(asked: LanRequest, address: IPv4Interface, left_s: int) -> int:
    """Return the seconds that are left, or 0 if the server has withdrawn the address."""
    lease = {} if asked.address != "dhcp" else _dhcp(asked, REQUEST, {}, address.packed)
    if not lease:
        return left_s
    if lease[TYPE] == bytes([NAK]) or lease[WANTED] != address.packed:
        return 0
    _ip(_address(address, _lease_s(lease)))
    return _lease_s(lease)


def _lease_s(lease: dict[int, bytes]) -> int:
    return max(2 * RENEW_S_MIN, int.from_bytes(lease.get(LEASE, b"\xff" * 4)[:4], "big"))


def _dhcp(
    asked: LanRequest, kind: int, options: dict[int, bytes], held: bytes = NOBODY
) -> dict[int, bytes]:
    """Broadcast a message. Return the reply's options with its address as WANTED, or nothing."""
    mac = _bytes(asked.mac)
    xid = struct.pack("!I", os.getpid() ^ int.from_bytes(mac[2:], "big"))
    options = {TYPE: bytes([kind]), CLIENT: b"\1" + mac, **options}
    if kind != DECLINE:
        options |= {NAME: asked.name.encode(), WISHES: bytes([MASK, ROUTER, LEASE])}
    body = struct.pack("!4B4s4x4s12x208s4s", 1, 1, 6, 0, xid, held, mac, COOKIE)
    body += b"".join(bytes([code, len(value)]) + value for code, value in options.items())
    body = (body + b"\xff").ljust(300, b"\0")
    head = struct.pack("!BxH4xBB2x4s4s", 0x45, 28 + len(body), 64, 17, held, b"\xff" * 4)
    checksum = -int.from_bytes(head, "big") % 0xFFFF
    packet = head[:10] + struct.pack("!H8s4H", checksum, head[12:], 68, 67, 8 + len(body), 0) + body
    expected = [bytes([n]) for n in ((OFFER,) if kind == DISCOVER else (ACK, NAK))]
    for reply in _exchange(IP, packet, (0.0,) if kind == DECLINE else DHCP_S):
        found, rest = {}, reply[268:]
        while len(rest := rest.lstrip(b"\0")) > 1 and rest[0] != 0xFF:
            found[rest[0]], rest = rest[2 : 2 + rest[1]], rest[2 + rest[1] :]
        is_ours = (reply[32:36], reply[56:62], reply[264:268]) == (xid, mac, COOKIE)
        if is_ours and found.get(TYPE) in expected:
            return found | {WANTED: reply[44:48]}
    return {}


def _exchange(protocol: int, packet: bytes, waits_s: Sequence[float]) -> Iterator[bytes]:
    """Broadcast the packet before each wait, and yield what arrives."""
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM) as wire:
        if protocol == IP:
            code = ctypes.create_string_buffer(struct.pack("HBBI" * 6, *_FILTER))
            program = struct.pack("HP", 6, ctypes.addressof(code))
            wire.setsockopt(socket.SOL_SOCKET, _SO_ATTACH_FILTER, program)
        wire.bind((DEVICE, protocol))
        for wait_s in waits_s:
            with suppress(OSError):  # The cable is out, and a lease must outlast that.
                wire.sendto(packet, (DEVICE, protocol, 0, 0, b"\xff" * 6))
            end = time.monotonic() + wait_s
            while select.select([wire], [], [], max(0.0, end - time.monotonic()))[0]:
                yield wire.recv(1500)


def _bytes(mac: str) -> bytes:
    return bytes.fromhex(mac.replace(":", ""))


def _ip(*lines: str, options: Sequence[str] = ()) -> str:
    script = "\n".join(lines) + "\n"
    argv = ["ip", *options, "-batch", "-"]
    done = subprocess.run(argv, input=script, capture_output=True, text=True, check=False)
    if done.returncode:
        raise LanRefused("Failed", f"configure {DEVICE}: {' '.join(done.stderr.split())}")
    return done.stdout


if __name__ == "__main__":
    try:
        print(json.dumps(keep(LanRequest(*json.loads(sys.argv[1])))))
    except LanRefused as refusal:
        print(json.dumps({"reason": refusal.args[0], "message": refusal.args[1]}))
