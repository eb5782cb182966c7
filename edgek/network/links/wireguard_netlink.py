"""Reads and sets a WireGuard device's keys and peers through generic netlink.

It uses pyroute2's message class, but not its WireGuard class, which sends one request for each
peer. The netlink family exists only once the module is loaded, so the socket is opened on first
use. Source: linux/wireguard.h.
"""

from __future__ import annotations

import socket
from collections.abc import Iterable, Mapping
from typing import Any, Protocol

from edgek.network.links.host import refused
from edgek.util.classes import frozen

GET_DEVICE, SET_DEVICE = 0, 1
REQUEST, ACK, DUMP = 1, 4, 0x300
REMOVE_ME, REPLACE_ALLOWED = 1, 2  # WGPEER_F_*
PEERS_PER_MESSAGE_MAX = 256  # an attribute's length has 16 bits; a peer takes about 150 bytes


@frozen
class Held:
    """A peer as the kernel has it. `endpoint`: (address, port), None before it is known."""

    endpoint: tuple[str, int] | None
    allowed: frozenset[str]  # CIDRs
    keepalive_s: int = 0
    has_handshake: bool = False


@frozen
class WireGuardDevice:
    """`public`: of the private key it has, "" without one."""

    public: str
    port: int
    peers: Mapping[str, Held]  # by public key, base64


@frozen
class PeerChange:
    """One peer from now on. `endpoint` None: as it is. `allowed`: CIDRs; None: the peer goes."""

    key: str
    allowed: frozenset[str] | None
    endpoint: tuple[str, int] | None = None
    keepalive_s: int = 0


class WireGuardKernel(Protocol):
    """The kernel as `wireguard` needs it; `tests/support/network/wirefake.py` is another."""

    kind: str  # of the link

    def read(self, device: str) -> WireGuardDevice: ...
    def set_device(self, device: str, private: str, port: int) -> None: ...
    def set_peers(self, device: str, changes: Iterable[PeerChange]) -> None: ...
    def close(self) -> None: ...


class WireGuardNetlink:
    """One generic netlink socket, opened on first use. Every call raises NetworkUnavailable."""

    kind = "wireguard"

    def __init__(self) -> None:
        self._socket: Any = None

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None

    def read(self, device: str) -> WireGuardDevice:
        return read_device(self._ask(device, message(device, GET_DEVICE), DUMP))

    def set_device(self, device: str, private: str, port: int) -> None:
        attributes = (("WGDEVICE_A_PRIVATE_KEY", private), ("WGDEVICE_A_LISTEN_PORT", port))
        self._ask(device, message(device, SET_DEVICE, *attributes), ACK)

    def set_peers(self, device: str, changes: Iterable[PeerChange]) -> None:
        peers = [_peer(change) for change in changes]
        for at in range(0, len(peers), PEERS_PER_MESSAGE_MAX):
            some = peers[at : at + PEERS_PER_MESSAGE_MAX]
            self._ask(device, message(device, SET_DEVICE, ("WGDEVICE_A_PEERS", some)), ACK)

    def _ask(self, device: str, request: Any, flags: int) -> tuple[Any, ...]:
        try:
            if self._socket is None:
                self._socket = _open()
            return tuple(
                self._socket.nlm_request(
                    request, msg_type=self._socket.prid, msg_flags=REQUEST | flags
                )
            )
        except Exception as e:
            self.close()
            raise refused("configure", device, e) from e


def message(device: str, command: int, *attributes: tuple[str, Any]) -> Any:
    """A request about that device."""
    from pyroute2.netlink.generic.wireguard import wgmsg  # only where encryption is on

    made = wgmsg()
    made["cmd"], made["version"] = command, 1
    made["attrs"] = [("WGDEVICE_A_IFNAME", device), *attributes]
    return made


def read_device(answers: Iterable[Any]) -> WireGuardDevice:
    """Of a dump's messages. A peer with many addresses goes on in the next one."""
    public, port = "", 0
    peers: dict[str, Held] = {}
    for answer in answers:
        public = _text(answer.get_attr("WGDEVICE_A_PUBLIC_KEY")) or public
        port = int(answer.get_attr("WGDEVICE_A_LISTEN_PORT") or port)
        for peer in answer.get_attr("WGDEVICE_A_PEERS") or ():
            key = _text(peer.get_attr("WGPEER_A_PUBLIC_KEY"))
            before = peers.get(key, Held(None, frozenset()))
            allowed = {a["addr"] for a in peer.get_attr("WGPEER_A_ALLOWEDIPS") or () if "addr" in a}
            handshake = peer.get_attr("WGPEER_A_LAST_HANDSHAKE_TIME")
            peers[key] = Held(
                _endpoint(peer) or before.endpoint,
                before.allowed | allowed,
                peer.get_attr("WGPEER_A_PERSISTENT_KEEPALIVE_INTERVAL") or before.keepalive_s,
                before.has_handshake or (handshake is not None and handshake["tv_sec"] > 0),
            )
    return WireGuardDevice(public, port, peers)


def _open() -> Any:
    from pyroute2.netlink.generic import GenericNetlinkSocket
    from pyroute2.netlink.generic.wireguard import wgmsg

    made = GenericNetlinkSocket()
    try:
        made.bind("wireguard", wgmsg)
    except Exception:
        made.close()
        raise
    return made


def _peer(change: PeerChange) -> dict[str, Any]:
    flags = REMOVE_ME if change.allowed is None else REPLACE_ALLOWED
    attributes: list[tuple[str, Any]] = [
        ("WGPEER_A_PUBLIC_KEY", change.key),
        ("WGPEER_A_FLAGS", flags),
    ]
    if change.allowed is not None:
        if change.endpoint is not None:
            address, port = change.endpoint
            attributes.append(("WGPEER_A_ENDPOINT", {"addr": address, "port": port}))
        attributes.append(("WGPEER_A_PERSISTENT_KEEPALIVE_INTERVAL", change.keepalive_s))
        attributes.append(("WGPEER_A_ALLOWEDIPS", list(map(_allowed, sorted(change.allowed)))))
    return {"attrs": attributes}


def _allowed(cidr: str) -> dict[str, Any]:
    address, _, length = cidr.partition("/")
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    return {
        "attrs": [
            ("WGALLOWEDIP_A_FAMILY", family),
            ("WGALLOWEDIP_A_IPADDR", socket.inet_pton(family, address)),
            ("WGALLOWEDIP_A_CIDR_MASK", int(length)),
        ]
    }


def _endpoint(peer: Any) -> tuple[str, int] | None:
    found = peer.get_attr("WGPEER_A_ENDPOINT")
    return (found["addr"], int(found["port"])) if found is not None else None


def _text(key: Any) -> str:
    if key is None:
        return ""
    value = key["value"] if isinstance(key, dict) else key
    return value.decode() if isinstance(value, bytes) else str(value)
