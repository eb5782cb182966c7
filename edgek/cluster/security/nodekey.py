"""Creates, stores and uses the Ed25519 key pair that identifies a node.

The file has the public key on a line before the PEM block, so the agent can read it at startup
without loading `cryptography`. OpenSSL skips that line.

    edgek-node-key-1 <public key, base64>
    -----BEGIN PRIVATE KEY-----  (PKCS#8)

Sources: RFC 8032, RFC 8410.
"""

from __future__ import annotations

import base64
from hashlib import blake2b
from pathlib import Path

from edgek.errors import Invalid
from edgek.util.classes import field, frozen
from edgek.util.files import read_private, write_private

FILE = "node.key"
PUBLIC_BYTES = 32
_HEAD = b"edgek-node-key-1 "


@frozen
class NodeKey:
    public: str  # base64 of 32 bytes: what a Member object carries
    file: bytes = field(repr=False)  # the whole file, private part included


@frozen
class Identity:
    """The content of identity.json."""

    cluster_id: str  # a UUID
    node_key: str  # 32 hex digits: the digest of the public key, or random on very old hosts
    node_name: str


def make() -> NodeKey:
    from cryptography.hazmat.primitives import serialization
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

    private = Ed25519PrivateKey.generate()
    public = base64.b64encode(private.public_key().public_bytes_raw()).decode()
    pem = private.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )
    return NodeKey(public, _HEAD + public.encode() + b"\n" + pem)


def ensure(state_dir: Path, name: str = FILE) -> NodeKey:
    """The key on disk, or a new one written (synced) before it is returned. Raises Invalid for a
    file that is not one, StoreUnavailable when the disk refuses."""
    path = state_dir / name
    data = read_private(path)
    if data is not None:
        return parse(data, str(path))
    made = make()
    write_private(path, made.file)
    return made


def parse(data: bytes, what: str = FILE) -> NodeKey:
    """Parses the key file. Raises Invalid. The private key is checked only when it is used."""
    head, _, pem = data.partition(b"\n")
    if not head.startswith(_HEAD) or b"PRIVATE KEY" not in pem:
        raise Invalid(f"read {what}: not a node key", hint="restore the file from a backup")
    public = head.removeprefix(_HEAD).decode("ascii", "replace").strip()
    public_bytes(public)
    return NodeKey(public, data)


def public_bytes(public: str) -> bytes:
    """The 32 bytes of a public key. Raises Invalid."""
    try:
        raw = base64.b64decode(public, validate=True)
    except ValueError as error:
        raise Invalid("read public key: not base64") from error
    if len(raw) != PUBLIC_BYTES:
        raise Invalid(f"read public key: expected {PUBLIC_BYTES} bytes, got {len(raw)}")
    return raw


def identity_of(public: str) -> str:
    """The `node_key` of identity.json that goes with a key pair: 32 hex digits, so that nobody
    can take another node's id without its key. Raises Invalid."""
    return blake2b(public_bytes(public), digest_size=16).hexdigest()


def sign(key: NodeKey, message: bytes) -> bytes:
    """64 bytes. Raises Invalid when the file is broken."""
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
    from cryptography.hazmat.primitives.serialization import load_pem_private_key

    try:
        private = load_pem_private_key(key.file.partition(b"\n")[2], None)
    except ValueError as error:
        raise Invalid("read node key: the private key is corrupt") from error
    if not isinstance(private, Ed25519PrivateKey):
        raise Invalid("read node key: not an Ed25519 key")
    return private.sign(message)


def signed(public: str, message: bytes, signature: bytes) -> bool:
    """Whether the holder of that key signed this."""
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

    try:
        Ed25519PublicKey.from_public_bytes(public_bytes(public)).verify(signature, message)
    except InvalidSignature, Invalid:
        return False
    return True
