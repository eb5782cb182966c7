"""Translates Ingresses, with their Services and Secrets, into routes and problems. Pure.

`defaultBackend` is a prefix "/" with the lowest precedence. If two Ingresses claim a path, the
older wins on every node.

An error in one Ingress does not affect others. A missing Service results in 503, and a host whose
Secret is missing has no certificate of its own. An Ingress that restricts access keeps its paths
even if it cannot be served, so that requests do not fall through to a shorter path or a default
backend. It also wins over an older unrestricted Ingress in the same namespace.

Source: the Ingress API reference on path types and hostname wildcards.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator

from edgek.api.core import Secret, Service, ServicePort
from edgek.api.ingress import (
    CLASS,
    CLASS_ANNOTATION,
    CONTROLLER,
    DEFAULT_CLASS,
    HTTPIngressPath,
    Ingress,
    IngressBackend,
    IngressClass,
)
from edgek.api.kinds import ingress_annotations
from edgek.api.kinds.ingress import IngressServiceBackend, backends, class_of
from edgek.api.kinds.ingress_annotations import (
    ACCESS_UNSUPPORTED,
    NGINX,
    NOBODY,
    PRIORITY,
    PROTOCOL_UNSUPPORTED,
    Annotations,
)
from edgek.api.machinery.rules import show
from edgek.cluster.cache.snapshot import Snapshot
from edgek.network.routes import targets
from edgek.network.routes.certificates import covers, pem_of
from edgek.network.routes.model import (
    CLOSED,
    HTTP,
    HTTPS,
    ONLY_HTTPS,
    Backend,
    Certificate,
    Filter,
    ForwardLogin,
    Match,
    Problem,
    Refuse,
    Route,
    Routes,
)
from edgek.util.classes import evolve, frozen

_Place = tuple[str, str, str, int]  # the host, the kind of match, its key, and the port
_BOTH = (HTTP, HTTPS)


@frozen
class _Claim:
    """One route that an Ingress asks for."""

    ingress: Ingress
    route: Route
    problems: tuple[Problem, ...]

    @property
    def places(self) -> list[_Place]:
        route = self.route
        return [(route.host, route.match.kind, route.match.key, port) for port in route.ports]


def translate(snapshot: Snapshot) -> Routes:
    """Return the routes and certificates of all Ingresses of our class, the oldest first."""
    ingresses = sorted(snapshot.list(Ingress), key=_seniority)
    served = [ingress for ingress in ingresses if is_ours(ingress, snapshot)]
    claims = [_claims(ingress, snapshot) for ingress in served]
    owners = _owners(claim for _, defaults in claims for claim in defaults)
    for ingress in ingresses:
        if class_missing(ingress, snapshot):  # no other controller enforces its restrictions
            for claim in _claims(ingress, snapshot)[0]:
                if claim.route.restricted:
                    closed = evolve(claim.route, filters=(CLOSED,), backends=(), ports=_BOTH)
                    shut = evolve(claim, route=closed)
                    owners |= dict.fromkeys(shut.places, shut)
    owners |= _owners(claim for paths, _ in claims for claim in paths)
    certificates = (found for ingress in served for found in _certificates(ingress, snapshot))
    ports: dict[Route, tuple[int, ...]] = {}
    for (*_, port), claim in owners.items():
        route = evolve(claim.route, ports=_BOTH)
        ports[route] = _BOTH if route in ports else (port,)
    routes = tuple(evolve(route, ports=won) for route, won in ports.items())
    tls_hosts = tuple(host.lower() for ingress in served for host in _tls_hosts(ingress))
    return Routes(routes, tuple(certificates), tls_hosts=tls_hosts)


def problems(ingress: Ingress, snapshot: Snapshot) -> list[Problem]:
    """Return why parts of the Ingress are not served, or [] if another controller serves it."""
    parts = ((reason, text.partition("; ")) for reason, text in annotations_of(ingress).refusals)
    refusals = [Problem(reason, said, remedy) for reason, (said, _, remedy) in parts]
    if class_missing(ingress, snapshot):
        name, where = class_of(ingress) or "", "ingressClassName"
        if ingress.spec.ingress_class_name is None:
            name, where = show(name), f"annotation {CLASS_ANNOTATION}"
        message = f"there is no IngressClass {name}, which {where} names"
        remedy = f"remove {where}, or create the class with controller {CONTROLLER}"
        return [Problem("ClassMissing", message, remedy), *refusals]
    if not is_ours(ingress, snapshot):
        return []
    paths, defaults = _claims(ingress, snapshot)
    found: list[Problem | None] = [*refusals]
    found += (problem for claim in (*paths, *defaults) for problem in claim.problems)
    found += _taken(ingress, paths, snapshot)
    for tls in ingress.spec.tls:
        if tls.secret_name:
            found.append(pem_of(ingress.key.namespace, tls.secret_name, snapshot)[1])
    return list(dict.fromkeys(problem for problem in found if problem is not None))


def is_ours(ingress: Ingress, snapshot: Snapshot) -> bool:
    """Return whether we serve it. Without a class, we do unless the default class is not ours."""
    name = class_of(ingress)
    if name is None:
        classes = snapshot.list(IngressClass)
        default = [c for c in classes if c.metadata.annotations.get(DEFAULT_CLASS) == "true"]
        return not default or any(c.spec.controller == CONTROLLER for c in default)
    found = snapshot.get(IngressClass, "", name)
    return name == CLASS if found is None else found.spec.controller == CONTROLLER


def rivals(ingress: Ingress, snapshot: Snapshot) -> list[Ingress]:
    """Return all Ingresses that share a host with this one, including itself."""
    hosts = {rule.host or "" for rule in ingress.spec.rules}
    found = (i for host in sorted(hosts) for i in snapshot.indexed(Ingress, "host", host))
    return list({i.key: i for i in found}.values())


def routes_using(obj: Service | Secret, snapshot: Snapshot) -> list[Ingress]:
    """Return the routes that we serve with this backend or certificate."""
    found = snapshot.indexed(Ingress, obj.KIND, f"{obj.metadata.namespace}/{obj.metadata.name}")
    return [ingress for ingress in found if is_ours(ingress, snapshot)]


def routed_ports(service: Service, snapshot: Snapshot) -> list[ServicePort]:
    """Return the Service's ports that some route sends requests to."""
    named = (
        backend for ingress in routes_using(service, snapshot) for backend in backends(ingress)
    )
    ports = (port_of(service, b) for b in named if b.name == service.metadata.name)
    return list(dict.fromkeys(filter(None, ports)))


def port_of(service: Service, backend: IngressServiceBackend) -> ServicePort | None:
    named = backend.port.name or backend.port.number
    if service.spec.external_name and not service.spec.ports and backend.port.number:
        return ServicePort(port=backend.port.number)
    tcp = [port for port in service.spec.ports if (port.protocol or "TCP") == "TCP"]
    behind = next((port for port in tcp if named == port.target_port), None)  # as ingress-nginx
    return next((port for port in tcp if named in (port.name, port.port)), behind)


def annotations_of(ingress: Ingress) -> Annotations:
    paths = frozenset(path.path or "/" for _, path in _paths(ingress))
    return ingress_annotations.read(ingress.metadata.annotations, paths, bool(ingress.spec.tls))


def login_servers(ingress: Ingress, snapshot: Snapshot) -> Iterator[tuple[Service, ServicePort]]:
    """Yield the Services that its requests must pass first."""
    claims = (claim for part in _claims(ingress, snapshot) for claim in part)
    steps = (step for claim in claims for step in claim.route.filters)
    for server in dict.fromkeys(step.server for step in steps if isinstance(step, ForwardLogin)):
        if service := snapshot.get(Service, server.namespace, server.service):
            ports = (port for port in service.spec.ports if (port.protocol or "TCP") == "TCP")
            yield from ((service, port) for port in ports if port.port == server.port)


def class_missing(ingress: Ingress, snapshot: Snapshot) -> bool:
    name = class_of(ingress)
    return name is not None and name != CLASS and snapshot.get(IngressClass, "", name) is None


# --- paths -----------------------------------------------------------------------------------


def _seniority(ingress: Ingress) -> tuple[bool, str, str, str]:
    """A canary comes last, so that it never takes a path from the Ingress that it is beside."""
    made, key = ingress.metadata.creation_timestamp, ingress.key
    is_canary = ingress_annotations.is_canary(ingress.metadata.annotations)
    return is_canary, made.isoformat() if made else "", key.namespace, key.name


def _paths(ingress: Ingress) -> Iterator[tuple[str | None, HTTPIngressPath]]:
    for rule in ingress.spec.rules:
        for path in rule.http.paths if rule.http is not None else ():
            yield rule.host, path


def _claims(ingress: Ingress, snapshot: Snapshot) -> tuple[list[_Claim], list[_Claim]]:
    """The routes of its paths, and those that it gets only if no other Ingress has them."""
    asked = annotations_of(ingress)
    hosts = dict.fromkeys(rule.host for rule in ingress.spec.rules) or {None: None}
    closed = {host: _host_closed(ingress, host, snapshot) for host in hosts}

    def claim(host: str | None, path: HTTPIngressPath) -> _Claim:
        to, problem = target(ingress, path.backend, snapshot)
        plain, cover = _matches(path)
        of_service = _service_problem(to, asked, snapshot)
        unenforced = closed[host] or _outranked(ingress, host, plain, snapshot)
        if of_service and of_service.reason == ACCESS_UNSUPPORTED:
            unenforced = unenforced or of_service
        access = CLOSED if unenforced or asked.access == NOBODY else asked.access
        filters: tuple[Filter, ...] = (access,) if access else ()
        if asked.needs_https:
            filters += (ONLY_HTTPS,)
        route = Route(ingress.key, (host or "").lower(), plain, filters, (to,), asked.ports)
        if asked.ports == _BOTH and not asked.keeps_http:
            is_for_all = not host and any(not tls.hosts for tls in ingress.spec.tls)
            route = evolve(route, to_https="Always" if is_for_all else "IfHostHasTls")
        found: list[Problem] = []
        if asked.given:
            from edgek.network.routes.annotations import honour  # Most agents never need it.

            route, found = honour(route, cover is not None, asked, ingress, snapshot)
        if cover and route.restricted and route.match == plain:
            message = f"not served: edgek cannot restrict the pattern {plain.path}"
            remedy = "write a plain path, or set ingress-nginx's use-regex"
            if CLOSED not in route.filters:
                found.append(Problem(ACCESS_UNSUPPORTED, message, remedy))
            route = evolve(route, match=cover, filters=(CLOSED,))
        if CLOSED in route.filters:
            route = evolve(route, filters=(CLOSED,))
        elif asked.refusals or of_service:
            route = evolve(route, filters=(*route.filters, Refuse(503)))
        every = (unenforced, of_service, *found, problem)
        return _Claim(ingress, route, tuple(dict.fromkeys(filter(None, every))))

    backend = ingress.spec.default_backend
    defaults = [claim(h, HTTPIngressPath(backend=backend)) for h in hosts] if backend else []
    paths = [claim(host, path) for host, path in _paths(ingress)]
    if len(asked.ports) == 1:
        defaults += [evolve(c, route=_on_other_port(c.route, asked)) for c in (*paths, *defaults)]
    return paths, defaults


def _on_other_port(route: Route, asked: Annotations) -> Route:
    """Where a route is not served, its requests must not fall through to another path."""
    if route.ports == (HTTPS,) and not asked.forbids_http:
        return evolve(route, filters=(ONLY_HTTPS, *route.filters), ports=(HTTP,))
    other = HTTP if route.ports == (HTTPS,) else HTTPS
    return evolve(route, filters=(CLOSED if route.restricted else Refuse(404),), ports=(other,))


def _matches(path: HTTPIngressPath) -> tuple[Match, Match | None]:
    """Return the path's match and, if it looks like a pattern, one that covers all it may mean."""
    text = path.path or "/"
    if path.path_type == "Exact":
        return Match("Exact", text), None
    start = _pattern_start(text)
    if start and not start.endswith("/"):
        return Match("Prefix", text), Match("Pattern", re.escape(start))
    return Match("Prefix", text), Match("Prefix", start) if start else None


def _pattern_start(path: str) -> str | None:
    """Return the common prefix of the path's matches, if other controllers would read it as a glob
    or a regular expression."""
    if not re.search(r"[*+?(\[{|^$\\]", path):
        return None
    if "|" in re.sub(r"\([^()]*\)", "", path):
        return "/"
    return re.split(r"[^/.]?[*?{]|[.+(\[^$\\]", path, maxsplit=1)[0]


def _host_closed(ingress: Ingress, host: str | None, snapshot: Snapshot) -> Problem | None:
    """Return an error if another Ingress in its namespace restricts the whole host."""
    for other in snapshot.indexed(Ingress, "host", host or ""):
        near = other.key != ingress.key and other.key.namespace == ingress.key.namespace
        if near and annotations_of(other).whole_host and is_ours(other, snapshot):
            message = f"not served: {other.key} restricts all of {host or '*'} in a way that edgek "
            return Problem(ACCESS_UNSUPPORTED, f"{message}cannot enforce", "correct that Ingress")
    return None


def _outranked(
    ingress: Ingress, host: str | None, match: Match, snapshot: Snapshot
) -> Problem | None:
    """Return an error if Traefik would give the path's requests to an Ingress that may restrict
    them, because of its priority. The proxy would prefer the longer path."""
    default = len(f"Host(`{host}`) && PathPrefix(`{match.path}`)")
    for other in snapshot.indexed(Ingress, "host", host or ""):
        if PRIORITY not in other.metadata.annotations or other.key == ingress.key:
            continue
        theirs = annotations_of(other)
        prefixes = (
            path.path or "/"
            for its_host, path in _paths(other)
            if its_host == host and path.path_type != "Exact"
        )
        if (
            other.key.namespace == ingress.key.namespace
            and _priority(other) > (_priority(ingress) or default)
            and {*theirs.ports} & {*annotations_of(ingress).ports}
            and any(match.path.startswith(prefix) for prefix in prefixes)
            and _is_guarded(other, snapshot)
            and is_ours(other, snapshot)
        ):
            message = f"not served: {other.key} restricts {match.path} by its {PRIORITY}"
            remedy = "remove that annotation, and restrict each path that needs it"
            return Problem(ACCESS_UNSUPPORTED, f"{message}, which edgek cannot follow", remedy)
    return None


def _priority(ingress: Ingress) -> int:
    text = ingress.metadata.annotations.get(PRIORITY, "").strip()
    return int(text) if re.fullmatch(r"-?[0-9]{1,19}", text) else 0


def _is_guarded(ingress: Ingress, snapshot: Snapshot) -> bool:
    """Return whether its annotations, or the Middlewares that they name, keep some clients out."""
    from edgek.network.routes.annotations import honour

    asked, bare = annotations_of(ingress), Route(ingress.key, "", Match())
    return asked.access is not None or honour(bare, False, asked, ingress, snapshot)[0].restricted


def _owners(claims: Iterable[_Claim]) -> dict[_Place, _Claim]:
    """Choose the winning claim for each place. `claims` must be sorted oldest first."""
    owners: dict[_Place, _Claim] = {}
    for claim in claims:
        for place in claim.places:
            first = owners.setdefault(place, claim).route
            near = claim.route.source.namespace == first.source.namespace
            if near and claim.route.restricted and not first.restricted:
                owners[place] = claim
    return owners


def _taken(ingress: Ingress, paths: list[_Claim], snapshot: Snapshot) -> Iterator[Problem]:
    """Yield an error for each path that another Ingress owns."""
    keys = {claim.route.match.key for claim in paths}

    def may_collide(other: Ingress) -> bool:
        matches = (_matches(path) for _, path in _paths(other))
        return any(cover or plain.key in keys for plain, cover in matches)

    others = [
        other
        for other in sorted(rivals(ingress, snapshot), key=_seniority)
        if may_collide(other) and is_ours(other, snapshot)
    ]
    if all(other is ingress for other in others):
        return
    owners = _owners(claim for other in others for claim in _claims(other, snapshot)[0])
    for claim, place in ((each, place) for each in paths for place in each.places):
        owner = owners.get(place, claim).ingress
        if owner.key != ingress.key:
            why = "is older" if _seniority(owner) < _seniority(ingress) else "restricts access"
            title = owner.key.title_in(ingress.key.namespace)
            remedy = "remove the path from one of the two, or use another host name"
            where = claim.route.host.removeprefix("*") + claim.route.match.key.removeprefix("(?i)")
            yield Problem("PathTaken", f"{where} belongs to {title}, which {why}", remedy)


# --- Services --------------------------------------------------------------------------------


def target(
    ingress: Ingress, backend: IngressBackend, snapshot: Snapshot
) -> tuple[Backend, Problem | None]:
    namespace = ingress.metadata.namespace or ""
    wanted = backend.service
    if wanted is None:
        return Backend(namespace, "", 0), Problem("ServiceMissing", "a backend names no Service")
    service = snapshot.get(Service, namespace, wanted.name)
    nowhere = Backend(namespace, wanted.name, wanted.port.number or 0)
    if service is None:
        remedy = "create it, or correct the backend's name"
        return nowhere, Problem("ServiceMissing", f"there is no Service {wanted.name}", remedy)
    port = port_of(service, wanted)
    if port is None:
        message = f"Service {wanted.name} has no TCP port {wanted.port.name or wanted.port.number}"
        has = ", ".join(str(p.port) for p in service.spec.ports if p.protocol != "UDP") or "none"
        remedy = f"name one of its ports in the backend (it has {has}), or add that port to it"
        return nowhere, Problem("PortMissing", message, remedy)
    if refused := targets.refusal(service):
        return nowhere, refused
    return targets.located(evolve(nowhere, port=port.port), service, port, snapshot), None


def _service_problem(target: Backend, asked: Annotations, snapshot: Snapshot) -> Problem | None:
    """Some controllers also take restrictions and the protocol from a Service's annotations."""
    service = snapshot.get(Service, target.namespace, target.service)
    refused = ingress_annotations.refused_on_service(
        service.metadata.annotations if service else {}
    )
    if key := refused.get(ACCESS_UNSUPPORTED):
        why = f"not served: edgek cannot enforce annotation {key} of Service {target.service}"
        remedy = "put an allow-list on the Ingress or check access in the pod, then remove it"
        return Problem(ACCESS_UNSUPPORTED, why, remedy)
    key = refused.get(PROTOCOL_UNSUPPORTED)
    if key and not asked.given.get("backend-protocol", "").upper().endswith("S"):
        why = f"not served: annotation {key} of Service {target.service} asks for TLS"
        remedy = f"set {NGINX}backend-protocol to HTTPS on the Ingress"
        return Problem(PROTOCOL_UNSUPPORTED, why, remedy)
    return None


# --- certificates ----------------------------------------------------------------------------


def _tls_hosts(ingress: Ingress) -> Iterator[str]:
    """An entry of `tls` without hosts stands for those of the rules."""
    for tls in ingress.spec.tls:
        yield from tls.hosts or (rule.host for rule in ingress.spec.rules if rule.host)


def _certificates(ingress: Ingress, snapshot: Snapshot) -> Iterator[Certificate]:
    for tls in ingress.spec.tls:
        pem, _ = pem_of(ingress.key.namespace, tls.secret_name or "", snapshot)
        if pem:
            yield Certificate(pem, tuple(host.lower() for host in tls.hosts))


def certified_hosts(ingress: Ingress, snapshot: Snapshot) -> dict[str, str]:
    """Map each host name that the Ingress serves with a certificate of its own to that Secret.

    A wildcard in `tls.hosts` stands for the rules' hosts that it matches, if there are any.
    """
    given = {h: t.secret_name for t in ingress.spec.tls[::-1] for h in t.hosts if t.secret_name}
    default = next((t.secret_name for t in ingress.spec.tls if not t.hosts), None)
    others = rivals(ingress, snapshot) if default else ()
    claimed = [host for other in others for tls in other.spec.tls for host in tls.hosts]
    ruled = [rule.host for rule in ingress.spec.rules if rule.host]
    found = {n: s for n, s in given.items() if n in ruled or not any(covers(n, h) for h in ruled)}
    for host in ruled:
        secret = next((s for name, s in given.items() if covers(name, host)), None)
        if secret is None and not any(covers(name, host) for name in claimed):
            secret = default
        if secret:
            found.setdefault(host, secret)
    return found
