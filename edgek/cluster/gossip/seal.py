"""Encrypts and authenticates every datagram and frame, and rejects replays.

This module defines the key ring and the packet envelope. `edgek/cluster/security` handles key files
and rotation. There is no plaintext mode.

    sealed    format (1), session (8), counter (8), salt (4), AES-256-GCM ciphertext and tag (16)

Each process derives its own key from the ring's first key and a random session id, and uses a
counter in the nonce. Nonces therefore never repeat, and the birthday bound of random nonces does
not apply. Datagrams and frames have separate counters (`Channel`). The cluster id is part of the
associated data, so two clusters that accidentally share a key still reject each other's packets.

A virtual machine restored from a snapshot reuses counter values. The random salt keeps its nonces
from repeating. A new session (`renew`, which the task calls after a clock jump) keeps other members
from rejecting its packets as replays.

A sliding window accepts each counter of a session once (RFC 4303 §3.4.3). After a restart, or when
the sender is long gone, the window is lost and a packet can be replayed once. This is harmless: old
claims lose by incarnation, an ack must match one probe's random sequence number, and a ping causes
only one reply, no larger than the ping, to its source address.
"""

from __future__ import annotations

import struct
from collections import OrderedDict
from collections.abc import Callable
from enum import Enum
from hashlib import blake2b

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from edgek.errors import Forbidden
from edgek.util.classes import define, field, frozen

FORMAT = 1
KEY_BYTES = 32
KEYS_MAX = 8  # a rotation needs two, an overtaken one three; each costs a try on a foreign packet
# Senders whose derived key and window are kept, least recently heard go first. Twice as many as a
# large cluster has, since restarts leave some behind; about 1 kB each.
SENDERS_MAX = 2048
WINDOW = 1024  # how far behind the newest a counter may come: 100 s of one member's traffic
_HEADER = struct.Struct(">BQQ4s")
_SESSION_BYTES, _SALT_BYTES = 8, 4
OVERHEAD_BYTES = _HEADER.size + 16


@frozen
class KeyRing:
    """`keys` is newest first. The first encrypts and all decrypt. The higher `version` wins."""

    version: int
    keys: tuple[bytes, ...] = field(repr=False)

    @keys.validator
    def _check(self, _: object, keys: tuple[bytes, ...]) -> None:
        if not 1 <= len(keys) <= KEYS_MAX or any(len(key) != KEY_BYTES for key in keys):
            raise ValueError(f"a key ring has 1 to {KEYS_MAX} keys of {KEY_BYTES} bytes")


class Channel(Enum):
    """Datagrams and frames use separate keys and counters, so their arrival order is irrelevant."""

    DATAGRAM = b"edgek-gossip-udp"
    FRAME = b"edgek-gossip-tcp"


@define
class _Sender:
    key: bytes  # of the ring, the one that opened last
    cipher: AESGCM
    newest: int = -1
    seen: int = 0  # bit i: counter newest - i has come


class Sealer:
    """Encrypts this process's packets and tracks other senders' sessions, for one channel.

    `entropy(n)` returns n random bytes, like os.urandom.
    """

    def __init__(
        self, ring: KeyRing, cluster_id: str, channel: Channel, entropy: Callable[[int], bytes]
    ) -> None:
        self._cluster = cluster_id.encode()
        self._channel = channel
        self._entropy = entropy
        self._session = int.from_bytes(entropy(_SESSION_BYTES), "big")
        self._counter = 0
        self._senders: OrderedDict[int, _Sender] = OrderedDict()
        self.replace(ring)

    def replace(self, ring: KeyRing) -> None:
        """Switches to a new key ring. Senders can no longer use a key that was removed."""
        self._ring = ring
        self._own = self._derive(ring.keys[0], self._session)
        for session, sender in list(self._senders.items()):
            if sender.key not in ring.keys:  # the window is kept: it belongs to the session
                sender.key = ring.keys[0]
                sender.cipher = self._derive(sender.key, session)

    def renew(self) -> None:
        """Seal as a new session from now on."""
        self._session = int.from_bytes(self._entropy(_SESSION_BYTES), "big")
        self._counter = 0
        self._own = self._derive(self._ring.keys[0], self._session)

    def seal(self, data: bytes) -> bytes:
        salt = self._entropy(_SALT_BYTES)
        header = _HEADER.pack(FORMAT, self._session, self._counter, salt)
        nonce = _nonce(self._counter, salt)
        self._counter += 1
        return header + self._own.encrypt(nonce, data, header + self._cluster)

    def open(self, sealed: bytes) -> bytes:
        """Returns the plaintext. Raises Forbidden for a wrong key, another cluster or a replay."""
        if len(sealed) < OVERHEAD_BYTES or sealed[0] != FORMAT:
            raise Forbidden("open gossip packet: it is too short or has an unknown format")
        _, session, counter, salt = _HEADER.unpack_from(sealed)
        sender = self._senders.get(session)
        if sender is not None and _seen(sender, counter):
            raise Forbidden("open gossip packet: seen before")
        data, sender = self._decrypt(sealed, session, _nonce(counter, salt), sender)
        _note(sender, counter)
        self._senders[session] = sender
        self._senders.move_to_end(session)
        if len(self._senders) > SENDERS_MAX:
            self._senders.popitem(last=False)
        return data

    def _decrypt(
        self, sealed: bytes, session: int, nonce: bytes, sender: _Sender | None
    ) -> tuple[bytes, _Sender]:
        """Stores no state for a session until one of its packets has been authenticated."""
        aad = sealed[: _HEADER.size] + self._cluster
        body = sealed[_HEADER.size :]
        if sender is not None:
            data = _try(sender.cipher, nonce, body, aad)
            if data is not None:
                return data, sender
        for key in self._ring.keys:
            if sender is not None and key == sender.key:
                continue
            cipher = self._derive(key, session)
            data = _try(cipher, nonce, body, aad)
            if data is not None:
                if sender is None:
                    return data, _Sender(key, cipher)
                sender.key, sender.cipher = key, cipher
                return data, sender
        raise Forbidden(
            "open gossip packet: it was encrypted with an unknown key, or for another cluster"
        )

    def _derive(self, key: bytes, session: int) -> AESGCM:
        label = self._channel.value
        return AESGCM(
            blake2b(session.to_bytes(8, "big"), key=key, person=label, digest_size=32).digest()
        )


def _nonce(counter: int, salt: bytes) -> bytes:
    return counter.to_bytes(8, "big") + salt


def _try(cipher: AESGCM, nonce: bytes, body: bytes, aad: bytes) -> bytes | None:
    try:
        return cipher.decrypt(nonce, body, aad)
    except InvalidTag:
        return None


def _seen(sender: _Sender, counter: int) -> bool:
    behind = sender.newest - counter
    return behind >= WINDOW or (behind >= 0 and bool(sender.seen >> behind & 1))


def _note(sender: _Sender, counter: int) -> None:
    if counter > sender.newest:
        ahead = min(counter - sender.newest, WINDOW)
        sender.seen = (sender.seen << ahead | 1) & ((1 << WINDOW) - 1)
        sender.newest = counter
    else:
        sender.seen |= 1 << (sender.newest - counter)
