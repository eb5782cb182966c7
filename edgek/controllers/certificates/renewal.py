"""Decides whether and when a Certificate needs a new certificate, and judges it. Pure.

The decision follows from the Secret and the record alone, so every node comes to the same one.
A certificate is due at once if its Secret is lost, or if the spec asks for a different one.

The home node's clock decides when a certificate is due, so a clock that is ahead renews early.
Nothing is issued while it is before 2025. A local issuer's certificate that was signed while the
clock was ahead is signed again once it is right.
"""

from __future__ import annotations

import math

from edgek.api.codec import unstructure_part
from edgek.api.core import Node, Secret
from edgek.api.kinds.certificate import ISSUED_FOR, Certificate, CertificateSpec, IssuerReference
from edgek.api.kinds.issuer import GROUP, AnyIssuer, ClusterIssuer
from edgek.api.machinery.times import epoch_to_wire
from edgek.api.remedies.advice import namespace_flag
from edgek.api.stored.home import oldest
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.certificates import attempts, issuers
from edgek.controllers.certificates.acme.model import Dns01, Http01, Order
from edgek.controllers.certificates.attempts import DAY_S, RETRY, SKEW_S, AttemptRecord, digest
from edgek.controllers.certificates.issuers import Unusable, decoded
from edgek.controllers.certificates.signing import Bundle, Issue
from edgek.controllers.settled import SETTLED, UNSETTLED, Verdict
from edgek.network.routes.certificates import Validity, pair, validity
from edgek.network.routes.issued import solvers
from edgek.network.routes.model import HTTP
from edgek.util.classes import evolve, frozen

WANTED = "edgek.dev/issued-as"  # on the Secret: the digest of what was asked for
ISSUER_NAME = f"{GROUP}/issuer-name"
EARLIEST = 1_735_689_600  # 2025; a clock that is before it has not been set


@frozen
class RenewalPlan:
    job: Issue
    wanted: str
    inputs: str
    stored: str  # the Secret's tls.crt
    dates: Validity | None  # of that, if it is what the Certificate asks for
    due_at: float

    @property
    def limited(self) -> bool:
        return isinstance(self.job.signer, Order)

    def overdue_at(self) -> float:
        """Return from when a second order is a smaller harm than waiting for the home node.

        The wait is a day, or a quarter of the time that was left if that is less. Both sides of a
        long partition may therefore order once each."""
        if self.dates is None:
            return math.inf
        return self.due_at + min(DAY_S, (self.dates.not_after - self.due_at) / 4)


def renew_at(spec: CertificateSpec, dates: Validity, suggested_at: float | None) -> float:
    """The CA's suggestion replaces the default, and can only advance what the user has set."""
    life_s = dates.not_after - dates.not_before
    before_s = life_s * (spec.renew_before_percentage or 0) / 100
    if spec.renew_before and spec.renew_before.seconds < life_s:
        before_s = spec.renew_before.seconds
    if suggested_at is None:
        return dates.not_after - (before_s or life_s / 3)
    return min(suggested_at, dates.not_after - (before_s or life_s / 10))


def secret_of(certificate: Certificate, snapshot: Snapshot) -> Secret | None:
    """Raises Unusable unless the Certificate may write its Secret."""
    key, name = certificate.key, certificate.spec.secret_name
    secret = snapshot.get(Secret, key.namespace, name)
    if secret is None:
        first = oldest(snapshot.indexed(Certificate, "secret", f"{key.namespace}/{name}"))
        if first not in ("", key.name):
            raise Unusable(f"Certificate {first} also has the Secret {name}", "change secretName")
    elif secret.metadata.annotations.get(ISSUED_FOR) != key.name:
        allow = f"edgek annotate secret/{name}{namespace_flag(key)} {ISSUED_FOR}={key.name}"
        remedy = f"change secretName, or let it overwrite the Secret: {allow} --overwrite"
        raise Unusable(f"Secret {name} exists, and was not issued for this Certificate", remedy)
    elif secret.immutable:
        raise Unusable(f"Secret {name} is immutable", "change secretName, or delete the Secret")
    return secret


def plan(certificate: Certificate, snapshot: Snapshot, now: float) -> RenewalPlan:
    """Raises Unusable."""
    if now < EARLIEST:
        raise Unusable(f"this host's clock says {epoch_to_wire(now)}", "set the clock")
    spec, key = certificate.spec, certificate.issuer_key()
    secret, issuer = secret_of(certificate, snapshot), snapshot.find(key)
    if not isinstance(issuer, AnyIssuer):
        remedy = "create it, or correct spec.issuerRef"
        if snapshot.get(ClusterIssuer, "", key.name):
            remedy = "set spec.issuerRef.kind to ClusterIssuer, or create it"
        raise Unusable(f"there is no {key}", remedy, about=key)
    if (able := issuers.verdict(issuer, snapshot, now)).state != SETTLED:
        raise Unusable(f"{key} is not ready: {able.reason}", able.remedy, key)
    signer: Order | Bundle | None = None
    if issuer.spec.acme:
        signer = _order(certificate, issuer, snapshot)
    elif issuer.spec.ca:
        signer = issuers.authority_of(issuer, snapshot, now)
    content = evolve(
        spec,
        secret_name="",
        secret_template=None,
        renew_before=None,
        renew_before_percentage=None,
        issuer_ref=IssuerReference(name=key.name, kind=key.kind),
    )
    # The CA is a part of the digest, so a new certificate follows at once when it changes.
    origin = signer.account.server if isinstance(signer, Order) else signer and signer.chain
    wanted = digest(unstructure_part(content), origin)
    used = (
        snapshot.get(Secret, issuer.secret_namespace, ref.name)
        for ref in issuer.spec.secrets().values()
    )
    inputs = digest(
        wanted,
        unstructure_part(issuer.spec),
        [dict(each.data) for each in used if each],
        certificate.metadata.annotations.get(RETRY),
        unstructure_part(spec),
    )
    data = secret.data if secret else {}
    stored, dates = data.get("tls.crt", ""), _fitting(secret, spec, wanted) if secret else None
    if dates and isinstance(signer, Order):
        signer = evolve(signer, replaces=decoded(stored))
    elif dates and now < dates.not_before - SKEW_S:  # It was signed while the clock was ahead.
        dates = None
    due_at = renew_at(spec, dates, _suggested(attempts.read(certificate), stored)) if dates else 0
    job = Issue(spec, signer, decoded(data.get("tls.key", "")))
    return RenewalPlan(job, wanted, inputs, stored, dates, due_at)


def _suggested(record: AttemptRecord, stored: str) -> float | None:
    return record.suggested_at if record.suggested_for == digest(stored) else None


def _fitting(secret: Secret, spec: CertificateSpec, wanted: str) -> Validity | None:
    """A Secret that cert-manager has issued has no digest, and is judged by names and issuer."""
    marks, stored = secret.metadata.annotations, secret.data.get("tls.crt", "")
    dates = validity(stored) if pair(stored, secret.data.get("tls.key", ""))[0] else None
    if dates is None or not set(map(str.lower, spec.dns_names)) <= set(dates.names):
        return None
    if WANTED in marks:
        return dates if marks[WANTED] == wanted else None
    return dates if marks.get(ISSUER_NAME) == spec.issuer_ref.name else None


def _order(certificate: Certificate, issuer: AnyIssuer, snapshot: Snapshot) -> Order:
    spec, acme = certificate.spec, issuer.spec.acme
    assert acme is not None
    has_ipv6 = any(":" in address for address in spec.ip_addresses)
    if spec.is_ca or has_ipv6 or spec.uris or spec.email_addresses:
        reason = f"{issuer.key} uses ACME, where edgek orders only host names and IPv4 addresses"
        remedy = "remove isCA, IPv6 addresses, uris and emailAddresses, or use a ca issuer"
        raise Unusable(reason, remedy)
    nodes = (node for node in snapshot.list(Node) if node.key.name not in snapshot.presence.away)
    addresses = (a.address for n in nodes for a in n.status.addresses if a.type == "InternalIP")
    http = Http01(tuple((address, HTTP) for address in addresses if ":" not in address))
    chosen: dict[str, Http01 | Dns01] = {}
    for name, solver in solvers(certificate, issuer).items():
        if solver is None:
            remedy = "add a solver for it; a wildcard needs dns01, and an address http01"
            raise Unusable(f"{issuer.key} has no solver for {name!r}", remedy)
        chosen[name] = issuers.dns_of(issuer, solver.dns01, snapshot) if solver.dns01 else http
    account = issuers.account_of(issuer, snapshot)
    return Order(account, "", chosen, acme.preferred_chain or "", acme.profile or "")


def verdict(certificate: Certificate, snapshot: Snapshot, now: float) -> Verdict:
    try:
        found = plan(certificate, snapshot, now)
    except Unusable as error:
        return error.verdict
    dates, record = found.dates, attempts.read(certificate)
    if dates and now < found.due_at:
        if now < dates.not_before - SKEW_S:
            reason = f"it is not valid before {epoch_to_wire(dates.not_before)}"
            wait_s = dates.not_before - SKEW_S - now
            return Verdict(UNSETTLED, reason, changes_in_s=wait_s, remedy="check this host's clock")
        reason = f"it is valid until {epoch_to_wire(dates.not_after)}"
        since_s = max(0.0, now - dates.not_before)
        return Verdict(SETTLED, reason, since_s, changes_in_s=found.due_at - now)
    wait_s = record.next_at(found.wanted, found.inputs, limited=found.limited) - now
    if record.early and not record.failures and wait_s > 10:
        reason = f"it was issued {record.early + 1} times in a short while, so the next one waits"
        remedy = "check the clock and renewBefore, and what changes its Secret; to go on now"
        remedy = f"{remedy}: {attempts.retry_command(certificate)}"
        return Verdict(UNSETTLED, reason, changes_in_s=wait_s, remedy=remedy)
    doing = "getting a certificate"
    if dates:
        tense = "expires" if now < dates.not_after else "expired"
        doing = f"renewing the certificate that {tense} at {epoch_to_wire(dates.not_after)}"
    return issuers.progress(certificate, doing, found.wanted, snapshot, now)
