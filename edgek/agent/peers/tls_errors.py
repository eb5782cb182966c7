"""Translates TLS errors into messages that tell the operator what to do. Pure.

In TLS 1.3, a client learns that its certificate was refused only at its first read, so these errors
can occur both during and just after the handshake.
"""

from __future__ import annotations

import ssl

from edgek.errors import EdgekError, PeerRefused, PeerUnavailable

_ALERTS = (
    ("UNKNOWN_CA", "it does not trust this host's CA, so it belongs to another cluster"),
    ("CERTIFICATE_REQUIRED", "it requires a certificate, but this host sent none"),
    ("BAD_CERTIFICATE", "it rejected this host's certificate"),
    ("NO_APPLICATION_PROTOCOL", "it does not support this protocol"),
    ("PROTOCOL_VERSION", "it does not support TLS 1.3"),
    ("WRONG_VERSION_NUMBER", "the other side does not use TLS"),
    ("RECORD_LAYER_FAILURE", "the other side does not use TLS"),
    ("HTTP_REQUEST", "the other side does not use TLS"),
)
_HINT = "check that the address is a member of this cluster and that the port is its peer_port"


def of_failure(who: str, error: BaseException) -> EdgekError:
    """Translates trio's `error` by its cause. `who` looks like "n2 (10.0.0.2:7373)"."""
    cause = _ssl_cause(error)
    if isinstance(cause, ssl.SSLCertVerificationError):
        return PeerRefused(
            f"talk to {who}: its certificate is from another CA ({cause.verify_message})",
            hint="it belongs to another cluster; to move a host, run edgek join on it",
        )
    if cause is not None:
        reason = str(cause.reason or cause)
        for alert, message in _ALERTS:
            if alert in reason:
                return PeerRefused(f"talk to {who}: {message}", hint=_HINT)
        return PeerUnavailable(f"talk to {who}: TLS failed ({reason})", hint=_HINT)
    inner = error.__cause__ or error
    text = getattr(inner, "strerror", None) or str(inner) or type(inner).__name__
    return PeerUnavailable(f"talk to {who}: {text}")


def _ssl_cause(error: BaseException | None) -> ssl.SSLError | None:
    while error is not None:
        if isinstance(error, ssl.SSLError) and not isinstance(error, ssl.SSLZeroReturnError):
            return error
        error = error.__cause__
    return None
