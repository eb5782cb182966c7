"""What a route can do beyond its namespace through login servers and Middlewares. Pure.

The rules hold for every object that no cluster administrator has approved: when it is written, and
again when it is served, since a grant can be deleted and an older edgek stored without asking.
"""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.kinds.ingress_annotations import AUTH_URL, MIDDLEWARES, read
from edgek.api.kinds.ingressroute import IngressRoute
from edgek.api.kinds.middleware import Middleware
from edgek.api.meta import Object, ObjectKey
from edgek.cluster.cache.snapshot import Snapshot
from edgek.network.routes import logins, middlewares
from edgek.network.routes.grants import is_granted
from edgek.network.routes.model import CLOSED, Filter, Problem

APPROVED = "edgek.dev/approved"  # "true" only from a cluster administrator
_PRIVATE = (
    "another namespace's Middleware must exist, and needs a ReferenceGrant if it has a login or "
    "error pages, or sets request headers"
)


def of_object(obj: Object, snapshot: Snapshot) -> Iterator[tuple[str, str]]:
    if isinstance(obj, Middleware):
        yield from _of_middleware(obj, snapshot)
        return
    if isinstance(obj, IngressRoute):
        yield from _of_ingressroute(obj, snapshot)
        return
    source, asked = obj.key, read(obj.metadata.annotations)
    if (url := asked.given.get("auth-url")) and (reason := _of_login(source, url, snapshot)):
        yield f"metadata.annotations[{AUTH_URL}]", reason
    for reference in asked.middlewares:
        key = middlewares.resolve(reference, source.namespace, snapshot)
        if reason := _of_use(source, key, snapshot):
            yield f"metadata.annotations[{MIDDLEWARES}]", f"{reference}: {reason}"


def reaches_out(obj: Object) -> bool:
    """Whether it names a Service, a login server or a Middleware that is not in its namespace."""
    home = obj.key.namespace
    if isinstance(obj, Middleware):
        url, own = middlewares.server_url(obj), all(_is_own(home, *link) for link in obj.links())
    elif isinstance(obj, IngressRoute):
        links = (ref.link(home) for rule in obj.spec.routes for ref in rule.middlewares)
        url, own = "", all(_is_own(home, *link) for link in links)
        own &= all(obj.target(ref).namespace == home for ref in obj.backends())
    else:
        asked = read(obj.metadata.annotations)
        url = asked.given.get("auth-url", "")
        own = all(reference.startswith(f"{home}-") for reference in asked.middlewares)
    return not own or bool(url and logins.power(url, home, lambda _: False))


def _is_own(home: str, namespace: str, name: str) -> bool:
    return name.startswith(f"{home}-") if "@" in name else namespace == home


def is_approved(obj: Object) -> bool:
    return obj.metadata.annotations.get(APPROVED) == "true"


def unapproved(obj: Object, snapshot: Snapshot) -> Iterator[Problem]:
    key = obj.key
    command = f"edgek annotate {key.kind.lower()}/{key.name} -n {key.namespace} {APPROVED}=true"
    remedy = f"correct that, or have a cluster administrator run `{command} --overwrite`"
    for _, reason in () if is_approved(obj) else of_object(obj, snapshot):
        yield Problem("RefNotPermitted", f"{key.kind} {key.name} is closed: {reason}", remedy)


def filters(
    namespace: str, name: str, path: str, snapshot: Snapshot
) -> tuple[tuple[Filter, ...], list[Problem]]:
    """As `middlewares.filters`, but closed if one of the Middlewares lacks a permission."""
    made, problems = middlewares.filters(namespace, name, path, snapshot)
    steps = (s for s in middlewares.expand(namespace, name, snapshot) if isinstance(s, Middleware))
    problems = problems or [problem for step in steps for problem in unapproved(step, snapshot)]
    return (CLOSED,) if problems else made, problems


def _of_middleware(middleware: Middleware, snapshot: Snapshot) -> Iterator[tuple[str, str]]:
    source, url = middleware.key, middlewares.server_url(middleware)
    if url and (reason := _of_login(source, url, snapshot)):
        yield (
            "spec.errors.service" if middleware.spec.errors else "spec.forwardAuth.address",
            reason,
        )
    for n, link in enumerate(middleware.links()):
        if reason := _of_use(source, middlewares.linked(*link, snapshot), snapshot):
            yield f"spec.chain.middlewares[{n}]", reason


def _of_ingressroute(route: IngressRoute, snapshot: Snapshot) -> Iterator[tuple[str, str]]:
    source = route.key
    for n, rule in enumerate(route.spec.routes):
        for m, ref in enumerate(rule.middlewares):
            key = middlewares.linked(*ref.link(source.namespace), snapshot)
            if reason := _of_use(source, key, snapshot):
                yield f"spec.routes[{n}].middlewares[{m}]", reason
        for m, to in enumerate(map(route.target, rule.services)):
            if not is_granted(source, to, snapshot):
                yield f"spec.routes[{n}].services[{m}]", f"no ReferenceGrant allows {to}"


def _of_login(source: ObjectKey, url: str, snapshot: Snapshot) -> str:
    return logins.power(url, source.namespace, lambda key: is_granted(source, key, snapshot))


def _of_use(source: ObjectKey, target: ObjectKey | Problem, snapshot: Snapshot) -> str:
    """One that is missing counts as private, because it may be created later."""
    if isinstance(target, Problem):
        return _PRIVATE
    steps = middlewares.expand(target.namespace, target.name, snapshot)
    public = all(isinstance(s, Middleware) and not middlewares.is_private(s) for s in steps)
    return "" if public or is_granted(source, target, snapshot) else _PRIVATE
