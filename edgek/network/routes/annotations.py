"""Translates the honoured annotations of an Ingress into matches and filters. Pure.

An Exact path, and one with no special character but dots, is never a pattern. The annotations do
not affect other Ingresses of the host name.
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from attrs import evolve

from edgek.api.kinds.ingress import Ingress
from edgek.api.kinds.ingress_annotations import Annotations
from edgek.cluster.cache.snapshot import Snapshot
from edgek.network.routes import logins, middlewares, patterns, powers
from edgek.network.routes.model import (
    CLOSED,
    BackendTls,
    BodyLimit,
    Filter,
    Match,
    NewPath,
    Problem,
    Redirect,
    Refuse,
    Rewrite,
    Route,
)

USUAL_TIMEOUT = "60s"


def honour(
    route: Route, is_pattern: bool, asked: Annotations, ingress: Ingress, snapshot: Snapshot
) -> tuple[Route, list[Problem]]:
    """Return the route as the annotations ask for it. `is_pattern`: its path looks like one."""
    given, match, problems = asked.given, route.match, []
    filters: list[Filter] = [*route.filters]
    if url := given.get("temporal-redirect"):
        filters.append(_redirect(url, 302))
    elif url := given.get("permanent-redirect"):
        filters.append(_redirect(url, int(given.get("permanent-redirect-code", 301))))
    if size := re.match(r"(0*[1-9]\d*)(.?)", given.get("proxy-body-size", "").lower()):
        filters.append(BodyLimit(int(size[1]) << {"": 0, "k": 10, "m": 20, "g": 30}[size[2]]))
    guards = list(_guards(route, asked, snapshot))
    if not any(isinstance(step, Problem) for step in guards):
        guards += powers.unapproved(ingress, snapshot)
    for step in guards:
        filters.append(CLOSED if isinstance(step, Problem) else step)
        problems += [step] if isinstance(step, Problem) else []

    target, pattern = given.get("rewrite-target"), ""
    if is_pattern and (target or asked.is_on("use-regex")):
        pattern = f"(?i){match.path}"
        if why := patterns.refusal(pattern):
            message = f"not served: edgek does not run the pattern {match.path}, since {why}"
            problems.append(Problem("PatternInvalid", message, "write a simpler one"))
            filters.append(Refuse(503))
            target = None
        else:
            match = Match("Pattern", pattern)
    if target and target != route.match.path:
        # As in nginx, a group that the pattern lacks is empty.
        groups = re.compile(pattern.replace("(?i)", "")).groups
        target = re.sub(r"\$(\d)", lambda m: m[0] if int(m[1]) <= groups else "", target)
        filters.append(Rewrite(path=NewPath("Pattern" if pattern else "Whole", target, pattern)))

    protocol = given.get("backend-protocol", "").upper()
    tls = BackendTls() if protocol.endswith("S") else None
    backends = tuple(evolve(b, http2="GRPC" in protocol, tls=tls) for b in route.backends)
    made = evolve(route, match=match, filters=tuple(filters), backends=backends)
    return evolve(made, timeout_s=_timeout_s(asked)), problems


def _redirect(url: str, status: int) -> Redirect:
    start = url.removesuffix("$request_uri")
    scheme, _, rest = start.partition("://")
    host, _, path = rest.partition("/")
    new = NewPath("Whole", f"/{path}") if start == url else NewPath("Prefix", f"/{path}", "/")
    return Redirect(scheme, host, path=new, status=status)


def _timeout_s(asked: Annotations) -> int | None:
    """The proxy has one limit for a backend's silence in both directions. 0 is none."""
    read, send = (asked.given.get(f"proxy-{way}-timeout") for way in ("read", "send"))
    limits = [int(text.rstrip("s")) for text in (read or USUAL_TIMEOUT, send) if text]
    return None if not (read or send) else 0 if 0 in limits else max(limits)


def _guards(route: Route, asked: Annotations, snapshot: Snapshot) -> Iterator[Filter | Problem]:
    given, namespace, path = asked.given, route.source.namespace, route.match.path
    if secret := given.get("auth-secret"):
        by_key = given.get("auth-secret-type") == "auth-map"
        form: logins.Form = "auth-map" if by_key else "auth-file"
        yield logins.basic(snapshot, namespace, secret, form, given.get("auth-realm", ""))
    if url := given.get("auth-url"):
        identity = given.get("auth-response-headers", "").split(",")
        sign_in = given.get("auth-signin", "")
        yield logins.forward(snapshot, namespace, url, identity, sign_in, route.host)
    for reference in asked.middlewares:
        key = middlewares.resolve(reference, namespace, snapshot)
        if isinstance(key, Problem):
            yield key
        else:
            made, problems = powers.filters(key.namespace, key.name, path, snapshot)
            yield from problems or made
