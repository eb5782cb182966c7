"""This node's TLS contexts: TLS 1.3 only, with the node's certificate and the cluster's CA.

The certificate is renewed when a context is requested and the wall clock is past half of its
lifetime or before its start. There is no timer, and only new connections use the new certificate.

OpenSSL verifies signatures and key possession. It checks neither validity times
(X509_V_FLAG_NO_CHECK_TIME) nor host names: a node's identity is its key, and `directory.py`
decides whether to accept it. Session tickets are disabled, so every connection is authenticated.

This module imports `ssl`, but `cryptography` is loaded only at the first connection.
"""

from __future__ import annotations

import logging
import ssl
from collections.abc import Callable, Sequence

from edgek.cluster.security import certificates
from edgek.cluster.security.trust import Trust
from edgek.errors import Invalid, StoreUnavailable

log = logging.getLogger(__name__)

RETRY_S = 60.0  # after a certificate could not be written
_NO_CHECK_TIME = 0x200000  # X509_V_FLAG_NO_CHECK_TIME, x509_vfy.h; the ssl module has no name


class Contexts:
    """One per agent. `now` gives seconds since the epoch."""

    def __init__(self, trust: Trust, now: Callable[[], float]) -> None:
        self._trust = trust
        self._now = now
        self._made: dict[tuple[str, ...], ssl.SSLContext] = {}
        self._renew_from_s = self._renew_until_s = 0.0
        self.renewals = 0

    def server(self, protocols: Sequence[str]) -> ssl.SSLContext:
        """A server context in which the client certificate is optional. Raises Invalid or
        StoreUnavailable."""
        return self._get(("server", *protocols), ssl.PROTOCOL_TLS_SERVER, protocols)

    def client(self, protocol: str) -> ssl.SSLContext:
        """A client context that sends our certificate and requires one from the cluster's CA."""
        return self._get(("client", protocol), ssl.PROTOCOL_TLS_CLIENT, (protocol,))

    def _get(self, key: tuple[str, ...], kind: int, protocols: Sequence[str]) -> ssl.SSLContext:
        self._renew()
        if key not in self._made:
            self._made[key] = self._make(kind, protocols)
        return self._made[key]

    def _renew(self) -> None:
        now = self._now()
        if self._renew_from_s <= now < self._renew_until_s:
            return
        try:
            self._renew_from_s = self._trust.issue_certificate(now).valid_from_s
            self._renew_until_s = now + certificates.LIFETIME_S / 2
        except StoreUnavailable as error:
            if not self._trust.certificate_path.exists():
                raise
            # The disk is full. Members accept an expired certificate for a pinned key.
            log.warning("tls.not_renewed error=%s", error)
            self._renew_from_s, self._renew_until_s = now, now + RETRY_S
            return
        self._made.clear()
        self.renewals += 1

    def _make(self, kind: int, protocols: Sequence[str]) -> ssl.SSLContext:
        context = _bare(kind, protocols)
        try:
            context.load_verify_locations(self._trust.ca_path)
            context.load_cert_chain(self._trust.certificate_path, self._trust.key_path)
        except (ssl.SSLError, OSError) as error:
            raise Invalid(
                f"load keys of {self._trust.node_name}: {error}",
                hint=f"restore {self._trust.key_path} and {self._trust.folder} from a backup",
            ) from error
        server = kind == ssl.PROTOCOL_TLS_SERVER
        context.verify_mode = ssl.CERT_OPTIONAL if server else ssl.CERT_REQUIRED
        context.verify_flags |= _NO_CHECK_TIME
        return context


def anonymous_client(protocol: str) -> ssl.SSLContext:
    """The context of a joining host. It sends no certificate, and the caller verifies the peer."""
    context = _bare(ssl.PROTOCOL_TLS_CLIENT, (protocol,))
    context.verify_mode = ssl.CERT_NONE
    return context


def _bare(kind: int, protocols: Sequence[str]) -> ssl.SSLContext:
    context = ssl.SSLContext(kind)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False
    context.set_alpn_protocols(list(protocols))
    if kind == ssl.PROTOCOL_TLS_SERVER:
        context.num_tickets = 0
    return context
