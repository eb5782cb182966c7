"""The kinds of Gateway API."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from attrs import evolve

from edgek.api.core import Secret
from edgek.api.decoding import unhonoured
from edgek.api.kinds.gateway import (
    ALLOW_LIST,
    CONTROLLER,
    PORTS,
    Gateway,
    GatewayClass,
    ReferenceGrant,
)
from edgek.api.kinds.httproute import BackendTLSPolicy, HTTPRoute, ParentReference
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.settled import SETTLED, UNSETTLED, Caution, Verdict, at_rest
from edgek.network.routes import gateway_backends, gateway_rules, gateways
from edgek.network.routes.model import Problem
from edgek.status.behaviours.backends import proxy_verdict, route_verdict
from edgek.status.behaviours.base import Behaviour
from edgek.status.behaviours.certificates import certificate_lines, certificate_verdict, unissued
from edgek.status.behaviours.ingress import combined, faulty
from edgek.status.printers.describe import Reader, plain
from edgek.status.printers.describe_pods import Page
from edgek.status.printers.tables import AGE, NAME, NONE, Column, at


def _problems(found: Iterable[object]) -> list[Problem]:
    return list(dict.fromkeys(each for each in found if isinstance(each, Problem)))


def _gateway_settled(gateway: Gateway, snapshot: Snapshot, now: float) -> Verdict:
    if problem := gateways.class_problem(gateway, snapshot):
        name = gateway.spec.gateway_class_name  # The first Gateway of a class is the one cause.
        first = min(g.key for g in snapshot.list(Gateway) if g.spec.gateway_class_name == name)
        causes = () if first == gateway.key else (first,)
        return evolve(faulty(gateway, [problem], now), causes=causes)
    if not gateways.is_ours(gateway, snapshot):
        return at_rest(gateway, snapshot, now)
    found: list[object] = []
    parts = [proxy_verdict(snapshot, gateway.key)]
    for listener in gateway.spec.listeners:
        secrets, host = list(gateways.secrets(gateway, listener, snapshot)), listener.hostname
        found += (gateways.refusal(listener), *secrets)
        if listener.protocol in PORTS and not gateways.takes_routes(listener):
            found += gateways.kind_problems(listener)
        # Under a wildcard, each route says whether its own names have a certificate.
        exact = [host] if host and host[0] != "*" else []
        lacking = [h for h in exact if not gateways.secret_for(h, gateway, listener, snapshot)]
        parts += (
            certificate_verdict(s, lacking, snapshot, now) for s in secrets if isinstance(s, Secret)
        )
    found += (Problem("AccessUnsupported", it.message, it.hint) for it in unhonoured.of(gateway))
    waits = unissued(gateway, snapshot, now)
    parts.append(apart := Verdict(SETTLED, warnings=tuple(_not_apart(gateway, snapshot))))
    if problems := [each for each in _problems(found) if each.message not in waits]:
        return evolve(faulty(gateway, problems, now), warnings=apart.warnings)
    note = f"edgek ignores {', '.join(ignored)}" if (ignored := gateway.ignored()) else ""
    return combined(gateway, [*parts, *waits.values()], snapshot, now, note)


def _not_apart(gateway: Gateway, snapshot: Snapshot) -> Iterator[Caution]:
    """People keep internal routes from the internet by a second Gateway with its own address."""
    ours = [each for each in snapshot.list(Gateway) if gateways.is_ours(each, snapshot)]
    asked = [(each.spec.addresses, each.spec.infrastructure) for each in ours]
    asking = (each.key for each, wish in zip(ours, asked, strict=True) if any(wish))
    if min(asking, default=None) == gateway.key and any(wish != asked[0] for wish in asked):
        text = "Gateways share all addresses, so whoever reaches one reaches the routes of all"
        yield Caution(text, f"{ALLOW_LIST}, then remove each one's addresses and infrastructure")


def _gateway_why(gateway: Gateway, snapshot: Snapshot, now: float) -> Iterator[str]:
    if not gateways.is_ours(gateway, snapshot):
        yield f"edgek does not serve it: its class does not have the controller {CONTROLLER}"
        return
    counts = {each.name: each.attached_routes for each in gateway.status.listeners}
    for listener in gateway.spec.listeners:
        yield f"routes on listener {listener.name}: {counts.get(listener.name, 0)}"
        for secret in gateways.secrets(gateway, listener, snapshot):
            yield from certificate_lines(secret, now) if isinstance(secret, Secret) else ()


def _route_settled(route: HTTPRoute, snapshot: Snapshot, now: float) -> Verdict:
    """Its own faults go before those of its backends and Gateways."""
    found = {ref: gateways.attach(route, ref, snapshot) for ref in route.spec.parent_refs}
    if not found:
        problem = Problem("NoMatchingParent", "it names no Gateway", "add one to parentRefs")
        return faulty(route, [problem], now)
    unserved = {ref: why for ref in found if (why := _unserved(route, ref, snapshot))}
    results = [result for ref, result in found.items() if ref not in unserved]
    if not any(results):
        parts = [*unserved.values()]
        return combined(route, parts, snapshot, now) if parts else at_rest(route, snapshot, now)
    own = (*gateway_rules.unresolved(route, snapshot), *gateway_rules.taken(route, snapshot))
    if problems := _problems((*results, *own)):
        return faulty(route, problems, now)
    parts = [proxy_verdict(snapshot, route.key)]
    for service, port in gateway_backends.used(route, snapshot):
        policy = gateway_backends.policy_of(service, port, snapshot)
        if policy and isinstance(tls := gateway_backends.tls_of(policy, snapshot), Problem):
            parts.append(_because(policy.key, tls))
        parts.append(route_verdict(service, port, snapshot, now))
    spared, every = [*unserved.values()], gateways.attachments(route, snapshot)
    working = [each for each in every if _can_answer(each, snapshot)]
    for attached in every:
        is_spare = attached not in working and all(
            any(host in other.hosts for other in working) for host in attached.hosts
        )
        for verdict in _certificate_verdicts(attached, snapshot, now):
            (spared if is_spare and verdict.state == UNSETTLED else parts).append(verdict)
    note = "; ".join(dict.fromkeys(each.reason for each in spared))
    return combined(route, parts, snapshot, now, note)


def _can_answer(attached: gateways.Attachment, snapshot: Snapshot) -> bool:
    secrets = [*gateways.secrets(attached.gateway, attached.listener, snapshot)]
    return not secrets or any(isinstance(each, Secret) for each in secrets)


def _unserved(route: HTTPRoute, ref: ParentReference, snapshot: Snapshot) -> Verdict | None:
    """The fault of the Gateway, if it serves none of the listeners that the reference names."""
    if (gateway := gateways.parent_of(route, ref, snapshot)) is None:
        return None
    problem = gateways.class_problem(gateway, snapshot)
    refusals = [gateways.refusal(each) for each in gateway.spec.listeners if ref.names(each)]
    if refusals and all(refusals) and gateways.is_ours(gateway, snapshot):
        problem = refusals[0]
    return _because(gateway.key, problem) if problem else None


def _because(cause: ObjectKey, problem: Problem) -> Verdict:
    return Verdict(UNSETTLED, f"{cause}: {problem.message}", remedy=problem.remedy, causes=(cause,))


def _certificate_verdicts(
    attached: gateways.Attachment, snapshot: Snapshot, now: float
) -> Iterator[Verdict]:
    gateway, listener = attached.gateway, attached.listener
    for host in filter(None, attached.hosts) if listener.certificates() else ():
        if secret := gateways.secret_for(host, gateway, listener, snapshot):
            yield certificate_verdict(secret, (), snapshot, now)
        elif broken := _problems(gateways.secrets(gateway, listener, snapshot)):
            waits = unissued(gateway, snapshot, now)
            yield waits.get(broken[0].message) or _because(gateway.key, broken[0])
        else:
            message = f"listener {listener.name} has no certificate for {host}"
            problem = Problem("", message, "add one to its certificateRefs, or correct hostnames")
            verdict = _because(gateway.key, problem)
            yield verdict if host == listener.hostname else evolve(verdict, causes=())


def _route_why(route: HTTPRoute, snapshot: Snapshot, now: float) -> Iterator[str]:
    for ref in route.spec.parent_refs:
        found = gateways.attach(route, ref, snapshot)
        if not found and not _unserved(route, ref, snapshot):
            yield f"another controller serves {route.target(ref)}"
        for each in found if isinstance(found, list) else ():
            hosts = ", ".join(host or "every host name" for host in each.hosts)
            yield f"listener {each.listener.name} of {each.gateway.key} serves it for {hosts}"
    for service, port in gateway_backends.used(route, snapshot):
        verdict = route_verdict(service, port, snapshot, now)
        yield f"backend {service.metadata.name}:{port.port} is {verdict.state}: {verdict.reason}"


def _policy_settled(policy: BackendTLSPolicy, snapshot: Snapshot, now: float) -> Verdict:
    tls = gateway_backends.tls_of(policy, snapshot)
    if problems := _problems((*gateway_backends.target_problems(policy, snapshot), tls)):
        return faulty(policy, problems, now)
    unused = "" if gateway_backends.ancestors(policy, snapshot) else "no HTTPRoute uses it"
    return evolve(at_rest(policy, snapshot, now), reason=unused)


def _conditions(doc: Document) -> Iterator[tuple[str, Document]]:
    """Each condition of the status, with the listener or Gateway that it is about."""
    status = doc.get("status", {})
    parts = (*status.get("listeners", ()), *status.get("parents", ()), *status.get("ancestors", ()))
    for part in (status, *parts):
        about = (part.get("parentRef") or part.get("ancestorRef") or part).get("name", "")
        yield from ((about, condition) for condition in part.get("conditions", ()))


def _state(doc: Document, _: float) -> str:
    found = [condition for _, condition in _conditions(doc)]
    reasons = dict.fromkeys(c.get("reason", "") for c in found if c["status"] == "False")
    return ",".join(reasons) or ("Accepted" if found else "Pending")


def _describe(page: Page, doc: Document, reader: Reader, now: float) -> None:
    plain(page, doc, reader, now)
    for column in _COLUMNS[doc["kind"]]:
        page.field(column.name, column.cell(doc, now))
    fields = ("type", "status", "reason", "message")
    rows = [(about, *(c.get(name, "") for name in fields)) for about, c in _conditions(doc)]
    page.table("Conditions", ("Of", *map(str.title, fields)), rows)


def _listed(title: str, part: str, field: str, *inner: str) -> Column:
    """The entries of a list, or these fields of each."""

    def cell(doc: Document, _: float) -> str:
        entries = doc.get(part, {}).get(field, ())
        if inner:
            entries = ("/".join(str(e[name]) for name in inner if name in e) for e in entries)
        return ",".join(dict.fromkeys(entries)) or NONE

    return Column(title, cell)


_STATE = Column("State", _state)
_COLUMNS = {
    GatewayClass.KIND: (Column("Controller", at("spec", "controllerName")), _STATE),
    Gateway.KIND: (
        Column("Class", at("spec", "gatewayClassName")),
        _listed("Listeners", "spec", "listeners", "hostname", "port"),
        _listed("Address", "status", "addresses", "value"),
        _STATE,
    ),
    HTTPRoute.KIND: (
        _listed("Hostnames", "spec", "hostnames"),
        _listed("Gateways", "spec", "parentRefs", "namespace", "name"),
        _STATE,
    ),
    BackendTLSPolicy.KIND: (
        _listed("Services", "spec", "targetRefs", "name", "sectionName"),
        Column("Hostname", at("spec", "validation", "hostname")),
        _STATE,
    ),
}
GATEWAY_CLASS = Behaviour(
    kind=GatewayClass, columns=(NAME, *_COLUMNS[GatewayClass.KIND], AGE), describe=_describe
)
GATEWAY = Behaviour(
    kind=Gateway,
    columns=(NAME, *_COLUMNS[Gateway.KIND], AGE),
    describe=_describe,
    settled=_gateway_settled,
    why=_gateway_why,
)
HTTP_ROUTE = Behaviour(
    kind=HTTPRoute,
    columns=(NAME, *_COLUMNS[HTTPRoute.KIND], AGE),
    describe=_describe,
    settled=_route_settled,
    why=_route_why,
)
BACKEND_TLS_POLICY = Behaviour(
    kind=BackendTLSPolicy,
    columns=(NAME, *_COLUMNS[BackendTLSPolicy.KIND], AGE),
    describe=_describe,
    settled=_policy_settled,
)
_FROM = _listed("From", "spec", "from", "namespace", "kind")
_TO = _listed("To", "spec", "to", "kind", "name")
REFERENCE_GRANT = Behaviour(kind=ReferenceGrant, columns=(NAME, _FROM, _TO, AGE))
