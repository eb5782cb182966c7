"""Turns routers, which Traefik's labels and `x-edgek` describe, into Ingresses."""

from __future__ import annotations

import re
from itertools import permutations, product

from edgek.api.kinds.ingress_annotations import MIDDLEWARES, NGINX, TRAEFIK
from edgek.api.kinds.middleware import Middleware
from edgek.api.kinds.traefik_rules import MATCHES_MAX, Match
from edgek.classes import frozen
from edgek.compose.draft import Draft, Node, Unit
from edgek.document import Doc


@frozen(eq=False)
class Router:
    name: str
    at: Node
    matches: list[Match]
    priority: int
    ports: set[int]
    unit: Unit
    port: int
    annotations: dict[str, str]
    certified: bool  # Its host names get a certificate.
    restricted: bool  # It may have a login or an allow-list.


def publish(draft: Draft, routers: list[Router]) -> None:
    if sum(len(router.matches) for router in routers) > MATCHES_MAX:
        draft.refuse(routers[-1].at, f"the project has more than {MATCHES_MAX} routes", "split it")
        return
    for first, second in permutations(routers, 2):
        if first.priority >= second.priority and first.ports & second.ports:
            _check_order(draft, first, second)
    plain = {match for router in routers if 80 in router.ports for match in router.matches}
    certified = {""}
    for router in routers:
        doc = _ingress(draft, router, redirects=plain.isdisjoint(router.matches))
        if router.certified and (hosts := {match.host for match in router.matches} - certified):
            doc["spec"]["tls"] = [{"hosts": sorted(hosts)}]
            certified |= hosts


def _check_order(draft: Draft, first: Router, second: Router) -> None:
    """Traefik asks `first` before `second`, whereas the proxy goes by `Match.rank`."""
    for a, b in product(first.matches, second.matches):
        if a.overlap(b) and b.rank() >= a.rank():
            note = draft.refuse if first.restricted or a == b else draft.warn
            message = f"{second.name} would get requests for {b.host}{b.path} in its place"
            note(first.at, message, "edgek prefers a host name, then an exact or a longer path")
            return


def _ingress(draft: Draft, router: Router, *, redirects: bool) -> Doc:
    notes, paths = dict(router.annotations), dict[str, list[Doc]]()
    if router.ports == {443} and redirects:
        notes[f"{NGINX}force-ssl-redirect"] = "true"
    elif len(router.ports) == 1:
        notes[f"{TRAEFIK}router.entrypoints"] = "web" if 80 in router.ports else "websecure"
        if MIDDLEWARES not in notes:  # An Ingress without any is served on the other port too.
            name, spec = "only-its-entry-point", {"chain": Doc()}
            draft.once(Middleware.API_VERSION, Middleware.KIND, name, router.at, name, spec=spec)
            notes[MIDDLEWARES] = f"{draft.namespace}-{name}@kubernetescrd"
    service = draft.service_for(router.unit, router.port, router.at)
    for host, path, exact in router.matches:
        entry: Doc = {"path": path, "pathType": "Exact" if exact else "Prefix"}
        if router.restricted and not exact and path != "/":
            # Traefik's /admin covers /admin.php too, which must not fall to an open route.
            entry = {"path": path.replace(".", r"\.") + ".*", "pathType": "ImplementationSpecific"}
            notes[f"{NGINX}use-regex"] = "true"
        entry["backend"] = {"service": {"name": service, "port": {"number": router.port}}}
        paths.setdefault(host, []).append(entry)
    rules = [(Doc(host=h) if h else {}) | Doc(http={"paths": p}) for h, p in paths.items()]
    spec, of = Doc(rules=rules), router.unit.name
    doc = draft.add("networking.k8s.io/v1", "Ingress", router.name, router.at, of, spec=spec)
    draft.put(doc["metadata"], "annotations", router.at, notes)
    return doc


def port_of(draft: Draft, unit: Unit, given: Node, at: Node, hint: str) -> int:
    """Return the port that is given or else, as in Traefik, the service's lowest."""
    if given.value is not None:
        if re.fullmatch(r"[0-9]{1,5}", str(given.value)) and 0 < int(given.value) < 65536:
            return int(given.value)
        draft.refuse(given, "expected a port number")
        return 0
    exposed = (text for text in unit.node["expose"].value or () if not text.endswith("udp"))
    ports = [int(found[0]) for text in exposed if (found := re.match(r"[0-9]{1,5}", text))]
    ports += [p["target"] for p in unit.node["ports"].value or () if p["protocol"] == "tcp"]
    if not ports:
        draft.refuse(at, "the service declares no port, and its image is not read", hint)
    return min(ports, default=0)
