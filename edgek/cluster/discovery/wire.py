"""The format of discovery queries and responses. Pure.

The datagrams are neither signed nor encrypted, so a response is only ever displayed.

    query      "edgek?" version 1, nonce 8, zeros up to QUESTION_BYTES
    response   "edgek!" version 1, nonce 8, cluster 8, peer port 2 (big endian), name length 1, name

A query does not identify its sender. To prevent amplification, it is padded beyond the longest
response, and shorter queries are ignored. The cluster field is a hash of the cluster id, which only
tells clusters apart. Newer releases may append fields. An unknown version is rejected.
"""

from __future__ import annotations

import re
import struct
from hashlib import sha256

from edgek.util.classes import frozen

VERSION = 1
NONCE_BYTES = CLUSTER_BYTES = 8
NAME_CHARS_MAX = 63  # a DNS label, as node names are
QUESTION_BYTES = 96  # the longest response takes 89 bytes
DATAGRAM_BYTES_MAX = 512  # the read size, with room for a newer version
_QUESTION, _ANSWER = b"edgek?", b"edgek!"
_QUERY_HEADER = struct.Struct(f">6sB{NONCE_BYTES}s")
_RESPONSE_HEADER = struct.Struct(f">6sB{NONCE_BYTES}s{CLUSTER_BYTES}sHB")
_NAME = re.compile(rb"[a-z0-9]([-a-z0-9]{0,61}[a-z0-9])?")


@frozen
class Found:
    """An agent's response. `cluster` is 16 hex digits that differ between clusters."""

    name: str
    cluster: str
    peer_port: int


def cluster_hash(cluster_id: str) -> str:
    return sha256(b"edgek discovery\0" + cluster_id.encode()).digest()[:CLUSTER_BYTES].hex()


def question(nonce: bytes) -> bytes:
    """Encodes a query. `nonce` is NONCE_BYTES random bytes."""
    return _QUERY_HEADER.pack(_QUESTION, VERSION, nonce).ljust(QUESTION_BYTES, b"\0")


def read_question(data: bytes) -> bytes | None:
    """Returns the nonce of a valid query, or None."""
    if len(data) < QUESTION_BYTES:
        return None
    magic, version, nonce = _QUERY_HEADER.unpack_from(data)
    return nonce if (magic, version) == (_QUESTION, VERSION) else None


def answer(nonce: bytes, found: Found) -> bytes:
    """Encodes a response, which is never longer than a query."""
    name, cluster = found.name.encode(), bytes.fromhex(found.cluster)
    head = _RESPONSE_HEADER.pack(_ANSWER, VERSION, nonce, cluster, found.peer_port, len(name))
    return head + name


def read_answer(data: bytes, nonce: bytes) -> Found | None:
    """Decodes a response. Returns None if it is invalid or has another nonce."""
    if len(data) < _RESPONSE_HEADER.size:
        return None
    magic, version, echoed, cluster, port, length = _RESPONSE_HEADER.unpack_from(data)
    if (magic, version, echoed) != (_ANSWER, VERSION, nonce):
        return None
    name = data[_RESPONSE_HEADER.size : _RESPONSE_HEADER.size + length]
    if len(name) != length or not _NAME.fullmatch(name) or not port:
        return None
    return Found(name.decode(), cluster.hex(), port)
