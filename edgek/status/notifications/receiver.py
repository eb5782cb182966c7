"""Reads a Notifier's URLs and credentials from its Secrets. No error quotes their values."""

from __future__ import annotations

import base64
import re
from urllib.parse import urlsplit

from edgek.api.container import SecretKeySelector
from edgek.api.core import Secret
from edgek.api.kinds.notifier import Notifier
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.runtime.naming import short_hash
from edgek.errors import BadRequest, Unavailable
from edgek.util.classes import astuple, frozen

_WORD = re.compile(r"[!-~]{1,8192}")  # what a request line or a header can carry unchanged


class UnusableSecret(BadRequest):
    """A Secret is missing, or does not hold what the Notifier needs."""


class NotDelivered(Unavailable):
    retry_after_s = 0.0  # the pause that the receiver asked for
    answer = 0  # its HTTP status


@frozen(repr=False)
class Receiver:
    url: str = ""  # It is empty for e-mail.
    token: str = ""
    authority: str = ""  # PEM
    username: str = ""
    password: str = ""


def receiver_of(notifier: Notifier, snapshot: Snapshot) -> Receiver:
    """Return where the messages go. Raises UnusableSecret."""
    receiver = _read(notifier, snapshot, heartbeat=False)
    if not receiver.url and not notifier.spec.email:
        raise UnusableSecret("this version of edgek does not know its type of receiver")
    return receiver


def heartbeat_of(notifier: Notifier, snapshot: Snapshot) -> Receiver | None:
    """Return where the heartbeat goes, if there is one. Raises UnusableSecret."""
    return _read(notifier, snapshot, heartbeat=True) if notifier.spec.heartbeat else None


def fingerprint(notifier: Notifier, receiver: Receiver, snapshot: Snapshot) -> str:
    """It changes with the receiver. The Secrets' uids keep its readers from guessing a password."""
    keys = notifier.spec.secrets().values()
    secrets = (snapshot.get(Secret, notifier.key.namespace, key.name) for key in keys)
    uids = sorted({secret.metadata.uid or "" for secret in secrets if secret})
    return short_hash(*uids, *astuple(receiver), notifier.spec.email, length=8)


def _read(notifier: Notifier, snapshot: Snapshot, *, heartbeat: bool) -> Receiver:
    values = {}
    for path, key in notifier.spec.secrets().items():
        if path.startswith("spec.heartbeat.") != heartbeat:
            continue
        name = path.rpartition(".")[2]
        values[name] = _value(snapshot, notifier.metadata.namespace or "", key)
        if problem := _problem(name, values[name]):
            raise UnusableSecret(f"key {key.key} of Secret {key.name} {problem}")
    names = ("url", "bearerToken", "certificateAuthority", "username", "password")
    return Receiver(*(values.get(name, "") for name in names))


def _value(snapshot: Snapshot, namespace: str, key: SecretKeySelector) -> str:
    secret = snapshot.get(Secret, namespace, key.name)
    if secret is None:
        raise UnusableSecret(f"Secret {key.name} does not exist in namespace {namespace}")
    if key.key not in secret.data:
        raise UnusableSecret(f"Secret {key.name} has no key {key.key}")
    # A value that was read from a file usually ends with a newline.
    return base64.b64decode(secret.data[key.key]).decode("ascii", "replace").strip()


def _problem(name: str, value: str) -> str:
    if name == "certificateAuthority":
        return "" if "-----BEGIN CERTIFICATE-----" in value else "must hold PEM certificates"
    if name in ("username", "password"):  # smtplib sends only ASCII.
        return "" if re.fullmatch("[ -~]{1,1024}", value) else "must hold one line of ASCII"
    if not _WORD.fullmatch(value):
        return "must hold one line of ASCII characters without spaces"
    return _url_problem(value) if name == "url" else ""


def _url_problem(url: str) -> str:
    try:
        parts = urlsplit(url)
        valid = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:
        valid = False
    if not valid:
        return "must hold a URL such as https://HOST/PATH"
    return "must hold a URL without a user name; use bearerToken" if "@" in parts.netloc else ""
