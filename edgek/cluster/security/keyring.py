"""Stores and rotates the gossip key ring, `cluster/keyring.json`.

The module is pure except for `ensure`, `save` and `load`. It encrypts nothing itself.

A rotation has three steps: `added` (both keys decrypt, the old one encrypts), `used` (both decrypt,
the new one encrypts) and `dropped` (only the new one remains). Every live member must have the ring
before the next step, so no packet uses a key that its receiver lacks. The ring with the higher
version wins. Concurrent rotations produce two rings of the same version, from which `merged` builds
the same new ring on both sides, with all the keys.
"""

from __future__ import annotations

import base64
import os
from pathlib import Path
from typing import Any

from edgek.errors import BadRequest, Invalid
from edgek.util import files
from edgek.util.classes import field, frozen

FILE = "keyring.json"
FORMAT = 1
KEY_BYTES = 32  # AES-256
KEYS_MAX = 8  # an invalid packet costs one decryption attempt per key
ROTATING_KEYS_MAX = 4  # a rotation uses two; interrupted or concurrent ones leave more


@frozen
class KeyRing:
    """`keys[0]` encrypts, and every key decrypts."""

    version: int
    keys: tuple[bytes, ...] = field(repr=False)

    def document(self) -> dict[str, Any]:
        keys = [base64.b64encode(key).decode() for key in self.keys]
        return {"version": self.version, "keys": keys}


def make() -> KeyRing:
    return KeyRing(1, (new_key(),))


def new_key() -> bytes:
    return os.urandom(KEY_BYTES)


def read(document: Any) -> KeyRing:
    """From `KeyRing.document`, out of a file or from a peer. Raises BadRequest."""
    if not isinstance(document, dict):
        raise BadRequest("read key ring: expected an object")
    version, keys = document.get("version"), document.get("keys")
    if type(version) is not int or not 1 <= version < 1 << 53 or not isinstance(keys, list):
        raise BadRequest("read key ring: expected a version and keys")
    if not 1 <= len(keys) <= KEYS_MAX:
        raise BadRequest(f"read key ring: expected 1 to {KEYS_MAX} keys, got {len(keys)}")
    return KeyRing(version, tuple(_key(text) for text in keys))


def _key(text: Any) -> bytes:
    try:
        raw = base64.b64decode(text, validate=True)
    except (ValueError, TypeError) as error:
        raise BadRequest("read key ring: a key is not base64") from error
    if len(raw) != KEY_BYTES:
        raise BadRequest(f"read key ring: a key has {len(raw)} bytes, not {KEY_BYTES}")
    return raw


# --- rotation --------------------------------------------------------------------------------


def added(ring: KeyRing, key: bytes) -> KeyRing:
    """Adds a key for decryption only. Raises Invalid if an unfinished rotation filled the ring."""
    if len(ring.keys) >= ROTATING_KEYS_MAX:
        raise Invalid(
            f"rotate keys: the key ring already has {len(ring.keys)} keys",
            hint="an earlier rotation did not finish; see edgek keys list",
        )
    return KeyRing(ring.version + 1, (*ring.keys, key))


def used(ring: KeyRing, key: bytes) -> KeyRing:
    return KeyRing(ring.version + 1, (key, *(k for k in ring.keys if k != key)))


def dropped(ring: KeyRing, key: bytes) -> KeyRing:
    return KeyRing(ring.version + 1, (key,))


def merged(ours: KeyRing, theirs: KeyRing) -> KeyRing:
    """Merges two rings. It is commutative and idempotent, so all members converge."""
    if ours.version != theirs.version:
        return max(ours, theirs, key=lambda ring: ring.version)
    if ours.keys == theirs.keys:
        return ours
    keys = tuple(sorted({*ours.keys, *theirs.keys}))[:KEYS_MAX]
    return KeyRing(ours.version + 1, keys)


# --- the file --------------------------------------------------------------------------------


def ensure(folder: Path) -> KeyRing:
    """The ring on disk, or a new one, synced. Raises Invalid or StoreUnavailable."""
    found = load(folder)
    if found is not None:
        return found
    ring = make()
    save(folder, ring)
    return ring


def load(folder: Path) -> KeyRing | None:
    data = files.read_private(folder / FILE)
    if data is None:
        return None
    try:
        return read(files.load(data, FORMAT, str(folder / FILE)))
    except BadRequest as error:
        raise Invalid(f"read {folder / FILE}: {error.message}", hint="restore it") from error


def save(folder: Path, ring: KeyRing) -> None:
    files.write_private(folder / FILE, files.dump(ring.document(), FORMAT))
