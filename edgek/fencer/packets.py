"""The protocol between the agent and the fencer, with one message per packet. Pure.

The socket is SOCK_SEQPACKET. A packet consists of UTF-8 lines, and the first is `1 VERB`:

    1 arm     uid, deadline, grace, cgroup…       main processes are passed as pidfds (SCM_RIGHTS)
    1 renew   uid, deadline
    1 disarm  uid
    1 list

Each request gets one response, in order: `1 ok`, `1 no` with a reason, or, for `list`, `1 pods`
with lines `uid deadline phase`. The notifications `1 termed` and `1 killed`, with a uid, may arrive
between responses. Times are CLOCK_BOOTTIME seconds. A cgroup is a path as in /proc/PID/cgroup
("/user.slice/…") or a name that matches at any depth ("libpod-4f2a…").
"""

from __future__ import annotations

VERSION = "1"
PACKET_BYTES_MAX = 32 * 1024  # 256 pods of a list, or an arm with 64 cgroups of 400 bytes
UID_CHARS_MAX = 64  # it is a file name, too
VERBS = {"arm": (3, 67), "renew": (2, 2), "disarm": (1, 1), "list": (0, 0)}  # fields, at most


class ProtocolError(ValueError):
    """The packet violates the protocol, so the connection is closed."""


def encode(verb: str, *fields: str) -> bytes:
    return "\n".join((f"{VERSION} {verb}", *fields)).encode()


def decode(packet: bytes) -> tuple[str, list[str]]:
    """(verb, fields) of anything in this protocol. Raises ProtocolError."""
    if len(packet) > PACKET_BYTES_MAX:
        raise ProtocolError(f"the packet is too long ({len(packet)} bytes)")
    try:
        first, *fields = packet.decode().split("\n")
    except UnicodeDecodeError as error:
        raise ProtocolError(str(error)) from error
    version, _, verb = first.partition(" ")
    if version != VERSION or not verb.isalpha():
        raise ProtocolError(f"format {version[:16]!r}, this fencer supports {VERSION}")
    return verb, fields


def decode_request(packet: bytes) -> tuple[str, list[str]]:
    """As `decode`, and with the right number of fields and a uid that can be a file's name."""
    verb, fields = decode(packet)
    if verb not in VERBS:
        raise ProtocolError(f"unknown verb {verb[:16]!r}")
    least, most = VERBS[verb]
    if not least <= len(fields) <= most:
        raise ProtocolError(f"{verb} has {len(fields)} fields")
    if fields and not is_uid(fields[0]):
        raise ProtocolError("invalid pod uid")
    return verb, fields


def is_uid(text: str) -> bool:
    characters = text.replace("-", "")
    return 0 < len(text) <= UID_CHARS_MAX and characters.isalnum() and characters.isascii()


def seconds(text: str) -> float:
    """Parses a time. Raises ProtocolError for invalid input, including nan and infinity."""
    try:
        value = float(text)
    except ValueError:
        raise ProtocolError(f"{text[:32]!r} is not a valid time") from None
    if not -1e12 < value < 1e12:
        raise ProtocolError(f"{text[:32]!r} is not a valid time")
    return value


def format_seconds(value: float) -> str:
    return f"{value:.6f}"
