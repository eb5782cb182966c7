"""What `WireGuardLink` relies on, in both the kernel and its fake. Without pytest: it also runs
inside the booted Debian, whose kernel has WireGuard. Each takes a fresh namespace's `Links`."""

from __future__ import annotations

import socket
from collections.abc import Callable

from edgek.cluster.security import wirekey
from edgek.errors import NetworkUnavailable
from edgek.network.links.host import Links
from edgek.network.links.wireguard import WG_DEVICE, WireGuardLink
from edgek.network.links.wireguard_netlink import Held, PeerChange, WireGuardKernel
from edgek.network.route_plan import WireGuardPeer

PORT = 51871
ONE, TWO, MINE = (wirekey.make() for _ in range(3))
A = WireGuardPeer(ONE.public, "10.42.2.0/24", "192.0.2.2", 51871)
B = WireGuardPeer(TWO.public, "10.42.3.0/24", "192.0.2.3", 4242)


def link_of(links: Links, kernel: WireGuardKernel) -> WireGuardLink:
    made = WireGuardLink(links, MINE, PORT, kernel)
    made.bring_up("10.42.1.0")
    return made


def stands_with_key_port_and_address(links: Links, kernel: WireGuardKernel) -> None:
    link_of(links, kernel).bring_up("10.42.1.0")  # again: nothing to do
    held = kernel.read(WG_DEVICE)
    assert (held.public, held.port, dict(held.peers)) == (MINE.public, PORT, {})
    link = links.link(WG_DEVICE)
    assert link["flags"] & 1
    (address,) = links.ip.get_addr(index=link["index"], family=socket.AF_INET)
    assert (address.get_attr("IFA_LOCAL"), address["prefixlen"]) == ("10.42.1.0", 32)


def peers_come_move_and_go(links: Links, kernel: WireGuardKernel) -> None:
    link = link_of(links, kernel)
    link.put({A, B})
    there = {
        A.key: Held((A.address, A.port), frozenset({A.block})),
        B.key: Held((B.address, B.port), frozenset({B.block})),
    }
    assert dict(kernel.read(WG_DEVICE).peers) == there
    moved = WireGuardPeer(A.key, A.block, "198.51.100.2", 99)
    link.put({moved, B})
    assert kernel.read(WG_DEVICE).peers[A.key].endpoint == ("198.51.100.2", 99)
    link.put({B})
    assert A.key in kernel.read(WG_DEVICE).peers  # only `sweep` takes
    link.sweep({B})
    assert set(kernel.read(WG_DEVICE).peers) == {B.key}


def a_peer_without_address_waits_and_keeps_what_is_known(
    links: Links, kernel: WireGuardKernel
) -> None:
    link = link_of(links, kernel)
    unknown = WireGuardPeer(A.key, A.block, "", A.port)
    link.put({unknown})
    assert kernel.read(WG_DEVICE).peers[A.key] == Held(None, frozenset({A.block}))
    link.put({A})
    link.put({unknown})
    assert kernel.read(WG_DEVICE).peers[A.key].endpoint == (A.address, A.port)


def a_block_belongs_to_one_peer(links: Links, kernel: WireGuardKernel) -> None:
    link = link_of(links, kernel)
    link.put({A})
    link.put({WireGuardPeer(B.key, A.block, B.address, B.port)})
    held = kernel.read(WG_DEVICE).peers
    assert held[A.key].allowed == frozenset()
    assert held[B.key].allowed == {A.block}


def a_peer_may_send_from_its_block_by_either_family(links: Links, kernel: WireGuardKernel) -> None:
    link = WireGuardLink(links, MINE, PORT, kernel, "fd65:6467:6b::/96")
    link.bring_up("10.42.1.0")
    link.put({A})
    allowed = kernel.read(WG_DEVICE).peers[A.key].allowed
    assert allowed == {A.block, "fd65:6467:6b::a2a:200/120"}


def keepalives_begin_and_end(links: Links, kernel: WireGuardKernel) -> None:
    link = link_of(links, kernel)
    for seconds in (25, 0):
        link.put({WireGuardPeer(A.key, A.block, A.address, A.port, seconds)})
        held = kernel.read(WG_DEVICE).peers[A.key]
        assert (held.keepalive_s, held.has_handshake) == (seconds, False)


def our_own_key_is_no_peer(links: Links, kernel: WireGuardKernel) -> None:
    link_of(links, kernel)
    kernel.set_peers(WG_DEVICE, [PeerChange(MINE.public, frozenset({A.block}))])
    assert dict(kernel.read(WG_DEVICE).peers) == {}


def who_is_not_there_may_be_removed(links: Links, kernel: WireGuardKernel) -> None:
    link_of(links, kernel)
    kernel.set_peers(WG_DEVICE, [PeerChange(A.key, None)])
    assert dict(kernel.read(WG_DEVICE).peers) == {}


def hundreds_of_peers_fit(links: Links, kernel: WireGuardKernel) -> None:
    link = link_of(links, kernel)
    many = {
        WireGuardPeer(wirekey.make().public, f"10.42.{n // 8}.{n % 8 * 32}/27", "192.0.2.2", 1 + n)
        for n in range(600)
    }
    link.put(many)
    held = kernel.read(WG_DEVICE).peers
    assert {(k, h.allowed, h.endpoint) for k, h in held.items()} == {
        (p.key, frozenset({p.block}), (p.address, p.port)) for p in many
    }
    link.sweep(())
    assert dict(kernel.read(WG_DEVICE).peers) == {}


def a_port_that_is_taken_is_named(links: Links, kernel: WireGuardKernel) -> None:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other:
        other.bind(("", PORT))
        try:
            link_of(links, kernel)
        except NetworkUnavailable as e:
            assert f"UDP port {PORT}" in e.message  # noqa: PT017 (there is no pytest in the guest)
            assert "wireguard_port" in e.hint  # noqa: PT017
        else:
            raise AssertionError("the port was taken, and nobody said so")
    stands_with_key_port_and_address(links, kernel)


CONTRACT: tuple[Callable[[Links, WireGuardKernel], None], ...] = (
    stands_with_key_port_and_address,
    peers_come_move_and_go,
    a_peer_without_address_waits_and_keeps_what_is_known,
    a_block_belongs_to_one_peer,
    a_peer_may_send_from_its_block_by_either_family,
    keepalives_begin_and_end,
    our_own_key_is_no_peer,
    who_is_not_there_may_be_removed,
    hundreds_of_peers_fit,
    a_port_that_is_taken_is_named,
)
