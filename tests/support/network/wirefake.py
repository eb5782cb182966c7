"""WireGuard's side of the kernel in memory, with the kernel's manners; `wirecontract` holds both
to one contract. The link is a bridge without ports, which every kernel has: it takes routes, and
drops what they send. State lives and dies with the link, as in the kernel.
"""

from __future__ import annotations

import base64
import errno
import socket
from collections.abc import Iterable

from attrs import evolve
from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

from edgek.errors import NetworkUnavailable
from edgek.network.links.wireguard_netlink import Held, PeerChange, WireGuardDevice

EMPTY = WireGuardDevice("", 0, {})


class FakeWire:
    kind = "bridge"

    def __init__(self) -> None:
        self._devices: dict[int, WireGuardDevice] = {}  # by the link's index
        self.changes: list[PeerChange] = []

    def close(self) -> None:
        pass

    def read(self, device: str) -> WireGuardDevice:
        return self._devices.get(_index(device), EMPTY)

    def set_device(self, device: str, private: str, port: int) -> None:
        index = _index(device)
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
            try:
                probe.bind(("", port))
            except OSError as e:
                name = errno.errorcode[e.errno or 0]
                raise NetworkUnavailable(f"configure {device}: {name}") from e
        pair = X25519PrivateKey.from_private_bytes(base64.b64decode(private))
        public = base64.b64encode(pair.public_key().public_bytes_raw()).decode()
        self._devices[index] = evolve(self.read(device), public=public, port=port)

    def set_peers(self, device: str, changes: Iterable[PeerChange]) -> None:
        for change in changes:
            self.changes.append(change)
            self._devices[_index(device)] = _changed(self.read(device), change)

    def roams(self, device: str, key: str, endpoint: tuple[str, int]) -> None:
        """An authenticated packet of the peer came from there."""
        held = self.read(device)
        moved = {**held.peers, key: evolve(held.peers[key], endpoint=endpoint)}
        self._devices[_index(device)] = evolve(held, peers=moved)


def _index(device: str) -> int:
    try:
        return socket.if_nametoindex(device)
    except OSError as e:
        raise NetworkUnavailable(f"configure {device}: ENODEV") from e


def _changed(held: WireGuardDevice, change: PeerChange) -> WireGuardDevice:
    if change.key == held.public:  # the kernel takes it without a word
        return held
    peers = dict(held.peers)
    before = peers.pop(change.key, Held(None, frozenset()))
    if change.allowed is not None:
        mine = change.allowed  # an address belongs to one peer: the last that asked
        peers = {k: evolve(p, allowed=p.allowed - mine) for k, p in peers.items()}
        peers[change.key] = Held(change.endpoint or before.endpoint, mine, change.keepalive_s)
    return evolve(held, peers=peers)
