"""Exchanges gossip keys between members and rotates them without a restart.

In the edgek-keys/1 protocol, the dialer sends its key ring and the peer replies with the merged
ring (`keyring.merged`). A rotation takes three rounds of exchanges with every live member. The last
round drops the old key, so a member that was unreachable can no longer gossip.

`keep` repairs this from either side. A node exchanges rings with a few members at startup and with
those that missed a change. It also tries unreachable members in turn, because either side may have
the outdated ring. While all members are reachable, there is no traffic.
"""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection, Iterable, Mapping
from hashlib import blake2b
from typing import Any

import trio

from edgek.agent.peers import frames
from edgek.agent.peers.dialer import Dialer
from edgek.agent.peers.directory import Directory, PeerIdentity
from edgek.agent.peers.listener import TLSStream, close
from edgek.cluster.membership import Membership, Peer, View
from edgek.cluster.security import keyring
from edgek.cluster.security.keyring import KeyRing
from edgek.cluster.security.trust import Trust
from edgek.errors import Conflict, EdgekError, PeerUnavailable

log = logging.getLogger(__name__)

ALPN = "edgek-keys/1"
RING_BYTES_MAX = 4096  # eight keys take 500 bytes
EXCHANGE_TIMEOUT_S = 15.0  # dialing included; the other side syncs a small file
EXCHANGES_MAX = 16  # concurrent; a rotation over 200 members takes 13 batches
UNREACHABLE_RETRY_S = 60.0  # while a member is unreachable or may have an outdated ring
INITIAL_PEERS_MAX = 3  # live members to exchange rings with after a start
OUTDATED_PER_ROUND_MAX = 4  # members with an outdated ring that one round contacts


class Keys:
    def __init__(self, trust: Trust, dialer: Dialer, membership: Membership) -> None:
        self._trust = trust
        self._dialer = dialer
        self._membership = membership
        self._rotating = trio.Lock()
        self._synced: set[str] = set()  # node ids exchanged with since they became live
        self._outdated: set[str] = set()  # node ids that may not have our ring
        self._turn = 0
        self._wake = trio.Event()
        trust.listen_ring(self._ring_changed)

    async def serve(self, stream: TLSStream, peer: PeerIdentity) -> None:
        """The handler of edgek-keys/1."""
        with trio.move_on_after(EXCHANGE_TIMEOUT_S):
            theirs = keyring.read(await frames.receive(stream, RING_BYTES_MAX))
            await frames.send(stream, self._trust.merge_ring(theirs).document())

    async def exchange(self, peer: Peer) -> KeyRing:
        """Exchanges rings with the peer and returns the merged ring. Raises PeerUnavailable,
        PeerRefused or StoreUnavailable."""
        with trio.move_on_after(EXCHANGE_TIMEOUT_S):
            stream, _ = await self._dialer.dial(peer, ALPN)
            try:
                await frames.send(stream, self._trust.ring.document())
                theirs = keyring.read(await frames.receive(stream, RING_BYTES_MAX))
                ring = self._trust.merge_ring(theirs)
                self._synced.add(peer.node_id)
                self._outdated.discard(peer.node_id)
                return ring
            finally:
                await close(stream)
        raise PeerUnavailable(
            f"exchange keys with {peer.name}: no answer in {EXCHANGE_TIMEOUT_S:.0f} s"
        )

    # --- rotation ----------------------------------------------------------------------------

    async def rotate(self) -> dict[str, Any]:
        """Replaces the key on all live members. Raises PeerUnavailable with the members that were
        not reached; the old key then still works, and the rotation can be repeated. Raises Conflict
        if another rotation runs at the same time. `late` says why members missed the last step,
        which is retried later."""
        if self._rotating.locked():
            raise Conflict("rotate keys: a rotation is already running", hint="wait for it to end")
        async with self._rotating:
            key = keyring.new_key()
            reached = await self._round("the new key", keyring.added, key)
            await self._round("the switch to the new key", keyring.used, key)
            ring = self._trust.merge_ring(keyring.dropped(self._trust.ring, key))
            late = await self._distribute(ring)
            self._outdated |= {p.node_id for p in self._membership.view.others() if p.name in late}
            self._wake.set()
            log.info("keys.rotated version=%d away=%s", ring.version, ",".join(sorted(late)))
            return {"version": ring.version, "members": sorted(reached), "late": dict(late)}

    async def _round(
        self, what: str, step: Callable[[KeyRing, bytes], KeyRing], key: bytes
    ) -> tuple[str, ...]:
        """One step that every live member must have taken before the next one."""
        ring = self._trust.merge_ring(step(self._trust.ring, key))
        peers = self._membership.view.others()
        failures = await self._distribute(ring)
        if failures:
            raise PeerUnavailable(
                f"rotate keys: {what} did not reach "
                + "; ".join(f"{name} ({cause})" for name, cause in sorted(failures.items())),
                hint="the cluster still works; run the command again when those members respond, "
                "or when edgek members shows them as dead",
            )
        return tuple(p.name for p in peers)

    async def _distribute(self, ring: KeyRing) -> Mapping[str, str]:
        """Sends the ring to all live members and returns the failures by member name."""
        failures: dict[str, str] = {}
        limiter = trio.CapacityLimiter(EXCHANGES_MAX)

        async def send_to(peer: Peer) -> None:
            async with limiter:
                try:
                    got = await self.exchange(peer)
                except EdgekError as error:
                    failures[peer.name] = error.message
                    return
            if got != ring:
                failures[peer.name] = "another rotation ran at the same time"

        async with trio.open_nursery() as nursery:
            for peer in self._membership.view.others():
                nursery.start_soon(send_to, peer)
        if self._trust.ring != ring:
            raise Conflict(
                "rotate keys: another member rotated at the same time",
                hint="run the command again on one member only; no key was lost",
            )
        return failures

    # --- unreachable members -----------------------------------------------------------------

    async def keep(
        self,
        directory: Directory,
        *,
        task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    ) -> None:
        """Updates members that have an outdated ring, until cancelled. It never wakes while this
        node knows no other member."""
        self._membership.listen(self._view_changed)
        task_status.started()
        while True:
            self._wake = trio.Event()
            view = self._membership.view
            self._synced &= {p.node_id for p in view.others()}
            unreachable = unreachable_members(view, self._seeds(), directory)
            self._outdated &= {p.node_id for p in (*view.others(), *unreachable)}
            self._turn += 1
            initial = initial_peers(view, self._synced)
            for peer in initial + retry_targets(view, unreachable, self._outdated, self._turn):
                await self._try(peer)
            waits = bool(unreachable or self._outdated or initial_peers(view, self._synced))
            with trio.move_on_after(UNREACHABLE_RETRY_S if waits else float("inf")):
                await self._wake.wait()

    def _view_changed(self, _view: View) -> None:
        self._wake.set()

    def _ring_changed(self, _ring: KeyRing) -> None:
        """Records that the unreachable members still need the new ring."""
        view = self._membership.view
        self._outdated |= {p.node_id for p in self._seeds() if p.name not in view.live}
        self._outdated |= {p.node_id for p in view.peers.values() if not p.live}
        self._wake.set()

    async def _try(self, peer: Peer) -> None:
        try:
            await self.exchange(peer)
        except EdgekError as error:
            log.debug("keys.not_exchanged node=%s cause=%s", peer.name, error)

    def _seeds(self) -> list[Peer]:
        return [
            Peer(
                name=s.name,
                node_id=s.node_id,
                address=s.address,
                gossip_port=s.gossip_port,
                peer_port=s.peer_port,
            )
            for s in self._trust.seeds()
        ]


def initial_peers(view: View, synced: Collection[str]) -> list[Peer]:
    """Picks live members to exchange with, until INITIAL_PEERS_MAX are synced. Each node picks
    different ones, so that they do not all dial the same members after a power cut. Pure."""
    fresh = [p for p in view.others() if p.node_id not in synced]
    fresh.sort(key=lambda p: blake2b(f"{view.me}\0{p.node_id}".encode(), digest_size=8).digest())
    return fresh[: max(0, INITIAL_PEERS_MAX - len(synced))]


def unreachable_members(view: View, seeds: Iterable[Peer], directory: Directory) -> list[Peer]:
    """Members that are not live and whose address is known, by name. Pure."""
    known = {p.node_id: p for p in seeds}
    known |= {p.node_id: p for p in view.peers.values() if p.address}
    unreachable = (p for p in known.values() if p.name not in view.live and p.address)
    return sorted((p for p in unreachable if directory.pin(p.name)), key=lambda p: p.name)


def retry_targets(
    view: View, unreachable: list[Peer], outdated: Collection[str], turn: int
) -> list[Peer]:
    """Picks a few members that need the ring, in turn, or else one unreachable member. Pure."""
    wanted = [p for p in (*view.others(), *unreachable) if p.node_id in outdated]
    if not wanted:
        return [unreachable[turn % len(unreachable)]] if unreachable else []
    start = turn * OUTDATED_PER_ROUND_MAX % len(wanted)
    return (wanted[start:] + wanted[:start])[:OUTDATED_PER_ROUND_MAX]
