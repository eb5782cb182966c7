"""Translates Gateways and the rules of their HTTPRoutes into the route model. Pure.

A rule answers 403 if its ExtensionRef is unknown or broken, or if its route has another
controller's annotation that restricts access. So does a restricted rule of a route that has host
names and attaches to no listener.

Each host name gets the first of its listener's certificates that is for it, or else the listener's
first usable one. Without a usable one, clients get the default certificate.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Literal

from attrs import evolve

from edgek.api.core import Secret
from edgek.api.kinds.gateway import Gateway
from edgek.api.kinds.httproute import (
    HTTPHeaderFilter,
    HTTPPathModifier,
    HTTPRoute,
    HTTPRouteFilter,
    HTTPRouteMatch,
    HTTPRouteRule,
    LocalKindReference,
)
from edgek.api.kinds.ingress import ANY_HOST, Ingress
from edgek.api.kinds.ingress_annotations import ACCESS_UNSUPPORTED, RESTRICTING, read
from edgek.api.kinds.middleware import GROUPS, Middleware
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.snapshot import Snapshot
from edgek.network.routes import gateway_backends, gateways, ingress, model, powers
from edgek.network.routes.certificates import pem_of
from edgek.network.routes.model import CLOSED, Certificate, Filter, Match, Problem, Route, Routes


def translate(snapshot: Snapshot) -> Routes:
    """Older objects come first, and so win where two ask for the same."""
    served: list[Route] = []
    last: list[Route] = []  # They keep requests from a less specific route.
    certificates: list[Certificate] = []
    for route in sorted(snapshot.list(HTTPRoute), key=gateways.seniority):
        attached = gateways.attachments(route, snapshot)
        if attached:
            served += _routes(route, _ports(attached), snapshot)
        elif any(gateways.attach(route, ref, snapshot) for ref in route.spec.parent_refs):
            names = dict.fromkeys(route.spec.hostnames, (model.HTTP, model.HTTPS))
            guarded = (each for each in _routes(route, names, snapshot) if each.restricted)
            last += (evolve(each, filters=(CLOSED,), backends=()) for each in guarded)
        for each in attached:
            for host in filter(None, each.hosts):
                if secret := gateways.secret_for(host, each.gateway, each.listener, snapshot):
                    certificates.append(_certificate(secret, host, snapshot))
    for gateway in sorted(snapshot.list(Gateway), key=gateways.seniority):
        for listener in gateway.spec.listeners if gateways.is_ours(gateway, snapshot) else ():
            if gateways.refusal(listener):
                continue
            host, found = listener.hostname or "", gateways.secrets(gateway, listener, snapshot)
            first = next((each for each in found if isinstance(each, Secret)), None)
            if secret := gateways.secret_for(host, gateway, listener, snapshot) or first:
                certificates.append(_certificate(secret, host, snapshot))
            nothing = Route(gateway.key, "", Match(), (model.Refuse(404),), ports=(listener.port,))
            for name in gateways.narrower(gateway, listener):
                last.append(evolve(nothing, host=name, subdomains=True))
    return Routes((*served, *last), tuple(certificates))


def unresolved(route: HTTPRoute, snapshot: Snapshot) -> list[Problem]:
    """The references of its rules that lead nowhere."""
    found: list[object] = [*_unenforced(route, snapshot)]
    found += (gateway_backends.service_port(route, ref, snapshot) for ref in route.backends())
    for ref in route.extensions():
        found += _extension(route, ref, "/", snapshot)[1]
    return list(dict.fromkeys(each for each in found if isinstance(each, Problem)))


def taken(route: HTTPRoute, snapshot: Snapshot) -> Iterator[Problem]:
    """The matches whose requests an Ingress or an older HTTPRoute gets."""
    own, age = {_key(match) for _, match in _matches(route)}, gateways.seniority(route)
    for host, ports in _ports(gateways.attachments(route, snapshot)).items():
        rivals = list(_ingress_matches(host, snapshot))
        wider = (f"*{host[at:]}" for at, letter in enumerate(host) if letter == ".")
        for name in dict.fromkeys((host, *wider, ANY_HOST)):
            for other in snapshot.indexed(HTTPRoute, "name", name):
                older = gateways.seniority(other) < age and not _redirect_alike(route, other)
                if older and (same := [m for _, m in _matches(other) if _key(m) in own]):
                    theirs = _ports(gateways.attachments(other, snapshot)).get(host, ())
                    rivals += ((other.key, match) for match in same if {*theirs} & {*ports})
        for key, match in rivals:
            if _key(match) in own:
                message = f"{host}{match.path} belongs to {key.title_in(route.key.namespace)}"
                remedy = "remove the match from one of the two, or use another host name"
                yield Problem("PathTaken", message, remedy)


def _redirect_alike(route: HTTPRoute, other: HTTPRoute) -> bool:
    """Each Gateway often has its own copy of one redirect. It does not matter which answers."""
    types = ({each.type for each in rule.filters} for rule in route.spec.rules)
    return route.spec.rules == other.spec.rules and all(t == {"RequestRedirect"} for t in types)


def _ingress_matches(host: str, snapshot: Snapshot) -> Iterator[tuple[ObjectKey, Match]]:
    rivals = snapshot.indexed(Ingress, "host", host)
    for other in (each for each in rivals if ingress.is_ours(each, snapshot)):
        if other.spec.default_backend:
            yield other.key, Match()
        for rule in (rule for rule in other.spec.rules if (rule.host or "") == host):
            for path in rule.http.paths if rule.http else ():
                is_exact = path.path_type == "Exact"
                yield other.key, Match("Exact" if is_exact else "Prefix", path.path or "/")


def _unenforced(route: HTTPRoute, snapshot: Snapshot) -> Iterator[Problem]:
    """Some controllers take restrictions from the annotations of a route, and Kong of a Service."""
    found = (gateway_backends.service_port(route, ref, snapshot) for ref in route.backends())
    for obj in (route, *(each[0] for each in found if not isinstance(each, Problem))):
        for key, value in obj.metadata.annotations.items():
            counts = obj is route or key.startswith("konghq.com/")
            if counts and (key in RESTRICTING or read({key: value}).access):
                message = f"it is closed: edgek cannot enforce annotation {key} of {obj.key}"
                remedy = "use an ExtensionRef to a Middleware, then remove the annotation"
                yield Problem(ACCESS_UNSUPPORTED, message, remedy)


def _key(match: Match) -> Match:
    return evolve(match, path=match.key)


def _certificate(secret: Secret, host: str, snapshot: Snapshot) -> Certificate:
    pem, _ = pem_of(secret.key.namespace, secret.key.name, snapshot)
    return Certificate(pem, (host,) if host else ())


def _ports(attached: list[gateways.Attachment]) -> dict[str, tuple[int, ...]]:
    """The ports on which each host name is served."""
    ports: dict[str, tuple[int, ...]] = {}
    for each in attached:
        for host in each.hosts:
            ports[host] = tuple(sorted({*ports.get(host, ()), each.listener.port}))
    return ports


def _matches(route: HTTPRoute) -> Iterator[tuple[HTTPRouteRule, Match]]:
    """Of several conditions with one name, only the first counts."""
    for rule in route.spec.rules or (HTTPRouteRule(),):
        for match in rule.matches or (HTTPRouteMatch(),):
            headers = sorted({h.name.lower(): h.value for h in match.headers[::-1]}.items())
            query = sorted({q.name: q.value for q in match.query_params[::-1]}.items())
            kind: Literal["Exact", "Prefix"] = "Exact" if match.path.type == "Exact" else "Prefix"
            yield rule, Match(kind, match.path.value, match.method or "", (*headers,), (*query,))


def _routes(
    route: HTTPRoute, hosts: Mapping[str, tuple[int, ...]], snapshot: Snapshot
) -> Iterator[Route]:
    closed = (CLOSED,) if any(_unenforced(route, snapshot)) else ()
    for rule, match in _matches(route):
        filters = [f for each in rule.filters for f in _filters(route, each, match, snapshot)]
        backends = tuple(gateway_backends.backend(route, b, snapshot) for b in rule.backend_refs)
        asked = (rule.timeouts.request, rule.timeouts.backend_request) if rule.timeouts else ()
        limits = [limit.seconds for limit in asked if limit is not None]
        timeout_s = min(filter(None, limits), default=0) if limits else None
        for host, ports in hosts.items():
            yield Route(
                route.key,
                host,
                match,
                (*closed, *filters),
                backends,
                ports,
                subdomains=True,
                timeout_s=timeout_s,
            )


def _filters(
    route: HTTPRoute, given: HTTPRouteFilter, match: Match, snapshot: Snapshot
) -> Iterator[Filter]:
    if headers := given.request_header_modifier:
        yield _headers("request", headers)
    if headers := given.response_header_modifier:
        yield _headers("response", headers)
    if to := given.request_redirect:
        path = _new_path(to.path, match)
        yield model.Redirect(to.scheme or "", to.hostname or "", to.port or 0, path, to.status_code)
    if rewrite := given.url_rewrite:
        yield model.Rewrite(rewrite.hostname or "", _new_path(rewrite.path, match))
    if given.extension_ref:
        yield from _extension(route, given.extension_ref, match.path, snapshot)[0]


def _headers(of: Literal["request", "response"], given: HTTPHeaderFilter) -> model.Headers:
    set_, add = (tuple((h.name, h.value) for h in part) for part in (given.set, given.add))
    return model.Headers(of, set_, add, given.remove)


def _new_path(given: HTTPPathModifier | None, match: Match) -> model.NewPath | None:
    if given is None:
        return None
    if given.replace_prefix_match is None:
        return model.NewPath("Whole", given.replace_full_path or "/")
    return model.NewPath("Prefix", given.replace_prefix_match or "/", match.path)


def _extension(
    route: HTTPRoute, ref: LocalKindReference, path: str, snapshot: Snapshot
) -> tuple[tuple[Filter, ...], list[Problem]]:
    """A filter that edgek does not know may restrict access, so it closes its rule."""
    if ref.group in GROUPS and ref.kind == Middleware.KIND:
        return powers.filters(route.key.namespace, ref.name, path, snapshot)
    message = f"a rule is closed: edgek does not know the filter {ref.kind} {ref.name}"
    return (CLOSED,), [Problem("InvalidKind", message, "use a Middleware of traefik.io instead")]
