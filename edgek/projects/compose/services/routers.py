"""Turns routers, which Traefik's labels and `x-edgek` describe, into Ingresses."""

from __future__ import annotations

import re
from itertools import permutations, product

from edgek.api.document import Doc
from edgek.api.kinds.certificate import CLUSTER_ISSUER
from edgek.api.kinds.ingress_annotations import MIDDLEWARES, NGINX, TRAEFIK
from edgek.api.kinds.middleware import Middleware
from edgek.api.kinds.traefik_rules import MATCHES_MAX, Match
from edgek.projects.compose.draft import Draft, Node, Unit
from edgek.util.classes import frozen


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
    """Add an Ingress for each router, and ask for each host name's certificate once."""
    if sum(len(router.matches) for router in routers) > MATCHES_MAX:
        draft.refuse(routers[-1].at, f"the project has more than {MATCHES_MAX} routes", "split it")
        return
    for first, second in permutations(routers, 2):
        if first.priority >= second.priority and first.ports & second.ports:
            _check_order(draft, first, second)
    plain = {match for router in routers if 80 in router.ports for match in router.matches}
    certified = {""}
    for router in routers:
        doc = _add_ingress(draft, router, redirects=plain.isdisjoint(router.matches))
        hosts = {match.host for match in router.matches} - certified
        if entries := _tls_entries(draft, router, hosts):
            doc["spec"]["tls"] = entries
            certified |= {host for entry in entries for host in entry["hosts"]}


def secret_for(host: str) -> str:
    """Return the name of the Secret in which a project can keep a host name's certificate."""
    return f"{host}-tls"


def _tls_entries(draft: Draft, router: Router, hosts: set[str]) -> list[Doc]:
    """Return an Ingress's `tls` for these host names. One that has a Secret is served with it."""
    if 443 not in router.ports:
        return []
    secrets = () if CLUSTER_ISSUER in router.annotations else draft.site.host.tls_secrets
    stored = {host for host in hosts if secret_for(host) in secrets}
    entries: list[Doc] = [{"hosts": [h], "secretName": secret_for(h)} for h in sorted(stored)]
    if router.certified and hosts - stored:
        entries.append({"hosts": sorted(hosts - stored)})
    return entries


def _check_order(draft: Draft, first: Router, second: Router) -> None:
    """Warn or refuse if `second` would get requests that Traefik gives to `first`.

    Traefik asks `first` before `second`, whereas the proxy goes by `Match.rank`. The project is
    refused if `first` has a login or an allow-list, or both have the same host, path and port."""
    for a, b in product(first.matches, second.matches):
        if a.overlap(b) and b.rank() >= a.rank():
            report = draft.refuse if first.restricted or a == b else draft.warn
            message = f"{second.name} would get requests for {b.host}{b.path} in its place"
            report(first.at, message, "edgek prefers a host name, then an exact or a longer path")
            return


def _add_ingress(draft: Draft, router: Router, *, redirects: bool) -> Doc:
    """Add a router's Ingress and return it. With `redirects`, an HTTPS router redirects HTTP."""
    annotations = dict(router.annotations)
    paths: dict[str, list[Doc]] = {}
    if router.ports == {443} and redirects:
        annotations[f"{NGINX}force-ssl-redirect"] = "true"
    elif len(router.ports) == 1:
        annotations[f"{TRAEFIK}router.entrypoints"] = "web" if 80 in router.ports else "websecure"
        # An Ingress without any middleware is served on the other port too.
        if MIDDLEWARES not in annotations:
            name = "only-its-entry-point"
            spec: Doc = {"chain": {}}
            draft.once(Middleware.API_VERSION, Middleware.KIND, name, router.at, name, spec=spec)
            annotations[MIDDLEWARES] = f"{draft.namespace}-{name}@kubernetescrd"
    service = draft.service_for(router.unit, router.port, router.at)
    for host, path, exact in router.matches:
        entry: Doc = {"path": path, "pathType": "Exact" if exact else "Prefix"}
        if router.restricted and not exact and path != "/":
            # Traefik's /admin covers /admin.php too, which must not fall to an open route.
            entry = {"path": path.replace(".", r"\.") + ".*", "pathType": "ImplementationSpecific"}
            annotations[f"{NGINX}use-regex"] = "true"
        entry["backend"] = {"service": {"name": service, "port": {"number": router.port}}}
        paths.setdefault(host, []).append(entry)
    rules = []
    for host, entries in paths.items():
        rule: Doc = {"host": host} if host else {}
        rule["http"] = {"paths": entries}
        rules.append(rule)
    owner = router.unit.name
    spec = {"rules": rules}
    doc = draft.add("networking.k8s.io/v1", "Ingress", router.name, router.at, owner, spec=spec)
    draft.put(doc["metadata"], "annotations", router.at, annotations)
    return doc


def port_of(
    draft: Draft, unit: Unit, given: Node, at: Node, hint: str, *, as_traefik: bool = False
) -> int:
    """Return the port that is given, or else the lowest that the service declares.

    Its image's EXPOSE counts if it declares none, and with `as_traefik` in any case. Releases did
    not read the image, so a route that leads to the lowest declared port stays there."""
    if given.value is not None:
        if re.fullmatch(r"[0-9]{1,5}", str(given.value)) and 0 < int(given.value) < 65536:
            return int(given.value)
        draft.refuse(given, "expected a port number")
        return 0
    exposed = (text for text in unit.node["expose"].value or () if not text.endswith("udp"))
    numbers = (re.match(r"[0-9]{1,5}", text) for text in exposed)
    ports = [int(number[0]) for number in numbers if number]
    ports += [p["target"] for p in unit.node["ports"].value or () if p["protocol"] == "tcp"]
    host = draft.site.host
    routed = host.routed.get(unit.name, ())
    if not ports or (as_traefik and min(ports) not in routed):
        may_pull = not draft.errors and unit.container["imagePullPolicy"] != "Never"
        of_image = host.ports_of(unit.container["image"], may_pull)
        ports += routed if of_image is None else of_image
    if not ports:
        draft.refuse(at, "the service declares no port, and no EXPOSE of its image is known", hint)
    return min(ports, default=0)
