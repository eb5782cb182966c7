"""Creates the self-signed certificate for host names that have none, once per boot.

A client then gets a clear warning instead of a broken connection or another host's certificate.
"""

from __future__ import annotations

from datetime import datetime
from pathlib import Path

from edgek.network.ingress.proxy import DEFAULT_PEM, write_private

COMMON_NAME = "edgek: no certificate for this name"
# Boards boot in 1970, and it is trusted by nobody anyway.
_SINCE, _UNTIL = datetime(1970, 1, 1), datetime(2999, 1, 1)


def default_certificate(directory: Path) -> str:
    """PEM of certificate and key; made on first use."""
    path = directory / DEFAULT_PEM
    if not path.exists():
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        write_private(path, _make())
    return path.read_text()


def _make() -> str:
    from cryptography import x509  # megabytes that a lone host without an Ingress does without
    from cryptography.hazmat.primitives import hashes
    from cryptography.hazmat.primitives.asymmetric import ec
    from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat
    from cryptography.x509.oid import NameOID

    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, COMMON_NAME)])
    certificate = (
        x509.CertificateBuilder()
        .subject_name(name)
        .issuer_name(name)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(_SINCE)
        .not_valid_after(_UNTIL)
        .sign(key, hashes.SHA256())
    )
    private = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    return (certificate.public_bytes(Encoding.PEM) + private).decode()
