"""Notifier (edgek.dev/v1): tells people what keeps the cluster from settling."""

from __future__ import annotations

import re
from datetime import datetime

from edgek.api.container import SecretKeySelector
from edgek.api.duration import Duration
from edgek.api.kind import Kind
from edgek.api.machinery.dualstack import parse_address
from edgek.api.machinery.rules import Findings, data_key_problem, label_problem, subdomain_problem
from edgek.api.meta import Condition, Object, wire
from edgek.util.classes import field, frozen

CLUSTER_NAME_CHARS_MAX = 63
RECEIVERS = ("webhook", "ntfy", "slack", "email")
STARTTLS, IMPLICIT, PLAIN = "StartTLS", "Implicit", "None"
SMTP_PORTS = {STARTTLS: 587, IMPLICIT: 465, PLAIN: 25}
RECIPIENTS_MAX = 20
_ADDRESS = re.compile(r"[\w.+'=-]{1,64}@[\w.-]{1,253}", re.ASCII)


@frozen(kw_only=True)
class WebhookReceiver:
    """A server that accepts a JSON document by POST."""

    url: SecretKeySelector  # The key of a Secret that holds the URL.
    bearer_token: SecretKeySelector | None = None  # The key of a Secret that holds a token.


@frozen(kw_only=True)
class NtfyReceiver:
    """A topic of an ntfy server."""

    url: SecretKeySelector  # The key of a Secret that holds the URL of the topic.
    bearer_token: SecretKeySelector | None = None  # The key of a Secret that holds an access token.
    # The priority of news and reminders while the cluster is Unsettled, from 1 to 5. The default
    # is 4. Other messages have 3.
    priority: int | None = None


@frozen(kw_only=True)
class SlackReceiver:
    """An incoming webhook of Slack."""

    url: SecretKeySelector  # The key of a Secret that holds the URL.


@frozen(kw_only=True)
class EmailReceiver:
    """Mailboxes that are reached through an SMTP server."""

    host: str  # The name or IP address of the server.
    port: int | None = None  # The default is 587, or 465 with tls: Implicit, or 25 with tls: None.
    tls: str | None = None  # StartTLS (the default), Implicit or None.
    from_: str = wire("from", "")  # The sender's address. It is required.
    to: tuple[str, ...] = ()  # The addresses of 1 to 20 recipients.
    username: SecretKeySelector | None = None  # The key of a Secret that holds the user name.
    password: SecretKeySelector | None = None  # The key of a Secret that holds the password.


@frozen(kw_only=True)
class NotifierHeartbeat:
    """A URL that is requested regularly, so that its server notices when every host is down."""

    url: SecretKeySelector  # The key of a Secret that holds the URL.
    interval: Duration | None = None  # The time between requests. The default is 1m.
    # The key of a Secret that holds PEM certificates. They are trusted instead of the host's.
    # The receiver's certificateAuthority does not apply to the heartbeat.
    certificate_authority: SecretKeySelector | None = None


@frozen(kw_only=True)
class NotifierSpec:
    """Where the messages go. It needs exactly one of webhook, ntfy, slack and email."""

    webhook: WebhookReceiver | None = None
    ntfy: NtfyReceiver | None = None
    slack: SlackReceiver | None = None
    email: EmailReceiver | None = None
    cluster_name: str | None = None  # What the messages call this cluster.
    # The key of a Secret that holds PEM certificates. They are trusted instead of the host's.
    certificate_authority: SecretKeySelector | None = None
    namespaces: tuple[str, ...] = ()  # Only causes in these, or that affect them, are sent.
    # How long after the last news a reminder is sent. The default is 24h, and 0s means never.
    remind_every: Duration | None = None
    heartbeat: NotifierHeartbeat | None = None

    def secrets(self) -> dict[str, SecretKeySelector]:
        """Return the keys of Secrets that it refers to, by the path of their field."""
        found = {"certificateAuthority": self.certificate_authority}
        for name in ("webhook", "ntfy", "slack"):
            receiver = getattr(self, name)
            found[f"{name}.url"] = getattr(receiver, "url", None)
            found[f"{name}.bearerToken"] = getattr(receiver, "bearer_token", None)
        if email := self.email:
            found |= {"email.username": email.username, "email.password": email.password}
        if heartbeat := self.heartbeat:
            found["heartbeat.url"] = heartbeat.url
            found["heartbeat.certificateAuthority"] = heartbeat.certificate_authority
        return {f"spec.{path}": key for path, key in found.items() if key is not None}


@frozen(kw_only=True)
class NotifierMessage:
    """The latest message, which may still wait for its delivery."""

    state: str  # Unsettled, Warning, Resolved when that is over, or Updated.
    time: datetime  # When it was first tried.
    node: str  # The node that sends it.
    delivered: bool  # Whether the receiver has accepted it.


@frozen(kw_only=True)
class NotifierStatus:
    """Whether messages can be delivered, and which one was the last."""

    conditions: tuple[Condition, ...] = ()
    last_message: NotifierMessage | None = None


@frozen(kw_only=True)
class Notifier(Object):
    """Sends each new cause and warning, reminds of those that last, and says what was resolved."""

    API_VERSION = "edgek.dev/v1"
    KIND = "Notifier"
    spec: NotifierSpec = field(factory=NotifierSpec)
    status: NotifierStatus = field(factory=NotifierStatus)


def _validate(found: Findings, notifier: Notifier) -> None:
    spec = notifier.spec
    found.exactly_one("spec", **{name: getattr(spec, name) for name in RECEIVERS})
    for path, key in spec.secrets().items():
        # The values are not quoted, because a person may have put the URL itself there.
        for part, problem in (
            ("name", subdomain_problem(key.name)),
            ("key", data_key_problem(key.key)),
        ):
            if problem:
                found.bad(f"{path}.{part}", problem)
        if key.optional:
            found.forbidden(f"{path}.optional", "this Secret cannot be optional", "remove it")
    if spec.ntfy:
        found.at_least("spec.ntfy.priority", spec.ntfy.priority, 1, 5)
    name = spec.cluster_name
    if name is not None and not (name.isprintable() and 0 < len(name) <= CLUSTER_NAME_CHARS_MAX):
        problem = f"expected 1 to {CLUSTER_NAME_CHARS_MAX} printable characters"
        found.check("spec.clusterName", problem, name)
    found.all_valid("spec.namespaces", spec.namespaces, label_problem)
    if (every := spec.remind_every) and every.ms and every.seconds < 60:
        found.bad("spec.remindEvery", f"expected at least 1m, or 0s for no reminders, got {every}")
    if spec.heartbeat and (every := spec.heartbeat.interval) and every.seconds < 10:
        found.bad("spec.heartbeat.interval", f"expected at least 10s, got {every}")
    if spec.email:
        _validate_email(found, spec.email)


def _validate_email(found: Findings, email: EmailReceiver) -> None:
    address = parse_address(email.host)
    if not address and subdomain_problem(email.host.lower()):
        # The value is not quoted, because it may be a URL with a password.
        found.bad("spec.email.host", "expected a host name or an IP address, without a port")
    found.port("spec.email.port", email.port)
    found.one_of("spec.email.tls", email.tls, SMTP_PORTS)
    if not 0 < len(email.to) <= RECIPIENTS_MAX:
        found.bad("spec.email.to", f"expected 1 to {RECIPIENTS_MAX} addresses")
    for path, text in (("from", email.from_), *((f"to[{n}]", to) for n, to in enumerate(email.to))):
        if not _ADDRESS.fullmatch(text):
            found.check(f"spec.email.{path}", "expected an address such as ops@example.com", text)
    if bool(email.username) != bool(email.password):
        absent = "password" if email.username else "username"
        found.missing(f"spec.email.{absent}", "a login needs both username and password")
    local = address.is_loopback if address else email.host == "localhost"
    if email.password and email.tls == PLAIN and not local:
        problem = "the password would travel to another host as plain text"
        found.forbidden("spec.email.tls", problem, "use StartTLS or Implicit, or remove the login")


KIND = Kind(Notifier, validate=_validate)
