"""The issuer's side of a join: it verifies a token and creates the Member.

The order of the steps makes a token single-use and a lost response harmless:

    1. Check the proof, the network settings, the token, the name and the way back.
       Then a lone node takes the address at which it was reached as its own.
    2. Record the token's use on disk. After a crash here, the same key may retry.
    3. The roster halves this node's address blocks and creates the Member in one synced commit.
    4. Send the response. If it is lost, the same key gets it again.

Joins are admitted one at a time, but none waits for the check of another's way back.
"""

from __future__ import annotations

import logging
import os
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from typing import Any

import trio

from edgek import __version__
from edgek.agent.peers import frames, levels, tls
from edgek.agent.peers.dialer import DIAL_TIMEOUT_S, connect
from edgek.agent.peers.directory import MEMBER, Directory, PeerIdentity
from edgek.agent.peers.listener import TLSStream
from edgek.api.meta import ObjectKey
from edgek.cluster.membership import Membership, View
from edgek.cluster.security import certificates, joining, nodekey, tokens
from edgek.cluster.security.joining import ALPN, CHALLENGE_BYTES, Ask, Seed, Welcome
from edgek.cluster.security.trust import Trust
from edgek.cluster.store.api import Document, Store
from edgek.cluster.store.layout import node_id
from edgek.controllers.ipam.grant import MemberAdmission
from edgek.errors import (
    AlreadyExists,
    EdgekError,
    Forbidden,
    PeerRefused,
    PeerUnavailable,
    Unavailable,
)
from edgek.host.facts.ranges import unusual
from edgek.util.classes import Factory, define, evolve
from edgek.util.net.sockets import plain_address

log = logging.getLogger(__name__)


@define(eq=False, repr=False, slots=False)
class Admission:
    """One per agent; `serve` is the handler of edgek-join/1."""

    _trust: Trust
    _store: Store
    _membership: Membership
    _directory: Directory
    _roster: MemberAdmission
    _network: Mapping[str, str]  # `joining.network_of(config)`
    _pods_port: Callable[[str, str], int]  # the UDP port of the pods' tunnel between two addresses
    _me: Callable[[], Seed]  # It returns this node's address.
    _addresses: Callable[[], tuple[str, ...]]  # It returns all that this node could use.
    _choose: Callable[[str], None]  # It durably makes one of them this node's address.
    _now: Callable[[], float]
    _one_at_a_time: trio.Lock = Factory(trio.Lock)

    async def serve(self, stream: TLSStream, peer: PeerIdentity) -> None:
        """Handles one join request, and sends a Welcome or a refusal."""
        local = plain_address(stream.transport_stream.socket.getsockname()[0])
        challenge = os.urandom(CHALLENGE_BYTES)
        level = levels.common(self._store, self._trust.node_name)
        certificate, ranges = self._trust.authority.certificate, unusual(self._network)
        hello = joining.Hello(certificate, challenge, __version__, level, ranges)
        await frames.send(stream, hello.message())
        try:
            ask = joining.read_ask(await frames.receive(stream, joining.ASK_BYTES_MAX))
            welcome = await self.admit(ask, challenge, local, peer.remote)
        except PeerUnavailable:
            raise  # The peer is gone, so no refusal can be sent.
        except EdgekError as error:
            log.info("join.refused remote=%s cause=%s", peer.remote, error)
            await frames.send(stream, joining.refusal(error))
            return
        await frames.send(stream, welcome.message())

    async def admit(self, ask: Ask, challenge: bytes, local: str, remote: str) -> Welcome:
        """`local` and `remote` are the addresses of the connection. Raises TokenRefused, Forbidden,
        BadRequest or Unavailable to refuse the join."""
        self._check_proof(ask, challenge)
        self._check_network(ask)
        self._check_entitled(ask)
        self._check_address(ask, remote)
        me = self._me()
        await _check_way_back(ask, remote, me, self._pods_port(me.address, remote))
        async with self._one_at_a_time:
            known = self._check_entitled(ask)  # The token or the name may have gone meanwhile.
            self._use_address(ask, local)
            member = known if known is not None else await self._make_member(ask)
            if levels.recorded(member) != ask.level:  # If this fails, the newcomer records it.
                await levels.record(self._store, member, ask.level)
        log.info("join.admitted node=%s id=%s", ask.node_name, ask.node_id)
        ca = self._trust.authority
        return Welcome(
            cluster_id=self._trust.cluster_id,
            ca_certificate=ca.certificate,
            ca_key=ca.key,
            keyring=self._trust.ring.document(),
            peers=self._peers(),
            member=member,
            ranges=unusual(self._network),
        )

    # --- checks ------------------------------------------------------------------------------

    def _check_proof(self, ask: Ask, challenge: bytes) -> None:
        ours = self._trust.key.public
        signed_data = joining.proof_of(challenge, ours, ask.node_name, ask.public_key)
        if not nodekey.signed(ask.public_key, signed_data, ask.proof):
            raise Forbidden(f"admit {ask.node_name}: its signature does not match its key")
        if ask.node_id != node_id(nodekey.identity_of(ask.public_key)):
            raise Forbidden(f"admit {ask.node_name}: its node id does not match its key")

    def _check_network(self, ask: Ask) -> None:
        if wrong := joining.differences(self._network, ask.network):
            raise Forbidden(
                f"admit {ask.node_name}: the settings of the two hosts differ: {'; '.join(wrong)}",
                hint="give the joining host the cluster's settings (/etc/edgek/agent.toml), "
                "restart it, and join again",
            )

    def _check_entitled(self, ask: Ask) -> Document | None:
        """Checks the token, the level and the name. Returns its Member if it has one already."""
        self._count_use(ask, dry=True)  # First, so that names stay secret without a token.
        if ask.level < (level := levels.required(self._store)):
            raise Forbidden(
                f"admit {ask.node_name}: its edgek is too old for this cluster, which uses feature "
                f"level {level}; {ask.node_name} has level {ask.level}",
                hint=f"upgrade edgek on {ask.node_name}, then join again with the same token",
            )
        return self._known(ask)

    def _check_address(self, ask: Ask, remote: str) -> None:
        """Refuses an address of this node, which a host in another private network can have too."""
        claimed = next(iter(ask.addresses), remote)
        if claimed != remote and claimed in self._addresses():
            name = ask.node_name
            raise PeerRefused(
                f"admit {name}: its address {claimed} is also one of {self._trust.node_name}",
                hint=f"if {name} has another address, set node_ip to it in /etc/edgek/agent.toml "
                "there and restart its agent; or connect both hosts to a VPN and use a new token",
            )

    def _use_address(self, ask: Ask, local: str) -> None:
        """Makes `local` this node's address. Raises PeerRefused, upon which the newcomer tries the
        token's next address, if other members depend on the current one."""
        me = self._me()
        if local == me.address or local not in self._addresses():
            return
        members = {doc["metadata"]["name"] for doc in self._store.list(MEMBER).docs}
        if others := ", ".join(sorted(members - {me.name, ask.node_name})):
            raise PeerRefused(
                f"admit {ask.node_name}: it reached {me.name} at {local}, but the members use "
                f"{me.address}",
                hint=f'if every member reaches {local}, set node_ip = "{local}" in '
                f"/etc/edgek/agent.toml on {me.name}, and on {others} the address that `ip route "
                f"get {local}` shows there as src, restart their agents, and join again; or let "
                f"{ask.node_name} and {me.address} connect to each other",
            )
        self._choose(local)

    def _count_use(self, ask: Ask, *, dry: bool) -> None:
        """Raises TokenRefused. With `dry` nothing is counted."""
        issued, now = self._trust.tokens.issued, self._now()
        about: Any = {"public_key": ask.public_key, "node_name": ask.node_name, "now": now}
        if dry:
            tokens.redeem(issued, ask.token_id, ask.secret, **about)
        else:
            self._trust.tokens.redeem(ask.token_id, ask.secret, **about)

    def _known(self, ask: Ask) -> Document | None:
        """Its Member, if it was admitted before. Raises Forbidden if another node has the name."""
        doc = self._store.get(ObjectKey(MEMBER, "", ask.node_name))
        if doc is None:
            return None
        spec = doc.get("spec") or {}
        if doc["metadata"].get("deletionTimestamp"):
            raise Unavailable(f"admit {ask.node_name}: the member of that name is being removed")
        if (spec.get("publicKey"), spec.get("nodeID")) == (ask.public_key, ask.node_id):
            return doc
        raise name_taken(ask.node_name, self._membership.view)

    async def _make_member(self, ask: Ask) -> Document:
        self._count_use(ask, dry=False)
        try:
            return await self._roster.admit(
                name=ask.node_name,
                node_id=ask.node_id,
                public_key=ask.public_key,
                witness=ask.witness,
            )
        except AlreadyExists:  # another member admitted one of that name just now
            raise name_taken(ask.node_name, self._membership.view) from None

    def _peers(self) -> tuple[Seed, ...]:
        """This node first, then all others. The newcomer copies the store from these alone."""
        view, saved = self._membership.view, self._trust.seeds()
        live = live_seeds(view, self._directory)
        return (self._me(), *live, *unreachable_seeds(saved, live, self._directory))


async def _check_way_back(ask: Ask, remote: str, me: Seed, pods_port: int) -> None:
    """Connects to a newcomer whose address is not its source, which fails behind plain NAT.
    `remote` is the source of the request, and `pods_port` the UDP port of the pods' tunnel.
    Raises PeerRefused, upon which the newcomer tries the token's next address."""
    translated = next((address for address in ask.addresses if address != remote), "")
    if not translated or (ask.witness and not ask.listener_key):
        return  # A witness in a container joins before it listens.
    port = ask.peer_port or me.peer_port
    addresses = dict.fromkeys((ask.addresses[0], remote))
    answered = trio.Event()

    async def call(address: str) -> None:
        key = await _key_at(address, port)
        if key not in ("", me.public_key) and ask.listener_key in ("", key):
            answered.set()
            nursery.cancel_scope.cancel()

    with trio.move_on_after(DIAL_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            for address in addresses:
                nursery.start_soon(call, address)
    if not answered.is_set():
        raise PeerRefused(
            f"admit {ask.node_name}: it is behind NAT or a firewall: its address {translated} "
            f"arrives as {remote}, and it does not answer {me.name} on TCP {port} at "
            f"{' or '.join(addresses)}",
            hint="connect both hosts to a VPN such as Tailscale or WireGuard, remove node_ip if it "
            f"is set, and join with a new token; or forward TCP {port}, TCP and UDP "
            f"{me.gossip_port} and UDP {pods_port} from {remote} to {ask.node_name}",
        )


async def _key_at(address: str, port: int) -> str:
    """The public key of the agent that listens there, or "" if none does."""
    with suppress(EdgekError, trio.BrokenResourceError):
        async with await connect(address, address, port) as transport:
            stream = trio.SSLStream(transport, tls.anonymous_client(ALPN))
            await stream.do_handshake()
            if stream.selected_alpn_protocol() == ALPN:
                return certificates.read(stream.getpeercert(binary_form=True) or b"").public_key
    return ""


def live_seeds(view: View, directory: Directory) -> tuple[Seed, ...]:
    """The other live members, with their pinned keys as far as they are known."""
    found = []
    for peer in view.others():
        pin = directory.pin(peer.name)
        if peer.address and (pin is None or pin.node_id == peer.node_id):
            key = pin.public_key if pin is not None else ""
            found.append(
                Seed(peer.name, peer.node_id, peer.address, peer.gossip_port, peer.peer_port, key)
            )
    return tuple(found)


def unreachable_seeds(
    saved: Iterable[Seed], live: Iterable[Seed], directory: Directory
) -> tuple[Seed, ...]:
    """The saved peers that are not live and are still members, with their pinned keys."""
    names = {seed.name for seed in live}
    return tuple(
        evolve(seed, public_key=pin.public_key)
        for seed in saved
        if seed.name not in names
        and (pin := directory.pin(seed.name)) is not None
        and pin.node_id == seed.node_id
    )


def name_taken(name: str, view: View) -> Forbidden:
    if view.is_live(name):
        return Forbidden(
            f'admit {name}: a running node already has the name "{name}"',
            hint="join with another name: edgek join TOKEN --name NAME",
        )
    return Forbidden(
        f'admit {name}: an unreachable member already has the name "{name}"',
        hint=f"if this host replaces it, run edgek node remove {name} first; otherwise join with "
        "another name: edgek join TOKEN --name NAME",
    )
