"""Ingresses and IngressClasses."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from attrs import evolve

from edgek.api.core import Secret, Service, ServicePort
from edgek.api.ingress import CONTROLLER as OUR_CONTROLLER
from edgek.api.ingress import Ingress, IngressClass
from edgek.api.kinds.certificate import Certificate
from edgek.api.kinds.ingress import ANY_HOST, DEFAULT_CERTIFICATE, backends
from edgek.api.kinds.ingress_annotations import ignored_message
from edgek.api.meta import Object
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.settled import (
    NAMED_MAX,
    SETTLED,
    UNSETTLED,
    Caution,
    Verdict,
    at_rest,
    named,
    seconds_since,
)
from edgek.network.routes.ingress import (
    annotations_of,
    certified_hosts,
    is_ours,
    login_servers,
    port_of,
    problems,
)
from edgek.network.routes.middlewares import MISSING
from edgek.network.routes.model import Problem
from edgek.projects import wording
from edgek.status.behaviours.backends import failing_verdict, proxy_verdict, route_verdict
from edgek.status.behaviours.base import Behaviour
from edgek.status.behaviours.certificates import certificate_lines, certificate_verdict, unissued
from edgek.status.explain.owners import tell
from edgek.status.printers.tables import AGE, NAME, NONE, Column, at

if TYPE_CHECKING:
    from edgek.controllers.admission.steps.host_names import Named

_OF_LABELS = {
    "PathTaken": ("another route has its host name and path", "change its router's rule"),
    MISSING: ("one of its middlewares does not exist", "correct its router's middlewares"),
}


def _settled(ingress: Ingress, snapshot: Snapshot, now: float) -> Verdict:
    """Judge the Ingress. Its own faults go before those of its backends and certificates."""
    waits = unissued(ingress, snapshot, now)
    if found := [each for each in problems(ingress, snapshot) if each.message not in waits]:
        return _in_labels(ingress, found[0], faulty(ingress, found, now), snapshot)
    if not is_ours(ingress, snapshot):
        return at_rest(ingress, snapshot, now)
    parts = [route_verdict(*backend, snapshot, now) for backend in _backends(ingress, snapshot)]
    parts += (
        certificate_verdict(*used, snapshot, now) for used in _certificates(ingress, snapshot)
    )
    parts += (*waits.values(), proxy_verdict(snapshot, ingress.key))
    return combined(ingress, parts, snapshot, now, ignored_message(annotations_of(ingress)))


def _in_labels(ingress: Ingress, first: Problem, verdict: Verdict, snapshot: Snapshot) -> Verdict:
    """A Compose file states its routes as Traefik's labels."""
    if first.reason not in _OF_LABELS or not wording.is_of_compose(ingress):
        return verdict
    happened, mend = _OF_LABELS[first.reason]
    told = tell(ingress, snapshot, happened, "Requests for that route do not reach it")
    return evolve(verdict, remedy=wording.edit(mend, ingress), told=told)


def faulty(obj: Object, found: list[Problem], now: float) -> Verdict:
    reason = "; ".join(problem.message for problem in found[:NAMED_MAX])
    remedy = "; ".join(dict.fromkeys(problem.remedy for problem in found[:NAMED_MAX]))
    since_s = seconds_since(obj.metadata.creation_timestamp, now)
    about = found[0].about if len({problem.about for problem in found}) == 1 else None
    return Verdict(UNSETTLED, reason, since_s, remedy=remedy, about=about)


def combined(
    obj: Named, parts: list[Verdict], snapshot: Snapshot, now: float, note: str = ""
) -> Verdict:
    """The worst verdict of the parts, with the warnings of all. `note` is a settled reason."""
    changes_in_s = min((p.changes_in_s for p in parts if p.changes_in_s is not None), default=None)
    warnings = tuple(dict.fromkeys(warning for part in parts for warning in part.warnings))
    warnings += tuple(_shared_names(obj, snapshot))
    bad = [part for part in parts if part.state != SETTLED]
    if not bad and (failing := failing_verdict(snapshot, obj.key, now)):
        bad = [failing]  # Any other fault explains it better.
    if not bad:
        since_s = seconds_since(obj.metadata.creation_timestamp, now)
        return Verdict(SETTLED, note, since_s, changes_in_s=changes_in_s, warnings=warnings)
    worst = min(bad, key=lambda part: (part.state != UNSETTLED, bool(part.causes)))
    causes = dict.fromkeys(key for part in bad for key in part.causes) if worst.causes else ()
    return evolve(worst, changes_in_s=changes_in_s, causes=tuple(causes), warnings=warnings)


def _shared_names(obj: Named, snapshot: Snapshot) -> Iterator[Caution]:
    """Its readers may not see the other namespace, so the warning names nothing of that."""
    # Only an agent with routes needs it.
    from edgek.controllers.admission.steps.host_names import names_of, sharing

    shared = [
        name
        for name in dict.fromkeys(name for _, name in names_of(obj, snapshot))
        if name not in (ANY_HOST, DEFAULT_CERTIFICATE)
        for others in [sharing(obj, name, snapshot)]
        if any(not isinstance(other, Ingress) or is_ours(other, snapshot) for other in others)
    ]
    if shared:
        text = f"it shares {named('host name', shared)} with another namespace"
        command = "edgek get ingress,httproute,gateway,ingressroute -A -o yaml"
        remedy = f"give each namespace its own names; `{command}` shows them all"
        yield Caution(f"{text}, whose editors can answer there too", remedy)


def _backends(ingress: Ingress, snapshot: Snapshot) -> Iterator[tuple[Service, ServicePort]]:
    for backend in dict.fromkeys(backends(ingress)):
        service = snapshot.get(Service, ingress.key.namespace, backend.name)
        if service is not None and (port := port_of(service, backend)) is not None:
            yield service, port
    if annotations_of(ingress).given:  # Only an annotation asks for a login.
        yield from login_servers(ingress, snapshot)


def _certificates(ingress: Ingress, snapshot: Snapshot) -> Iterator[tuple[Secret, list[str]]]:
    """Yield each Secret with the host names for which it is served."""
    hosts = certified_hosts(ingress, snapshot) if ingress.spec.tls else {}
    for name in dict.fromkeys(tls.secret_name or "" for tls in ingress.spec.tls):
        if (secret := snapshot.get(Secret, ingress.key.namespace, name)) is not None:
            yield secret, [host for host, used in hosts.items() if used == name]


def _why(ingress: Ingress, snapshot: Snapshot, now: float) -> Iterator[str]:
    if not is_ours(ingress, snapshot):
        yield f"edgek does not serve it: its class does not have the controller {OUR_CONTROLLER}"
        return
    if _settled(ingress, snapshot, now).state != SETTLED:  # Otherwise the reason says it.
        yield from filter(None, (ignored_message(annotations_of(ingress)),))
    for service, port in _backends(ingress, snapshot):
        found = route_verdict(service, port, snapshot, now)
        yield f"backend {service.metadata.name}:{port.port} is {found.state}: {found.reason}"
    for secret, _ in _certificates(ingress, snapshot):
        yield from certificate_lines(secret, now)
    issued = snapshot.owned(Certificate, ingress.metadata.uid or "")
    certified = {
        *certified_hosts(ingress, snapshot),
        *(n for c in issued for n in c.spec.dns_names),
    }
    for host in dict.fromkeys(rule.host for rule in ingress.spec.rules if ingress.spec.tls):
        if host and host not in certified:
            yield f"spec.tls names no certificate for {host}"


def _ingress_class(doc: Document, _: float) -> str:
    older = (doc["metadata"].get("annotations") or {}).get("kubernetes.io/ingress.class", "")
    name = doc.get("spec", {}).get("ingressClassName") or older
    return str(name) if name and name.isprintable() else NONE


def _ingress_hosts(doc: Document, _: float) -> str:
    hosts = dict.fromkeys(r.get("host") or "*" for r in doc.get("spec", {}).get("rules") or ())
    return ",".join(hosts) or "*"


def _ingress_served(doc: Document) -> list[Document]:
    return list(doc.get("status", {}).get("loadBalancer", {}).get("ingress") or ())


def _ingress_address(doc: Document, _: float) -> str:
    return ",".join(i.get("ip") or i.get("hostname", "") for i in _ingress_served(doc))


def _ingress_ports(doc: Document, _: float) -> str:
    return "80, 443" if doc.get("spec", {}).get("tls") else "80"


def _ingress_state(doc: Document, _: float) -> str:
    """Return "Served", "Pending" or the error reasons. The matching Events have the details."""
    served = _ingress_served(doc)
    errors = dict.fromkeys(
        p["error"] for i in served for p in i.get("ports") or () if p.get("error")
    )
    return ",".join(errors) or ("Served" if served else "Pending")


INGRESS = Behaviour(
    kind=Ingress,
    settled=_settled,
    why=_why,
    columns=(
        NAME,
        Column("Class", _ingress_class),
        Column("Hosts", _ingress_hosts),
        Column("Address", _ingress_address),
        Column("Ports", _ingress_ports),
        Column("State", _ingress_state),
        AGE,
    ),
)


INGRESS_CLASS = Behaviour(
    kind=IngressClass,
    columns=(NAME, Column("Controller", at("spec", "controller")), AGE),
)
