"""The lines of a route's backend section in HAProxy: its filters, timeouts and servers. Pure.

Source: HAProxy 2.6 configuration manual, §4.2 (http-request).
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator

from edgek.api.kinds.ingress_annotations import ClientRanges
from edgek.network.ingress import bodies, https, logins, servers
from edgek.network.ingress.access import address_rules
from edgek.network.ingress.screening import encoded
from edgek.network.ingress.text import Put, anchored, answer, literal, quoted, undecided
from edgek.network.routes.model import (
    HTTP,
    HTTPS,
    BodyLimit,
    Headers,
    NewPath,
    Redirect,
    Refuse,
    Rewrite,
    Route,
)

TUNNEL_S = 3600  # of a WebSocket on which nothing is said
TIMEOUT_S_MAX = 24 * 86_400  # HAProxy counts milliseconds in 31 bits.


def rules(route: Route, put: Put) -> Iterator[str]:
    yield from https.redirect_rules(route)
    for step in route.filters:
        match step:
            case ClientRanges():
                yield from address_rules(step, put)
            case Redirect():
                yield from _redirect(step)
            case Rewrite():
                yield from _new_path(step.path) if step.path else ()
                yield from [f"http-request set-header Host {step.host}"] if step.host else ()
            case Headers():
                yield from _headers(step)
            case BodyLimit():
                yield from bodies.rules(step)
            case Refuse():
                yield answer(step.status, servers.NOT_SERVED)
                return
            case _:
                yield from logins.rules(step, put)
    if route.timeout_s is not None:
        timeout_s = min(route.timeout_s, TIMEOUT_S_MAX) if route.timeout_s > 0 else TIMEOUT_S_MAX
        yield f"timeout server {math.ceil(timeout_s * 1000)}ms"
        yield f"timeout tunnel {max(math.ceil(timeout_s), TUNNEL_S)}s"
    yield from servers.rules([each for each in route.backends if each.weight > 0], put, keep=True)


def _headers(change: Headers) -> Iterator[str]:
    """A response's changes also apply to the proxy's own answers, such as a redirect."""
    rule = "http-request" if change.of == "request" else "http-after-response"
    for action, pairs in (("set", change.set), ("add", change.add)):
        yield from (f"{rule} {action}-header {quoted(n)} {literal(value)}" for n, value in pairs)
    yield from (f"{rule} del-header {quoted(name)}" for name in change.remove)


def _new_path(path: NewPath, when: str = "TRUE") -> Iterator[str]:
    """The result starts with exactly one slash, whatever the groups hold."""
    new = encoded(path.new).replace("\\", "%5C").replace("#", "%23")
    if path.kind == "Pattern":
        yield from undecided("path", path.old, when)
        old, new = anchored(path.old, ".*"), re.sub(r"\$([1-9])", r"\\\1", new)
    elif path.kind == "Prefix":
        old = quoted(f"^{re.escape(encoded(path.old).rstrip('/'))}(/.*)?$")
        new = new.rstrip("/") + r"\1"
    else:
        old = "^"
    yield f"http-request replace-path {old} {literal(f'/{new}')} if {when}"
    yield rf"http-request replace-path ^//+(.*) /\\1 if {when}"
    if "?" in new:  # The request's query follows the new one.
        yield rf"http-request replace-pathq ^([^?]*[?][^?]*)[?](.*) \\1&\\2 if {when}"


def _redirect(to: Redirect) -> Iterator[str]:
    when = "{ var(txn.scheme) -m str http }" if to.only_http else "TRUE"
    if to.only_http:
        yield https.REFUSE_UNTRUSTED_PROXY
    if to.path:
        yield from _new_path(to.path, when)
    without_port = ',\'regsub(":[0-9]*$","")\'' if to.scheme or to.port else ""
    host = to.host or f"%[req.hdr(host){without_port}]"
    for now, usual in (("http", HTTP), ("https", HTTPS)):
        standard = {"http": HTTP, "https": HTTPS}.get(to.scheme, usual)
        port = "" if to.port in (0, standard) else f":{to.port}"
        if now == "http" or not to.only_http:
            yield (
                f"http-request redirect code {to.status} location {to.scheme or now}://{host}{port}"
                f"%[pathq] if {{ var(txn.scheme) -m str {now} }}"
            )
