"""Translates Traefik's IngressRoutes into routes and problems. Pure.

Traefik takes the matching rule with the highest priority, and the proxy the most specific one. So
wherever two rules of a namespace overlap, the overlap is a route of its own, with the higher rule.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator

from attrs import evolve

from edgek.api.core import Service, ServicePort
from edgek.api.kinds import ingress as kind
from edgek.api.kinds import traefik_rules
from edgek.api.kinds.ingress_annotations import CLASS_ANNOTATION
from edgek.api.kinds.ingressclass import CLASS, CONTROLLER, IngressClass
from edgek.api.kinds.ingressroute import (
    NO_SERVICE,
    IngressRoute,
    IngressRouteRule,
    IngressRouteService,
)
from edgek.api.machinery.rules import show, subdomain_problem
from edgek.api.meta import ObjectMeta
from edgek.cluster.cache.snapshot import Snapshot
from edgek.network.routes import ingress, model, powers
from edgek.network.routes.certificates import pem_of
from edgek.network.routes.model import CLOSED, HTTP, HTTPS, Backend, Filter, Problem, Route

_Table = dict[traefik_rules.Match, Route]


def translate(snapshot: Snapshot) -> model.Routes:
    every = sorted(snapshot.list(IngressRoute), key=_seniority)
    certificates = (
        model.Certificate(pem, tuple(hosts))
        for obj in every
        for name, hosts in (obj.hosts_by_secret() if is_ours(obj, snapshot) else {}).items()
        if (pem := pem_of(obj.key.namespace, name, snapshot)[0])
    )
    ours = (obj for obj in every if is_ours(obj, snapshot))
    tls_hosts = tuple(h for obj in ours for hosts in obj.hosts_by_secret().values() for h in hosts)
    return model.Routes(tuple(routes(every, snapshot)), tuple(certificates), tls_hosts=tls_hosts)


def routes(objects: Iterable[IngressRoute], snapshot: Snapshot) -> Iterator[Route]:
    """Port 80 redirects what only port 443 serves, as most installations of Traefik do."""
    tables: dict[tuple[str, int], _Table] = defaultdict(dict)  # by namespace and port
    asked = []
    for obj in sorted(objects, key=_seniority):
        for rule in obj.spec.routes:
            priority = rule.priority or len(rule.match)
            for match, route in _of_rule(obj, rule, snapshot):
                for port in route.ports:
                    asked.append((priority, route, match, tables[obj.key.namespace, port]))
    asked.reverse()  # Of equal priorities, a restricted rule wins, and then the older.
    for _, route, match, table in sorted(asked, key=lambda each: (each[0], each[1].restricted)):
        overlaps = (match.overlap(other) for other in table)
        table.update(dict.fromkeys([match, *filter(None, overlaps)], route))
    served = [
        evolve(route, host=match.host, match=model_match(match), ports=(port,))
        for (_, port), table in tables.items()
        for match, route in table.items()
    ]
    yield from served
    plain = {(route.host, route.match) for route in served if route.ports == (HTTP,)}
    for route in (route for route in served if (route.host, route.match) not in plain):
        yield evolve(route, filters=(model.ONLY_HTTPS, *route.filters), ports=(HTTP,))


def model_match(match: traefik_rules.Match) -> model.Match:
    """Traefik's prefix /admin also matches /admin.php."""
    if match.exact or match.path == "/":
        return model.Match("Exact" if match.exact else "Prefix", match.path)
    return model.Match("Pattern", match.path.replace(".", r"\."))


def is_ours(obj: IngressRoute, snapshot: Snapshot) -> bool:
    """Another class may stand for a Traefik that only a private network reaches."""
    found = snapshot.get(IngressClass, "", obj.class_name())
    return found.spec.controller == CONTROLLER if found else obj.class_name() in (CLASS, "traefik")


def problems(obj: IngressRoute, snapshot: Snapshot) -> list[Problem]:
    if not is_ours(obj, snapshot):
        name = obj.class_name()
        message = f"edgek has no IngressClass {show(name)}, which may be a private one"
        remedy = "limit its clients with an allow-list unless it is for everybody, then remove "
        remedy += f"{CLASS_ANNOTATION} and ingressClassName"
        if not (subdomain_problem(name) or snapshot.get(IngressClass, "", name)):
            remedy += f", or serve the whole class: edgek create ingressclass {name}"
        return [Problem("ClassMissing", message, remedy)]
    found = [p for rule in obj.spec.routes for p in _filters(obj, rule, "/", snapshot)[1]]
    found += filter(None, (_backend(obj, ref, snapshot)[1] for ref in obj.backends()))
    if obj.spec.tls and (secret := obj.spec.tls.secret_name):
        found += filter(None, [pem_of(obj.key.namespace, secret, snapshot)[1]])
    return list(dict.fromkeys(found))


def used(obj: IngressRoute, snapshot: Snapshot) -> Iterator[tuple[Service, ServicePort]]:
    """Yield the ports of its backends, login servers and error pages."""
    served = [route for rule in obj.spec.routes for _, route in _of_rule(obj, rule, snapshot)]
    backends = [backend for route in served for backend in route.backends if backend.weight]
    steps = (step for route in served for step in route.filters)
    backends += (s.server for s in steps if isinstance(s, model.ForwardLogin | model.ErrorPage))
    for backend in dict.fromkeys(backends):
        service = snapshot.get(Service, backend.namespace, backend.service)
        if service and (port := ingress.port_of(service, _wanted("", backend.port))):
            yield service, port


def _seniority(obj: IngressRoute) -> tuple[str, ...]:
    return str(obj.metadata.creation_timestamp), *obj.key


def _of_rule(
    obj: IngressRoute, rule: IngressRouteRule, snapshot: Snapshot
) -> Iterator[tuple[traefik_rules.Match, Route]]:
    """A restricted rule that is not served keeps its requests from the others."""
    refs = (ref for ref in rule.services if ref.name != NO_SERVICE)
    backends = tuple(_backend(obj, ref, snapshot)[0] for ref in refs)
    for match in rule.matches():
        filters = _filters(obj, rule, match.path, snapshot)[0]
        route = Route(obj.key, match.host, model_match(match), filters, backends, obj.ports())
        if len(route.ports) > 1:
            route = evolve(route, to_https="IfHostHasTls")
        if is_ours(obj, snapshot) and CLOSED not in filters:
            yield match, route
        elif route.restricted:
            yield match, evolve(route, filters=(CLOSED,), backends=())


def _filters(
    obj: IngressRoute, rule: IngressRouteRule, path: str, snapshot: Snapshot
) -> tuple[tuple[Filter, ...], list[Problem]]:
    parts = [powers.filters(*r.link(obj.key.namespace), path, snapshot) for r in rule.middlewares]
    found = [p for _, some in parts for p in some] or list(powers.unapproved(obj, snapshot))
    return (CLOSED,) if found else tuple(step for steps, _ in parts for step in steps), found


def _wanted(name: str, port: object) -> kind.IngressServiceBackend:
    number = int(str(port)) if str(port).isdecimal() and len(str(port)) < 6 else None
    named = kind.ServiceBackendPort(number=number, name=None if number else str(port))
    return kind.IngressServiceBackend(name=name, port=named)


def _backend(
    obj: IngressRoute, ref: IngressRouteService, snapshot: Snapshot
) -> tuple[Backend, Problem | None]:
    home, wanted = obj.target(ref).namespace, _wanted(ref.name, ref.port)
    like = kind.Ingress(metadata=ObjectMeta(namespace=home))
    made, problem = ingress.target(like, kind.IngressBackend(service=wanted), snapshot)
    service = snapshot.get(Service, home, ref.name)
    port = service and ingress.port_of(service, wanted)
    secure = made.port == HTTPS or (port and (port.name or "").startswith("https"))
    scheme = ref.scheme or ("https" if secure else "http")
    tls = model.BackendTls() if scheme == "https" else None
    return evolve(made, weight=ref.weight, http2=scheme == "h2c", tls=tls), problem
