"""The verdicts on a TLS certificate that a route serves.

Its dates are the Secret's fault, so that one certificate of many routes is reported once. Its names
are the fault of the route that serves it for others.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from attrs import evolve

from edgek.api.core import Secret
from edgek.api.kinds.certificate import (
    CLUSTER_ISSUER,
    ISSUED_FOR,
    ISSUER,
    Certificate,
    implied_secret,
)
from edgek.api.kinds.gateway import Gateway
from edgek.api.kinds.ingress import Ingress
from edgek.api.kinds.ingressroute import IngressRoute
from edgek.api.kinds.issuer import ClusterIssuer
from edgek.api.machinery.rules import show
from edgek.api.machinery.times import epoch_to_wire
from edgek.api.meta import ObjectKey
from edgek.api.remedies.steps import Step
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import (
    NAMED_MAX,
    SETTLED,
    SETTLING,
    UNSETTLED,
    Caution,
    Explanation,
    Verdict,
    at_rest,
)
from edgek.network.routes.certificates import Validity, pem_of, store_command, validity
from edgek.network.routes.usage import is_served

SKEW_S = 60.0  # A new certificate may come from a CA whose clock is this far ahead.


def secret_verdict(secret: Secret, snapshot: Snapshot, now: float) -> Verdict:
    """Judge a Secret. It is read only if a route serves it, and that route reports a bad one.

    The dates of one that a Certificate renews are that Certificate's fault.
    """
    served = "tls.crt" in secret.data and is_served(secret, snapshot)
    found = validity(secret.data["tls.crt"]) if served and not _makers(secret, snapshot) else None
    return _dates(secret, found, now) if found is not None else at_rest(secret, snapshot, now)


def _makers(secret: Secret, snapshot: Snapshot) -> tuple[ObjectKey, ...]:
    found = snapshot.indexed(Certificate, "secret", "/".join(secret.key[1:]))
    return tuple(c.key for c in found if c.key.name == secret.metadata.annotations.get(ISSUED_FOR))


def unissued(
    route: Ingress | Gateway | IngressRoute, snapshot: Snapshot, now: float
) -> dict[str, Verdict]:
    """The verdicts on missing Secrets that an issuer will fill, by the message they replace."""
    asks = any(name in route.metadata.annotations for name in (ISSUER, CLUSTER_ISSUER))
    if not (asks or snapshot.has(ClusterIssuer) or snapshot.has(Certificate)):
        return {}
    from edgek.controllers.certificates.for_routes import awaited

    if isinstance(route, Ingress):
        names = (tls.secret_name or implied_secret(route) for tls in route.spec.tls)
        keys = [ObjectKey(Secret.KIND, route.key.namespace, name) for name in names]
    elif isinstance(route, IngressRoute):
        keys = [ObjectKey(Secret.KIND, route.key.namespace, n) for n in route.hosts_by_secret()]
    else:
        keys = list(route.secrets())
    return {
        problem.message: verdict
        for key in keys
        if (problem := pem_of(key.namespace, key.name, snapshot)[1])
        and problem.reason == "SecretMissing"
        and (verdict := awaited(key, snapshot, now))
    }


def certificate_verdict(
    secret: Secret, hosts: Iterable[str], snapshot: Snapshot, now: float
) -> Verdict:
    """Return what the certificate means for a route that serves it for these host names."""
    found = validity(secret.data.get("tls.crt", ""))
    if found is None:
        return Verdict(SETTLED)
    makers = _makers(secret, snapshot)
    others = [host for host in hosts if not found.covers(host)]
    if makers and (others or now >= found.not_after):
        from edgek.controllers.certificates.for_routes import awaited

        if (next_one := awaited(secret.key, snapshot, now)) and next_one.state != SETTLED:
            return next_one
    if others:
        reason = f"the certificate does not match {others[0]}: Secret {secret.metadata.name} is for"
        store = Step("store a certificate for it:", store_command(secret.key))
        steps = Step("correct the host name"), Step(f"add it to {makers[0]}") if makers else store
        return Verdict(UNSETTLED, f"{reason} {_names(found)}", remedy=steps, causes=makers)
    dated = _dates(secret, found, now)
    if makers:
        dated = evolve(dated, warnings=(), remedy=dated.steps and f"see {makers[0]}")
    reason = f"Secret {secret.metadata.name}: {dated.reason}"
    warnings = tuple(evolve(warning, cause=secret.key) for warning in dated.warnings)
    return evolve(dated, reason=reason, causes=makers or (secret.key,), warnings=warnings)


def certificate_lines(secret: Secret, now: float) -> Iterator[str]:
    found, name = validity(secret.data.get("tls.crt", "")), secret.metadata.name
    if found is None:
        return
    dated = _dates(secret, found, now)
    yield f"Secret {name}: {dated.reason}"
    if found.common_name_only:
        yield f"browsers refuse the certificate of Secret {name}: it has no subjectAltName"


def _dates(secret: Secret, found: Validity, now: float) -> Verdict:
    what, end = f"the certificate for {_names(found)}", epoch_to_wire(found.not_after)
    store = store_command(secret.key)
    renew = Step("renew it, and store the new one:", store)
    if now >= found.not_after:
        reason = f"{what} expired at {end}"
        told = Explanation(f"{secret.key}: {reason}", "It is still served, and browsers refuse it")
        return Verdict(UNSETTLED, reason, now - found.not_after, remedy=renew, told=told)
    if now < found.not_before:
        wait_s = found.not_before - now
        reason = f"{what} is not valid before {epoch_to_wire(found.not_before)}"
        if wait_s <= SKEW_S:
            return Verdict(SETTLING, reason, changes_in_s=wait_s)
        steps = Step("check this host's clock"), Step("store a valid one:", store)
        return Verdict(UNSETTLED, reason, changes_in_s=wait_s, remedy=steps)
    remedy = f"renew it, and store the new one: {store}"
    soon = Caution(f"{what} expires at {end}", remedy, steps=renew)
    is_soon = now >= found.warn_at()
    return Verdict(
        SETTLED,
        f"{what} is valid until {end}",
        now - found.not_before,
        changes_in_s=(found.not_after if is_soon else found.warn_at()) - now,
        warnings=(soon,) if is_soon else (),
    )


def _names(found: Validity) -> str:
    """A certificate's names can be any text."""
    names = [name if name.isprintable() else show(name) for name in found.names[:NAMED_MAX]]
    more = len(found.names) - NAMED_MAX
    return (", ".join(names) or "no name") + (f" and {more} more" if more > 0 else "")
