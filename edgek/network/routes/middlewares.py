"""Translates Traefik's Middlewares into filters. Pure.

`redirectScheme` answers 307 or 308 to every method. `stripPrefix` tells the backend the prefix in
X-Forwarded-Prefix, if the route's own path begins with it.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from edgek.api.core import Service
from edgek.api.kinds.ingress_annotations import ClientRanges, networks
from edgek.api.kinds.middleware import PROVIDER, Middleware, MiddlewareErrors, MiddlewareHeaders
from edgek.api.machinery.rules import show
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.snapshot import Snapshot
from edgek.network.routes import logins, patterns
from edgek.network.routes.model import (
    CLOSED,
    HTTPS,
    ONLY_HTTPS,
    BodyLimit,
    ErrorPage,
    Filter,
    Headers,
    NewPath,
    Problem,
    Redirect,
    Rewrite,
)

MISSING, INVALID = "MiddlewareMissing", "MiddlewareInvalid"
CHAINED_MAX = 32  # Middlewares that one expands to. It also ends a chain that names itself.


def filters(
    namespace: str, name: str, path: str, snapshot: Snapshot
) -> tuple[tuple[Filter, ...], list[Problem]]:
    """Return what a Middleware does to a route whose paths begin with `path`.

    Any problem closes the route, because what is missing may be a restriction.
    """
    found: list[Filter | Problem] = []
    for step in expand(namespace, name, snapshot):
        found += (step,) if isinstance(step, Problem) else _filters(step, path, snapshot)
    problems = [each for each in found if isinstance(each, Problem)]
    made = tuple(each for each in found if not isinstance(each, Problem))
    return (CLOSED,) if problems else made, list(dict.fromkeys(problems))


def expand(namespace: str, name: str, snapshot: Snapshot) -> Iterator[Middleware | Problem]:
    """Yield the Middleware and, in their order, all those in its chain."""
    waiting = [(namespace, name)]
    for _ in range(CHAINED_MAX):
        if isinstance(key := linked(*waiting.pop(), snapshot), Problem):
            yield key
        elif (middleware := snapshot.get(Middleware, key.namespace, key.name)) is None:
            message = f"there is no Middleware {show(key.name)} in namespace {key.namespace}"
            about = key._replace(namespace="", name="-".join(key[1:]))  # as `resolve` knows it
            yield Problem(MISSING, message, "create it, or correct the name", about=about)
        else:
            yield middleware
            waiting += reversed(middleware.links())
        if not waiting:
            return
    message = f"the chain of Middleware {name} is a circle, or has over {CHAINED_MAX} Middlewares"
    yield Problem(INVALID, message, "shorten it")


def linked(namespace: str, name: str, snapshot: Snapshot) -> ObjectKey | Problem:
    """Find the Middleware of a `MiddlewareRef.link`."""
    if name.endswith(PROVIDER):
        return resolve(name.removesuffix(PROVIDER), namespace, snapshot)
    return ObjectKey(Middleware.KIND, namespace, name)


def resolve(reference: str, namespace: str, snapshot: Snapshot) -> ObjectKey | Problem:
    """Find the Middleware that an Ingress in `namespace` names as NAMESPACE-NAME.

    Both parts can have dashes. A reference that can mean the own namespace always does, so that
    no later Middleware of another namespace takes its place. So an Ingress in `media` needs a
    `chain` to reach a Middleware of the namespace `media-auth`.
    """
    if reference.startswith(f"{namespace}-"):
        return ObjectKey(Middleware.KIND, namespace, reference.removeprefix(f"{namespace}-"))
    dashes = (dash.start() for dash in re.finditer("-", reference))
    keys = (ObjectKey(Middleware.KIND, reference[:at], reference[at + 1 :]) for at in dashes)
    found = [key for key in keys if snapshot.find(key)]
    if len(found) > 1:
        return Problem(INVALID, f"{reference} names {found[0]} and {found[1]}", "rename one")
    remedy = "create it, or correct the name, which is NAMESPACE-NAME@kubernetescrd"
    message, key = f"there is no Middleware {reference}", ObjectKey(Middleware.KIND, "", reference)
    return found[0] if found else Problem(MISSING, message, remedy, about=key)


def is_private(middleware: Middleware) -> bool:
    """Whether a backend behind it can learn passwords, tokens or who has logged in, or it
    sends requests to a Service."""
    spec = middleware.spec
    sends = spec.headers and spec.headers.custom_request_headers
    return bool(spec.basic_auth or spec.forward_auth or spec.errors or sends)


def server_url(middleware: Middleware, port: int = 80) -> str:
    """The URL of its login server or of the Service with its pages, or ""."""
    if errors := middleware.spec.errors:
        home = errors.service.namespace or middleware.key.namespace
        return f"http://{errors.service.name}.{home}.svc:{port}"
    return middleware.spec.forward_auth.address if middleware.spec.forward_auth else ""


def _filters(middleware: Middleware, path: str, snapshot: Snapshot) -> Iterator[Filter | Problem]:
    spec, home = middleware.spec, middleware.key.namespace
    if redirect := spec.redirect_scheme:
        port, status = int(redirect.port or HTTPS), 308 if redirect.permanent else 307
        yield Redirect("https", port=0 if port == HTTPS else port, status=status, only_http=True)
    elif basic := spec.basic_auth:
        realm = (basic.realm or "").strip()
        yield logins.basic(snapshot, home, basic.secret, "traefik", realm, basic.remove_header)
    elif forward := spec.forward_auth:
        identity = forward.auth_response_headers
        yield logins.forward(snapshot, home, forward.address, identity, authority="system")
    elif spec.errors:
        yield _page(middleware, spec.errors, snapshot)
    elif spec.headers:
        yield from _headers(spec.headers)
    elif allowed := spec.ip_allow_list or spec.ip_white_list:
        yield ClientRanges((networks(",".join(allowed.source_range)),))
    elif spec.strip_prefix:
        yield from _strip(middleware.key.name, spec.strip_prefix.prefixes, path)
    elif spec.add_prefix:
        yield Rewrite(path=NewPath("Prefix", spec.add_prefix.prefix, "/"))
    elif spec.buffering:
        size = spec.buffering.max_request_body_bytes
        yield from [BodyLimit(size)] if size else ()
    elif not (spec.chain or spec.compress or spec.retry):  # A newer edgek stored it.
        yield Problem(INVALID, f"{middleware.key} has an unknown type", "upgrade edgek")


def _page(owner: Middleware, asked: MiddlewareErrors, snapshot: Snapshot) -> Filter | Problem:
    home, ref = owner.key.namespace, asked.service
    service = snapshot.get(Service, ref.namespace or home, ref.name)
    ports = service.spec.ports if service else ()
    port = next((p.port for p in ports if str(ref.port) in (p.name, str(p.port))), None)
    if port is None:
        message = f"there is no Service {ref.name} with port {show(ref.port)} for {owner.key}"
        return Problem("ServiceMissing", message, "create it, or correct spec.errors.service")
    if isinstance(found := logins.forward(snapshot, home, server_url(owner, port)), Problem):
        return found
    statuses = tuple((int(text[:3]), int(text[-3:])) for text in asked.status)
    new = sorted((int(text[:3]), int(text[-3:]), to) for text, to in asked.status_rewrites.items())
    return ErrorPage(found.server, "/" + asked.query.removeprefix("/"), statuses, tuple(new))


def _headers(asked: MiddlewareHeaders) -> Iterator[Filter]:
    if asked.ssl_redirect:
        yield ONLY_HTTPS
    request = {name.lower(): value.strip() for name, value in asked.custom_request_headers.items()}
    response = {name.lower(): value.strip() for name, value in asked.response().items()}
    if host := request.pop("host", ""):
        yield Rewrite(host)
    for change, given in ((Headers("request"), request), (Headers("response"), response)):
        if given:
            kept = tuple((name, value) for name, value in sorted(given.items()) if value)
            yield Headers(change.of, kept, remove=tuple(sorted(n for n in given if not given[n])))


def _strip(name: str, prefixes: tuple[str, ...], path: str) -> Iterator[Filter | Problem]:
    """Traefik compares characters, not path elements, and removes only one prefix."""
    pattern = f"(?:{'|'.join(map(re.escape, prefixes))})/?(.*)"
    if why := patterns.refusal(pattern):
        yield Problem(INVALID, f"Middleware {name} has a list of prefixes, and {why}", "shorten it")
    possible = next((p for p in prefixes if path.startswith(p) or p.startswith(path)), None)
    if possible and path.startswith(possible):
        yield Headers("request", (("x-forwarded-prefix", possible),))
    yield Rewrite(path=NewPath("Pattern", "/$1", pattern))
