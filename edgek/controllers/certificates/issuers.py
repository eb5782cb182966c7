"""Whether an issuer can sign, and the controller that registers ACME accounts. Pure."""

from __future__ import annotations

import base64
from collections.abc import Iterator
from functools import partial

from attrs import asdict, evolve

from edgek.api.core import Namespace, Secret
from edgek.api.kinds.certificate import Certificate, CertificatePrivateKey, CertificateSpec
from edgek.api.kinds.issuer import (
    ACMEIssuerStatus,
    AnyIssuer,
    DNS01Solver,
    IssuerSecretKey,
    IssuerStatus,
)
from edgek.api.machinery.times import epoch_to_wire, from_epoch
from edgek.api.meta import Condition, Object, ObjectKey, ObjectMeta, set_condition
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.certificates import attempts, signing
from edgek.controllers.certificates.acme.model import Account, Dns01, Register
from edgek.controllers.certificates.attempts import RECHECK_S, RETRY, Attempts, Failure, digest
from edgek.controllers.partition import home
from edgek.controllers.runtime.types import DONE, Controller, Result
from edgek.controllers.runtime.writes import create, put_status
from edgek.controllers.settled import PATIENCE_S, SETTLED, SETTLING, UNSETTLED, Caution, Verdict
from edgek.errors import EdgekError
from edgek.network.routes.certificates import pem_of, store_command, validity

READY = "Ready"
_ACCOUNT_KEY = CertificateSpec(private_key=CertificatePrivateKey(algorithm="ECDSA"))


class Unusable(EdgekError):
    """Nothing can be issued until a person, or the object `cause`, has done something."""

    def __init__(
        self,
        message: str,
        remedy: str = "",
        cause: ObjectKey | None = None,
        about: ObjectKey | None = None,
    ) -> None:
        super().__init__(message)
        causes = (cause,) if cause else ()
        self.verdict = Verdict(UNSETTLED, message, remedy=remedy, causes=causes, about=about)


def decoded(value: str) -> str:
    return base64.b64decode(value).decode(errors="replace")


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


def _secret(issuer: AnyIssuer, name: str, snapshot: Snapshot) -> Secret:
    namespace = issuer.secret_namespace
    if (secret := snapshot.get(Secret, namespace, name)) is None:
        remedy = f"run: edgek create secret generic {name} -n {namespace} --from-file KEY=FILE"
        key = ObjectKey(Secret.KIND, namespace, name)
        raise Unusable(f"there is no Secret {name} in the namespace {namespace}", remedy, about=key)
    return secret


def _value(issuer: AnyIssuer, ref: IssuerSecretKey | None, snapshot: Snapshot) -> str:
    if ref is None:
        return ""
    secret, key = _secret(issuer, ref.name, snapshot), ref.key or "tls.key"
    if not secret.data.get(key):
        raise Unusable(f"{secret.key} has no key {key}", f"add it, or correct {issuer.key}")
    return decoded(secret.data[key]).strip()


def account_of(issuer: AnyIssuer, snapshot: Snapshot) -> Account:
    acme = issuer.spec.acme
    assert acme is not None
    binding = acme.external_account_binding
    try:
        roots = decoded(acme.ca_bundle or "")
    except ValueError:
        raise Unusable("spec.acme.caBundle is not base64", "correct it") from None
    return Account(
        acme.server,
        _value(issuer, acme.private_key_secret_ref, snapshot),
        acme.email or "",
        roots,
        bool(acme.skip_tls_verify),
        binding.key_id if binding else "",
        _value(issuer, binding.key_secret_ref if binding else None, snapshot),
    )


def dns_of(issuer: AnyIssuer, dns: DNS01Solver, snapshot: Snapshot) -> Dns01:
    options: dict[str, str | None]
    if zone := dns.cloudflare:
        name, key = "cloudflare", zone.api_key_secret_ref
        options = {"auth_username": zone.email if key else None}
        secrets = {"auth_token": _value(issuer, key or zone.api_token_secret_ref, snapshot)}
    elif server := dns.rfc2136:
        name, key = "rfc2136", server.tsig_secret_secret_ref
        options = {"nameserver": server.nameserver, "protocol": server.protocol}
        options |= {"tsigKeyName": server.tsig_key_name, "tsigAlgorithm": server.tsig_algorithm}
        secrets = {"tsigSecret": _value(issuer, key, snapshot)} if key else {}
    elif other := dns.lexicon:
        name, options, ref = other.provider, dict(other.options), other.secret_ref
        data = _secret(issuer, ref.name or "", snapshot).data if ref else {}
        secrets = {option: decoded(value).strip() for option, value in data.items()}
    else:
        raise Unusable(f"{issuer.key} has a provider of a newer edgek", "upgrade this host")
    given = {option: value for option, value in options.items() if value}
    found = Dns01(name, given, secrets, dns.cname_strategy == "Follow", dns.nameservers)
    return evolve(found, propagation_s=dns.propagation_seconds or found.propagation_s)


def authority_of(issuer: AnyIssuer, snapshot: Snapshot, now: float) -> signing.Bundle:
    assert issuer.spec.ca is not None
    key = ObjectKey(Secret.KIND, issuer.secret_namespace, issuer.spec.ca.secret_name)
    makers = snapshot.indexed(Certificate, "secret", f"{key.namespace}/{key.name}")
    remedy = f"make a CA with a Certificate that has isCA, or store one: {store_command(key)}"
    refuse = partial(Unusable, remedy=remedy, cause=makers[0].key if makers else None)
    if problem := pem_of(key.namespace, key.name, snapshot)[1]:
        raise refuse(f"{problem.message} (in the namespace {key.namespace})")
    data = _secret(issuer, key.name, snapshot).data
    chain, private, root = (decoded(data.get(k, "")) for k in ("tls.crt", "tls.key", "ca.crt"))
    dates = validity(data["tls.crt"])
    if dates is None or not signing.is_ca(chain):
        raise refuse(f"the certificate of {key} is not that of a CA")
    if now >= dates.not_after:
        raise refuse(f"the CA of {key} expired at {epoch_to_wire(dates.not_after)}")
    return signing.Bundle(chain, private, root)


def verdict(issuer: AnyIssuer, snapshot: Snapshot, now: float) -> Verdict:
    try:
        if issuer.spec.acme:
            return _acme_verdict(issuer, snapshot, now)
        if issuer.spec.ca is None:
            return Verdict(SETTLED)
        dates = validity(encoded(authority_of(issuer, snapshot, now).chain))
    except Unusable as error:
        return error.verdict
    assert dates is not None
    soon, end = now >= dates.warn_at(), epoch_to_wire(dates.not_after)
    warnings = (Caution(f"its CA expires at {end}", "renew the CA's certificate"),) if soon else ()
    left_s = (dates.not_after if soon else dates.warn_at()) - now
    return Verdict(SETTLED, f"its CA is valid until {end}", changes_in_s=left_s, warnings=warnings)


def _acme_verdict(issuer: AnyIssuer, snapshot: Snapshot, now: float) -> Verdict:
    if _missing_key(issuer, snapshot):
        return progress(issuer, "making the account's key", "", snapshot, now)
    record, digests = attempts.read(issuer), _digests(issuer, account_of(issuer, snapshot))
    if record.wanted != digests[0] or record.failures:
        return progress(issuer, "registering the account", digests[0], snapshot, now)
    warnings = []
    for solver in issuer.spec.acme.solvers if issuer.spec.acme else ():
        try:
            if solver.dns01:
                dns_of(issuer, solver.dns01, snapshot)
        except Unusable as error:
            warnings.append(Caution(error.message, error.verdict.remedy))
    return Verdict(SETTLED, "the account is registered", warnings=tuple(dict.fromkeys(warnings)))


def progress(obj: Object, doing: str, wanted: str, snapshot: Snapshot, now: float) -> Verdict:
    """Judge an object that needs an attempt. A failure stands until an attempt succeeds."""
    record = attempts.read(obj)
    since_s, retry = max(0.0, now - record.at), f"to try again now: {attempts.retry_command(obj)}"
    if record.wanted == wanted and record.error:
        remedy = f"{record.hint or 'correct what the message names'}; {retry}"
        return Verdict(UNSETTLED, f"{doing} failed: {record.error}", since_s, remedy=remedy)
    if waits := home.waiting(obj, snapshot):
        reason, _, remedy = waits.partition("; ")
        return Verdict(UNSETTLED, f"{doing}: {reason}", remedy=remedy or "bring the hosts back")
    if record.open and (since_s >= PATIENCE_S or record.failures > 3):
        remedy = f"look at its events, and at the log of node {record.node}; {retry}"
        return Verdict(UNSETTLED, f"{doing} does not finish", since_s, remedy=remedy)
    return Verdict(SETTLING, doing, changes_in_s=PATIENCE_S - since_s if record.open else None)


def _missing_key(issuer: AnyIssuer, snapshot: Snapshot) -> IssuerSecretKey | None:
    acme = issuer.spec.acme
    if acme is None or acme.disable_account_key_generation:
        return None
    ref = acme.private_key_secret_ref
    return None if snapshot.get(Secret, issuer.secret_namespace, ref.name) else ref


def _digests(issuer: AnyIssuer, account: Account) -> tuple[str, str]:
    wanted = digest(asdict(account, filter=lambda _, value: bool(value)))
    return wanted, digest(wanted, issuer.metadata.annotations.get(RETRY))


def reconcile(mine: Attempts, snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
    issuer = snapshot.find(key)
    if not isinstance(issuer, AnyIssuer) or issuer.metadata.deletion_timestamp:
        mine.errands.pop(key, None)
        return DONE
    found, record = verdict(issuer, snapshot, now), attempts.read(issuer)
    if (errand := mine.current(issuer)) and (outcome := errand.outcome):
        if isinstance(outcome, Failure):
            return Result(mine.write(issuer, record.failed(outcome, now)))
        account = outcome.url, outcome.thumbprint
        return Result(mine.write(issuer, record.cleared(at=now, account=account)))
    ready = found.state == SETTLED
    condition = Condition(
        type=READY,
        status=str(ready),
        reason=READY if ready else found.state,
        message=found.reason or None,
        observed_generation=issuer.metadata.generation,
    )
    status = IssuerStatus(
        conditions=set_condition(issuer.status.conditions, condition, from_epoch(int(now))),
        acme=ACMEIssuerStatus(uri=record.account[0], thumbprint=record.account[1])
        if issuer.spec.acme and record.account
        else None,
    )
    if writes := put_status(issuer, status):
        return Result(writes)
    if ready or issuer.spec.acme is None:
        return Result(requeue_after_s=RECHECK_S if issuer.spec.ca else None)
    gate = home.gate(issuer, snapshot, mine.me, now)
    return gate.plus(_register(mine, issuer, snapshot, now) if gate.open else DONE)


def _register(mine: Attempts, issuer: AnyIssuer, snapshot: Snapshot, now: float) -> Result:
    namespace = issuer.secret_namespace
    if ref := _missing_key(issuer, snapshot):
        if not issuer.key.namespace and snapshot.get(Namespace, "", namespace) is None:
            return Result((create(Namespace(metadata=ObjectMeta(name=namespace))),), (), 0)
        data = {ref.key or "tls.key": encoded(signing.key_for(_ACCOUNT_KEY))}
        meta = ObjectMeta(name=ref.name, namespace=namespace)
        return Result((create(Secret(metadata=meta, data=data)),))
    try:
        account = account_of(issuer, snapshot)
    except Unusable:  # Its status says so.
        return DONE
    return mine.attempt(issuer, Register(account), _digests(issuer, account), now, limited=True)


def users(cls: type[AnyIssuer], secret: Secret, snapshot: Snapshot) -> Iterator[ObjectKey]:
    for issuer in snapshot.list(cls):
        names = (ref.name for ref in issuer.spec.secrets().values())
        if issuer.secret_namespace == secret.key.namespace and secret.key.name in names:
            yield issuer.key


def controller(cls: type[AnyIssuer], mine: Attempts) -> Controller:
    watches = {**home.watches(cls), cls: lambda obj, _: (obj.key,)}
    watches[Secret] = partial(users, cls)
    return Controller(cls.KIND.lower(), partial(reconcile, mine), watches, wakes=mine.wakes)
