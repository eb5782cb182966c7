"""The certificates of the API's TLS port: the server's and those of users.

Neither has the URI that `certificates.py` requires, so no member accepts one as a member's. Both
are valid from 1970 to 9999, so that they work on boards without a clock. A user's expiry is in the
User object, which also pins the key: the CA's signature alone proves nothing.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from hashlib import sha256
from ipaddress import ip_address

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives import serialization as forms
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.x509.oid import ExtendedKeyUsageOID

from edgek.cluster.security import authority
from edgek.cluster.security.authority import Authority
from edgek.errors import BadRequest

# Every node's certificate has this name, so a kubeconfig stays valid when an address changes.
SERVER_NAME = "api.edgek.internal"


def make_key() -> tuple[bytes, bytes]:
    """Return a new private key and its public key, as PEM. Every TLS client supports P-256."""
    key = ec.generate_private_key(ec.SECP256R1())
    return (
        key.private_bytes(forms.Encoding.PEM, forms.PrivateFormat.PKCS8, forms.NoEncryption()),
        key.public_key().public_bytes(forms.Encoding.PEM, forms.PublicFormat.SubjectPublicKeyInfo),
    )


def fingerprint(public_key: bytes) -> str:
    """The value that a User pins. Raises BadRequest."""
    return _fingerprint(_read_key(public_key))


def for_user(ca: Authority, name: str, public_key: bytes) -> bytes:
    """Raises BadRequest for an unusable key."""
    return _issue(ca, name, public_key, ExtendedKeyUsageOID.CLIENT_AUTH, [])


def for_server(
    ca: Authority, public_key: bytes, names: Iterable[str], addresses: Iterable[str]
) -> bytes:
    alternatives: list[x509.GeneralName] = [x509.DNSName(n) for n in (SERVER_NAME, *names)]
    alternatives += [x509.IPAddress(ip_address(address)) for address in addresses]
    return _issue(ca, SERVER_NAME, public_key, ExtendedKeyUsageOID.SERVER_AUTH, alternatives)


@lru_cache(64)
def read_user(der: bytes) -> tuple[str, str] | None:
    """Return the name and key fingerprint in a user's certificate, or None for any other."""
    try:
        found = x509.load_der_x509_certificate(der)
        uses = found.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
        (name,) = found.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        key = found.public_key()
    except Exception:  # cryptography raises many unrelated exceptions for odd certificates.
        return None
    if list(uses) != [ExtendedKeyUsageOID.CLIENT_AUTH]:
        return None
    if not isinstance(key, ec.EllipticCurvePublicKey):
        return None
    return str(name.value), _fingerprint(key)


def _read_key(pem: bytes) -> ec.EllipticCurvePublicKey:
    try:
        key = forms.load_pem_public_key(pem)
    except ValueError, UnsupportedAlgorithm:
        key = None
    if not isinstance(key, ec.EllipticCurvePublicKey) or key.curve.name != ec.SECP256R1.name:
        raise BadRequest("read public key: expected an ECDSA P-256 public key in PEM")
    return key


def _fingerprint(key: ec.EllipticCurvePublicKey) -> str:
    info = key.public_bytes(forms.Encoding.DER, forms.PublicFormat.SubjectPublicKeyInfo)
    return f"sha256:{sha256(info).hexdigest()}"


def _issue(
    ca: Authority,
    name: str,
    public_key: bytes,
    use: x509.ObjectIdentifier,
    alternatives: list[x509.GeneralName],
) -> bytes:
    signer = ca.private_key()
    issuer = x509.AuthorityKeyIdentifier.from_issuer_public_key(signer.public_key())
    builder = (
        x509.CertificateBuilder()
        .subject_name(x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)]))
        .issuer_name(authority.read_certificate(ca.certificate).subject)
        .public_key(_read_key(public_key))
        .serial_number(x509.random_serial_number())
        .not_valid_before(authority.VALID_FROM)
        .not_valid_after(authority.VALID_UNTIL)
        .add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
        .add_extension(x509.ExtendedKeyUsage([use]), critical=False)
        .add_extension(issuer, critical=False)
    )
    if alternatives:
        builder = builder.add_extension(x509.SubjectAlternativeName(alternatives), critical=False)
    return builder.sign(signer, hashes.SHA256()).public_bytes(forms.Encoding.PEM)
