"""Middleware (traefik.io/v1alpha1): a named filter for the requests of any kind of route.

Source: Traefik's reference of the Kubernetes CRD provider and its HTTP middlewares.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Any

from edgek.api.document import Document
from edgek.api.kind import Kind
from edgek.api.kinds.ingress import path_problem
from edgek.api.kinds.ingress_annotations import networks
from edgek.api.machinery.rules import Findings, label_problem, subdomain_problem
from edgek.api.meta import IntOrString, Object, StrMap, wire
from edgek.util.classes import field, frozen

GROUPS = ("traefik.io", "traefik.containo.us")  # Traefik 2 used the second.
PROVIDER = "@kubernetescrd"  # follows a Middleware's NAMESPACE-NAME
HEADER_CHARS_MAX = 4096
STATUSES_MAX = 32
_HOST = r"\w[\w.-]{0,252}(:\d{1,5})?"


@frozen(kw_only=True)
class MiddlewareRedirectScheme:
    """Redirects requests that came by plain HTTP."""

    scheme: str = ""  # It must be https.
    port: IntOrString | None = None  # The port in the new URL.
    permanent: bool = False  # The status is 308 instead of 307.


@frozen(kw_only=True)
class MiddlewareBasicAuth:
    """Asks for a user name and a password."""

    secret: str = ""  # The name of a Secret with the users.
    realm: str | None = None  # What the browser calls the protected site.
    remove_header: bool = False  # The backend does not get the Authorization header.

    UNSUPPORTED = {"headerField": "the backend finds the user in the Authorization header"}


@frozen(kw_only=True)
class MiddlewareForwardAuth:
    """Asks a login server about each request."""

    address: str = ""  # The URL of the server.
    auth_response_headers: tuple[str, ...] = ()  # They are copied from its answer to the request.
    # It has no effect: X-Forwarded headers count only if a trusted proxy sent them.
    trust_forward_header: bool = False

    UNSUPPORTED = {
        "authResponseHeadersRegex headerField": "list the headers in authResponseHeaders",
        "authRequestHeaders forwardBody maxBodySize preserveRequestMethod": (
            "the login server gets a GET request with the client's headers and no body"
        ),
        "addAuthCookiesToResponse authSigninURL maxResponseBodySize preserveLocationHeader "
        "timeout tls": "the request to the login server has no such setting",
    }
    IGNORED = {"maxResponseBodySize": (int,)}  # The proxy never reads more than 14 kB.


@frozen(kw_only=True)
class MiddlewareErrorService:
    """The Service that has the pages. It gets plain HTTP."""

    name: str = ""  # Its name.
    namespace: str | None = None  # The default is the namespace of the Middleware.
    port: IntOrString | None = None  # The number or the name of its port.

    UNSUPPORTED = {"kind scheme passHostHeader": "pages come from a Service, by plain HTTP"}
    IGNORED = {"kind": ("Service",), "scheme": ("http",), "passHostHeader": (True,)}


@frozen(kw_only=True)
class MiddlewareErrors:
    """Replaces the refusal of a later forwardAuth with a page. A backend's answers are kept."""

    status: tuple[str, ...] = ()  # The statuses to replace, such as "401" or "401-403".
    status_rewrites: Mapping[str, int] = field(factory=dict)  # The client's status for some.
    service: MiddlewareErrorService = field(factory=MiddlewareErrorService)  # It has the page.
    query: str = ""  # The page's path, which can have {url}, {status} and {originalStatus}.


@frozen(kw_only=True)
class MiddlewareHeaders:
    """Changes the headers of requests and answers."""

    custom_request_headers: StrMap = field(factory=dict)  # An empty value removes the header.
    custom_response_headers: StrMap = field(factory=dict)  # An empty value removes the header.
    sts_seconds: int | None = None  # The max-age of Strict-Transport-Security.
    sts_include_subdomains: bool = False  # Adds includeSubDomains to that header.
    sts_preload: bool = False  # Adds preload to that header.
    force_sts_header: bool = wire("forceSTSHeader", False)  # That header is always sent anyway.
    frame_deny: bool = False  # Sets X-Frame-Options to DENY.
    custom_frame_options_value: str | None = None  # The value of X-Frame-Options.
    content_type_nosniff: bool = False  # Sets X-Content-Type-Options to nosniff.
    browser_xss_filter: bool = False  # Sets X-XSS-Protection to "1; mode=block".
    custom_browser_xss_value: str | None = wire("customBrowserXSSValue")  # That header's value.
    content_security_policy: str | None = None  # The value of that header.
    content_security_policy_report_only: str | None = None  # The value of that header.
    referrer_policy: str | None = None  # The value of that header.
    permissions_policy: str | None = None  # The value of that header.
    feature_policy: str | None = None  # The value of that header.
    ssl_redirect: bool = False  # Redirects plain HTTP to HTTPS.

    UNSUPPORTED = {
        "accessControlAllowCredentials accessControlAllowHeaders accessControlAllowMethods "
        "accessControlAllowOriginList accessControlAllowOriginListRegex accessControlMaxAge "
        "accessControlExposeHeaders addVaryHeader publicKey": (
            "set the header in customResponseHeaders, or in the application"
        ),
        "allowedHosts": "name the hosts in the route",
        "hostsProxyHeaders sslProxyHeaders": "list the proxies in front as trusted in agent.toml",
        "sslForceHost sslHost sslTemporaryRedirect isDevelopment": "use redirectScheme",
    }

    def response(self) -> dict[str, str]:
        """Return the headers of an answer. An empty value removes one."""
        sts = f"max-age={self.sts_seconds}"
        if self.sts_include_subdomains:
            sts += "; includeSubDomains"
        if self.sts_preload:
            sts += "; preload"
        xss = self.custom_browser_xss_value or ("1; mode=block" if self.browser_xss_filter else "")
        frames = self.custom_frame_options_value or ("DENY" if self.frame_deny else "")
        found = {
            "Strict-Transport-Security": self.sts_seconds and sts,
            "X-Frame-Options": frames,
            "X-Content-Type-Options": "nosniff" if self.content_type_nosniff else "",
            "X-XSS-Protection": xss,
            "Content-Security-Policy": self.content_security_policy,
            "Content-Security-Policy-Report-Only": self.content_security_policy_report_only,
            "Referrer-Policy": self.referrer_policy,
            "Permissions-Policy": self.permissions_policy,
            "Feature-Policy": self.feature_policy,
        }
        return {**self.custom_response_headers, **{k: v for k, v in found.items() if v}}


@frozen(kw_only=True)
class MiddlewareIPAllowList:
    """Answers 403 to clients with other addresses."""

    source_range: tuple[str, ...] = ()  # IPv4 and IPv6 addresses or ranges.

    UNSUPPORTED = {
        "ipStrategy": "list the proxies in front as trusted in agent.toml",
        "rejectStatusCode": "other clients get 403",
    }
    IGNORED = {"rejectStatusCode": (403,)}


@frozen(kw_only=True)
class MiddlewareStripPrefix:
    """Removes a prefix from the path."""

    prefixes: tuple[str, ...] = ()  # The first one that the path begins with is removed.

    UNSUPPORTED = {"forceSlash": "the new path always begins with a slash"}
    IGNORED = {"forceSlash": (False, True)}


@frozen(kw_only=True)
class MiddlewareAddPrefix:
    """Puts a prefix before the path."""

    prefix: str = ""  # It begins with a slash.


@frozen(kw_only=True)
class MiddlewareBuffering:
    """Limits the size of a request. Nothing is buffered."""

    max_request_body_bytes: int = 0  # A request that declares a larger body gets 413. 0: no limit.

    UNSUPPORTED = {
        "maxResponseBodyBytes memRequestBodyBytes memResponseBodyBytes retryExpression": (
            "the proxy streams bodies, so leave it out"
        )
    }
    IGNORED = {
        "maxResponseBodyBytes": (0,),
        "memRequestBodyBytes": (int,),
        "memResponseBodyBytes": (int,),
    }


@frozen(kw_only=True)
class MiddlewareCompress:
    """It is ignored, with a warning: answers are passed on as they are."""

    excluded_content_types: tuple[str, ...] = ()  # It is ignored.
    included_content_types: tuple[str, ...] = ()  # It is ignored.
    min_response_body_bytes: int | None = None  # It is ignored.
    encodings: tuple[str, ...] = ()  # It is ignored.
    default_encoding: str | None = None  # It is ignored.


@frozen(kw_only=True)
class MiddlewareRetry:
    """It is ignored, with a warning: the proxy tries to connect three times in any case."""

    attempts: int | None = None  # It is ignored.
    initial_interval: IntOrString | None = None  # It is ignored.


@frozen(kw_only=True)
class MiddlewareRef:
    """Names a Middleware."""

    name: str = ""  # Its name, or NAMESPACE-NAME@kubernetescrd.
    namespace: str | None = None  # The default is the namespace of the object that names it.

    def link(self, home: str) -> tuple[str, str]:
        """Return its namespace and name. A name with the provider is resolved from `home`."""
        return home if "@" in self.name else self.namespace or home, self.name

    def validate(self, found: Findings, at: str) -> None:
        problem = subdomain_problem(self.name.removesuffix(PROVIDER))
        if problem and "@" in self.name:
            problem = f"expected a Middleware's name, or NAMESPACE-NAME{PROVIDER}"
        found.check(f"{at}.name", problem, self.name)
        found.valid(f"{at}.namespace", self.namespace or None, label_problem)


@frozen(kw_only=True)
class MiddlewareChain:
    """Applies other Middlewares."""

    middlewares: tuple[MiddlewareRef, ...] = ()  # They are applied in this order.


@frozen(kw_only=True)
class MiddlewareSpec:
    """What it does. It needs exactly one of the fields."""

    redirect_scheme: MiddlewareRedirectScheme | None = None
    basic_auth: MiddlewareBasicAuth | None = None
    forward_auth: MiddlewareForwardAuth | None = None
    headers: MiddlewareHeaders | None = None
    ip_allow_list: MiddlewareIPAllowList | None = None
    ip_white_list: MiddlewareIPAllowList | None = None  # The older name of ipAllowList.
    strip_prefix: MiddlewareStripPrefix | None = None
    add_prefix: MiddlewareAddPrefix | None = None
    buffering: MiddlewareBuffering | None = None
    compress: MiddlewareCompress | None = None
    retry: MiddlewareRetry | None = None
    chain: MiddlewareChain | None = None
    errors: MiddlewareErrors | None = None

    UNSUPPORTED = {
        "replacePath replacePathRegex stripPrefixRegex redirectRegex": (
            "use an HTTPRoute's URLRewrite or RequestRedirect filter"
        ),
        "digestAuth": "use basicAuth over HTTPS",
        "circuitBreaker contentType encodedCharacters grpcWeb inFlightReq passTLSClientCert "
        "plugin rateLimit": "leave it out of the routes and chains that name it, and do it in the "
        "application",
    }


@frozen(kw_only=True)
class Middleware(Object):
    """Redirects, restricts or changes the requests of the routes that name it."""

    API_VERSION = "traefik.io/v1alpha1"
    KIND = "Middleware"
    spec: MiddlewareSpec = field(factory=MiddlewareSpec)

    def links(self) -> list[tuple[str, str]]:
        """Return the namespace and the name of each Middleware in its chain."""
        refs = self.spec.chain.middlewares if self.spec.chain else ()
        return [ref.link(self.key.namespace) for ref in refs]


def _validate(found: Findings, middleware: Middleware) -> None:
    spec = middleware.spec
    found.exactly_one(
        "spec",
        redirectScheme=spec.redirect_scheme,
        basicAuth=spec.basic_auth,
        forwardAuth=spec.forward_auth,
        headers=spec.headers,
        ipAllowList=spec.ip_allow_list,
        ipWhiteList=spec.ip_white_list,
        stripPrefix=spec.strip_prefix,
        chain=spec.chain,
        addPrefix=spec.add_prefix,
        buffering=spec.buffering,
        compress=spec.compress,
        retry=spec.retry,
        errors=spec.errors,
    )
    if redirect := spec.redirect_scheme:
        found.one_of("spec.redirectScheme.scheme", redirect.scheme, ("https",))
        if re.fullmatch(r"[0-9]{1,5}", port := str(redirect.port or 443)):
            found.port("spec.redirectScheme.port", int(port))
        else:
            found.check("spec.redirectScheme.port", "expected a port number", port)
    if basic := spec.basic_auth:
        found.valid("spec.basicAuth.secret", basic.secret, subdomain_problem)
        found.check("spec.basicAuth.realm", _value_problem(basic.realm or ""), basic.realm)
    if forward := spec.forward_auth:
        if not re.fullmatch(r"https?://[!-~]+", forward.address):
            found.bad("spec.forwardAuth.address", "expected a URL such as http://login:9091/verify")
        at = "spec.forwardAuth.authResponseHeaders"
        found.all_valid(at, forward.auth_response_headers, _name_problem)
    if headers := spec.headers:
        found.at_least("spec.headers.stsSeconds", headers.sts_seconds, 0)
        for name, value in (*headers.custom_request_headers.items(), *headers.response().items()):
            found.valid("spec.headers", name, _name_problem)
            if name.lower() == "host" and not re.fullmatch(_HOST, value.strip(), re.ASCII):
                found.check("spec.headers", "expected a host name in the header Host", value)
            if problem := _value_problem(value):  # The value is not quoted: it may be a token.
                found.check("spec.headers", f"{problem} in the value of each header", name)
    if allowed := spec.ip_allow_list or spec.ip_white_list:
        try:
            networks(",".join(allowed.source_range))
        except ValueError as error:
            at = f"spec.{'ipAllowList' if spec.ip_allow_list else 'ipWhiteList'}.sourceRange"
            found.bad(at, f"the list {error}", "write addresses or ranges like 192.0.2.0/24")
    if strip := spec.strip_prefix:
        if not strip.prefixes:
            found.missing("spec.stripPrefix.prefixes")
        found.all_valid("spec.stripPrefix.prefixes", strip.prefixes, path_problem)
    if added := spec.add_prefix:
        found.valid("spec.addPrefix.prefix", added.prefix, path_problem)
    if body := spec.buffering:
        found.at_least("spec.buffering.maxRequestBodyBytes", body.max_request_body_bytes, 0)
    for n, ref in enumerate(spec.chain.middlewares if spec.chain else ()):
        ref.validate(found, f"spec.chain.middlewares[{n}]")
    if spec.errors:
        _validate_errors(found, spec.errors)


def _validate_errors(found: Findings, errors: MiddlewareErrors) -> None:
    for name, texts in (("status", errors.status), ("statusRewrites", errors.status_rewrites)):
        wrong = any(not re.fullmatch(r"[1-5][0-9]{2}(-[1-5][0-9]{2})?", text) for text in texts)
        if wrong or len(texts) > STATUSES_MAX:
            found.bad(f"spec.errors.{name}", f"expected at most {STATUSES_MAX} like 401 or 401-403")
    for status in errors.status_rewrites.values():
        found.at_least("spec.errors.statusRewrites", status, 200, 599)
    if not re.fullmatch(r"[!-~]{0,1024}", errors.query):
        found.bad("spec.errors.query", "expected a URL-encoded path of at most 1024 characters")
    at, service = "spec.errors.service", errors.service
    found.valid(f"{at}.name", service.name, label_problem)
    found.valid(f"{at}.namespace", service.namespace or None, label_problem)
    if not service.port:
        found.missing(f"{at}.port")


def _name_problem(text: str) -> str | None:
    if text.lower() in ("content-length", "transfer-encoding"):
        return "expected a header that does not frame the message"
    return None if re.fullmatch(r"[A-Za-z0-9_.-]{1,100}", text) else "expected a header's name"


def _value_problem(text: str) -> str | None:
    fits = text.strip().isprintable() and len(text) <= HEADER_CHARS_MAX
    return None if fits else f"expected one line of at most {HEADER_CHARS_MAX} characters"


def _warnings(doc: Document) -> Iterator[str]:
    for name in doc["spec"].keys() & {"compress", "retry"}:
        yield f"Middleware {doc['metadata']['name']}: edgek ignores {name}, and serves its routes"
    statuses = (doc["spec"].get("errors") or {}).get("status") or ()
    if not {*statuses} <= {"401", "403", "401-403"}:
        yield f"Middleware {doc['metadata']['name']}: errors replaces only a forwardAuth's answers"


def from_older_group(doc: dict[str, Any]) -> dict[str, Any]:
    older = doc.get("apiVersion") == f"{GROUPS[1]}/v1alpha1"
    return {**doc, "apiVersion": Middleware.API_VERSION} if older else doc


KIND = Kind(
    Middleware,
    validate=_validate,
    upgrade=from_older_group,
    warnings=_warnings,
)
