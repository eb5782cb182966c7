"""Issues and strictly parses the short-lived certificates that each node signs with the CA.

A certificate carries the node's Ed25519 key and one URI, `edgek://CLUSTER_ID/nodes/NODE_ID/NAME`.
OpenSSL verifies the CA's signature. `edgek/agent/peers/directory.py` decides whether to accept the
certificate and checks its validity period, so that a board without a clock can reconnect.

Source: RFC 5280 §4.2.1.6.
"""

from __future__ import annotations

import base64
import datetime as dt
import re
from typing import Any

from edgek.cluster.security import authority, nodekey
from edgek.cluster.security.authority import Authority
from edgek.errors import Invalid, PeerRefused
from edgek.util.classes import frozen

LIFETIME_S = 7 * 86400  # can be long, because a certificate is useless without its key
BACKDATED_S = 3600  # allows for peers whose clock is behind
CERTIFICATE_BYTES_MAX = 8192  # ours are 700
_URI = re.compile(
    r"edgek://([0-9a-f-]{36})/nodes/([0-9a-f]{16})/([a-z0-9]([-a-z0-9.]{0,251}[a-z0-9])?)"
)
_EPOCH = dt.datetime(1970, 1, 1, tzinfo=dt.UTC)


@frozen
class Certified:
    """What a certificate says. Times are seconds since the epoch."""

    cluster_id: str
    node_id: str
    name: str
    public_key: str  # base64, as in the Member object
    valid_from_s: float
    valid_until_s: float

    def valid_at(self, now: float) -> bool:
        return self.valid_from_s <= now <= self.valid_until_s


def issue(
    ca: Authority, *, cluster_id: str, node_id: str, name: str, public_key: str, now: float
) -> bytes:
    """A certificate (PEM) for that node, valid for LIFETIME_S from `now`. Raises Invalid."""
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey
    from cryptography.x509.oid import ExtendedKeyUsageOID

    private = ca.private_key()
    start = max(_EPOCH, _EPOCH + dt.timedelta(seconds=int(now) - BACKDATED_S))
    names: list[Any] = [
        x509.UniformResourceIdentifier(f"edgek://{cluster_id}/nodes/{node_id}/{name}"),
        x509.DNSName(name),
        x509.DNSName("localhost"),
    ]
    uses = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
    made = (
        x509.CertificateBuilder()
        .subject_name(x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name[:64])]))
        .issuer_name(authority.read_certificate(ca.certificate).subject)
        .public_key(Ed25519PublicKey.from_public_bytes(nodekey.public_bytes(public_key)))
        .serial_number(x509.random_serial_number())
        .not_valid_before(start)
        .not_valid_after(_EPOCH + dt.timedelta(seconds=int(now) + LIFETIME_S))
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage(uses), critical=False)
        .add_extension(x509.SubjectAlternativeName(names), critical=False)
        .add_extension(
            x509.AuthorityKeyIdentifier.from_issuer_public_key(private.public_key()),
            critical=False,
        )
        .sign(private, hashes.SHA256())
    )
    return made.public_bytes(serialization.Encoding.PEM)


def read(der: bytes) -> Certified:
    """Parses a peer's certificate. Raises PeerRefused if it is not an edgek certificate. OpenSSL or
    `issued_by` checks the signature."""
    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

    if len(der) > CERTIFICATE_BYTES_MAX:
        raise PeerRefused("read certificate: too large for an edgek certificate")
    try:
        found = x509.load_der_x509_certificate(der)
        names = found.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        uris = names.get_values_for_type(x509.UniformResourceIdentifier)
        public = found.public_key()
    except (ValueError, x509.ExtensionNotFound, x509.DuplicateExtension, TypeError) as error:
        raise PeerRefused(f"read certificate: not an edgek certificate ({error})") from error
    except Exception as error:  # cryptography has exceptions of its own for odd keys and versions
        raise PeerRefused(f"read certificate: {error}") from error
    matched = _URI.fullmatch(uris[0]) if len(uris) == 1 else None
    if matched is None or not isinstance(public, Ed25519PublicKey):
        raise PeerRefused("read certificate: it does not identify an edgek node")
    return Certified(
        cluster_id=matched[1],
        node_id=matched[2],
        name=matched[3],
        public_key=base64.b64encode(public.public_bytes_raw()).decode(),
        valid_from_s=(found.not_valid_before_utc - _EPOCH).total_seconds(),
        valid_until_s=(found.not_valid_after_utc - _EPOCH).total_seconds(),
    )


def issued_by(der: bytes, ca_certificate: bytes) -> bool:
    """Whether the CA (PEM) signed that certificate. Raises Invalid for a CA that is not one."""
    from cryptography import x509
    from cryptography.exceptions import InvalidSignature

    ca = authority.read_certificate(ca_certificate)
    try:
        x509.load_der_x509_certificate(der).verify_directly_issued_by(ca)
    except ValueError, TypeError, InvalidSignature, Invalid:
        return False
    return True
