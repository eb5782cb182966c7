"""A node's WireGuard key pair (X25519) and the signed offer that advertises it.

The offer describes the node's encrypted link and is signed with its node key. Readers verify it
against the public key with which the member was admitted, so write access to a Member is not enough
to replace its WireGuard key. The file has the public key first, so startup needs no cryptography.

    edgek-wireguard-key-1 <public key, base64>
    <private key, base64>

The private key is passed only to the kernel, over netlink. It never appears in a log, an argument
list or an object. Sources: RFC 7748; wg(8) for the base64 form.
"""

from __future__ import annotations

import base64
from functools import lru_cache
from pathlib import Path

from edgek.api.cluster import Member, WireGuard
from edgek.cluster.security import nodekey
from edgek.cluster.security.nodekey import NodeKey
from edgek.errors import Invalid
from edgek.util.classes import field, frozen
from edgek.util.files import read_private, write_private

FILE = "wireguard.key"
_HEAD = "edgek-wireguard-key-1 "
_CONTEXT = b"edgek wireguard 1\0"  # separates this signature from all others by a node key
CHECKED_MAX = 4096  # cached results; a check takes 0.1 ms, and each member has one offer


@frozen
class WireGuardKey:
    public: str  # base64 of 32 bytes
    private: str = field(repr=False)


def ensure(state_dir: Path) -> WireGuardKey:
    """The pair on disk, or a new one written (synced, 0600) before it is returned. Raises Invalid
    for a file that is not one, StoreUnavailable when the disk refuses."""
    path = state_dir / FILE
    data = read_private(path)
    if data is not None:
        return parse(data, str(path))
    made = make()
    write_private(path, f"{_HEAD}{made.public}\n{made.private}\n".encode())
    return made


def make() -> WireGuardKey:
    from cryptography.hazmat.primitives.asymmetric.x25519 import X25519PrivateKey

    private = X25519PrivateKey.generate()
    pair = (private.public_key().public_bytes_raw(), private.private_bytes_raw())
    public, secret = (base64.b64encode(raw).decode() for raw in pair)
    return WireGuardKey(public, secret)


def parse(data: bytes, what: str = FILE) -> WireGuardKey:
    """Parses the key file. Raises Invalid, with a message that reveals none of its contents."""
    lines = data.decode("ascii", "replace").splitlines()
    if len(lines) != 2 or not lines[0].startswith(_HEAD):
        raise Invalid(
            f"read {what}: not an edgek WireGuard key file",
            hint="remove the file; the agent then creates and announces a new key",
        )
    key = WireGuardKey(lines[0].removeprefix(_HEAD).strip(), lines[1].strip())
    for part, text in (("public", key.public), ("private", key.private)):
        if not is_key(text):
            raise Invalid(
                f"read {what}: its {part} key is not 32 bytes in base64",
                hint="remove the file; the agent then creates and announces a new key",
            )
    return key


def is_key(text: str) -> bool:
    """Whether the text is the canonical base64 form of 32 bytes."""
    try:
        raw = base64.b64decode(text, validate=True)
    except ValueError:
        return False
    return len(raw) == nodekey.PUBLIC_BYTES and base64.b64encode(raw).decode() == text


def offer(node: NodeKey, node_id: str, key: WireGuardKey, port: int) -> WireGuard:
    """The signed offer for this node's Member. Raises Invalid for a corrupt node key."""
    signature = nodekey.sign(node, _message(node_id, key.public, port))
    return WireGuard(
        public_key=key.public, port=port, signature=base64.b64encode(signature).decode()
    )


def credentials(
    state_dir: Path, node: NodeKey, node_id: str, port: int
) -> tuple[WireGuardKey, WireGuard]:
    """This node's key pair and its offer. Raises as `ensure` and `offer` do."""
    key = ensure(state_dir)
    return key, offer(node, node_id, key, port)


def verified_offer(member: Member) -> WireGuard | None:
    """The member's offer if it is complete and signed with its admitted key, or else None."""
    made = member.spec.wireguard
    if made is None or not (1 <= made.port <= 65535 and is_key(made.public_key)):
        return None
    spec = member.spec
    signed_fields = (spec.node_id, made.public_key, made.port)
    return made if _checked(spec.public_key, made.signature, *signed_fields) else None


@lru_cache(CHECKED_MAX)
def _checked(identity: str, signature: str, node_id: str, public: str, port: int) -> bool:
    try:
        raw = base64.b64decode(signature, validate=True)
    except ValueError:
        return False
    return nodekey.signed(identity, _message(node_id, public, port), raw)


def _message(node_id: str, public: str, port: int) -> bytes:
    return _CONTEXT + f"{node_id} {public} {port}".encode()
