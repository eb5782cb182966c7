"""IngressRoutes. They have no status, as in Traefik, so only the verdict tells what is wrong."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import product

from edgek.api.core import Secret
from edgek.api.kinds.httproute import HTTPRoute
from edgek.api.kinds.ingress import Ingress
from edgek.api.kinds.ingressroute import IngressRoute
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.settled import Verdict
from edgek.network.routes import ingressroutes, merge
from edgek.network.routes.model import Match, Problem
from edgek.status.behaviours.backends import proxy_verdict, route_verdict
from edgek.status.behaviours.base import Behaviour
from edgek.status.behaviours.certificates import certificate_verdict, unissued
from edgek.status.behaviours.ingress import combined, faulty
from edgek.status.printers.tables import AGE, NAME, Column


def _settled(route: IngressRoute, snapshot: Snapshot, now: float) -> Verdict:
    waits = unissued(route, snapshot, now)
    found = [each for each in ingressroutes.problems(route, snapshot) if each.message not in waits]
    if found := found or list(dict.fromkeys(_taken(route, snapshot))):
        return faulty(route, found, now)
    parts = [route_verdict(*used, snapshot, now) for used in ingressroutes.used(route, snapshot)]
    for name, hosts in route.hosts_by_secret().items():
        if secret := snapshot.get(Secret, route.key.namespace, name):
            parts.append(certificate_verdict(secret, hosts, snapshot, now))
    parts += (*waits.values(), proxy_verdict(snapshot, route.key))
    return combined(route, parts, snapshot, now)


def _taken(route: IngressRoute, snapshot: Snapshot) -> Iterator[Problem]:
    """All routes are translated only if another kind has one of its host names."""
    names = {name for _, name in route.names()}
    if any(snapshot.indexed(cls, "name", n) for cls in (Ingress, HTTPRoute) for n in names):
        served = merge.routes(snapshot).routes
    else:
        rivals = {r.key: r for n in names for r in snapshot.indexed(IngressRoute, "name", n)}
        served = tuple(ingressroutes.routes(rivals.values(), snapshot))
    owners = {(r.host, _place(r.match), p): r.source for r in served[::-1] for p in r.ports}
    matches = (match for rule in route.spec.routes for match in rule.matches())
    for match, port in product(matches, route.ports()):
        owner = owners.get((match.host, _place(ingressroutes.model_match(match)), port), route.key)
        if owner != route.key:
            message = f"{match.host}{match.path} belongs to {owner.title_in(route.key.namespace)}"
            yield Problem("PathTaken", message, "change the match or the priority of either")


def _place(match: Match) -> tuple[object, ...]:
    path = match.path.replace("\\", "")
    if match.kind == "Prefix":
        path = path.removesuffix("/")
    return match.kind == "Exact", path or "/", match.method, match.headers, match.query


def _rules(doc: Document, _now: float) -> str:
    rules = doc.get("spec", {}).get("routes", ())
    return ", ".join(" ".join(rule["match"].split()) for rule in rules)


INGRESS_ROUTE = Behaviour(
    kind=IngressRoute, settled=_settled, columns=(NAME, Column("Rules", _rules), AGE)
)
