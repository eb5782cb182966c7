"""The cluster's certificate authority (ECDSA P-256), stored in `cluster/ca.key` and `ca.crt`.

Every member holds the CA's private key, so any node can admit a host and renew its own certificate
without a control plane. Anyone who steals a member's disk can therefore issue certificates for any
name. Two checks limit this. A certificate is accepted only with the public key that the `Member` of
that name pins, so a forged one cannot impersonate an existing node. After `edgek node remove`, that
name is refused. An attacker with the CA key can still use a *new* name. The CA cannot be rotated
yet, so the only remedy is a new cluster.

The certificate is valid from 1970 to 9999, because boards without a clock boot in 1970. It can be
reissued from the key at any time, because join tokens pin the public key (the SHA-256 of its
SubjectPublicKeyInfo, as in RFC 7469).
"""

from __future__ import annotations

import datetime as dt
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING

from edgek.errors import Invalid
from edgek.util.classes import field, frozen
from edgek.util.files import read_private, write_private

if TYPE_CHECKING:
    from cryptography import x509
    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

KEY_FILE, CERTIFICATE_FILE = "ca.key", "ca.crt"
VALID_FROM = dt.datetime(1970, 1, 1, tzinfo=dt.UTC)
VALID_UNTIL = dt.datetime(9999, 12, 31, 23, 59, 59, tzinfo=dt.UTC)


@frozen
class Authority:
    certificate: bytes  # PEM
    key: bytes = field(repr=False)  # PEM

    def private_key(self) -> EllipticCurvePrivateKey:
        """Raises Invalid when it is broken."""
        from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey
        from cryptography.hazmat.primitives.serialization import load_pem_private_key

        try:
            private = load_pem_private_key(self.key, None)
        except ValueError as error:
            raise Invalid(f"read {KEY_FILE}: not a private key in PEM") from error
        if not isinstance(private, EllipticCurvePrivateKey):
            raise Invalid(f"read {KEY_FILE}: not an elliptic curve key")
        return private

    def fingerprint(self) -> bytes:
        """32 bytes. Raises Invalid."""
        return fingerprint(self.certificate)


def make(cluster_id: str) -> Authority:
    from cryptography.hazmat.primitives import serialization
    from cryptography.hazmat.primitives.asymmetric import ec

    private = ec.generate_private_key(ec.SECP256R1())
    pem = private.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )
    return Authority(_self_signed(private, cluster_id), pem)


def ensure(folder: Path, cluster_id: str) -> None:
    """Creates the key and the certificate if they are missing. Reads neither if both exist. Raises
    StoreUnavailable, or Invalid if only the key is missing."""
    key_path, certificate_path = folder / KEY_FILE, folder / CERTIFICATE_FILE
    if certificate_path.exists() and key_path.exists():
        return
    if key_path.exists():  # A crash interrupted the creation.
        half = Authority(b"", read_private(key_path) or b"")
        write_private(certificate_path, _self_signed(half.private_key(), cluster_id))
        return
    if certificate_path.exists():
        raise Invalid(
            f"read {key_path}: the file is missing, but {certificate_path} exists",
            hint="restore it from a backup or from another member of the cluster",
        )
    save(folder, make(cluster_id))


def save(folder: Path, authority: Authority) -> None:
    write_private(folder / KEY_FILE, authority.key)
    write_private(folder / CERTIFICATE_FILE, authority.certificate)


def load(folder: Path) -> Authority:
    """Raises Invalid when a file is missing, StoreUnavailable when the disk refuses."""
    certificate, key = read_private(folder / CERTIFICATE_FILE), read_private(folder / KEY_FILE)
    if certificate is None or key is None:
        raise Invalid(f"read {folder}: the cluster's CA is missing", hint="restore a backup")
    return Authority(certificate, key)


def fingerprint(certificate: bytes) -> bytes:
    """SHA-256 of the public key of a PEM certificate. Raises Invalid."""
    from cryptography.hazmat.primitives import serialization

    public = read_certificate(certificate).public_key()
    info = public.public_bytes(
        serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    )
    return sha256(info).digest()


def read_certificate(certificate: bytes) -> x509.Certificate:
    """From PEM. Raises Invalid."""
    from cryptography import x509

    try:
        return x509.load_pem_x509_certificate(certificate)
    except ValueError as error:
        raise Invalid(f"read certificate: {error}") from error


def subject(cluster_id: str) -> x509.Name:
    from cryptography import x509

    return x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, f"edgek {cluster_id}"[:64])])


def _self_signed(private: EllipticCurvePrivateKey, cluster_id: str) -> bytes:
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization

    name = subject(cluster_id)
    usage = x509.KeyUsage(
        digital_signature=False,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=True,
        crl_sign=True,
        encipher_only=False,
        decipher_only=False,
    )
    made = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(private.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(VALID_FROM)
        .not_valid_after(VALID_UNTIL)
        .add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
        .add_extension(usage, critical=True)
        .add_extension(
            x509.SubjectKeyIdentifier.from_public_key(private.public_key()), critical=False
        )
        .sign(private, hashes.SHA256())
    )
    return made.public_bytes(serialization.Encoding.PEM)
