"""Keeps a Certificate for each Secret that a route or a Gateway asks an issuer for. Pure.

It is named after the Secret, and has the host names of all routes that share both. None is made
before its issuer exists, so annotations that an older edgek has stored cause no write. It is
deleted once no route asks for it, as when no default issuer is left. A Certificate that a person
wrote for that Secret is left alone.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Any

from attrs import evolve

from edgek.api.cluster import Member
from edgek.api.core import Secret
from edgek.api.decoding.validation import validate
from edgek.api.duration import Duration
from edgek.api.kinds import certificate as kind
from edgek.api.kinds.certificate import Certificate, CertificatePrivateKey, CertificateSpec
from edgek.api.kinds.gateway import Gateway
from edgek.api.kinds.ingress import Ingress
from edgek.api.kinds.ingressroute import IngressRoute
from edgek.api.kinds.issuer import DEFAULT, GROUP, AnyIssuer, ClusterIssuer, Issuer
from edgek.api.meta import Object, ObjectKey, ObjectMeta
from edgek.api.stored.home import oldest
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.admission.steps.certificates import hosts_by_secret
from edgek.controllers.admission.steps.home import choose
from edgek.controllers.certificates import renewal
from edgek.controllers.certificates.issuers import Unusable
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result
from edgek.controllers.runtime.writes import controller_of, create, delete, edit
from edgek.controllers.settled import SETTLING, Verdict
from edgek.network.routes import gateways, ingress, ingressroutes

Route = Ingress | Gateway | IngressRoute
_KINDS: tuple[type[Route], ...] = (Ingress, Gateway, IngressRoute)


def _named(route: Route) -> str | None:
    marks = route.metadata.annotations
    return marks.get(kind.CLUSTER_ISSUER) or marks.get(kind.ISSUER)


def asks(route: Route, name: str, snapshot: Snapshot) -> tuple[ObjectKey, list[str]] | None:
    """Return the issuer and the host names. Nobody vetted a wildcard for the default issuer."""
    marks, namespace = route.metadata.annotations, route.key.namespace
    hosts = hosts_by_secret(route).get(name, [])
    if issuer := _named(route):
        if kind.CLUSTER_ISSUER in marks or marks.get(kind.ISSUER_KIND) == ClusterIssuer.KIND:
            key = ObjectKey(ClusterIssuer.KIND, "", issuer)
        else:
            key = ObjectKey(marks.get(kind.ISSUER_KIND, Issuer.KIND), namespace, issuer)
        return (key, hosts) if hosts else None
    hosts = [host for host in hosts if not host.startswith("*")]
    offered = snapshot.list(ClusterIssuer)
    default = oldest(each for each in offered if each.metadata.annotations.get(DEFAULT) == "true")
    secret = snapshot.get(Secret, namespace, name)
    foreign = secret and secret.metadata.annotations.get(kind.ISSUED_FOR) != name
    if not (hosts and default) or foreign or marks.get(kind.TLS_ACME) == "false":
        return None
    if isinstance(route, Ingress):
        served = ingress.is_ours(route, snapshot)
    elif isinstance(route, IngressRoute):
        served = ingressroutes.is_ours(route, snapshot)
    else:
        served = gateways.is_ours(route, snapshot)
    return (ObjectKey(ClusterIssuer.KIND, "", default), hosts) if served else None


def wanted(namespace: str, name: str, snapshot: Snapshot) -> Certificate | None:
    """Raises Unusable. The oldest route that names an issuer, or else the oldest, decides."""
    near: list[Route | None] = [snapshot.get(Ingress, namespace, name.removesuffix(kind.IMPLIED))]
    near += (r for cls in _KINDS for r in snapshot.indexed(cls, "Secret", f"{namespace}/{name}"))
    routes = list({it.key: it for it in near if it and it.key.namespace == namespace}.values())
    routes.sort(key=lambda it: (not _named(it), str(it.metadata.creation_timestamp), it.key))
    staying = (route for route in routes if not route.metadata.deletion_timestamp)
    asking = [(route, *asked) for route in staying if (asked := asks(route, name, snapshot))]
    if not asking:
        return None
    first, issuer, _ = asking[0]
    if snapshot.find(issuer) is None:
        remedy = f"create it, or correct the annotations of {first.key}"
        raise Unusable(
            f"there is no {issuer.kind} {issuer.name!r} for Secret {name}", remedy, about=issuer
        )
    asking = [each for each in asking if each[1] == issuer or not _named(each[0])]
    refs = [controller_of(route) for route, _, _ in asking]
    owners = refs[0], *(evolve(ref, controller=None) for ref in refs[1:])
    meta = ObjectMeta(
        name=name, namespace=namespace, labels=first.metadata.labels, owner_references=owners
    )
    names = tuple(sorted({host for _, _, hosts in asking for host in hosts}))
    ref = kind.IssuerReference(name=issuer.name, kind=issuer.kind)
    try:
        spec = CertificateSpec(secret_name=name, dns_names=names, issuer_ref=ref, **_tuning(first))
        made = Certificate(metadata=meta, spec=spec)
        for error in validate(made):
            raise ValueError(f"{error.path}: {error.message}")
    except ValueError as error:
        remedy = f"correct the annotations of {first.key}"
        raise Unusable(f"cannot make Certificate {name}: {error}", remedy) from None
    return made


def _tuning(route: Route) -> dict[str, Any]:
    given = {name: route.metadata.annotations.get(f"{GROUP}/{name}") for name in kind.TUNING}
    duration, before, percentage, algorithm, size, encoding, rotation = given.values()
    key = CertificatePrivateKey(
        algorithm=algorithm,
        size=int(size) if size else None,
        encoding=encoding,
        rotation_policy=rotation,
    )
    return {
        "duration": Duration.parse(duration) if duration else None,
        "renew_before": Duration.parse(before) if before else None,
        "renew_before_percentage": int(percentage) if percentage else None,
        "private_key": key if key != CertificatePrivateKey() else None,
    }


def awaited(secret: ObjectKey, snapshot: Snapshot, now: float) -> Verdict | None:
    """Judge a route that waits for a certificate in this Secret. None means that none will come."""
    _, namespace, name = secret
    reason = f"Secret {name} waits for a certificate"
    for maker in snapshot.indexed(Certificate, "secret", f"{namespace}/{name}"):
        its = renewal.verdict(maker, snapshot, now)
        return evolve(its, reason=f"{reason}: {its.reason}", causes=(maker.key,))
    try:
        return Verdict(SETTLING, reason) if wanted(namespace, name, snapshot) else None
    except Unusable as error:
        return error.verdict


def reconcile(cls: type[AnyIssuer], me: str, view: Snapshot, key: ObjectKey, now: float) -> Result:
    """Each kind of issuer has its own controller, which starts with the first such issuer."""
    old = view.get(Certificate, key.namespace, key.name)
    others = (c for c in view.indexed(Certificate, "secret", "/".join(key[1:])) if c is not old)
    refs = old.metadata.owner_references if old else ()
    if old and not any(ref.kind == each.KIND for ref in refs for each in _KINDS):
        return DONE  # A person wrote it.
    for ref in refs:  # An owner that is missing here may only be late.
        if not (
            view.find(ObjectKey(ref.kind, key.namespace, ref.name)) or view.tombstoned(ref.uid)
        ):
            return DONE
    try:
        new = None if any(others) else wanted(key.namespace, key.name, view)
    except Unusable as error:
        return Result(notices=(Notice(old, "Warning", "BadRoute", error.message),) if old else ())
    if (subject := new or old) is None or subject.issuer_key().kind != cls.KIND:
        return DONE
    if new is None:
        known = view.find(subject.issuer_key()) or view.is_deleted(subject.issuer_key())
        return Result((delete(subject),)) if known else DONE
    if old is None:
        marks = choose(me, view.list(Member), view.presence, oldest_node=False)
        return Result((create(evolve(new, metadata=evolve(new.metadata, annotations=marks))),))
    labels = {**old.metadata.labels, **new.metadata.labels}
    meta = evolve(old.metadata, labels=labels, owner_references=new.metadata.owner_references)
    return Result(edit(old, evolve(old, metadata=meta, spec=new.spec)))


def _of_route(route: Route, _: Snapshot) -> Iterator[ObjectKey]:
    return (_key(route, name) for name in hosts_by_secret(route))


def _of_all(_: Object, snapshot: Snapshot) -> Iterator[ObjectKey]:
    for route in (route for cls in _KINDS for route in snapshot.list(cls)):
        yield from _of_route(route, snapshot)


def _key(obj: Object, name: str) -> ObjectKey:
    return ObjectKey(Certificate.KIND, obj.key.namespace, name)


def controller(cls: type[AnyIssuer], me: str) -> Controller:
    watches: Any = {**dict.fromkeys(_KINDS, _of_route), cls: _of_all}
    watches[Secret] = lambda obj, _: (_key(obj, obj.key.name),) if "tls.crt" in obj.data else ()
    watches[Certificate] = lambda obj, _: (_key(obj, obj.spec.secret_name),)
    return Controller(f"{cls.KIND.lower()}-routes", partial(reconcile, cls, me), watches)
