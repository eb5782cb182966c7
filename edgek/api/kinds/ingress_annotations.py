"""Reads the annotations that other ingress controllers define.

Lists of source addresses are honoured, and so are the common annotations of ingress-nginx and
Traefik. Any other that restricts access, rewrites paths or asks for another protocol to the backend
keeps its Ingress from being served. Any that keeps plain HTTP out is honoured. The rest are ignored
with a warning.

Controllers keep adding annotations, so they are recognised by the words in their names rather than
by a complete list.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from functools import lru_cache
from ipaddress import IPv4Network, IPv6Network, ip_network
from itertools import product
from typing import Any

from edgek.api.kinds.certificate import ROUTE_ANNOTATIONS
from edgek.api.machinery.rules import show
from edgek.util.classes import field, frozen

Networks = tuple[IPv4Network | IPv6Network, ...]

CLASS_ANNOTATION = "kubernetes.io/ingress.class"  # the older form of spec.ingressClassName
ACCESS_UNSUPPORTED = "AccessUnsupported"
RANGE_INVALID = "SourceRangeInvalid"
REWRITE_UNSUPPORTED = "RewriteUnsupported"
PROTOCOL_UNSUPPORTED = "ProtocolUnsupported"
CANARY_UNSUPPORTED = "CanaryUnsupported"
READINGS_KEPT = 256  # every Ingress is read again for each other one of its host
NAMED_MAX = 5  # annotations named in one message
NGINX, TRAEFIK = "nginx.ingress.kubernetes.io/", "traefik.ingress.kubernetes.io/"
AUTH_URL, MIDDLEWARES = f"{NGINX}auth-url", f"{TRAEFIK}router.middlewares"
ENTRY_POINTS, PRIORITY = f"{TRAEFIK}router.entrypoints", f"{TRAEFIK}router.priority"
PRIVATE_REMEDY = "limit its clients with an allow-list unless it is for everybody, then name "
PRIVATE_REMEDY += "websecure (port 443) or web (port 80) instead"
RESTRICTING = (f"{NGINX}auth-secret", AUTH_URL, MIDDLEWARES)  # of those that are honoured
ELSEWHERE = {CLASS_ANNOTATION, *ROUTE_ANNOTATIONS}  # Other parts of edgek honour these.

_FLAG = "(?i)true|false", "true or false"
_SECONDS = r"\d{1,10}s?", "a number of seconds"
_TEXT = r"[^\x00-\x1f\x7f]{1,2048}", "one line"
_TARGET = (
    r"https?://\w[\w.-]{0,252}(:\d{1,5})?(/[\w.~%/-]{0,1024})?(\$request_uri)?",
    "a URL without a query, which may end in $request_uri",
)
_MIDDLEWARE = r"[a-z0-9.-]{1,317}@kubernetescrd"
# The pattern of the values that are honoured, and the same in words.
_HONOURED = {
    f"{NGINX}ssl-redirect": _FLAG,
    f"{NGINX}force-ssl-redirect": _FLAG,
    f"{NGINX}permanent-redirect": _TARGET,
    f"{NGINX}permanent-redirect-code": ("30[12378]", "301, 302, 303, 307 or 308"),
    f"{NGINX}temporal-redirect": _TARGET,
    f"{NGINX}use-regex": _FLAG,
    f"{NGINX}rewrite-target": (r'(?=/|\$)([!"%-~]|\$[1-9]){1,1024}', "a path, with $1 to $9"),
    f"{NGINX}backend-protocol": ("(?i)(HTTP|GRPC)S?", "HTTP, HTTPS, GRPC or GRPCS"),
    f"{NGINX}proxy-read-timeout": _SECONDS,
    f"{NGINX}proxy-send-timeout": _SECONDS,
    f"{NGINX}proxy-body-size": (r"\d{1,15}|\d{1,9}[kKmMgG]", "a size such as 50m"),
    f"{NGINX}auth-type": ("basic", "basic"),
    f"{NGINX}auth-secret": _TEXT,
    f"{NGINX}auth-secret-type": ("auth-file|auth-map", "auth-file or auth-map"),
    f"{NGINX}auth-realm": _TEXT,
    AUTH_URL: (r"https?://[!-~]+", "a URL"),
    f"{NGINX}auth-signin": _TEXT,
    f"{NGINX}auth-response-headers": (r"[\w\s,-]+", "names with commas between them"),
    f"{NGINX}auth-method": ("GET", "GET"),
    # The manuals of Authelia and Authentik ask for these headers, which are sent in any case.
    f"{NGINX}auth-snippet": (
        r"(proxy_set_header +X-Forwarded-(Host +\$(http_)?host|Method +\$request_method);\s*)+",
        "only X-Forwarded-Host or X-Forwarded-Method",
    ),
    MIDDLEWARES: (
        rf"{_MIDDLEWARE}(\s*,\s*{_MIDDLEWARE}){{0,31}}",
        "NAMESPACE-NAME@kubernetescrd, with commas between several",
    ),
    ENTRY_POINTS: (r"[\w\s,.-]+", "names with commas between them"),
    f"{TRAEFIK}router.tls": _FLAG,
}
# Half of a login must not leave a site open.
_NEEDS = {
    "auth-secret": "auth-type",
    **dict.fromkeys(("auth-type", "auth-secret-type", "auth-realm"), "auth-secret"),
    **{f"auth-{n}": "auth-url" for n in ("signin", "response-headers", "method", "snippet")},
}
_REFUSALS = {
    ACCESS_UNSUPPORTED: "not served: edgek cannot enforce {}, which may restrict access; check "
    "access in the application, or use ingress-nginx's annotations for a login or an allow-list, "
    "then remove what edgek cannot enforce",
    REWRITE_UNSUPPORTED: "not served: edgek cannot rewrite paths in this way; correct or remove "
    "{}, since only ingress-nginx's rewrite-target is honoured",
    PROTOCOL_UNSUPPORTED: "not served: edgek cannot speak to the backend in this way; correct or "
    "remove {}, since only ingress-nginx's backend-protocol is honoured, or use a LoadBalancer "
    "Service",
    CANARY_UNSUPPORTED: "not served: edgek cannot send only some requests here, as {} asks; use an "
    "HTTPRoute with weights or header matches",
}

# The patterns are searched in the whole key, in lower case and with "-" for "_".
_CONTROLLER = (
    r"^[^/]*(ingress|nginx|haproxy|traefik|konghq|contour|apisix|higress|citrix|f5\.com|ngrok"
    r"|bunkerweb|gke\.io|route\.openshift|appscode|cert-manager|pomerium)[^/]*/"
    r"|^kubernetes\.io/(ingress\.|tls-acme)|^zalando\.org/skipper-"
)
# These names count under any controller's prefix, and also with "_" in place of "-".
_ALLOW_LIST = r"/((ip-)?(allow|white)-?list(-source-range)?|inbound-cidrs)$"
_DENY_LIST = r"/(ip-)?(deny|black|block)-?list(-source-range)?$"
_RESTRICTS_ANYWHERE = r"/.*((allow|white|deny|black|block)-?list|basic-?auth|auth-(url|secret))"
_RESTRICTS = (
    r"/.*(auth|oidc|jwt|saml|login|(?<![a-z])(sso|iap|acl|acls|waf|wafv2)(?![a-z])|polic(y|ies)"
    r"|allow|deny|block|(white|black)-?list|source-range|cidr|security-group|prefix-list|src-ip"
    r"|client-(ca|crl|cert)|mtls|verify-client|tls[.-]options|ca-?cert|secret-header|csrf"
    r"|snippet|middleware|plugin|modsecurity|owasp|app-protect|modules|template|lua"
    r"|config-(backend|frontend|server)|skipper-(filter|predicate|routes)|conditions\.|actions\."
    r"|methods|headers\.|snis)|konghq\.com/override"
)
_HARMLESS = (
    r"cors|limit|(ssl|tls|retry|balancer|lb|referrer|security)-policy$|allow-http$|proxy-ssl"
    r"|actions\.ssl-redirect|^[^/]*cert-manager|/auth-(cache|keepalive)"
)
# Their own controllers apply these to every Ingress of the host name.
_WHOLE_HOST = r"/(auth-tls-secret|server-snippets?|client-ca|router\.tls\.options)$"
_REWRITES = r"/.*(rewrite(?!-log)|strip-path|path-prefix)|konghq\.com/path$"
_OFF = ("", "false", "off", "none")
_PROTOCOL = (
    r"/((backend-)?protocol(-version)?|server-(ssl|proto)|secure-backends|(ssl|grpc)-services"
    r"|ssl-passthrough)$"
)
_CANARY = r"/canary$"
# Pairs of a key and a value, in lower case, by which a controller is told what port 80 does.
_NEEDS_HTTPS = (
    (r"/(force-ssl-redirect|force-https|(redirect|http)-to-https|https-redirect)$", "true|enabled"),
    (r"/redirect-entry-point$", "https|websecure"),
    (r"/(actions\.)?ssl-redirect$", r"\d+|\{.*"),  # AWS names the port.
    (r"/frontend-entry-points$", "https|websecure"),
    (r"konghq\.com/protocols$", r"((https|grpcs|wss)[\s,]*)+"),
    (r"/listen-ports$", r'(?!.*"http")\[.*"https".*'),
)
_FORBIDS_HTTP = ((r"[/.]allow-http$", "false"),)
_KEEPS_HTTP = ((r"/ssl-redirect$", "false"),)
# These controllers also read a Service's annotations.
_READS_SERVICES = r"^(konghq\.com/|haproxy|alb\.ingress\.|traefik\.ingress\.[^/]*/service\.middlew)"
_TLS_ON_SERVICE = (
    (r"/(service\.serversscheme|(backend-)?protocol)$", "https|grpcs"),
    (r"/(server-ssl|secure-backends)$", "true"),
)
_PLAIN_HTTP = (*_OFF, "http", "http1", "h1", "auto_http")
_PUBLIC_ENTRY_POINTS = {"web", "websecure", "http", "https"}
_ENTRY_PORTS = {"(web|http)(80|insecure)?": (80,), "(web(secured?|tls|ssl)|https)(443)?": (443,)}


@frozen
class ClientRanges:
    """Which clients are served: those in every list of `allow` that are not in `deny`."""

    allow: tuple[Networks, ...] = ()
    deny: Networks = ()


NOBODY = ClientRanges(allow=((),))


@frozen
class Annotations:
    access: ClientRanges | None = None  # None: no restriction
    refusals: tuple[tuple[str, str], ...] = ()  # why it is not served: (reason, message)
    ignored: tuple[str, ...] = ()  # keys
    whole_host: bool = False  # the restriction is meant for other Ingresses of its hosts too
    given: Mapping[str, str] = field(factory=dict)  # the honoured values, by key without prefix
    needs_https: bool = False  # Plain HTTP is redirected, whether or not the host name has TLS.
    forbids_http: bool = False  # Port 80 does not even redirect.
    keeps_http: bool = False  # Plain HTTP is served although the host name has TLS.

    def is_on(self, name: str) -> bool:
        return self.given.get(name, "").lower() == "true"

    @property
    def middlewares(self) -> list[str]:
        """Each as NAMESPACE-NAME."""
        return re.findall(r"([^,\s]+)@", self.given.get("router.middlewares", ""))

    @property
    def ports(self) -> tuple[int, ...]:
        """The ports on which it is served. As in Traefik, a router with TLS has no plain HTTP."""
        named = public_ports(self.given.get("router.entrypoints", "web,websecure"))
        if 443 in named and (self.forbids_http or self.is_on("router.tls")):
            return (443,)
        return named


def public_ports(entry_points: str) -> tuple[int, ...]:
    """The ports of those entry points whose names say that they are public."""
    found: set[int] = set()
    for name in re.findall(r"[^,\s]+", entry_points.lower()):
        rest = re.sub(r"public|external|ext|[-_]", "", name)
        ports = (p for pattern, p in _ENTRY_PORTS.items() if re.fullmatch(pattern, rest))
        found.update(next(ports, (80, 443) if name in ("public", "external") else ()))
    return tuple(sorted(found))


def read(
    annotations: Mapping[str, str], paths: frozenset[str] = frozenset(), tls: bool = False
) -> Annotations:
    """`paths`: those of the Ingress, by which a rewrite that changes nothing is recognised.
    `tls`: whether it has certificates."""
    wanted = ((key, value) for key, value in annotations.items() if not key.startswith("kubectl."))
    return _read(tuple(sorted(wanted)), paths == {"/"}, tls)


@lru_cache(maxsize=READINGS_KEPT)
def _read(annotations: tuple[tuple[str, str], ...], only_root: bool, tls: bool) -> Annotations:
    allow: list[Networks] = []
    deny: Networks = ()
    refusals: list[tuple[str, str]] = []
    keys: dict[str, list[str]] = defaultdict(list)  # by the reason of a refusal; "": ignored
    given, hints = _honoured(dict(annotations), tls)
    for key, value in annotations:
        if key in given:
            continue
        name, value = key.lower().replace("_", "-"), value.strip()
        known = bool(re.search(_CONTROLLER, name))
        reason = _reason(name, value, known, only_root)
        try:
            if key == ENTRY_POINTS and reason:
                said = f"annotation {key} has {show(value)}, which may be a private entry point"
                refusals.append((reason, f"not served: {said}; {PRIVATE_REMEDY}"))
            elif known and re.search(_ALLOW_LIST, name):
                allow.append(networks(value))
            elif known and re.search(_DENY_LIST, name):
                deny += networks(value) if value else ()
            elif reason or (known and key not in ELSEWHERE and not _is_about_http(name, value)):
                keys[reason].append(key + hints.get(key, ""))
        except ValueError as error:
            remedy = "write addresses or ranges with commas between them, like 192.0.2.0/24"
            refusals.append((RANGE_INVALID, f"not served: annotation {key} {error}; {remedy}"))
    forbids_http = _first(annotations, _FORBIDS_HTTP)
    if forbids_http and public_ports(given.get(ENTRY_POINTS, "")) == (80,):
        message = f"not served: annotation {forbids_http} forbids its only entry point"
        refusals.append((ACCESS_UNSUPPORTED, f"{message}; name the entry point websecure"))
    closed = refusals or keys[ACCESS_UNSUPPORTED]
    access = NOBODY if closed else ClientRanges(tuple(allow), deny) if allow or deny else None
    unsupported = [(r, text.format(named(keys[r]))) for r, text in _REFUSALS.items() if keys[r]]
    first = 1 if keys[ACCESS_UNSUPPORTED] else 0
    refusals = [*unsupported[:first], *refusals, *unsupported[first:]]
    master = ("nginx.org/mergeable-ingress-type", "master") in annotations
    whole_host = any(re.search(_WHOLE_HOST, key) for key in keys[ACCESS_UNSUPPORTED])
    whole_host |= master and (access is not None or any(key in given for key in RESTRICTING))
    short = {key.partition("/")[2]: value for key, value in given.items()}
    return Annotations(
        access,
        tuple(refusals),
        tuple(keys[""]),
        whole_host,
        short,
        needs_https=bool(_first(annotations, _NEEDS_HTTPS)),
        forbids_http=bool(forbids_http),
        keeps_http=bool(_first(annotations, _KEEPS_HTTP)),
    )


def _first(annotations: Iterable[tuple[str, str]], patterns: Iterable[tuple[str, str]]) -> str:
    """Return the first key of a controller that matches a pattern with its value, or ""."""
    for (key, value), (of_key, of_value) in product(annotations, patterns):
        name = key.lower().replace("_", "-")
        is_named = re.search(_CONTROLLER, name) and re.search(of_key, name)
        if is_named and re.fullmatch(of_value, value.strip().lower(), re.DOTALL):
            return key
    return ""


def _is_about_http(name: str, value: str) -> bool:
    return bool(_first([(name, value)], (*_NEEDS_HTTPS, *_FORBIDS_HTTP, *_KEEPS_HTTP)))


def is_canary(annotations: Mapping[str, str]) -> bool:
    canaries = ((key, value) for key, value in annotations.items() if key.endswith("/canary"))
    return bool(_first(canaries, [(_CANARY, "true")]))


def refused_on_service(annotations: Mapping[str, str]) -> dict[str, str]:
    """Return, by reason, an annotation of a backend's Service that edgek cannot follow."""
    restricting = (
        key
        for key, value in annotations.items()
        if re.search(_READS_SERVICES, key) and read({key: value}).access
    )
    return {
        ACCESS_UNSUPPORTED: next(restricting, ""),
        PROTOCOL_UNSUPPORTED: _first(annotations.items(), _TLS_ON_SERVICE),
    }


def _honoured(annotations: dict[str, str], tls: bool) -> tuple[dict[str, str], dict[str, str]]:
    """Return the values that edgek honours and, for the others that it knows, what is wrong."""
    given, hints = {}, {}
    for key in annotations.keys() & _HONOURED.keys():
        value, (pattern, expected) = annotations[key].strip(), _HONOURED[key]
        partner = NGINX + _NEEDS[name] if (name := key.removeprefix(NGINX)) in _NEEDS else key
        if not re.fullmatch(pattern, value, re.ASCII):
            hints[key] = f" (expected {expected})"
        elif annotations.get(partner, "").strip().lower() in _OFF and partner != key:
            hints[key] = f" (it needs {_NEEDS[name]})"
        elif name == "ssl-redirect" and value.lower() == "true" and not tls:
            hints[key] = " (it needs spec.tls, unlike force-ssl-redirect)"
        elif key != ENTRY_POINTS or public_ports(value):
            given[key] = value
    protocol = f"{NGINX}backend-protocol"
    verify = annotations.get(f"{NGINX}proxy-ssl-verify", "").strip().lower() not in _OFF
    if verify and given.get(protocol, "").upper().endswith("S"):
        hints[protocol] = " (with proxy-ssl-verify it needs an HTTPRoute and a BackendTLSPolicy)"
        del given[protocol]
    return dict(sorted(given.items())), hints


def _reason(name: str, value: str, known: bool, only_root: bool) -> str:
    """Return why an Ingress is not served unless this annotation is honoured, or ""."""
    if (known or re.search(_RESTRICTS_ANYWHERE, name)) and _restricts(name, value):
        return ACCESS_UNSUPPORTED
    if known and re.search(_REWRITES, name) and value.lower() not in _OFF:
        return "" if only_root and value == "/" else REWRITE_UNSUPPORTED
    if is_canary({name: value}):
        return CANARY_UNSUPPORTED
    plain = value.lower() in _PLAIN_HTTP
    return PROTOCOL_UNSUPPORTED if known and re.search(_PROTOCOL, name) and not plain else ""


def warnings(doc: Mapping[str, Any]) -> Iterator[str]:
    """Yields the warnings for a valid Ingress, each one line of ASCII."""
    rules = doc["spec"].get("rules") or ()
    paths = (p.get("path") or "/" for r in rules for p in (r.get("http") or {}).get("paths") or ())
    given = doc["metadata"].get("annotations") or {}
    found = read(given, frozenset(paths), bool(doc["spec"].get("tls")))
    messages = [message for _, message in found.refusals[:NAMED_MAX]]
    if found.ignored:
        messages.append(ignored_message(found))
    for message in messages:
        yield f"Ingress {doc['metadata']['name']}: {message}".encode("unicode_escape").decode()


def ignored_message(found: Annotations) -> str:
    return f"edgek ignores {named(list(found.ignored))}" if found.ignored else ""


def named(keys: list[str]) -> str:
    more = f" and {len(keys) - NAMED_MAX} more" if len(keys) > NAMED_MAX else ""
    return f"annotation{'s' if len(keys) > 1 else ''} {', '.join(keys[:NAMED_MAX])}{more}"


def _restricts(name: str, value: str) -> bool:
    value = value.lower()
    if value in _OFF:
        return False
    if name.endswith(("router.entrypoints", "frontend-entry-points")):
        return not set(re.findall(r"[^,\s]+", value)) <= _PUBLIC_ENTRY_POINTS
    if name.endswith(("/listen-ports", "/listen-ports-ssl", "/override-frontend-port")):
        return not set(re.findall(r"\d+", value)) <= {"80", "443"}  # Another may be private.
    if name.endswith(("/scheme", "/use-private-ip")):
        return value in ("internal", "true")
    return bool(re.search(_RESTRICTS, name)) and not re.search(_HARMLESS, name)


def networks(text: str) -> Networks:
    """Raises ValueError. An empty list is a mistake: most often a template's unset variable."""
    found = []
    for word in re.findall(r"[^,\s]+", text):
        try:
            # `ip_network` alone would also take host masks, and zones with any text in them.
            if not re.fullmatch(r"[0-9a-fA-F:.]+(/[0-9]+)?", word):
                raise ValueError(word)
            found.append(ip_network(word, strict=False))
        except ValueError:
            raise ValueError(f"has {show(word)}, which is not an address range") from None
    if not found:
        raise ValueError("is empty")
    return tuple(found)
