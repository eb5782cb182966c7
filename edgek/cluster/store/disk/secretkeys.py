"""Loads the keys with which `encryption.py` encrypts Secrets on this host's disk.

The key file is next to the store, not inside it. Each line holds one key of 32 bytes in base64, and
lines that begin with # are comments. The first key encrypts, and every key can decrypt.

    $CREDENTIALS_DIRECTORY/edgek-secrets-key   a systemd credential (LoadCredentialEncrypted=)
    STATE_DIR/secrets.key                      created on first use (0600) if there is no credential

If both exist, the credential's keys come first. This lets a host migrate to a credential: the next
start re-encrypts everything with the first key, and the file can then be deleted. To rotate the
key, put a new one before the old one and restart the agent. Each host has its own keys.
"""

from __future__ import annotations

import base64
import os
from collections.abc import Mapping
from pathlib import Path

from edgek.errors import Invalid
from edgek.util.files import read_private, write_private

FILE = "secrets.key"
CREDENTIAL = "edgek-secrets-key"
KEY_BYTES = 32  # AES-256
KEYS_MAX = 16  # of one file: two are in use while a key is changed
_HEADER = (
    "# The Secrets in store/ are encrypted with the first key. Any key here can decrypt.\n"
    "# Without this file the Secrets are lost. Back it up separately from the store.\n"
)


def ensure(state_dir: Path, environment: Mapping[str, str] = os.environ) -> tuple[bytes, ...]:
    """The keys, with the encrypting key first. If there is none, one is created and saved. Raises
    Invalid for a malformed key, and StoreUnavailable if the disk rejects the write."""
    found = find(state_dir, environment)
    if found:
        return found
    made = os.urandom(KEY_BYTES)
    save(state_dir, made)
    return (made,)


def find(state_dir: Path, environment: Mapping[str, str] = os.environ) -> tuple[bytes, ...]:
    """The keys, with the encrypting key first, or () if the host has none. Raises Invalid for a
    malformed key, and StoreUnavailable if the file cannot be read."""
    given: tuple[bytes, ...] = ()
    if folder := environment.get("CREDENTIALS_DIRECTORY"):
        credential = Path(folder) / CREDENTIAL
        if credential.exists():
            given = parse(credential.read_bytes(), str(credential))
    path = state_dir / FILE
    data = read_private(path)
    if data is not None:
        return tuple(dict.fromkeys((*given, *parse(data, str(path)))))
    return given


def save(state_dir: Path, key: bytes) -> None:
    """Write a host's first key to disk. Raises StoreUnavailable."""
    write_private(state_dir / FILE, f"{_HEADER}{base64.b64encode(key).decode()}\n".encode())


def parse(data: bytes, what: str = FILE) -> tuple[bytes, ...]:
    """Raises Invalid, with a message that never includes the file's contents."""
    lines = [line.strip() for line in data.splitlines()]
    keys = tuple(_key(line) for line in lines if line and not line.startswith(b"#"))
    if not 1 <= len(keys) <= KEYS_MAX or b"" in keys:
        raise Invalid(
            f"read {what}: expected 1 to {KEYS_MAX} keys, each a line of {KEY_BYTES} bytes in "
            "base64",
            hint="restore it from a backup; a new key (`openssl rand -base64 32`) cannot decrypt "
            "existing Secrets",
        )
    return keys


def _key(line: bytes) -> bytes:
    """The decoded key, or empty bytes if it is not valid."""
    try:
        raw = base64.b64decode(line, validate=True)
    except ValueError:
        return b""
    return raw if len(raw) == KEY_BYTES else b""
