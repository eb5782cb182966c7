"""Encodes and decodes gossip packets. All input is untrusted, and every length is checked.

    packet    version (1), sender's node id (8), sender's instance (8), messages
    message   type (1), length (2), body; integers big-endian, strings with a length byte

The format is binary because most traffic is pings, which take 49 bytes this way, and because a
simple parser has a small attack surface. Messages of an unknown type are skipped. Bytes after the
known fields are kept in the member's record (`Alive.extension`) and forwarded, so newer versions
can add fields and messages. The version byte increases only when older readers must reject the
packet. A sample of every version is kept permanently in fixtures/gossip.
"""

from __future__ import annotations

import ipaddress
import struct
from collections.abc import Sequence
from functools import lru_cache

from edgek.cluster.membership import State
from edgek.errors import BadRequest
from edgek.util.classes import frozen

VERSION = 1
NAME_BYTES_MAX = 253  # a DNS name, as Kubernetes allows for nodes
VERSION_BYTES_MAX = 32
EXTENSION_BYTES_MAX = 128  # for fields of newer versions; about ten
INCARNATION_MAX = 1 << 40  # no member refutes that often, so a higher number is invalid
MESSAGES_MAX = 4096  # in one packet or frame: a whole table and its header

STATES = (State.ALIVE, State.SUSPECT, State.DEAD, State.LEFT)
RANK = {state: rank for rank, state in enumerate(STATES)}

Address = tuple[str, int]  # IP address as text, port


@frozen(kw_only=True)
class Alive:
    """A member's announcement about itself. Only that member raises `incarnation`."""

    node_id: str  # 16 hex digits
    incarnation: int = 1
    instance: int = 0  # random per process: two at once mean a cloned state directory
    uptime_s: int = 0  # of that process when it said this
    born_ms: int = 0  # when the node was admitted, Unix time; decides who keeps a name. 0: unknown
    gossip_port: int = 0
    peer_port: int = 0
    witness: bool = False
    name: str = ""
    address: str = ""  # "": whoever hears it directly takes the source address
    version: str = ""
    extension: bytes = b""


@frozen
class Claim:
    """The sender's view of the receiver, sent in every ping (Lifeguard's buddy system)."""

    state: State
    incarnation: int
    instance: int


@frozen
class Ping:
    seq: int
    target: str
    claim: Claim


@frozen
class PingReq:
    """Requests an indirect probe of `target`. The reply is Ack(seq), or Nack(seq) on failure."""

    seq: int
    target: str
    claim: Claim
    address: Address


@frozen
class Ack:
    seq: int
    awareness: int  # the sender's local health score, where 0 is healthy
    busy: bool = False  # The sender runs late, so this ack may have waited.


@frozen
class Nack:
    seq: int


@frozen
class Suspect:
    node_id: str
    incarnation: int
    accuser: str


@frozen
class Dead:
    """Declares a member dead. `left` means that the member announced its own departure."""

    node_id: str
    incarnation: int
    accuser: str
    left: bool = False


@frozen
class Sync:
    """First message of a frame that carries a whole table; the rest are Alive and Known."""

    seq: int
    reply: bool


@frozen
class Known:
    """One entry of the sender's member table, with the age of its state."""

    state: State
    age_s: int
    alive: Alive


Message = Ping | PingReq | Ack | Nack | Alive | Suspect | Dead | Sync | Known


@frozen
class Packet:
    sender: str
    instance: int
    messages: tuple[Message, ...]


_HEADER = struct.Struct(">B8sQ")
_FRAME = struct.Struct(">BH")
_PING = struct.Struct(">I8sBQQ")
_ACK = struct.Struct(">IB")
_SEQ = struct.Struct(">I")
_SUSPECT = struct.Struct(">8sQ8s")
_DEAD = struct.Struct(">8sQ8sB")
_SYNC = struct.Struct(">IB")
_KNOWN = struct.Struct(">BI")
_ALIVE = struct.Struct(">8sQQIQHHB")
_PORT = struct.Struct(">H")
_TYPES = (Ping, PingReq, Ack, Nack, Alive, Suspect, Dead, Sync, Known)
_CODE = {kind: code for code, kind in enumerate(_TYPES, 1)}
_WITNESS = 1  # bit of Alive's flags
_BUSY = b"\x01"  # follows the other fields of an Ack
HEADER_BYTES = _HEADER.size
SEAL_BYTES = 37  # what seal.py adds to a packet


# --- encoding --------------------------------------------------------------------------------


def encode_header(sender: str, instance: int) -> bytes:
    return _HEADER.pack(VERSION, bytes.fromhex(sender), instance)


def encode(message: Message) -> bytes:
    """One message, ready to stand after a header or another message."""
    body = _encode_body(message)
    return _FRAME.pack(_CODE[type(message)], len(body)) + body


def _encode_body(message: Message) -> bytes:
    match message:
        case Ping():
            return _encode_ping(message.seq, message.target, message.claim)
        case PingReq(address=(host, port)):
            ping = _encode_ping(message.seq, message.target, message.claim)
            return ping + _PORT.pack(port) + _text(host)
        case Ack(seq, awareness, busy):
            return _ACK.pack(seq, min(255, awareness)) + (_BUSY if busy else b"")
        case Nack(seq):
            return _SEQ.pack(seq)
        case Suspect(node_id, incarnation, accuser):
            return _SUSPECT.pack(bytes.fromhex(node_id), incarnation, bytes.fromhex(accuser))
        case Dead(node_id, incarnation, accuser, left):
            return _DEAD.pack(bytes.fromhex(node_id), incarnation, bytes.fromhex(accuser), left)
        case Sync(seq, reply):
            return _SYNC.pack(seq, reply)
        case Known(state, age_s, alive):
            return _KNOWN.pack(RANK[state], min(age_s, 0xFFFFFFFF)) + _encode_alive(alive)
        case Alive():
            return _encode_alive(message)


def _encode_ping(seq: int, target: str, claim: Claim) -> bytes:
    return _PING.pack(
        seq, bytes.fromhex(target), RANK[claim.state], claim.incarnation, claim.instance
    )


def _encode_alive(alive: Alive) -> bytes:
    fixed = _ALIVE.pack(
        bytes.fromhex(alive.node_id),
        alive.incarnation,
        alive.instance,
        min(alive.uptime_s, 0xFFFFFFFF),
        alive.born_ms,
        alive.gossip_port,
        alive.peer_port,
        _WITNESS if alive.witness else 0,
    )
    texts = _text(alive.name) + _text(alive.address) + _text(alive.version)
    return fixed + texts + alive.extension


def _text(value: str) -> bytes:
    raw = value.encode()
    return bytes((len(raw),)) + raw


# --- decoding --------------------------------------------------------------------------------


def decode_packet(data: bytes) -> Packet:
    """Raises BadRequest for anything that is not exactly a packet of this version."""
    try:
        version, sender, instance = _HEADER.unpack_from(data)
        if version != VERSION:
            raise BadRequest(f"read gossip packet: format {version}, this edgek reads {VERSION}")
        return Packet(sender.hex(), instance, tuple(_messages(data, _HEADER.size)))
    except (struct.error, ValueError, IndexError) as error:
        raise BadRequest(f"read gossip packet: {error}") from error


def _messages(data: bytes, at: int) -> Sequence[Message]:
    found: list[Message] = []
    for _ in range(MESSAGES_MAX):
        if at == len(data):
            return found
        code, size = _FRAME.unpack_from(data, at)
        at += _FRAME.size + size
        if at > len(data):
            raise ValueError("a message is cut off")
        if 1 <= code <= len(_TYPES):
            found.append(_decode_body(_TYPES[code - 1], data[at - size : at]))
    raise ValueError(f"more than {MESSAGES_MAX} messages")


def _decode_body(kind: type[Message], body: bytes) -> Message:
    """Bytes after the known fields are a newer version's: skipped."""
    if kind is Ping:
        return Ping(*_decode_ping(body))
    if kind is PingReq:
        (port,) = _PORT.unpack_from(body, _PING.size)
        host, _ = _read_text(body, _PING.size + _PORT.size)
        return PingReq(*_decode_ping(body), (_ip(host, empty=False), port))
    if kind is Ack:
        seq, awareness = _ACK.unpack_from(body)
        return Ack(seq, awareness, body.startswith(_BUSY, _ACK.size))
    if kind is Nack:
        return Nack(*_SEQ.unpack_from(body))
    if kind is Suspect:
        node, incarnation, accuser = _SUSPECT.unpack_from(body)
        return Suspect(node.hex(), _incarnation(incarnation), accuser.hex())
    if kind is Dead:
        node, incarnation, accuser, left = _DEAD.unpack_from(body)
        return Dead(node.hex(), _incarnation(incarnation), accuser.hex(), bool(left & 1))
    if kind is Sync:
        seq, reply = _SYNC.unpack_from(body)
        return Sync(seq, bool(reply & 1))
    if kind is Known:
        rank, age_s = _KNOWN.unpack_from(body)
        return Known(STATES[rank], age_s, _decode_alive(body[_KNOWN.size :]))
    return _decode_alive(body)


def _decode_ping(body: bytes) -> tuple[int, str, Claim]:
    seq, target, rank, incarnation, instance = _PING.unpack_from(body)
    return seq, target.hex(), Claim(STATES[rank], _incarnation(incarnation), instance)


def _decode_alive(body: bytes) -> Alive:
    node, incarnation, instance, uptime_s, born_ms, gossip_port, peer_port, flags = (
        _ALIVE.unpack_from(body)
    )
    name, at = _read_text(body, _ALIVE.size)
    address, at = _read_text(body, at)
    version, at = _read_text(body, at)
    if not name or len(name.encode()) > NAME_BYTES_MAX:
        raise ValueError("a member's name is empty or too long")
    if len(version.encode()) > VERSION_BYTES_MAX or len(body) - at > EXTENSION_BYTES_MAX:
        raise ValueError("a member's record is too long")
    return Alive(
        node_id=node.hex(),
        incarnation=_incarnation(incarnation),
        instance=instance,
        uptime_s=uptime_s,
        born_ms=born_ms,
        gossip_port=gossip_port,
        peer_port=peer_port,
        witness=bool(flags & _WITNESS),
        name=name,
        address=_ip(address, empty=True),
        version=version,
        extension=body[at:],
    )


def _read_text(body: bytes, at: int) -> tuple[str, int]:
    end = at + 1 + body[at]
    if end > len(body):
        raise ValueError("a string is cut off")
    text = body[at + 1 : end].decode()
    if not text.isprintable():  # it is going to be shown on terminals
        raise ValueError("a string with control characters")
    return text, end


def _incarnation(value: int) -> int:
    if value > INCARNATION_MAX:
        raise ValueError("an incarnation number is too large")
    return value


@lru_cache(maxsize=4096)  # the same few addresses come all the time; twice a full table
def _ip(text: str, *, empty: bool) -> str:
    if text == "" and empty:
        return text
    return str(ipaddress.ip_address(text))
