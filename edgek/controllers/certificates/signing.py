"""Makes keys, certificate requests and the certificates of local issuers. Texts are PEM."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from datetime import UTC, datetime
from functools import lru_cache
from ipaddress import ip_address
from typing import Any

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives import serialization as pem
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID as Purpose
from cryptography.x509.oid import NameOID

from edgek.api.kinds.certificate import (
    DURATION_S,
    KEY_SIZES,
    SERVER_USAGES,
    CertificatePrivateKey,
    CertificateSpec,
    CertificateSubject,
)
from edgek.controllers.certificates.acme.model import Order
from edgek.util.classes import field, frozen

BACKDATE_S = 60  # for clients whose clock is a little behind
REFUSALS = (ValueError, TypeError, UnsupportedAlgorithm)  # what the library raises for bad input
_CURVES = {256: ec.SECP256R1(), 384: ec.SECP384R1(), 521: ec.SECP521R1()}
_TYPES = {
    "RSA": rsa.RSAPrivateKey,
    "ECDSA": ec.EllipticCurvePrivateKey,
    "Ed25519": ed25519.Ed25519PrivateKey,
}
_PURPOSES = {
    "server auth": Purpose.SERVER_AUTH,
    "client auth": Purpose.CLIENT_AUTH,
    "code signing": Purpose.CODE_SIGNING,
    "email protection": Purpose.EMAIL_PROTECTION,
}


@frozen
class Bundle:
    chain: str
    key: str = field(repr=False)
    root: str = ""
    warnings: tuple[str, ...] = ()


@frozen
class Issue:
    """The job of getting a certificate. An `Order` still lacks its CSR, and None signs itself."""

    spec: CertificateSpec
    signer: Order | Bundle | None
    old_key: str = field(default="", repr=False)


def key_for(spec: CertificateSpec, old: str = "") -> str:
    """A CA keeps its key unless told otherwise, because devices have been made to trust it."""
    asked = spec.private_key or CertificatePrivateKey()
    algorithm = asked.algorithm or "RSA"
    size = asked.size or KEY_SIZES[algorithm][0]
    key: Any = None
    if old and (asked.rotation_policy or ("Never" if spec.is_ca else "")) == "Never":
        key = _key(old)
        if not isinstance(key, _TYPES[algorithm]) or getattr(key, "key_size", size) != size:
            raise ValueError("the stored key is of another type; set rotationPolicy: Always")
    elif algorithm == "RSA":
        key = rsa.generate_private_key(65537, size)
    elif algorithm == "ECDSA":
        key = ec.generate_private_key(_CURVES[size])
    else:
        key = ed25519.Ed25519PrivateKey.generate()
    modern = asked.encoding == "PKCS8" or algorithm == "Ed25519"
    form = pem.PrivateFormat.PKCS8 if modern else pem.PrivateFormat.TraditionalOpenSSL
    return str(key.private_bytes(pem.Encoding.PEM, form, pem.NoEncryption()).decode())


def request(spec: CertificateSpec, names: Iterable[str], key: str) -> str:
    """`names` are the host names and addresses to certify. A CA refuses an address as subject."""
    subject = []
    if spec.common_name and spec.common_name not in spec.ip_addresses:
        subject.append(x509.NameAttribute(NameOID.COMMON_NAME, spec.common_name.lower()))
    alternatives = [
        x509.IPAddress(ip_address(name)) if name in spec.ip_addresses else x509.DNSName(name)
        for name in names
    ]
    builder = x509.CertificateSigningRequestBuilder(x509.Name(subject))
    builder = builder.add_extension(x509.SubjectAlternativeName(alternatives), False)
    return _signed(builder, _key(key, checked=True))


def sign(spec: CertificateSpec, key: str, authority: Bundle | None, now: float) -> Bundle:
    own, subject = _key(key, checked=True), _subject(spec)
    signer = _key(authority.key) if authority else own
    above = x509.load_pem_x509_certificates(authority.chain.encode()) if authority else []
    start = now - BACKDATE_S
    end = start + (spec.duration.seconds if spec.duration else DURATION_S)
    builder = x509.CertificateBuilder(
        above[0].subject if above else subject,
        subject,
        own.public_key(),
        x509.random_serial_number(),
        *(datetime.fromtimestamp(t, UTC) for t in (start, end)),  # type: ignore[arg-type]
    )
    for extension, critical in _extensions(spec):
        builder = builder.add_extension(extension, critical)
    identifier = x509.SubjectKeyIdentifier.from_public_key(own.public_key())
    builder = builder.add_extension(identifier, False)
    for each in above[0].extensions if above else ():
        if isinstance(each.value, x509.SubjectKeyIdentifier):
            link = x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(each.value)
            builder = builder.add_extension(link, False)
    leaf = _signed(builder, signer)
    chain = leaf + "".join(_text(each) for each in above if each.issuer != each.subject)
    return Bundle(chain, key, (authority.root or _text(above[-1])) if authority else leaf)


@lru_cache(maxsize=64)
def is_ca(chain: str) -> bool:
    with suppress(x509.ExtensionNotFound, *REFUSALS):
        first = x509.load_pem_x509_certificates(chain.encode())[0]
        return first.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    return False


def _subject(spec: CertificateSpec) -> x509.Name:
    """Many clients refuse an empty subject, so the first name stands in for a common name."""
    given = spec.subject or CertificateSubject()
    names = (*spec.dns_names, *spec.ip_addresses, *spec.email_addresses, *spec.uris)
    parts = {
        NameOID.COUNTRY_NAME: given.countries,
        NameOID.STATE_OR_PROVINCE_NAME: given.provinces,
        NameOID.LOCALITY_NAME: given.localities,
        NameOID.ORGANIZATION_NAME: given.organizations,
        NameOID.ORGANIZATIONAL_UNIT_NAME: given.organizational_units,
        NameOID.COMMON_NAME: (spec.common_name or names[0][:64],),
    }
    return x509.Name([x509.NameAttribute(oid, text) for oid in parts for text in parts[oid]])


def _extensions(spec: CertificateSpec) -> list[tuple[x509.ExtensionType, bool]]:
    is_ca = bool(spec.is_ca)
    asked = spec.usages or (() if is_ca else SERVER_USAGES)
    usage = x509.KeyUsage(
        digital_signature=True,
        content_commitment=False,
        encipher_only=False,
        decipher_only=False,
        key_encipherment="key encipherment" in asked,
        key_agreement="key agreement" in asked,
        data_encipherment="data encipherment" in asked,
        key_cert_sign=is_ca or "cert sign" in asked,
        crl_sign=is_ca or "crl sign" in asked,
    )
    found: list[tuple[x509.ExtensionType, bool]] = [(usage, True)]
    found.append((x509.BasicConstraints(is_ca, None), True))
    if purposes := [oid for name, oid in _PURPOSES.items() if name in asked]:
        found.append((x509.ExtendedKeyUsage(purposes), False))
    if names := [
        *map(x509.DNSName, spec.dns_names),
        *(x509.IPAddress(ip_address(address)) for address in spec.ip_addresses),
        *map(x509.UniformResourceIdentifier, spec.uris),
        *map(x509.RFC822Name, spec.email_addresses),
    ]:
        found.append((x509.SubjectAlternativeName(names), False))
    return found


def _key(text: str, *, checked: bool = False) -> Any:
    """A key from `key_for` is `checked`. Checking an RSA key stops the agent for 40 ms."""
    return pem.load_pem_private_key(text.encode(), None, unsafe_skip_rsa_key_validation=checked)


def _signed(builder: Any, key: Any) -> str:
    edwards = isinstance(key, ed25519.Ed25519PrivateKey)
    return _text(builder.sign(key, None if edwards else hashes.SHA256()))


def _text(signed: x509.Certificate) -> str:
    return signed.public_bytes(pem.Encoding.PEM).decode()
