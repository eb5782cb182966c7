"""Keeps the TLS port's certificate through restarts, because a browser warns of each new one."""

from __future__ import annotations

import logging
from collections.abc import Sequence
from contextlib import suppress
from ipaddress import ip_address

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives.serialization import load_pem_private_key

from edgek.cluster.security import api_certificates, authority
from edgek.cluster.security.trust import Trust
from edgek.errors import EdgekError, StoreUnavailable
from edgek.util import files

log = logging.getLogger(__name__)

CERTIFICATE_FILE, KEY_FILE = "api.crt", "api.key"


def ensure(trust: Trust, names: Sequence[str], addresses: Sequence[str]) -> tuple[bytes, bytes]:
    """Return a certificate with these names and its key, as PEM. The saved pair is replaced if it
    lacks a name, is damaged, or is another CA's."""
    certificate_path, key_path = trust.folder / CERTIFICATE_FILE, trust.folder / KEY_FILE
    ca = trust.authority
    with suppress(EdgekError, InvalidSignature, TypeError, ValueError, x509.ExtensionNotFound):
        certificate = files.read_private(certificate_path) or b""
        key = files.read_private(key_path) or b""
        saved = authority.read_certificate(certificate)
        saved.verify_directly_issued_by(authority.read_certificate(ca.certificate))
        listed = saved.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        has_names = {*names, *map(ip_address, addresses)} <= {each.value for each in listed}
        if has_names and load_pem_private_key(key, None).public_key() == saved.public_key():
            return certificate, key
    key, public = api_certificates.make_key()
    certificate = api_certificates.for_server(ca, public, names, addresses)
    try:
        files.write_private(key_path, key)
        files.write_private(certificate_path, certificate)
    except StoreUnavailable as error:  # The port must also open on a full disk.
        log.warning("api.certificate_not_saved error=%s", error)
    return certificate, key
