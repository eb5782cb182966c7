"""Encrypts (seals) the rows that hold Secrets when they are written, and decrypts them when read.

This layer sits between the writer and the journal. Everything above it sees plaintext rows, and
everything below it (the journal, the databases and any copy of them) holds sealed rows. The keys
come from `secretkeys.py`.

    sealed row   SEALED (1), key id (8), nonce (12), AES-256-GCM of the whole plaintext row
    bound to     the database and row key (for a record, the object's key), so that no row can
                 be substituted for another

A log's hash chain covers plaintext entries (`replication/log.py`), so hosts with different keys
agree on it. Peers receive plaintext entries over mutual TLS. Later hashes in the chain are not
encrypted, so an attacker who guesses a whole entry, including its timestamps, can confirm it.

`reseal` re-encrypts a store with the current key, after a key change or if an older edgek wrote it.
Freed pages and blocks keep their old contents until they are overwritten.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator, Sequence
from functools import cached_property
from hashlib import blake2b
from typing import Any, cast

from edgek.cluster.replication.log import KEY_AT as ENTRY_KEY_AT
from edgek.cluster.store import layout
from edgek.cluster.store.disk.writer import DatabaseSnapshot, Environment, WriteTxn
from edgek.cluster.store.layout import Reader, Txn
from edgek.errors import StoreUnavailable

SEALED = b"\x80"  # in place of the format byte, so an older edgek reports a newer format
ID_BYTES = 8
NONCE_BYTES = 12
_HEAD_BYTES = len(SEALED) + ID_BYTES + NONCE_BYTES
_SECRET = b"Secret\0"  # how the keys of such objects begin
_KEY_AT = {layout.LOG: layout.LOG_KEY_AT, layout.REPLICATION: ENTRY_KEY_AT}  # in the row's value
_KEYED = (layout.RECORDS, layout.PARKED)  # by the object's key
_MARKER_KEY = b"sealed"  # in META: FORMAT, id of the key that every Secret is sealed with


class Seal:
    """`keys[0]` encrypts, and every key can decrypt."""

    def __init__(self, keys: Sequence[bytes]) -> None:
        self._keys = {key_id(key): key for key in keys}
        self.id = key_id(keys[0])

    @cached_property
    def _ciphers(self) -> dict[bytes, Any]:
        from cryptography.hazmat.primitives.ciphers.aead import AESGCM  # imported only if needed

        return {name: AESGCM(key) for name, key in self._keys.items()}

    def close(self, db: str, key: bytes, value: bytes) -> bytes:
        """The row to write to disk, which is encrypted if it holds a Secret."""
        at = _KEY_AT.get(db)
        if not (value.startswith(_SECRET, at) if at else db in _KEYED and key.startswith(_SECRET)):
            return value
        nonce = os.urandom(NONCE_BYTES)
        made: bytes = self._ciphers[self.id].encrypt(nonce, value, _bound_to(db, key))
        return SEALED + self.id + nonce + made

    def open(self, db: str, key: bytes, value: bytes) -> bytes:
        """Decrypt a sealed row. Raises StoreUnavailable if no key can decrypt it."""
        cipher = self._ciphers.get(value[len(SEALED) : len(SEALED) + ID_BYTES])
        if cipher is None:
            raise _lost()
        from cryptography.exceptions import InvalidTag

        nonce = value[_HEAD_BYTES - NONCE_BYTES : _HEAD_BYTES]
        try:
            plain: bytes = cipher.decrypt(nonce, value[_HEAD_BYTES:], _bound_to(db, key))
        except InvalidTag:
            raise StoreUnavailable(
                "read store: an encrypted Secret failed its integrity check",
                hint="it was damaged or modified on disk; check dmesg for disk errors",
            ) from None
        return plain


def key_id(key: bytes) -> bytes:
    return blake2b(key, digest_size=ID_BYTES, person=b"edgek sealed").digest()


def _bound_to(db: str, key: bytes) -> bytes:
    return db.encode() + b"\0" + key


def _lost() -> StoreUnavailable:
    return StoreUnavailable(
        "read store: the key that encrypts its Secrets is missing",
        hint="restore secrets.key in the state directory (or the credential edgek-secrets-key) "
        "from a backup; the store itself is not damaged (see `edgek help troubleshooting`)",
    )


# --- between the writer and what is below it -------------------------------------------------


class SealedReader:
    """A `layout.Reader` of plain rows."""

    def __init__(self, below: DatabaseSnapshot, seal: Seal) -> None:
        self._below = below
        self._seal = seal

    def get(self, db: str, key: bytes) -> bytes | None:
        value = self._below.get(db, key)
        if value is None or not value.startswith(SEALED):
            return value
        return self._seal.open(db, key, value)

    def range(self, db: str, start: bytes, stop: bytes) -> Iterator[tuple[bytes, bytes]]:
        for key, value in self._below.range(db, start, stop):
            yield key, self._seal.open(db, key, value) if value.startswith(SEALED) else value

    def count(self, db: str) -> int:
        return self._below.count(db)

    def has_open(self) -> bool:
        """Whether a Secret is stored unencrypted, because an older edgek has run since sealing."""
        rows = self._below.range(layout.RECORDS, *layout.kind_range("Secret"))
        return any(not value.startswith(SEALED) for _, value in rows)

    def close(self) -> None:
        self._below.close()


class SealedTxn(SealedReader):
    """A `layout.Txn` of plain rows."""

    def __init__(self, below: WriteTxn, seal: Seal) -> None:
        super().__init__(below, seal)
        self.below = below

    def put(self, db: str, key: bytes, value: bytes) -> None:
        self.below.put(db, key, self._seal.close(db, key, value))

    def put_many(self, db: str, items: list[tuple[bytes, bytes]]) -> None:
        close = self._seal.close
        self.below.put_many(db, [(key, close(db, key, value)) for key, value in items])

    def delete(self, db: str, key: bytes) -> None:
        self.below.delete(db, key)


class Sealed:
    """A `writer.Environment` over another."""

    def __init__(
        self, below: Environment, seal: Seal, save_key: Callable[[], None] | None = None
    ) -> None:
        """`save_key` runs before the first commit, and commits fail until it succeeds."""
        self._below = below
        self._seal = seal
        self._save_key = save_key

    def read(self) -> SealedReader:
        return SealedReader(self._below.read(), self._seal)

    def write(self) -> SealedTxn:
        return SealedTxn(self._below.write(), self._seal)

    def prepare(self, txn: WriteTxn, put: Callable[[Txn], None]) -> None:
        assert isinstance(txn, SealedTxn)
        self._below.prepare(txn.below, self._sealed(put))

    def commit(self, txn: WriteTxn, put: Callable[[Txn], None]) -> None:
        assert isinstance(txn, SealedTxn)
        if self._save_key is not None:
            self._save_key()
            self._save_key = None
        self._below.commit(txn.below, self._sealed(put))

    def is_due(self) -> bool:
        return self._below.is_due()

    def settle(self) -> None:
        self._below.settle()

    def _sealed(self, put: Callable[[Txn], None]) -> Callable[[Txn], None]:
        return lambda below: put(SealedTxn(cast("WriteTxn", below), self._seal))


# --- another key -----------------------------------------------------------------------------


def reseal(txn: Txn, seal: Seal) -> bool:
    """Encrypt every Secret with the first key, unless that is done. `txn` shows plaintext rows.
    Returns whether it scanned the store. Raises StoreUnavailable if a needed key is missing."""
    marker = txn.get(layout.META, _MARKER_KEY)
    has_open = isinstance(txn, SealedReader) and txn.has_open()
    if marker is not None and marker[1:] == seal.id and not has_open:
        return False
    for db in (*_KEYED, *_KEY_AT):
        txn.put_many(db, list(_secrets(txn, db)))
    txn.put(layout.META, _MARKER_KEY, bytes([layout.FORMAT]) + seal.id)
    return True


def _secrets(reader: Reader, db: str) -> Iterator[tuple[bytes, bytes]]:
    if db in _KEYED:
        yield from reader.range(db, *layout.kind_range("Secret"))
        return
    at = _KEY_AT[db]
    for key, value in reader.range(db, b"", b"\xff" * 16):
        if value.startswith(_SECRET, at):
            yield key, value
