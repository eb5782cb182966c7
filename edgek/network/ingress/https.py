"""HAProxy rules that send plain HTTP to HTTPS for the host names that have TLS. Pure.

Behind a tunnel that ends TLS, every request arrives by HTTP, and a redirect would loop. So a
request that claims to be HTTPS is not redirected, whoever sends it. A client that lies exposes only
its own request. A route that must not be served by HTTP at all believes only a trusted proxy.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from edgek.network.ingress.screening import is_host
from edgek.network.ingress.text import Put, answer
from edgek.network.routes.model import BasicLogin, ForwardLogin, Redirect, Refuse, Route

UNTRUSTED_PROXY = "this route needs HTTPS, and the proxy in front is not in ingress_trusted_proxies"
_IS_HTTP = "{ var(txn.scheme) -m str http }"
_CLAIMS_HTTPS = "{ var(txn.claims_https) -m found }"
_IS_CHALLENGE = "{ path -m reg ^/[.]well-known/acme-challenge/[A-Za-z0-9_-]+$ }"

# For the frontend, before it overwrites the header.
NOTE_CLAIM = (
    "http-request set-var(txn.claims_https) bool(1) if { req.hdr(x-forwarded-proto) -i https }"
)
REFUSE_UNTRUSTED_PROXY = f"{answer(403, UNTRUSTED_PROXY)} if {_IS_HTTP} {_CLAIMS_HTTPS}"


def host_rules(tls_hosts: Iterable[str], put: Put) -> Iterator[str]:
    """Set txn.has_tls in the frontend, after txn.host. A wildcard stands for one label."""
    if lines := sorted(f"{host.lower()}\n" for host in tls_hosts if is_host(host)):
        listed = put("acl", "".join(lines))
        for name in ("var(txn.host),rtrim(.)", "var(txn.host),rtrim(.),regsub(^[^.]*,*)"):
            known = f"{{ {name} -m str -f {listed} }}"
            yield f"http-request set-var(txn.has_tls) bool(1) if {_IS_HTTP} {known}"


def redirect_rules(route: Route) -> Iterator[str]:
    """For the start of the route's backend section."""
    if route.to_https == "Never" or _answers_http_itself(route):
        return
    when = f"{_IS_HTTP} !{_CLAIMS_HTTPS} !{_IS_CHALLENGE}"
    if route.to_https == "IfHostHasTls":
        when += " { var(txn.has_tls) -m found }"
    host = """%[req.hdr(host),'regsub(":[0-9]*$","")']"""
    yield f"http-request redirect code 308 location https://{host}%[pathq] if {when}"


def _answers_http_itself(route: Route) -> bool:
    """Return whether a filter redirects or refuses plain HTTP before any asks for a login."""
    for step in route.filters:
        if isinstance(step, BasicLogin | ForwardLogin):
            return False
        if isinstance(step, Redirect | Refuse):
            return True
    return False
