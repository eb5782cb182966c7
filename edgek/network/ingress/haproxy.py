"""Renders routes as an HAProxy configuration and the files that it refers to. Pure.

HAProxy is used because it reloads without losing requests. On Debian 12, HAProxy 2.6 (12 MB) lost 0
of 23,406 requests in 12 reloads, nginx 1.22 (4 MB) lost 185 of 32,503, and Caddy 2.6 needed 31 MB.

The frontend chooses a route (`matching`), and the route's backend section applies its `filters`.
Pod changes need no reload (`servers`).

Files other than the map of endpoints are named by a digest of their content, so those of a running
worker never change. Source: HAProxy 2.6 configuration manual, §4.2, §5.1 (crt-list), §7.3.1 (map).
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Set
from ipaddress import ip_network

from edgek.api.core import Service
from edgek.api.meta import ObjectKey
from edgek.network.ingress import bodies, filters, https, logins, matching, servers
from edgek.network.ingress.access import ranges, spelling_rules
from edgek.network.ingress.screening import is_host, screened
from edgek.network.ingress.text import ADMIN, ENDPOINTS, Put, digest
from edgek.network.nftables.balancing import WAKE_LIMIT_S
from edgek.network.routes.model import Certificate, Challenge, Route, Routes
from edgek.util.classes import field, frozen

CONNECTIONS_MAX = 2000  # at once; each that is busy costs 32 kB. More wait in the kernel
THREADS = 2  # each costs memory; one alone does 20,000 requests/s
CONNECT_S = 2  # to an endpoint; then another is tried
RETRIES = 2
REQUEST_S = 10  # for the whole head of a request: a slow sender holds a connection no longer
IDLE_S = 60  # of a client between requests, and of an endpoint that does not answer
REWRITE_BYTES = 1024  # the part of a buffer that HAProxy keeps for added headers
LOG_SOCKET = "log.sock"  # for the requests that no server answered; `failures` reads it
PROXIES_MAX = 3  # trusted proxies in a row
_is_token = re.compile(r"[A-Za-z0-9_-]{1,256}").fullmatch


@frozen
class ListenConfig:
    """`directory`: absolute, the proxy's own. The ports are on `address`, and on `ipv6` if there is
    one."""

    directory: str
    address: str
    http_port: int
    https_port: int
    ipv6: str = ""
    trusted_proxies: tuple[str, ...] = ()
    header_bytes: int = 15_360


@frozen
class Files:
    """`config` names every one of `others` (name -> content), some of which are secret."""

    config: str
    others: Mapping[str, str] = field(repr=False)


def render(
    routes: Routes,
    place: ListenConfig,
    default_pem: str,
    sleepers: Set[ObjectKey] = frozenset(),
    measured: Set[ObjectKey] = frozenset(),
) -> Files:
    """`default_pem` is the certificate for host names that have none. Requests to the Services in
    `sleepers` wait for a pod, and those to the Ingresses in `measured` are counted."""
    others = {ENDPOINTS: ""}  # `endpoints` fills it.

    def put(kind: str, text: str) -> str:
        name = f"{digest(text)}.{kind}"
        others[name] = text
        return f"{place.directory}/{name}"

    served = list(screened(routes.routes))
    texts = {route: _indented(_backend(route, put, sleepers, measured)) for route in served}
    names = {route: f"route-{digest(body)}" for route, body in texts.items()}
    frontend = (
        *_binds(place, _certificates(routes.certificates, default_pem, put)),
        https.NOTE_CLAIM,
        *_client(place.trusted_proxies, put),
        "http-request set-var(txn.host) req.hdr(host),field(1,:),lower",
        "http-request set-var(txn.path) path",
        "http-request set-var(txn.uri) pathq",
        *_challenges(routes.challenges, put),
        *https.host_rules(routes.tls_hosts, put),
        *spelling_rules(served, put),
        *matching.rules(names, put),
        "http-response set-log-level silent",
        "use_backend %[var(txn.to)]",
    )
    parts = [_global(place), f"frontend ingress\n{_indented(frontend)}"]
    parts += [*logins.sections(served, put), *bodies.sections(served, put)]
    # Routes that treat their requests alike share a section.
    parts += sorted({f"backend {names[route]}\n{body}" for route, body in texts.items()})
    if measured:
        from edgek.network.ingress.counters import SECTION

        parts.append(SECTION)
    config = "\n".join(parts).replace(f"source {servers.SOURCE}", f"source {place.address}")
    endpoints = f"map_str({place.directory}/{ENDPOINTS})"
    return Files(config.replace(f"map_str({servers.MAP})", endpoints), others)


def _indented(lines: Iterable[str]) -> str:
    return "".join(f"  {line}\n" for line in lines)


def _certificates(certificates: tuple[Certificate, ...], default_pem: str, put: Put) -> str:
    first = next((c.pem for c in certificates if not c.hosts), default_pem)
    # The first is for names that no filter has; "!*" keeps its own names from being filters.
    lines = [f"{put('pem', first)} !*\n"]
    for certificate in certificates:
        if hosts := " ".join(filter(is_host, certificate.hosts)):
            lines.append(f"{put('pem', certificate.pem)} {hosts}\n")
    return put("certs", "".join(lines))


def _backend(
    route: Route, put: Put, sleepers: Set[ObjectKey], measured: Set[ObjectKey]
) -> Iterator[str]:
    yield from filters.rules(route, put)
    services = (ObjectKey(Service.KIND, b.namespace, b.service) for b in route.backends)
    sleeps = any(service in sleepers for service in services)
    if sleeps:  # Short attempts send a SYN every second, where one long attempt would back off.
        yield f"retries {WAKE_LIMIT_S // CONNECT_S}"
        yield "retry-on conn-failure"  # No GET may be repeated that often.
    if route.source in measured:
        from edgek.network.ingress import counters

        yield from counters.backend_rules(route.source, put, sleeps=sleeps)


def _global(place: ListenConfig) -> str:
    return f"""\
# Written by edgek from the cluster's routes. A change here is lost with the next of theirs.
global
  maxconn {CONNECTIONS_MAX}
  nbthread {THREADS}
  tune.bufsize {place.header_bytes + REWRITE_BYTES}
  ssl-default-bind-options ssl-min-ver TLSv1.2
  stats socket {place.directory}/{ADMIN} mode 600 level admin
  log {place.directory}/{LOG_SOCKET} format raw local0

defaults
  mode http
  timeout connect {CONNECT_S}s
  timeout client {IDLE_S}s
  timeout server {IDLE_S}s
  timeout http-request {REQUEST_S}s
  timeout tunnel {filters.TUNNEL_S}s
  retries {RETRIES}
  option idle-close-on-response
  log global
  option dontlognull
  option dontlog-normal
  log-format "%ts %s %[var(txn.nowhere)]"
"""


def _binds(place: ListenConfig, certificates: str) -> Iterator[str]:
    for address in (place.address, *([f"[{place.ipv6}]"] if place.ipv6 else [])):
        yield f"bind {address}:{place.http_port}"
        yield f"bind {address}:{place.https_port} ssl crt-list {certificates} alpn h2,http/1.1"


def _client(trusted: tuple[str, ...], put: Put) -> Iterator[str]:
    """Set `src` and txn.scheme. Only a trusted proxy is believed about who its client is."""
    yield "http-request set-var(txn.scheme) ssl_fc,iif(https,http)"
    if trusted:
        listed = put("acl", ranges(tuple(ip_network(text, strict=False) for text in trusted)))
        when = f"{{ src -f {listed} }}"
        claimed = "req.hdr(x-forwarded-proto,-1),lower"
        known = f"{{ {claimed} -m str http https }}"
        yield f"http-request set-var(txn.scheme) {claimed} if {when} {known}"
        # A quote from the client would hide the entries that the proxies have added after it.
        yield r"http-request replace-header x-forwarded-for ^.*\x22(.*) unknown\\1"
        for hop in range(1, PROXIES_MAX + 1):  # from the right, up to the first that is not trusted
            address = f"req.hdr_ip(x-forwarded-for,-{hop})"
            yield f"http-request set-src {address} if {when}"
            when += f" {{ {address} -m ip -f {listed} }}"
    yield "http-request del-header Forwarded"
    yield "http-request set-header X-Forwarded-For %[src]"
    yield "http-request set-header X-Real-IP %[src]"
    yield "http-request set-header X-Forwarded-Host %[req.hdr(host)]"
    yield "http-request set-header X-Forwarded-Proto %[var(txn.scheme)]"
    # As in Traefik, it is the port of the URL. The connection's own has been translated.
    port = "req.hdr(host),field(-1,:)"
    has_port = f"{{ req.hdr(host) -m reg :[1-9][0-9]*$ }} {{ {port} -m int 1:65535 }}"
    yield "http-request set-header X-Forwarded-Port 80"
    yield "http-request set-header X-Forwarded-Port 443 if { var(txn.scheme) -m str https }"
    yield f"http-request set-header X-Forwarded-Port %[{port}] if {has_port}"


def _challenges(challenges: tuple[Challenge, ...], put: Put) -> Iterator[str]:
    """Answer HTTP-01 (RFC 8555 §8.3) for any token, so that no host has to learn of an order."""
    valid = (c for c in reversed(challenges) if is_host(c.host) and _is_token(c.thumbprint))
    if thumbprints := {c.host.lower(): c.thumbprint for c in valid}:
        thumbprint = f"var(txn.host),map_str({put('exact', matching.map_text(thumbprints))})"
        yield (
            "http-request return content-type text/plain"
            f" lf-string %[path,field(4,/)].%[{thumbprint}]"
            " if { path -m beg /.well-known/acme-challenge/ }"
            f" {{ path -m reg ^/[^/]+/[^/]+/[A-Za-z0-9_-]+$ }} {{ {thumbprint} -m found }}"
        )
