"""The controller that fills and renews the Secrets of Certificates. Slow jobs are `task.py`'s."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from attrs import evolve

from edgek.api.core import Secret
from edgek.api.kinds.certificate import (
    ISSUED_FOR,
    ISSUER_KIND,
    Certificate,
    CertificateSecretTemplate,
    CertificateStatus,
)
from edgek.api.kinds.issuer import ClusterIssuer, Issuer
from edgek.api.kinds.node import is_placement_news
from edgek.api.machinery.times import from_epoch
from edgek.api.meta import Condition, Object, ObjectKey, ObjectMeta, set_condition
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.certificates import attempts, issuers, renewal
from edgek.controllers.certificates.acme.model import AskRenewal, Order, Renewal
from edgek.controllers.certificates.attempts import (
    HOUR_S,
    RECHECK_S,
    Attempts,
    Errand,
    Failure,
    digest,
)
from edgek.controllers.certificates.issuers import READY, Unusable, encoded
from edgek.controllers.certificates.renewal import RenewalPlan
from edgek.controllers.certificates.signing import Bundle
from edgek.controllers.partition import home
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result
from edgek.controllers.runtime.writes import create, edit, put_status
from edgek.controllers.settled import SETTLED
from edgek.network.routes.certificates import pair, validity
from edgek.network.routes.issued import ISSUING


def reconcile(
    mine: Attempts, asked: dict[ObjectKey, Errand], snapshot: Snapshot, key: ObjectKey, now: float
) -> Result:
    """`asked` has the latest question about each renewal time. A restart may repeat those."""
    certificate = snapshot.get(Certificate, key.namespace, key.name)
    if certificate is None or certificate.metadata.deletion_timestamp:
        mine.errands.pop(key, None)
        asked.pop(key, None)
        return DONE
    errand, plan = mine.current(certificate), None
    try:
        secret = renewal.secret_of(certificate, snapshot)
        if errand and errand.outcome:
            return _finish(mine, certificate, secret, errand.outcome, now)
        plan = renewal.plan(certificate, snapshot, now)
    except Unusable:  # Its status says why.
        secret = None
    if writes := put_status(certificate, _status(certificate, plan, snapshot, now)):
        return Result(writes)
    gate = home.gate(certificate, snapshot, mine.me, now)
    later = Result(requeue_after_s=RECHECK_S)
    if plan is None or gate.result.writes or (errand and errand.started):
        return gate.plus(later)
    if now >= plan.due_at:
        left_s = plan.overdue_at() - now
        if not gate.open and (left_s > 0 or not home.waiting(certificate, snapshot)):
            return gate.plus(Result(requeue_after_s=left_s) if 0 < left_s < RECHECK_S else later)
        digests = plan.wanted, plan.inputs
        return mine.attempt(certificate, plan.job, digests, now, limited=plan.limited)
    if gate.open and secret:
        record = attempts.read(certificate)
        writes = edit(secret, _with_template(secret, certificate), expected=True)
        if record.failures:  # Another node has succeeded, or the need has passed.
            writes += mine.write(certificate, record.cleared())
        elif (at := _ask(mine, asked, key, plan, now - record.issued_at, now)) is not None:
            noted = evolve(record, suggested_for=digest(plan.stored), suggested_at=at)
            writes += mine.write(certificate, noted) if noted != record else ()
    return gate.plus(Result(writes, requeue_after_s=min(plan.due_at - now, RECHECK_S)))


def _ask(
    mine: Attempts,
    asked: dict[ObjectKey, Errand],
    key: ObjectKey,
    plan: RenewalPlan,
    age_s: float,
    now: float,
) -> float | None:
    """Keep asking the CA when to renew (ARI), and return the time of its latest answer."""
    order = plan.job.signer
    if not isinstance(order, Order) or 0 <= age_s < HOUR_S:
        return None
    errand = asked.get(key)
    if errand and errand.tag == plan.stored:
        if errand.outcome is None:
            return None
        answer = errand.outcome if isinstance(errand.outcome, Renewal) else Renewal(None, HOUR_S)
        errand.ended_at = errand.ended_at or now
        if 0 <= now - errand.ended_at < answer.retry_after_s:
            share = int(digest(plan.stored), 16) / 16**16  # a random point, the same on every node
            window = answer.window
            return window and window[0] + share * (window[1] - window[0])
    asked[key] = Errand(AskRenewal(order.account, order.replaces), plan.stored)
    mine.start(key, asked[key])
    return None


def _finish(
    mine: Attempts, certificate: Certificate, old: Secret | None, got: Bundle | Failure, now: float
) -> Result:
    """The Secret and the record are one commit. Until it succeeds, the outcome is kept."""
    record = attempts.read(certificate)
    if isinstance(got, Bundle):
        parts = {"tls.crt": got.chain, "tls.key": got.key, "ca.crt": got.root}
        data = {name: encoded(text) for name, text in parts.items() if text}
        dates = validity(data.get("tls.crt", ""))
        if (wrong := pair(data.get("tls.crt", ""), data["tls.key"])[1]) or dates is None:
            got = Failure(f"the issued certificate is unusable: {wrong}")
    if isinstance(got, Failure):
        notice = Notice(certificate, "Warning", "Failed", got.message)
        return Result(mine.write(certificate, record.failed(got, now)), (notice,))
    assert dates is not None
    key, issuer = certificate.key, certificate.issuer_key()
    meta = ObjectMeta(name=certificate.spec.secret_name, namespace=key.namespace)
    new = old or Secret(metadata=meta, type="kubernetes.io/tls")
    marks = {ISSUED_FOR: key.name, renewal.WANTED: record.wanted}
    marks |= {renewal.ISSUER_NAME: issuer.name, ISSUER_KIND: issuer.kind}
    meta = evolve(new.metadata, annotations={**new.metadata.annotations, **marks})
    kept = {name: value for name, value in new.data.items() if name not in parts}
    new = _with_template(evolve(new, metadata=meta, data=kept | data), certificate)
    writes = edit(old, new, expected=True) if old else (create(new),)
    writes += mine.write(certificate, record.issued(dates.not_after - dates.not_before, now))
    notices = [Notice(certificate, "Warning", "Issued", text) for text in got.warnings]
    notices.append(Notice(certificate, "Normal", "Issued", f"Stored it in Secret {meta.name}"))
    return Result(writes, tuple(notices))


def _with_template(secret: Secret, certificate: Certificate) -> Secret:
    meta, template = secret.metadata, certificate.spec.secret_template
    template = template or CertificateSecretTemplate()
    ours = ("cert-manager.io/", renewal.WANTED)
    marks = {k: v for k, v in template.annotations.items() if not k.startswith(ours)}
    labels, marks = {**meta.labels, **template.labels}, {**meta.annotations, **marks}
    return evolve(secret, metadata=evolve(meta, labels=labels, annotations=marks))


def _status(
    certificate: Certificate, plan: RenewalPlan | None, snapshot: Snapshot, now: float
) -> CertificateStatus:
    """A renewal that fails leaves it Ready until the old certificate expires."""
    found, record = renewal.verdict(certificate, snapshot, now), attempts.read(certificate)
    dates, conditions = plan and plan.dates, certificate.status.conditions
    ready = bool(dates and now < dates.not_after)
    due = plan is not None and now >= plan.due_at
    for kind, holds, reason in (
        (READY, ready, READY if ready else found.state),
        (ISSUING, due, "Ordering" if record.open else "Waiting" if due else "NotDue"),
    ):
        said = found.reason if kind == READY or found.state != SETTLED else None
        new = Condition(
            type=kind,
            status=str(holds),
            reason=reason,
            message=said,
            observed_generation=certificate.metadata.generation,
        )
        conditions = set_condition(conditions, new, from_epoch(int(now)))
    failures = record.failures - record.open
    return CertificateStatus(
        conditions=conditions,
        not_before=from_epoch(dates.not_before) if dates else None,
        not_after=from_epoch(dates.not_after) if dates else None,
        renewal_time=from_epoch(int(max(plan.due_at, 0))) if plan and dates else None,
        last_failure_time=from_epoch(int(record.at)) if failures else None,
        failed_issuance_attempts=failures or None,
    )


def _of_issuer(key: ObjectKey, snapshot: Snapshot) -> Iterator[ObjectKey]:
    return (each.key for each in snapshot.list(Certificate) if each.issuer_key() == key)


def _of_secret(secret: Secret, snapshot: Snapshot) -> Iterator[ObjectKey]:
    yield from _sharing(secret, secret.key.name, snapshot)
    for cls in (Issuer, ClusterIssuer):
        for issuer in issuers.users(cls, secret, snapshot):
            yield from _of_issuer(issuer, snapshot)


def _sharing(obj: Object, secret: str, snapshot: Snapshot) -> list[ObjectKey]:
    return [c.key for c in snapshot.indexed(Certificate, "secret", f"{obj.key.namespace}/{secret}")]


def controller(mine: Attempts) -> Controller:
    return Controller(
        "certificate",
        partial(reconcile, mine, {}),
        {
            Certificate: lambda obj, view: (obj.key, *_sharing(obj, obj.spec.secret_name, view)),
            Issuer: lambda obj, snapshot: _of_issuer(obj.key, snapshot),
            ClusterIssuer: lambda obj, snapshot: _of_issuer(obj.key, snapshot),
            Secret: _of_secret,
            **home.watches(Certificate),
        },
        wakes=mine.wakes,
        ignores=is_placement_news,
    )
