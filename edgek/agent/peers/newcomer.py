"""The joining node's side of a join: it finds and verifies the issuer and requests admission.

The addresses in the token are tried in order until the issuer decides. A private address can lead
to another host from here, or to this one, so neither ends the search. This module changes no local
state; `security/pending.py` does that.
"""

from __future__ import annotations

from collections.abc import Mapping

import trio

from edgek import __version__
from edgek.agent.peers import frames, tls, tls_errors
from edgek.agent.peers.dialer import connect
from edgek.agent.peers.listener import TLSStream
from edgek.api.levels import LEVEL, LEVEL_MIN, PREVIOUS_RELEASE
from edgek.cluster.security import authority, certificates, joining, keyring, nodekey
from edgek.cluster.security.joining import ALPN, Ask, Hello, Welcome
from edgek.cluster.security.nodekey import NodeKey
from edgek.cluster.security.tokens import Token, split_address
from edgek.cluster.store.layout import node_id
from edgek.errors import (
    BadRequest,
    EdgekError,
    Forbidden,
    Invalid,
    PeerRefused,
    PeerUnavailable,
    TokenRefused,
)
from edgek.host.facts import ranges
from edgek.util.classes import evolve, frozen

ASK_TIMEOUT_S = 60.0  # the issuer syncs its disk twice before it responds
_SET_NODE_IP = (
    "If it has several interfaces, set node_ip in its /etc/edgek/agent.toml to its address in the "
    "network that it shares with this host, restart its agent, and create a new token. If it is "
    "behind NAT, connect both hosts to a VPN such as Tailscale, and create a new token"
)


class _OtherCluster(TokenRefused):
    """The node at an address of the token is not the issuer."""


@frozen
class Newcomer:
    """The joining node. `network` is `joining.network_of(config)`."""

    name: str
    key: NodeKey
    node_ip: str  # the setting; without it, the address of the connection counts
    network: Mapping[str, str]
    witness: bool = False
    imported_level: int = 1  # the feature level that the objects it imports need
    own: tuple[str, ...] = ()  # the addresses, with the port, at which this agent itself answers
    open_ranges: tuple[str, ...] = ()  # the ranges that it takes from the cluster
    listener_key: str = ""  # as in Ask
    peer_port: int = 0


async def ask(token: Token, who: Newcomer) -> tuple[Welcome, str]:
    """Returns the response and this host's address in the connection to the issuer. Raises
    TokenRefused, PeerRefused, Forbidden or BadRequest with the issuer's message, and
    PeerUnavailable when none of its addresses answers."""
    failures: list[EdgekError] = []
    for issuer in token.issuers:
        if issuer in who.own:
            failures.append(PeerUnavailable(f"{issuer} is also this host's own address"))
            continue
        try:
            return await _ask_at(issuer, token, who)
        except (PeerUnavailable, PeerRefused, _OtherCluster) as error:
            failures.append(error)
    causes = "; ".join(error.message for error in failures)
    for kind in (PeerRefused, TokenRefused):
        if refusals := [error for error in failures if isinstance(error, kind)]:
            raise kind(causes, hint=refusals[-1].hint)
    raise PeerUnavailable(
        f"join: cannot reach the node that created the token: {causes}",
        hint="a token works only with the node that created it; check that the node is up and "
        "that firewalls allow TCP to its peer_port: `sudo edgek doctor` on that node prints the "
        f"commands for its own firewall. {_SET_NODE_IP}",
    )


async def _ask_at(issuer: str, token: Token, who: Newcomer) -> tuple[Welcome, str]:
    address, port = split_address(issuer)
    with trio.move_on_after(ASK_TIMEOUT_S):
        transport = await connect(issuer, address, port)
        stream = trio.SSLStream(transport, tls.anonymous_client(ALPN), https_compatible=True)
        try:
            local = str(transport.socket.getsockname()[0])
            await stream.do_handshake()
            return await _request_join(stream, issuer, token, who, local), local
        except (trio.BrokenResourceError, trio.ClosedResourceError) as error:
            raise tls_errors.of_failure(issuer, error) from error
        finally:
            await trio.aclose_forcefully(transport)
    raise PeerUnavailable(f"join at {issuer}: no answer in {ASK_TIMEOUT_S:.0f} s")


async def _request_join(
    stream: TLSStream, issuer: str, token: Token, who: Newcomer, local: str
) -> Welcome:
    if stream.selected_alpn_protocol() != ALPN:
        raise PeerRefused(
            f"join at {issuer}: that server does not accept joins",
            hint="check that this is edgek's peer_port, and that edgek there is up to date",
        )
    hello = joining.read_hello(await frames.receive(stream, joining.ANSWER_BYTES_MAX))
    issuer_key = _verify_issuer(stream, issuer, token, hello)
    if hello.level < LEVEL_MIN:
        raise Forbidden(
            f"join: that cluster has a member older than {PREVIOUS_RELEASE}, beside which edgek "
            f"{__version__} does not work",
            hint="upgrade edgek on every member (see `edgek members -o wide` there), then join "
            "again",
        )
    if hello.level < who.imported_level:
        raise Forbidden(
            f"join: objects on this host need feature level {who.imported_level}, but a member of "
            f"that cluster has only level {hello.level}",
            hint="upgrade edgek on every member (see `edgek members -o wide` there), or delete "
            "those objects here",
        )
    taken = {name: hello.ranges.get(name, ranges.DEFAULTS[name]) for name in who.open_ranges}
    who = evolve(who, network={**who.network, **taken})
    signed_data = joining.proof_of(hello.challenge, issuer_key, who.name, who.key.public)
    proof = nodekey.sign(who.key, signed_data)
    await frames.send(stream, _ask(token, who, proof, local).message())
    welcome = joining.read_welcome(await frames.receive(stream, joining.ANSWER_BYTES_MAX))
    _check(welcome, token, who)
    return welcome


def _verify_issuer(stream: TLSStream, issuer: str, token: Token, hello: Hello) -> str:
    """Verifies the issuer against the token and returns its public key. No secret is sent yet."""
    shown = stream.getpeercert(binary_form=True)
    try:
        pinned = authority.fingerprint(hello.ca) == token.fingerprint
        if pinned and shown is not None and certificates.issued_by(shown, hello.ca):
            return certificates.read(shown).public_key
    except (Invalid, PeerRefused) as error:
        raise _OtherCluster(f"join at {issuer}: {error.message}") from error
    raise _OtherCluster(
        f"join at {issuer}: that node does not belong to the token's cluster",
        hint="another host answers at that address, or the node that created the token was "
        f"reinstalled; create a new token on a node that you trust. {_SET_NODE_IP}",
    )


def _ask(token: Token, who: Newcomer, proof: bytes, local: str) -> Ask:
    return Ask(
        token_id=token.id,
        secret=token.secret,
        node_name=who.name,
        node_id=node_id(nodekey.identity_of(who.key.public)),
        public_key=who.key.public,
        proof=proof,
        version=__version__,
        addresses=(who.node_ip, local) if who.node_ip else (local,),
        network=who.network,
        witness=who.witness,
        level=LEVEL,
        listener_key=who.listener_key,
        peer_port=who.peer_port,
    )


def _check(welcome: Welcome, token: Token, who: Newcomer) -> None:
    """Checks that the response is usable before any local state changes. Raises BadRequest."""
    try:
        ca = authority.Authority(welcome.ca_certificate, welcome.ca_key)
        same = (
            ca.private_key().public_key() == authority.read_certificate(ca.certificate).public_key()
        )
        keyring.read(dict(welcome.keyring))
        spec = welcome.member.get("spec") or {}
        if not same or ca.fingerprint() != token.fingerprint:
            raise BadRequest("read welcome: the CA does not match the token")
        if spec.get("publicKey") != who.key.public:
            raise BadRequest("read welcome: the Member has another node's key")
    except EdgekError as error:
        raise BadRequest(f"join: the cluster's response is invalid: {error.message}") from error
