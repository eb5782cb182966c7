"""Keeps the WireGuard device `edgek-wg` in line with a `RoutePlan`: its key, port, peers and MTU.

Creating the device loads the kernel module, or fails with EOPNOTSUPP if there is none. A peer's
endpoint is set only when membership reports a new one; in between, the kernel follows the peer's
authenticated packets. The MTU is the smallest MTU towards the peers minus 60 bytes.
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from typing import Any

from edgek.api.cluster import WireGuard
from edgek.api.machinery.dualstack import ipv6_block_of, ipv6_of
from edgek.cluster.security.wirekey import WireGuardKey
from edgek.errors import NetworkUnavailable
from edgek.host.facts.advertised_key import AdvertisedKey
from edgek.network.links.host import IFF_UP, Links, cause, is_of_kind
from edgek.network.links.ipv6 import MTU_MIN
from edgek.network.links.wireguard_netlink import PeerChange, WireGuardKernel
from edgek.network.route_plan import WG_BYTES, WireGuardPeer
from edgek.util.classes import Factory, define, frozen

WG_DEVICE = "edgek-wg"
LOOSE = "2"  # rp_filter: the link itself checks sources, and takes what a returning peer sends
MISSING_HINT = (
    "boot a kernel with WireGuard (Linux 5.6 or newer, CONFIG_WIREGUARD; Debian's and Raspberry Pi "
    "OS's have it as a module), or set network_encryption = off"
)


@frozen
class WireGuardConfig:
    """What the network's shell needs to encrypt. `credentials` returns our key and the offer of it,
    and is called only once a peer needs them. `offered` is where to publish that offer."""

    credentials: Callable[[], tuple[WireGuardKey, WireGuard]]
    offered: AdvertisedKey
    kernel: WireGuardKernel


def read_handshakes(kernel: WireGuardKernel) -> frozenset[str]:
    """Return the keys of the peers with which a handshake has succeeded. None without a device."""
    try:
        peers = kernel.read(WG_DEVICE).peers
    except NetworkUnavailable:
        return frozenset()
    return frozenset(key for key, peer in peers.items() if peer.has_handshake)


@define(eq=False, repr=False, slots=False)
class WireGuardLink:
    _links: Links
    _key: WireGuardKey
    _port: int
    _kernel: WireGuardKernel
    _ipv6_prefix: str = ""
    _endpoints: dict[str, tuple[str, int]] = Factory(dict)  # key -> the endpoint that we set last

    def bring_up(self, inner: str) -> None:
        """Brings the device up with our key and port, and `inner` as its only address. Raises
        NetworkUnavailable, with a hint if the kernel has no WireGuard or the port is taken."""
        link = self._device()
        index = int(link["index"])
        held = self._kernel.read(WG_DEVICE)
        if (held.public, held.port) != (self._key.public, self._port):
            with self._port_may_be_taken():
                self._kernel.set_device(WG_DEVICE, self._key.private, self._port)
        links = self._links
        links.carry_ipv6(WG_DEVICE, on=bool(self._ipv6_prefix))
        links.sysctl(f"ipv4/conf/{WG_DEVICE}/rp_filter", LOOSE)
        if not link["flags"] & IFF_UP:
            with self._port_may_be_taken():
                links.do("raise", WG_DEVICE, "link", "set", index=index, state="up")
        ours = (inner, ipv6_of(self._ipv6_prefix, inner))  # what a stranger is masqueraded as
        links.only_addresses(WG_DEVICE, index, *filter(None, ours))

    def put(self, wanted: Iterable[WireGuardPeer]) -> int:
        """Adds and corrects peers, and the MTU; none goes. Returns the device's index."""
        links, known = self._links, {peer.key: peer for peer in wanted}
        link = links.link(WG_DEVICE)
        if link is None:
            raise NetworkUnavailable(f"configure {WG_DEVICE}: another program deleted it")
        mtu = links.path_mtu(p.address for p in known.values() if p.address) - WG_BYTES
        if self._ipv6_prefix:
            mtu = max(mtu, MTU_MIN)
        if link.get_attr("IFLA_MTU") != mtu:
            links.do("configure", WG_DEVICE, "link", "set", index=link["index"], mtu=mtu)
        held = self._kernel.read(WG_DEVICE).peers
        changes = []
        for peer in sorted(known.values(), key=lambda p: p.key):
            have = held.get(peer.key)
            moved = self._moved(peer, have.endpoint if have is not None else None)
            allowed = frozenset({peer.block, ipv6_block_of(self._ipv6_prefix, peer.block)} - {""})
            is_same = have and (have.allowed, have.keepalive_s) == (allowed, peer.keepalive_s)
            if not is_same or moved is not None:
                changes.append(PeerChange(peer.key, allowed, moved, peer.keepalive_s))
        if changes:
            self._kernel.set_peers(WG_DEVICE, changes)
        self._endpoints |= {p.key: (p.address, p.port) for p in known.values() if p.address}
        return int(link["index"])

    def sweep(self, wanted: Iterable[WireGuardPeer]) -> None:
        """Removes the peers that are not wanted."""
        keys = {peer.key for peer in wanted}
        gone = [k for k in self._kernel.read(WG_DEVICE).peers if k not in keys]
        if gone:
            self._kernel.set_peers(WG_DEVICE, [PeerChange(k, None) for k in sorted(gone)])
        self._endpoints = {k: e for k, e in self._endpoints.items() if k in keys}

    # --- below ---------------------------------------------------------------------------------

    def _moved(self, peer: WireGuardPeer, have: tuple[str, int] | None) -> tuple[str, int] | None:
        """The endpoint to set; None: let it be."""
        want = (peer.address, peer.port)
        if not peer.address or want == have:
            return None
        return want if have is None or self._endpoints.get(peer.key) != want else None

    def _device(self) -> Any:
        links = self._links
        link = links.link(WG_DEVICE)
        if link is not None and not is_of_kind(link, self._kernel.kind):
            links.do("delete", WG_DEVICE, "link", "del", index=link["index"])
            link = None
        if link is not None:
            return link
        try:
            return links.add_device(WG_DEVICE, kind=self._kernel.kind)
        except NetworkUnavailable as e:
            if cause(e) != errno.EOPNOTSUPP:
                raise
            text = f"this kernel has no WireGuard ({e.message})"
            raise NetworkUnavailable(text, hint=MISSING_HINT) from e

    @contextmanager
    def _port_may_be_taken(self) -> Iterator[None]:
        try:
            yield
        except NetworkUnavailable as e:
            if cause(e) != errno.EADDRINUSE:
                raise
            raise NetworkUnavailable(
                f"listen on UDP port {self._port} for WireGuard: the port is in use",
                hint="set wireguard_port to a free port; other hosts learn it automatically",
            ) from e
