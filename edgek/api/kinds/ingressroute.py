"""IngressRoute (traefik.io/v1alpha1): Traefik's rules for HTTP requests.

Source: Traefik's reference of the Kubernetes CRD provider.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from edgek.api.kind import Kind
from edgek.api.kinds.certificate import implied_secret
from edgek.api.kinds.ingress import ANY_HOST
from edgek.api.kinds.ingress_annotations import CLASS_ANNOTATION, PRIVATE_REMEDY, public_ports
from edgek.api.kinds.middleware import MiddlewareRef, from_older_group
from edgek.api.machinery.rules import Findings, label_problem, subdomain_problem
from edgek.api.meta import IntOrString, Object, ObjectKey
from edgek.util.classes import field, frozen

if TYPE_CHECKING:
    from edgek.api.kinds.traefik_rules import Match

MATCHES_MAX = 64  # of one IngressRoute, since all pairs are compared
PATH_CHARS_MAX = 128  # As a pattern it may be twice as long.
NO_SERVICE = "noop@internal"  # for a rule whose Middlewares answer


@frozen(kw_only=True)
class IngressRouteService:
    """A Service that gets a share of the requests."""

    name: str = ""  # Its name.
    kind: str = "Service"  # It must be Service, except for noop@internal.
    namespace: str | None = None  # The default is the namespace of the IngressRoute.
    port: IntOrString | None = None  # The number or the name of its port.
    scheme: str | None = None  # http, h2c or https. Port 443 and names with https imply https.
    weight: int = 1  # Its share of the requests.

    UNSUPPORTED = {
        "serversTransport": "remove it: edgek does not check an HTTPS backend's certificate",
        "passHostHeader": "set Host in a Middleware's customRequestHeaders",
        "sticky strategy nativeLB nodePortLB": "remove it: any ready pod gets the request",
        "healthCheck passiveHealthCheck": "give the pods a readinessProbe",
        "responseForwarding": "remove it: answers are passed on at once",
        "middlewares": "name them in the rule",
    }
    IGNORED = {
        "passHostHeader": (True,),
        "strategy": ("RoundRobin", "wrr"),
        "nativeLB": (False, True),
        "responseForwarding": (dict,),
    }


@frozen(kw_only=True)
class IngressRouteRule:
    """Which requests go where."""

    match: str = ""  # Host, Path and PathPrefix, joined with && and ||.
    priority: int = 0  # The highest wins within a namespace. The default is the length of `match`.
    middlewares: tuple[MiddlewareRef, ...] = ()  # They are applied in this order.
    services: tuple[IngressRouteService, ...] = ()  # They share the requests.

    UNSUPPORTED = {"kind syntax observability": "remove it"}
    IGNORED = {"kind": ("Rule",), "syntax": ("v2", "v3"), "observability": (dict,)}

    def matches(self) -> list[Match]:
        from edgek.api.kinds.traefik_rules import parse  # Most agents never need it.

        try:
            return parse(self.match)
        except ValueError:  # Validation refuses it.
            return []


@frozen(kw_only=True)
class IngressRouteTLS:
    """Serves the rules by HTTPS only."""

    secret_name: str | None = None  # The certificate for the rules' host names.
    cert_resolver: str | None = None  # It has no effect: the default issuer signs.

    UNSUPPORTED = {
        "options": "remove it, unless it asks clients for a certificate, which edgek cannot do",
        "domains store": "name the certificate in secretName",
    }
    IGNORED = {"options": ({},), "domains": (list,), "store": (dict,)}


@frozen(kw_only=True)
class IngressRouteSpec:
    """The rules, and where they are served."""

    ingress_class_name: str | None = None  # Any but traefik needs an IngressClass of edgek's.
    entry_points: tuple[str, ...] = ()  # web is port 80, and websecure 443. The default is both.
    routes: tuple[IngressRouteRule, ...] = ()  # At least one is required.
    tls: IngressRouteTLS | None = None  # With it, the rules are not served on port 80.

    UNSUPPORTED = {"parentRefs": "put the parent's match and Middlewares into each rule"}


@frozen(kw_only=True)
class IngressRoute(Object):
    """Routes HTTP requests to Services by Traefik's rules."""

    API_VERSION = "traefik.io/v1alpha1"
    KIND = "IngressRoute"
    spec: IngressRouteSpec = field(factory=IngressRouteSpec)

    def class_name(self) -> str:
        older = self.metadata.annotations.get(CLASS_ANNOTATION)
        return self.spec.ingress_class_name or older or "traefik"

    def ports(self) -> tuple[int, ...]:
        named = public_ports(",".join(self.spec.entry_points or ("web", "websecure")))
        return tuple(port for port in named if port == 443 or self.spec.tls is None)

    def names(self) -> Iterator[tuple[str, str]]:
        """Yield the field and the value of each host name."""
        for n, rule in enumerate(self.spec.routes):
            yield from ((f"spec.routes[{n}].match", m.host or ANY_HOST) for m in rule.matches())

    def hosts_by_secret(self) -> dict[str, list[str]]:
        hosts = sorted({name for _, name in self.names()} - {ANY_HOST})
        tls = self.spec.tls
        return {tls.secret_name or implied_secret(self): hosts} if tls and hosts else {}

    def target(self, ref: IngressRouteService) -> ObjectKey:
        return ObjectKey("Service", ref.namespace or self.key.namespace, ref.name)

    def backends(self) -> list[IngressRouteService]:
        return [s for rule in self.spec.routes for s in rule.services if s.name != NO_SERVICE]


def _validate(found: Findings, route: IngressRoute) -> None:
    from edgek.api.kinds.traefik_rules import parse

    spec, count = route.spec, 0
    if not public_ports(",".join(spec.entry_points or ("web",))):
        found.bad("spec.entryPoints", "these entry points may be private", PRIVATE_REMEDY)
    elif not route.ports():
        found.bad("spec.tls", "TLS is served only on port 443", "name the entry point websecure")
    if spec.tls and (secret := spec.tls.secret_name):
        found.valid("spec.tls.secretName", secret, subdomain_problem)
    if not spec.routes:
        found.missing("spec.routes")
    for n, rule in enumerate(spec.routes):
        at = f"spec.routes[{n}]"
        try:
            count += len(matches := parse(rule.match))
            if any(len(m.path) > PATH_CHARS_MAX or len(m.host) > 253 for m in matches):
                found.bad(f"{at}.match", "a host name or a path is too long")
        except ValueError as error:
            hint = "join Host, Path and PathPrefix with && and ||; for clients, use ipAllowList, "
            found.bad(f"{at}.match", str(error), hint + "and for headers, an HTTPRoute")
        for m, link in enumerate(rule.middlewares):
            link.validate(found, f"{at}.middlewares[{m}]")
        for m, service in enumerate(rule.services):
            _validate_service(found, f"{at}.services[{m}]", service)
    if count > MATCHES_MAX:
        found.bad("spec.routes", f"expected at most {MATCHES_MAX} hosts and paths", "split it")


def _validate_service(found: Findings, at: str, ref: IngressRouteService) -> None:
    if ref.kind != "Service" or "@" in ref.name:
        if ref.name != NO_SERVICE:
            found.bad(at, "edgek has none of Traefik's own services", "name a Service")
        return
    found.valid(f"{at}.name", ref.name, label_problem)
    found.valid(f"{at}.namespace", ref.namespace or None, label_problem)
    if not ref.port:
        found.missing(f"{at}.port")
    found.one_of(f"{at}.scheme", ref.scheme, ("http", "https", "h2c"))
    found.at_least(f"{at}.weight", ref.weight, 0)


KIND = Kind(
    IngressRoute,
    validate=_validate,
    upgrade=from_older_group,
    indexes={
        "name": lambda route: (name for _, name in route.names()),
        "Service": lambda route: ("/".join(route.target(s)[1:]) for s in route.backends()),
        "Secret": lambda route: (f"{route.key.namespace}/{n}" for n in route.hosts_by_secret()),
    },
)
