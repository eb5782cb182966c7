"""Turns routers, which Traefik's labels and `x-edgek` describe, into Ingresses."""

from __future__ import annotations

import ast
import re
from itertools import permutations, product
from typing import NamedTuple

from attrs import frozen

from edgek.api.kinds.ingress_annotations import MIDDLEWARES, NGINX, TRAEFIK
from edgek.api.kinds.middleware import Middleware
from edgek.compose.draft import Draft, Node, Unit
from edgek.document import Doc

MATCHES_MAX = 256  # of one project, since all pairs are compared
RULE_CHARS_MAX = 8192
_TOKEN = r'`([^`]*)`|"([^"\\]*)"|(&&)|(\|\|)|([A-Za-z]+\b|[(),])|\s+'
_MATCHERS = {"host": r"\w[\w.-]*", "path": r"/[\w.~@%:=,/-]*", "pathprefix": r"/[\w.~@%:=,/-]*"}


class Match(NamedTuple):
    host: str = ""  # "" is every host.
    path: str = "/"
    exact: bool = False

    def covers(self, other: Match) -> bool:
        return other.path == self.path if self.exact else other.path.startswith(self.path)

    def rank(self) -> tuple[bool, bool, int]:
        """Of the matches that fit a request, the proxy takes the highest."""
        return bool(self.host), self.exact, len(self.path)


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


def parse(rule: str) -> list[Match]:
    """Return the alternatives of a Traefik rule. Raises ValueError."""
    if len(rule) > RULE_CHARS_MAX or re.sub(_TOKEN, "", rule):
        raise ValueError("edgek cannot read this rule")

    def python(token: re.Match[str]) -> str:  # Its `and` and `or` bind as && and || do.
        text = token[1] if token[2] is None else token[2]
        word = " and " if token[3] else " or " if token[4] else (token[5] or " ").lower()
        return word if text is None else repr(text)

    try:
        found = _alternatives(ast.parse(re.sub(_TOKEN, python, rule).strip(), mode="eval").body)
    except (SyntaxError, MemoryError, RecursionError):
        raise ValueError("edgek cannot read this rule") from None
    return list(dict.fromkeys(found))


def _alternatives(term: ast.expr) -> list[Match]:
    match term:
        case ast.BoolOp(ast.Or(), terms):
            return [found for each in terms for found in _alternatives(each)]
        case ast.BoolOp(ast.And(), terms):
            found = [Match()]
            for each in terms:
                found = [_both(a, b) for a, b in product(found, _alternatives(each))]
                if len(found) > MATCHES_MAX:
                    raise ValueError(f"it has more than {MATCHES_MAX} alternatives")
            return found
        case ast.Call(ast.Name(name), [*given]) if name in _MATCHERS and given:
            texts = [str(each.value) if isinstance(each, ast.Constant) else "" for each in given]
            if not all(re.fullmatch(_MATCHERS[name], text, re.ASCII) for text in texts):
                raise ValueError("it has a host name or path that is empty or not plain")
            if name == "host":
                return [Match(text.lower().removesuffix(".")) for text in texts]
            return [Match("", text, name == "path") for text in texts]
    raise ValueError("edgek cannot match requests in this way")


def _both(a: Match, b: Match) -> Match:
    if (a.host and b.host) or Match()[1:] not in (a[1:], b[1:]):
        raise ValueError("it joins two host names or two paths with &&")
    return Match(a.host or b.host, max(a.path, b.path), a.exact or b.exact)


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
        meet = (a.host == b.host or not (a.host and b.host)) and (a.covers(b) or b.covers(a))
        if meet and b.rank() >= a.rank():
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
