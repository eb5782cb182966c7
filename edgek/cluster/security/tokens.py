"""The text format of join tokens and the rules for issuing, redeeming and revoking them. Pure.

`tokenfile.py` stores the tokens, and `edgek/agent/peers/admission.py` admits nodes.

Only its issuer can redeem a token, so the use count holds even during a partition. The issuer
stores a hash of the secret; a plain hash suffices for 128 random bits. Redeeming is idempotent for
a joining key, so a node can retry after a lost response. Times use the issuer's wall clock. A clock
that is earlier than the token's creation is reported as wrong.

    edgek1_<base64url of: version 1, id 6, secret 16, CA fingerprint 32, count 1,
                          (length 1, "address:port")*, check 4>

The checksum covers everything before it and distinguishes a truncated token from a wrong one.
"""

from __future__ import annotations

import base64
import hmac
import ipaddress
import re
import struct
from collections.abc import Callable
from hashlib import sha256
from typing import Any

from edgek.errors import BadRequest, EdgekError, Invalid, NotFound, TokenRefused, TooManyRequests
from edgek.util.classes import evolve, field, frozen

VERSION = 1
PREFIX = "edgek1_"
ID_BYTES, SECRET_BYTES, FINGERPRINT_BYTES, CHECK_BYTES = 6, 16, 32, 4
ISSUERS_MAX = 8  # addresses of one host that are worth trying
TEXT_BYTES_MAX = 1024  # a token with eight IPv6 addresses has 600
TOKENS_MAX = 256  # per node; used, expired and revoked tokens are deleted to make room
TTL_S_MAX = 366 * 86_400
USES_MAX = 1000
CLOCK_SLACK_S = 5  # a clock that goes back by this much is tolerated
_HEAD = struct.Struct(f">B{ID_BYTES}s{SECRET_BYTES}s{FINGERPRINT_BYTES}sB")
_CREATE_AGAIN = "create a new token on a member: edgek token create"


@frozen
class Token:
    """The decoded fields of a join token."""

    id: str  # 12 hex digits
    secret: bytes = field(repr=False)
    fingerprint: bytes  # SHA-256 of the CA's public key
    issuers: tuple[str, ...]  # "10.0.0.1:7373", "[fd00::1]:7373"


def encode(token: Token) -> str:
    addresses = [a.encode("ascii") for a in token.issuers[:ISSUERS_MAX]]
    head = _HEAD.pack(
        VERSION, bytes.fromhex(token.id), token.secret, token.fingerprint, len(addresses)
    )
    body = head + b"".join(bytes([len(a)]) + a for a in addresses)
    whole = body + sha256(body).digest()[:CHECK_BYTES]
    return PREFIX + base64.urlsafe_b64encode(whole).decode().rstrip("=")


def decode(text: str) -> Token:
    """Raises BadRequest, saying what is wrong with the line."""
    text = text.strip()
    if not text.startswith(PREFIX):
        if re.match(r"edgek\d+_", text):
            raise BadRequest(
                "read token: it was created by a newer edgek", hint="upgrade this host first"
            )
        raise BadRequest(
            "read token: this is not a join token",
            hint=f"a token is one line that starts with {PREFIX}; edgek token create prints it",
        )
    body = _checked(text)
    _, id_, secret, fingerprint, count = _HEAD.unpack_from(body)
    issuers, rest = [], body[_HEAD.size :]
    for _ in range(count):
        size = rest[0] if rest else 0
        issuers.append(rest[1 : 1 + size].decode("ascii", "replace"))
        rest = rest[1 + size :]
    if rest or not 1 <= count <= ISSUERS_MAX:
        raise BadRequest("read token: its address list is invalid", hint=_CREATE_AGAIN)
    for issuer in issuers:
        split_address(issuer)
    return Token(id_.hex(), secret, fingerprint, tuple(issuers))


def _checked(text: str) -> bytes:
    """Verifies the checksum and returns the bytes before it."""
    wrong = BadRequest(
        "read token: it is incomplete or damaged",
        hint="copy the whole line from edgek token create",
    )
    try:
        whole = base64.urlsafe_b64decode(text[len(PREFIX) :] + "=" * (-(len(text) - 7) % 4))
    except ValueError as error:
        raise wrong from error
    body, check = whole[:-CHECK_BYTES], whole[-CHECK_BYTES:]
    if (
        len(text) > TEXT_BYTES_MAX
        or len(body) < _HEAD.size
        or sha256(body).digest()[:CHECK_BYTES] != check
        or body[0] != VERSION
    ):
        raise wrong
    return body


def join_address(address: str, port: int) -> str:
    return f"[{address}]:{port}" if ":" in address else f"{address}:{port}"


def split_address(text: str) -> tuple[str, int]:
    """The inverse of `join_address`. Raises BadRequest unless it is an IP address and a port."""
    host, _, port = text.rpartition(":")
    try:
        address = str(ipaddress.ip_address(host.removeprefix("[").removesuffix("]")))
        number = int(port) if port.isascii() and port.isdigit() and len(port) <= 5 else 0
    except ValueError as error:
        raise BadRequest(f"read token: {text[:60]!r} is not an IP address and port") from error
    if not 0 < number < 65536:
        raise BadRequest(f"read token: {text[:60]!r} has no port")
    return address, number


# --- the issuer's tokens ---------------------------------------------------------------------


REPEAT_S = 600  # how long a join may be repeated after a lost response


@frozen
class Use:
    public_key: str  # of the node that redeemed it
    node_name: str
    at_s: int


@frozen
class TokenRecord:
    """A token as its issuer knows it. Seconds since the epoch."""

    id: str
    secret_hash: str = field(repr=False)
    created_s: int
    expires_s: int
    uses: int
    used: tuple[Use, ...] = ()
    revoked: bool = False

    def state(self, now: float) -> str:
        """usable, used, expired or revoked."""
        if self.revoked:
            return "revoked"
        if len(self.used) >= self.uses:
            return "used"
        return "expired" if now >= self.expires_s else "usable"


@frozen
class TokenStore:
    records: tuple[TokenRecord, ...] = ()

    def find(self, id_: str) -> TokenRecord | None:
        return next((r for r in self.records if r.id == id_), None)


def issue(
    issued: TokenStore, random: Callable[[int], bytes], *, ttl_s: int, uses: int, now: float
) -> tuple[TokenStore, TokenRecord, bytes]:
    """Returns the updated tokens, the new record and its secret. `random(n)` must return n secure
    random bytes. Raises Invalid, or TooManyRequests if TOKENS_MAX are still usable."""
    if not 1 <= ttl_s <= TTL_S_MAX:
        raise Invalid(f"create token: the TTL must be from 1 second to {TTL_S_MAX // 86400} days")
    if not 1 <= uses <= USES_MAX:
        raise Invalid(f"create token: uses must be from 1 to {USES_MAX}")
    secret, at = random(SECRET_BYTES), int(now)
    made = TokenRecord(random(ID_BYTES).hex(), _hash(secret), at, at + ttl_s, uses)
    kept = issued.records
    while len(kept) >= TOKENS_MAX:
        spent = next((r for r in kept if r.state(now) != "usable"), None)
        if spent is None:
            raise TooManyRequests(
                f"create token: the limit of {TOKENS_MAX} usable tokens is reached",
                hint="revoke some: edgek token list, edgek token revoke ID",
            )
        kept = tuple(r for r in kept if r is not spent)
    return TokenStore((*kept, made)), made, secret


def redeem(
    issued: TokenStore, id_: str, secret: bytes, *, public_key: str, node_name: str, now: float
) -> TokenStore:
    """Returns the tokens with this use counted. Raises TokenRefused with the cause. A recent use is
    not counted again, because its response may have been lost."""
    record = issued.find(id_)
    if record is None or not hmac.compare_digest(record.secret_hash, _hash(secret)):
        raise TokenRefused(
            f"redeem token {id_[:12]}: this node does not know it",
            hint="only the node that created a token knows it, and old tokens are deleted; "
            + _CREATE_AGAIN,
        )
    if record.revoked:
        raise TokenRefused(f"redeem token {id_}: it was revoked", hint=_CREATE_AGAIN)
    again = (u for u in record.used if (u.public_key, u.node_name) == (public_key, node_name))
    if any(now - use.at_s < REPEAT_S for use in again):
        return issued
    if error := _unusable(record, now):
        raise error
    counted = evolve(record, used=(*record.used, Use(public_key, node_name, int(now))))
    return _replaced(issued, counted)


def _unusable(record: TokenRecord, now: float) -> EdgekError | None:
    if len(record.used) >= record.uses:
        by = ", ".join(use.node_name for use in record.used[-3:])
        return TokenRefused(
            f"redeem token {record.id}: it was already used by {by}", hint=_CREATE_AGAIN
        )
    if now < record.created_s - CLOCK_SLACK_S:
        return TokenRefused(
            f"redeem token {record.id}: the issuer's clock is wrong: it shows a time "
            f"{record.created_s - now:.0f} s before the token was created",
            hint="set the clock of the node that created the token, then try again",
        )
    if now >= record.expires_s:
        return TokenRefused(
            f"redeem token {record.id}: it expired {now - record.expires_s:.0f} s ago by the "
            "issuer's clock",
            hint=_CREATE_AGAIN + " --ttl 24h",
        )
    return None


def revoke(issued: TokenStore, id_: str) -> TokenStore:
    """Raises NotFound."""
    record = issued.find(id_)
    if record is None:
        raise NotFound(
            f"revoke token {id_[:40]}: this node has no such token",
            hint="run this command on the node that created the token",
        )
    return _replaced(issued, evolve(record, revoked=True))


def _replaced(issued: TokenStore, record: TokenRecord) -> TokenStore:
    return TokenStore(tuple(record if r.id == record.id else r for r in issued.records))


def _hash(secret: bytes) -> str:
    return sha256(b"edgek token " + secret).hexdigest()


# --- as a document ---------------------------------------------------------------------------


def document(issued: TokenStore) -> dict[str, Any]:
    return {
        "tokens": [
            {
                "id": r.id,
                "secretHash": r.secret_hash,
                "created": r.created_s,
                "expires": r.expires_s,
                "uses": r.uses,
                "revoked": r.revoked,
                "used": [
                    {"publicKey": u.public_key, "node": u.node_name, "at": u.at_s} for u in r.used
                ],
            }
            for r in issued.records
        ]
    }


def read(found: dict[str, Any]) -> TokenStore:
    """Raises Invalid."""
    try:
        return TokenStore(
            tuple(
                TokenRecord(
                    id=str(r["id"]),
                    secret_hash=str(r["secretHash"]),
                    created_s=int(r["created"]),
                    expires_s=int(r["expires"]),
                    uses=int(r["uses"]),
                    revoked=bool(r["revoked"]),
                    used=tuple(
                        Use(str(u["publicKey"]), str(u["node"]), int(u["at"])) for u in r["used"]
                    ),
                )
                for r in found["tokens"]
            )
        )
    except (KeyError, TypeError, ValueError) as error:
        raise Invalid(f"read token file: {error!r}") from error
