"""The messages of the join protocol and their encoding. Pure.

    issuer -> newcomer   Hello    the CA's certificate and a challenge
    newcomer -> issuer   Ask      token, name, key, proof and network settings
    issuer -> newcomer   Welcome  everything that a member needs, or a Refusal with the reason

The protocol runs over TLS 1.3 without a client certificate. The newcomer sends the secret only
after checking that the CA's public key matches the token and that this CA signed the issuer's TLS
certificate. The proof is the newcomer's signature over the challenge, the issuer's key and the
requested name, so it cannot be replayed or relayed to another issuer.

A message is a version byte, a length (4 bytes, big-endian) and JSON. Unknown fields are ignored. A
message of another version is refused with an error that says so.
"""

from __future__ import annotations

import base64
import re
import struct
from collections.abc import Mapping
from typing import Any

import orjson

from edgek.config import Config
from edgek.errors import BadRequest, EdgekError, Forbidden, PeerRefused, TokenRefused, Unavailable
from edgek.host.facts.ranges import unusual
from edgek.util.classes import field, frozen

VERSION = 1
ALPN = "edgek-join/1"
HEAD = struct.Struct(">BI")
ASK_BYTES_MAX = 16 << 10  # from an unauthenticated client; an Ask takes 1 kB
ANSWER_BYTES_MAX = 1 << 20  # from the issuer: a few hundred peers have 60 kB
CHALLENGE_BYTES = 32
PEERS_MAX = 1024  # addresses sent to a joining node
NAME = re.compile(r"[a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?")
NODE_ID = re.compile(r"[0-9a-f]{16}")


def frame(message: Mapping[str, Any]) -> bytes:
    body = orjson.dumps(message)
    return HEAD.pack(VERSION, len(body)) + body


def length_of(head: bytes, bytes_max: int) -> int:
    """The body length in a header. Raises BadRequest for another version or an oversized body."""
    version, length = HEAD.unpack(head)
    if version != VERSION:
        raise BadRequest(
            f"read message: the peer uses protocol version {version}; this edgek uses {VERSION}",
            hint="upgrade the older of the two hosts",
        )
    if length > bytes_max:
        raise BadRequest(f"read message: {length} bytes exceed the limit of {bytes_max}")
    return int(length)


def parse(body: bytes) -> dict[str, Any]:
    """Raises BadRequest."""
    try:
        found = orjson.loads(body)
    except ValueError as error:
        raise BadRequest("read message: not JSON") from error
    if not isinstance(found, dict):
        raise BadRequest("read message: expected an object")
    return found


# --- messages --------------------------------------------------------------------------------


@frozen
class Hello:
    ca: bytes  # PEM
    challenge: bytes
    version: str  # edgek's
    level: int = 1  # the feature level that every member has
    ranges: Mapping[str, str] = field(factory=dict)  # the cluster's, unless they are the defaults

    def message(self) -> dict[str, Any]:
        return {
            "hello": {
                "ca": self.ca.decode("ascii"),
                "challenge": base64.b64encode(self.challenge).decode(),
                "version": self.version,
                "level": self.level,
                **self.ranges,
            }
        }


def read_hello(message: dict[str, Any]) -> Hello:
    """Raises BadRequest, or what a Refusal says."""
    found = _part(message, "hello")
    challenge = _bytes(found, "challenge")
    if len(challenge) != CHALLENGE_BYTES:
        raise BadRequest(f"read hello: expected a challenge of {CHALLENGE_BYTES} bytes")
    ca, version = _text(found, "ca").encode(), _text(found, "version")
    return Hello(ca, challenge, version, _level(found), _ranges(found))


@frozen
class Ask:
    token_id: str
    secret: bytes = field(repr=False)
    node_name: str
    node_id: str
    public_key: str
    proof: bytes
    version: str
    addresses: tuple[str, ...]  # where it can be reached, best first
    network: Mapping[str, str]  # what all members must agree on: `network_of`
    witness: bool = False
    level: int = 1  # the feature level of its agent
    listener_key: str = ""  # which its listener shows until the join; "" if it does not listen
    peer_port: int = 0  # of that listener

    def message(self) -> dict[str, Any]:
        listener = {"listenerKey": self.listener_key, "peerPort": self.peer_port}
        return {
            "ask": {
                "token": self.token_id,
                "secret": base64.b64encode(self.secret).decode(),
                "name": self.node_name,
                "nodeID": self.node_id,
                "publicKey": self.public_key,
                "proof": base64.b64encode(self.proof).decode(),
                "version": self.version,
                "addresses": list(self.addresses),
                "network": dict(self.network),
                "witness": self.witness,
                **{name: value for name, value in listener.items() if value},
                "level": self.level,
            }
        }


def read_ask(message: dict[str, Any]) -> Ask:
    """Raises BadRequest."""
    found = _part(message, "ask")
    addresses, network = found.get("addresses", []), found.get("network", {})
    if not isinstance(addresses, list) or not all(isinstance(a, str) for a in addresses):
        raise BadRequest("read join request: expected addresses")
    if not isinstance(network, dict) or not all(isinstance(v, str) for v in network.values()):
        raise BadRequest("read join request: expected a network")
    if type(port := found.get("peerPort", 0)) is not int or not 0 <= port < 65536:
        raise BadRequest("read join request: expected a port")
    ask = Ask(
        token_id=_text(found, "token"),
        secret=_bytes(found, "secret"),
        node_name=_text(found, "name"),
        node_id=_text(found, "nodeID"),
        public_key=_text(found, "publicKey"),
        proof=_bytes(found, "proof"),
        version=_text(found, "version"),
        addresses=tuple(addresses[:8]),
        network=network,
        witness=found.get("witness") is True,
        level=_level(found),
        listener_key=_text(found, "listenerKey") if "listenerKey" in found else "",
        peer_port=port,
    )
    if not NAME.fullmatch(ask.node_name):
        raise BadRequest("read join request: invalid node name", hint="use a-z, 0-9, - and .")
    if not NODE_ID.fullmatch(ask.node_id):
        raise BadRequest("read join request: invalid node id")
    return ask


def proof_of(challenge: bytes, issuer_key: str, name: str, public_key: str) -> bytes:
    """The data that the joining node signs. It includes `issuer_key`, the public key (base64) of
    the TLS peer, so that a man in the middle cannot reuse the signature."""
    return f"edgek-join/1\0{issuer_key}\0{name}\0{public_key}\0".encode() + challenge


@frozen
class Seed:
    """Another member's identity and last known address."""

    name: str
    node_id: str
    address: str
    gossip_port: int
    peer_port: int
    public_key: str = ""  # base64; "" when not known

    def document(self) -> dict[str, Any]:
        return {
            "name": self.name,
            "nodeID": self.node_id,
            "address": self.address,
            "gossipPort": self.gossip_port,
            "peerPort": self.peer_port,
            "publicKey": self.public_key,
        }


def read_seed(found: Any) -> Seed:
    """Raises BadRequest."""
    if not isinstance(found, dict):
        raise BadRequest("read peer: expected an object")
    ports = found.get("gossipPort"), found.get("peerPort")
    if not all(type(port) is int and 0 < port < 65536 for port in ports):
        raise BadRequest("read peer: expected two ports")
    return Seed(
        _text(found, "name"),
        _text(found, "nodeID"),
        _text(found, "address"),
        int(ports[0] or 0),
        int(ports[1] or 0),
        _text(found, "publicKey"),
    )


@frozen
class Welcome:
    """Everything that the joining node needs to become a member."""

    cluster_id: str
    ca_certificate: bytes
    ca_key: bytes = field(repr=False)
    keyring: Mapping[str, Any] = field(repr=False)
    peers: tuple[Seed, ...]
    member: Mapping[str, Any]  # its Member object, as on the wire
    ranges: Mapping[str, str] = field(factory=dict)  # as in Hello

    def message(self) -> dict[str, Any]:
        return {
            "welcome": {
                "cluster": self.cluster_id,
                "caCertificate": self.ca_certificate.decode("ascii"),
                "caKey": self.ca_key.decode("ascii"),
                "keyring": dict(self.keyring),
                "peers": [p.document() for p in self.peers[:PEERS_MAX]],
                "member": dict(self.member),
                **self.ranges,
            }
        }


def read_welcome(message: dict[str, Any]) -> Welcome:
    """Raises BadRequest, or what a Refusal says."""
    found = _part(message, "welcome")
    keyring, peers, member = found.get("keyring"), found.get("peers"), found.get("member")
    if not (isinstance(keyring, dict) and isinstance(peers, list) and isinstance(member, dict)):
        raise BadRequest("read welcome: expected a key ring, peers and a member")
    return Welcome(
        cluster_id=_text(found, "cluster"),
        ca_certificate=_text(found, "caCertificate").encode(),
        ca_key=_text(found, "caKey").encode(),
        keyring=keyring,
        peers=tuple(read_seed(p) for p in peers[:PEERS_MAX]),
        member=member,
        ranges=_ranges(found),
    )


_REFUSALS: dict[str, type[EdgekError]] = {
    cls.reason: cls for cls in (TokenRefused, PeerRefused, Forbidden, BadRequest, Unavailable)
}


def refusal(error: EdgekError) -> dict[str, Any]:
    details = {"reason": error.reason, "message": error.message, "hint": error.hint}
    return {"refusal": details}


def _part(message: dict[str, Any], name: str) -> dict[str, Any]:
    details = message.get("refusal")
    if isinstance(details, dict):
        kind = _REFUSALS.get(str(details.get("reason")), Forbidden)
        raise kind(str(details.get("message"))[:1000], hint=str(details.get("hint") or "")[:1000])
    found = message.get(name)
    if not isinstance(found, dict):
        raise BadRequest(f"read message: expected {name}")
    return found


def _text(found: dict[str, Any], name: str) -> str:
    value = found.get(name)
    if not isinstance(value, str):
        raise BadRequest(f"read message: {name} must be a string")
    return value


def _level(found: dict[str, Any]) -> int:
    value = found.get("level", 1)
    if type(value) is not int or not 1 <= value <= 255:
        raise BadRequest("read message: expected a feature level from 1 to 255")
    return value


def _ranges(found: dict[str, Any]) -> dict[str, str]:
    try:
        return unusual(found)
    except ValueError as error:
        raise BadRequest("read message: expected IPv4 networks as ranges") from error


def _bytes(found: dict[str, Any], name: str) -> bytes:
    try:
        return base64.b64decode(_text(found, name), validate=True)
    except ValueError as error:
        raise BadRequest(f"read message: {name} is not base64") from error


# --- what must agree -------------------------------------------------------------------------


def network_of(config: Config) -> dict[str, str]:
    """The network settings that must be equal on all members."""
    return {
        "pod_cidr": config.pod_cidr,
        "node_pod_prefix": str(config.node_pod_prefix),
        "service_cidr": config.service_cidr,
        "ipv6_prefix": config.ipv6_prefix or "none",
        "cluster_domain": config.cluster_domain,
        "node_ports": f"{config.node_port_min}-{config.node_port_max}",
    }


def differences(cluster: Mapping[str, str], newcomer: Mapping[str, str]) -> list[str]:
    """Describes the settings that both sides have and that differ."""
    return [
        f"{name} is {cluster[name]} in the cluster and {newcomer[name][:60]} on the joining host"
        for name in cluster
        if name in newcomer and newcomer[name] != cluster[name]
    ]
