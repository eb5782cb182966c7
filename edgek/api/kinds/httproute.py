"""Gateway API (gateway.networking.k8s.io/v1): HTTPRoutes, and TLS towards their backends.

Source: sigs.k8s.io/gateway-api/apis/v1.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from edgek.api.container import HTTPHeader
from edgek.api.duration import Duration
from edgek.api.kinds.gateway import GROUP, Listener, check_list, check_reference, gateway_kind
from edgek.api.kinds.ingress import ANY_HOST, host_problem, path_problem
from edgek.api.machinery.rules import Findings, subdomain_problem
from edgek.api.meta import Condition, Object, ObjectKey, always, wire
from edgek.util.classes import field, frozen

_METHODS = ("GET", "HEAD", "POST", "PUT", "DELETE", "CONNECT", "OPTIONS", "TRACE", "PATCH")
_TOKEN = re.compile(r"[A-Za-z0-9!#$%&'*+.^_`|~-]{1,256}")
_FRAMING = ("content-length", "transfer-encoding")
_NO_PATTERNS = {"RegularExpression": "list the values, each in a match of its own"}
_NO_FILTER = {
    "RequestMirror": "the proxy sends each request to one backend",
    "CORS": "set the headers with a ResponseHeaderModifier",
    "ExternalAuth": "use an ExtensionRef to a Middleware with forwardAuth",
}


@frozen(kw_only=True)
class ParentReference:
    group: str = always(GROUP)  # The API group, or "" for the core group.
    kind: str = always("Gateway")  # The kind of the object.
    namespace: str | None = None  # The default is the referring object's.
    name: str  # The name of the object.
    section_name: str | None = None  # The name of one listener.
    port: int | None = None  # Only the listeners on this port.

    def names(self, listener: Listener) -> bool:
        return self.section_name in (None, listener.name) and self.port in (None, listener.port)


@frozen(kw_only=True)
class HTTPPathMatch:
    type: str = always("PathPrefix")  # or Exact
    value: str = always("/")  # A prefix matches whole path elements.


@frozen(kw_only=True)
class HTTPValueMatch:
    type: str = "Exact"  # Only Exact is served.
    name: str  # The name of the header or parameter.
    value: str  # The value that it must have.


@frozen(kw_only=True)
class HTTPRouteMatch:
    path: HTTPPathMatch = field(factory=HTTPPathMatch)  # The default is the prefix /.
    headers: tuple[HTTPValueMatch, ...] = ()  # All of them must match.
    query_params: tuple[HTTPValueMatch, ...] = ()  # All of them must match.
    method: str | None = None  # GET, for example.


@frozen(kw_only=True)
class HTTPHeaderFilter:
    set: tuple[HTTPHeader, ...] = ()  # Headers that replace those of the same name.
    add: tuple[HTTPHeader, ...] = ()  # Headers that are added to those of the same name.
    remove: tuple[str, ...] = ()  # The names of headers that are removed.


@frozen(kw_only=True)
class HTTPPathModifier:
    type: str  # ReplaceFullPath or ReplacePrefixMatch
    replace_full_path: str | None = None  # What replaces the whole path.
    replace_prefix_match: str | None = None  # What replaces the matched prefix.


@frozen(kw_only=True)
class HTTPURLRewriteFilter:
    hostname: str | None = None  # The new host name.
    path: HTTPPathModifier | None = None  # The new path.


@frozen(kw_only=True)
class HTTPRequestRedirectFilter:
    hostname: str | None = None  # The default is the request's.
    path: HTTPPathModifier | None = None  # The default is the request's.
    scheme: str | None = None  # http or https. The default is the request's.
    port: int | None = None  # The default is the scheme's usual port.
    status_code: int = 302  # 301, 302, 303, 307 or 308.


@frozen(kw_only=True)
class LocalKindReference:
    group: str  # The API group, or "" for the core group.
    kind: str  # The kind of the object.
    name: str  # The name of the object.


@frozen(kw_only=True)
class HTTPRouteFilter:
    type: str  # It names the one other field that is set.
    request_header_modifier: HTTPHeaderFilter | None = None  # Changes the request's headers.
    response_header_modifier: HTTPHeaderFilter | None = None  # Changes the answer's headers.
    request_redirect: HTTPRequestRedirectFilter | None = None  # Answers with a redirect.
    url_rewrite: HTTPURLRewriteFilter | None = None  # Changes what the backend is asked for.
    extension_ref: LocalKindReference | None = None  # A Middleware of Traefik.

    UNSUPPORTED = {
        "requestMirror": _NO_FILTER["RequestMirror"],
        "cors": _NO_FILTER["CORS"],
        "externalAuth": _NO_FILTER["ExternalAuth"],
    }


@frozen(kw_only=True)
class HTTPBackendRef:
    group: str = ""  # The API group, or "" for the core group.
    kind: str = "Service"  # The kind of the object.
    name: str  # The name of the object.
    namespace: str | None = None  # Another namespace must allow this with a ReferenceGrant.
    port: int | None = None  # The Service's port. It is required.
    weight: int = always(1)  # Its share of the requests, relative to the other backends.

    UNSUPPORTED = {"filters": "put the filters into the rule"}


@frozen(kw_only=True)
class HTTPRouteTimeouts:
    request: Duration | None = None  # 0s is no limit.
    backend_request: Duration | None = None  # The shorter of the two counts.


@frozen(kw_only=True)
class HTTPRouteRule:
    name: str | None = None  # A name for readers.
    matches: tuple[HTTPRouteMatch, ...] = ()  # If empty, it matches every request.
    filters: tuple[HTTPRouteFilter, ...] = ()  # They run in this order.
    backend_refs: tuple[HTTPBackendRef, ...] = ()  # The Services that get the requests.
    timeouts: HTTPRouteTimeouts | None = None  # How long a backend may take to answer.

    UNSUPPORTED = {
        "retry": "the proxy does not repeat requests",
        "sessionPersistence": "the proxy keeps no sessions",
    }


@frozen(kw_only=True)
class HTTPRouteSpec:
    parent_refs: tuple[ParentReference, ...] = ()  # The Gateways that serve it.
    hostnames: tuple[str, ...] = ()  # If empty, it has the host names of its listeners.
    rules: tuple[HTTPRouteRule, ...] = ()  # Which requests go where.

    UNSUPPORTED = {"useDefaultGateways": "name the Gateway in parentRefs"}


@frozen(kw_only=True)
class RouteParentStatus:
    parent_ref: ParentReference  # The entry of spec.parentRefs.
    controller_name: str  # The controller that wrote this entry.
    conditions: tuple[Condition, ...] = ()  # The latest observations.


@frozen(kw_only=True)
class HTTPRouteStatus:
    parents: tuple[RouteParentStatus, ...] = ()  # The state at each Gateway.


@frozen(kw_only=True)
class HTTPRoute(Object):
    """Routes the requests that reach a Gateway's listeners to Services."""

    API_VERSION = f"{GROUP}/v1"
    KIND = "HTTPRoute"
    # What is asked for.
    spec: HTTPRouteSpec = field(factory=HTTPRouteSpec)
    status: HTTPRouteStatus = field(factory=HTTPRouteStatus)  # What is served.

    def target(self, ref: ParentReference | HTTPBackendRef) -> ObjectKey:
        return ObjectKey(ref.kind, ref.namespace or self.key.namespace, ref.name)

    def backends(self) -> Iterator[HTTPBackendRef]:
        return (ref for rule in self.spec.rules for ref in rule.backend_refs)

    def extensions(self) -> Iterator[LocalKindReference]:
        return filter(None, (f.extension_ref for rule in self.spec.rules for f in rule.filters))


@frozen(kw_only=True)
class PolicyTargetReference:
    group: str  # Only "" is served.
    kind: str  # Only Service is served.
    name: str  # The name of the Service.
    section_name: str | None = None  # The name of one port of the Service.


@frozen(kw_only=True)
class BackendTLSPolicyValidation:
    ca_certificate_refs: tuple[LocalKindReference, ...] = ()  # ConfigMaps or Secrets with ca.crt
    well_known_ca_certificates: str | None = wire("wellKnownCACertificates")  # System
    hostname: str = ""  # It is sent as SNI, and the backend's certificate must have it.

    UNSUPPORTED = {"subjectAltNames": "the certificate must have the name in hostname"}


@frozen(kw_only=True)
class BackendTLSPolicySpec:
    target_refs: tuple[PolicyTargetReference, ...] = ()  # The Services that speak TLS.
    # How the backend's certificate is checked.
    validation: BackendTLSPolicyValidation = field(factory=BackendTLSPolicyValidation)

    UNSUPPORTED = {"options": "the proxy has no TLS options"}


@frozen(kw_only=True)
class PolicyAncestorStatus:
    ancestor_ref: ParentReference  # A Gateway that routes to the Service.
    controller_name: str  # The controller that wrote this entry.
    conditions: tuple[Condition, ...] = ()  # The latest observations.


@frozen(kw_only=True)
class PolicyStatus:
    ancestors: tuple[PolicyAncestorStatus, ...] = ()  # The state at each Gateway.


@frozen(kw_only=True)
class BackendTLSPolicy(Object):
    """Makes HTTPRoutes reach a Service by TLS, and check its certificate."""

    API_VERSION = f"{GROUP}/v1"
    KIND = "BackendTLSPolicy"
    # What is asked for.
    spec: BackendTLSPolicySpec = field(factory=BackendTLSPolicySpec)
    status: PolicyStatus = field(factory=PolicyStatus)  # What is served.


NewUrl = HTTPURLRewriteFilter | HTTPRequestRedirectFilter


def _validate_route(found: Findings, route: HTTPRoute) -> None:
    spec = route.spec
    check_list(found, "spec.parentRefs", spec.parent_refs, 0, 32)
    check_list(found, "spec.hostnames", spec.hostnames, 0, 16)
    check_list(found, "spec.rules", spec.rules, 0, 16)
    check_list(found, "spec.rules[*].matches", sum((r.matches for r in spec.rules), ()), 0, 128)
    parents = [(f"spec.parentRefs[{n}]", ref) for n, ref in enumerate(spec.parent_refs)]
    found.unique(parents, "the parent")
    for at, parent in parents:
        check_reference(found, at, parent)
        found.one_of(f"{at}.group", parent.group, (GROUP,))
        found.one_of(f"{at}.kind", parent.kind, ("Gateway",))
    found.all_valid("spec.hostnames", spec.hostnames, host_problem)
    for n, rule in enumerate(spec.rules):
        _rule(found, f"spec.rules[{n}]", rule)


def _rule(found: Findings, at: str, rule: HTTPRouteRule) -> None:
    check_reference(found, at, rule)
    for n, match in enumerate(rule.matches):
        here = f"{at}.matches[{n}]"
        found.one_of(f"{here}.path.type", match.path.type, ("PathPrefix", "Exact"), _NO_PATTERNS)
        found.valid(f"{here}.path.value", match.path.value, _path_problem)
        found.one_of(f"{here}.method", match.method, _METHODS)
        _pairs(found, f"{here}.headers", match.headers)
        _pairs(found, f"{here}.queryParams", match.query_params)
    check_list(found, f"{at}.backendRefs", rule.backend_refs, 0, 16)
    for n, ref in enumerate(rule.backend_refs):
        check_reference(found, f"{at}.backendRefs[{n}]", ref)
        found.at_least(f"{at}.backendRefs[{n}].weight", ref.weight, 0, 1_000_000)
        if ref.port is None and (ref.group, ref.kind) == ("", "Service"):
            found.missing(f"{at}.backendRefs[{n}].port")
    check_list(found, f"{at}.filters", rule.filters, 0, 16)
    filters = [(f"{at}.filters[{n}]", each) for n, each in enumerate(rule.filters)]
    found.unique(((here, f.type) for here, f in filters if not f.extension_ref), "the type")
    for here, each in filters:
        _filter(found, here, each, rule)


def _filter(found: Findings, at: str, given: HTTPRouteFilter, rule: HTTPRouteRule) -> None:
    parts = {
        "RequestHeaderModifier": ("requestHeaderModifier", given.request_header_modifier),
        "ResponseHeaderModifier": ("responseHeaderModifier", given.response_header_modifier),
        "RequestRedirect": ("requestRedirect", given.request_redirect),
        "URLRewrite": ("urlRewrite", given.url_rewrite),
        "ExtensionRef": ("extensionRef", given.extension_ref),
    }
    found.one_of(f"{at}.type", given.type, parts, _NO_FILTER)
    for type_, (name, part) in parts.items():
        here = f"{at}.{name}"
        if (part is None) == (type_ == given.type):
            found.bad(here, f"expected this field if, and only if, type is {type_}")
        if isinstance(part, HTTPHeaderFilter):
            _pairs(found, f"{here}.set", part.set)
            _pairs(found, f"{here}.add", part.add)
            check_list(found, f"{here}.remove", part.remove, 0, 16)
            found.all_valid(f"{here}.remove", part.remove, _name_problem)
            for header in (*part.remove, *(each.name for each in (*part.set, *part.add))):
                if header.lower() in _FRAMING:
                    found.forbidden(here, f"only the proxy may change {header}", "remove it")
        elif isinstance(part, NewUrl):
            _new_url(found, here, part, rule)
        elif part is not None:
            check_reference(found, here, part)


def _new_url(found: Findings, at: str, new: NewUrl, rule: HTTPRouteRule) -> None:
    found.valid(f"{at}.hostname", new.hostname, subdomain_problem)
    if isinstance(new, HTTPRequestRedirectFilter):
        found.one_of(f"{at}.scheme", new.scheme, ("http", "https"))
        found.port(f"{at}.port", new.port)
        found.one_of(f"{at}.statusCode", str(new.status_code), ("301", "302", "303", "307", "308"))
        if rule.backend_refs or any(each.url_rewrite for each in rule.filters):
            found.forbidden(at, "a rule that redirects can have no backendRefs and no URLRewrite")
    if (path := new.path) is None:
        return
    values = {"FullPath": path.replace_full_path, "PrefixMatch": path.replace_prefix_match}
    found.one_of(f"{at}.path.type", path.type, (f"Replace{name}" for name in values))
    for name, value in values.items():
        here = f"{at}.path.replace{name}"
        if (value is None) == (path.type == f"Replace{name}"):
            found.bad(here, f"expected this field if, and only if, type is Replace{name}")
        found.check(here, _path_problem(value or "/"), value)
    if path.type == "ReplacePrefixMatch" and any(m.path.type == "Exact" for m in rule.matches):
        found.bad(f"{at}.path.type", "ReplacePrefixMatch needs matches of type PathPrefix")


def _pairs(found: Findings, at: str, pairs: tuple[HTTPValueMatch | HTTPHeader, ...]) -> None:
    check_list(found, at, pairs, 0, 16)
    for n, pair in enumerate(pairs):
        found.valid(f"{at}[{n}].name", pair.name, _name_problem)
        if not (0 < len(pair.value) <= 4096 and pair.value.isprintable()):
            # The value is not quoted, because it may be a token.
            found.bad(f"{at}[{n}].value", "expected 1 to 4096 printable characters")
        if isinstance(pair, HTTPValueMatch):
            found.one_of(f"{at}[{n}].type", pair.type, ("Exact",), _NO_PATTERNS)


def _name_problem(name: str) -> str | None:
    return None if _TOKEN.fullmatch(name) else "expected a name such as X-Version"


def _path_problem(path: str) -> str | None:
    return "expected a path without ? and #" if "?" in path or "#" in path else path_problem(path)


def _validate_policy(found: Findings, policy: BackendTLSPolicy) -> None:
    check_list(found, "spec.targetRefs", policy.spec.target_refs, 1, 16)
    for n, target in enumerate(policy.spec.target_refs):
        check_reference(found, f"spec.targetRefs[{n}]", target)
        found.one_of(f"spec.targetRefs[{n}].group", target.group, ("",))
        found.one_of(f"spec.targetRefs[{n}].kind", target.kind, ("Service",))
    asked, at = policy.spec.validation, "spec.validation"
    refs, known = asked.ca_certificate_refs, asked.well_known_ca_certificates
    found.valid(f"{at}.hostname", asked.hostname, subdomain_problem)
    found.exactly_one(at, caCertificateRefs=refs or None, wellKnownCACertificates=known)
    found.one_of(f"{at}.wellKnownCACertificates", known, ("System",))
    check_list(found, f"{at}.caCertificateRefs", refs, 0, 8)
    for n, ref in enumerate(refs):
        check_reference(found, f"{at}.caCertificateRefs[{n}]", ref)


def _place(key: ObjectKey) -> str:
    return f"{key.namespace}/{key.name}"


KINDS = (
    gateway_kind(
        HTTPRoute,
        validate=_validate_route,
        indexes={
            "name": lambda route: route.spec.hostnames or (ANY_HOST,),
            "Gateway": lambda route: (_place(route.target(p)) for p in route.spec.parent_refs),
            "Service": lambda route: (_place(route.target(b)) for b in route.backends()),
        },
    ),
    gateway_kind(
        BackendTLSPolicy,
        plural="backendtlspolicies",
        short=("btlspolicy",),
        validate=_validate_policy,
    ),
)
