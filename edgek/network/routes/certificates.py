"""Checks TLS Secrets, and reads for which names and which time a certificate is valid. Pure.

Only the first certificate of a chain counts. Clients build their own paths to a root, so an expired
one further on need not matter.
"""

from __future__ import annotations

import base64
import os
import re
import ssl
from functools import lru_cache
from typing import TYPE_CHECKING

from edgek import syscalls
from edgek.api.core import Secret
from edgek.api.meta import ObjectKey
from edgek.api.remedies.steps import Command, Expanded, edgek
from edgek.cluster.cache.snapshot import Snapshot
from edgek.network.routes.model import HTTPS, Problem
from edgek.util.classes import frozen

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey

CERTIFICATES_KEPT = 1024  # cached results, of a few kB each
RSA_BITS_MIN = 2048  # OpenSSL's security level 2, Debian's default, refuses less
DAY_S = 86_400
WARN_S = 14 * DAY_S
SHORT_LIFE_S = 7 * DAY_S


@frozen
class Validity:
    names: tuple[str, ...]  # in lower case; they may begin with "*."
    not_before: float
    not_after: float
    self_signed: bool
    common_name_only: bool  # curl accepts such a certificate, but browsers do not
    issuer: str = ""  # its distinguished name

    def covers(self, host: str) -> bool:
        return any(covers(name, host) for name in self.names)

    def warn_at(self) -> float:
        """Return from when its expiry is worth a warning.

        A CA's short-lived certificate is renewed by a program, usually with a third of its life
        left. It would otherwise draw a warning for all its life.
        """
        life_s = self.not_after - self.not_before
        renewed = life_s < SHORT_LIFE_S and not self.self_signed
        return self.not_after - (life_s / 4 if renewed else WARN_S)


def covers(name: str, host: str) -> bool:
    """Return whether the name is the host, or a wildcard for the host's first label."""
    return name in (host, f"*.{host.partition('.')[2]}")


@lru_cache(maxsize=CERTIFICATES_KEPT)
def validity(certificate: str) -> Validity | None:
    """Parse a Secret's base64 `tls.crt`. Return None if it is no readable certificate."""
    from cryptography import x509  # imported late: it costs megabytes of memory

    try:
        first = x509.load_pem_x509_certificates(base64.b64decode(certificate))[0]
        names = [
            name
            for extension in first.extensions
            if isinstance(extension.value, x509.SubjectAlternativeName)
            for name in extension.value.get_values_for_type(x509.DNSName)
        ]
        common = first.subject.get_attributes_for_oid(x509.NameOID.COMMON_NAME)
        return Validity(
            tuple(name.lower() for name in names or (str(part.value) for part in common)),
            first.not_valid_before_utc.timestamp(),
            first.not_valid_after_utc.timestamp(),
            self_signed=first.issuer == first.subject,
            common_name_only=not names,
            issuer=first.issuer.rfc4514_string(),
        )
    except ValueError, TypeError, x509.DuplicateExtension, x509.UnsupportedGeneralNameType:
        return None


def pem_of(namespace: str, name: str, snapshot: Snapshot) -> tuple[str, Problem | None]:
    """Return the chain and key of a TLS Secret, or why the proxy cannot serve it."""
    key = ObjectKey(Secret.KIND, namespace, name)
    secret = snapshot.get(Secret, key.namespace, name)
    if secret is None:
        remedy = f"create it: {store_command(key)}"
        return "", Problem("SecretMissing", f"there is no Secret {name}", remedy, HTTPS, about=key)
    pem, wrong = pair(secret.data.get("tls.crt", ""), secret.data.get("tls.key", ""))
    if not wrong:
        return pem, None
    remedy = f"replace it: {store_command(key)}"
    return pem, Problem("SecretInvalid", f"Secret {name}: {wrong}", remedy, HTTPS, about=key)


def store_command(secret: ObjectKey) -> Command:
    """Return the command that creates a TLS Secret, or replaces its certificate."""
    make = edgek("create", "secret", "tls", secret.name, "-n", secret.namespace)
    return make.plus(Expanded("--cert FILE --key FILE --dry-run -o yaml | edgek apply -f -"))


@lru_cache(maxsize=CERTIFICATES_KEPT)
def pair(certificate: str, key: str) -> tuple[str, str]:
    """Return (PEM of chain and key, "") or ("", error) for a Secret's base64 values.

    The pair is validated because one that the proxy rejects would stop it from serving the others.
    """
    from cryptography import x509  # imported late: it costs megabytes of memory
    from cryptography.exceptions import UnsupportedAlgorithm
    from cryptography.hazmat.primitives.asymmetric.rsa import RSAPrivateKey
    from cryptography.hazmat.primitives.serialization import load_pem_private_key

    try:
        chain, private = base64.b64decode(certificate), base64.b64decode(key)
        first = x509.load_pem_x509_certificates(chain)[0]
    except ValueError:
        return "", "tls.crt is not a PEM certificate"
    try:
        loaded = load_pem_private_key(private, password=None, unsafe_skip_rsa_key_validation=True)
        if isinstance(loaded, RSAPrivateKey) and not _is_sound(loaded):
            return "", "tls.key is damaged"
        belongs = loaded.public_key() == first.public_key()
    except UnsupportedAlgorithm as error:
        return "", f"the key type is not supported: {error}"
    except ValueError, TypeError:
        return "", "tls.key is not a PEM private key, or has a passphrase"
    if not belongs:
        return "", "tls.key does not match tls.crt"
    if isinstance(loaded, RSAPrivateKey) and loaded.key_size < RSA_BITS_MIN:
        return "", f"a key of {loaded.key_size} bits is too weak: use {RSA_BITS_MIN} or more"
    pem = f"{chain.decode('latin-1').strip()}\n{private.decode('latin-1').strip()}\n"
    why = _refused(pem)
    return ("", f"OpenSSL refuses it: {why}") if why else (pem, "")


def _is_sound(key: RSAPrivateKey) -> bool:
    """Return whether the key's numbers agree (RFC 8017, section 3.2) and its signature holds.

    The library's own check tests the primes for 50 ms or more. A starting agent would spend that on
    every certificate, and answer no other host meanwhile.
    """
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives.asymmetric.padding import PKCS1v15
    from cryptography.hazmat.primitives.hashes import SHA256

    numbers = key.private_numbers()
    n, e, p, q = numbers.public_numbers.n, numbers.public_numbers.e, numbers.p, numbers.q
    if min(p, q, e) < 3 or p * q != n or n % 2 == 0 or numbers.iqmp * q % p != 1:
        return False
    for prime, exponent in ((p, numbers.dmp1), (q, numbers.dmq1)):
        if exponent != numbers.d % (prime - 1) or exponent * e % (prime - 1) != 1:
            return False
    try:
        key.public_key().verify(key.sign(b"", PKCS1v15(), SHA256()), b"", PKCS1v15(), SHA256())
    except InvalidSignature:
        return False
    return True


@lru_cache(maxsize=CERTIFICATES_KEPT)
def is_authority(pem: str) -> bool:
    """Return whether the proxy's TLS library can load the text as trusted certificates."""
    plain = pem.isascii() and set(re.findall("-BEGIN ([^-]*)", pem)) == {"CERTIFICATE"}
    return plain and not _refused(pem, authority=True)


def _refused(pem: str, *, authority: bool = False) -> str:
    """Return the error that the proxy's TLS library reports, such as an outdated signature.

    The library reads only files, so it gets an in-memory file.
    """
    file = syscalls.memfd_create("pem")
    try:
        os.write(file, pem.encode("latin-1"))
        place = f"/proc/self/fd/{file}"
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        if authority:
            context.load_verify_locations(place)
        else:
            context.load_cert_chain(place, password="")
    except ssl.SSLError as error:
        return error.reason or str(error)
    finally:
        os.close(file)
    return ""
