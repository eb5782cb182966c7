"""Which listeners of a Gateway are served, with which certificates, and which routes attach. Pure.

The reasons of the problems are those of Gateway API's conditions.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterator

from edgek.api.core import Namespace, Secret
from edgek.api.kinds.gateway import GROUP, PORTS, SERVE, Gateway, GatewayClass, Listener
from edgek.api.kinds.httproute import HTTPRoute, ParentReference
from edgek.api.kinds.ingressclass import CLASS
from edgek.api.kinds.namespace import NAMESPACE_LABEL
from edgek.api.meta import Object, ObjectKey, get_condition
from edgek.api.selectors import matches
from edgek.cluster.cache.snapshot import Snapshot
from edgek.network.routes.certificates import pem_of, validity
from edgek.network.routes.grants import is_granted
from edgek.network.routes.model import Problem
from edgek.util.classes import frozen


@frozen
class Attachment:
    gateway: Gateway
    listener: Listener
    hosts: tuple[str, ...]  # that the route gets there; "" is every name


def seniority(obj: Object) -> tuple[str, ObjectKey]:
    made = obj.metadata.creation_timestamp
    return made.isoformat() if made else "", obj.key


def is_ours(gateway: Gateway, snapshot: Snapshot) -> bool:
    name = gateway.spec.gateway_class_name
    found = snapshot.get(GatewayClass, "", name)
    return name == CLASS if found is None else found.is_ours()


def class_problem(gateway: Gateway, snapshot: Snapshot) -> Problem | None:
    """Why nothing serves it. A controller that runs here accepts its class in the status."""
    name = gateway.spec.gateway_class_name
    found = snapshot.get(GatewayClass, "", name)
    accepted = get_condition(found.status.conditions, "Accepted") if found else None
    if is_ours(gateway, snapshot) or (accepted and accepted.status == "True"):
        return None
    message = f"there is no GatewayClass {name}"
    if found:
        message = f"no controller has accepted GatewayClass {name} ({found.spec.controller_name})"
    return Problem("Pending", message, f"let edgek serve it: `{serve_command(name, snapshot)}`")


def serve_command(name: str, snapshot: Snapshot) -> str:
    """The command that makes edgek serve a class. In a plan, the class may not be stored yet."""
    if (found := snapshot.get(GatewayClass, "", name)) is None:
        return f"edgek create gatewayclass {name}"
    if snapshot.find(found.key):
        return f"edgek annotate gatewayclass/{name} {SERVE}=true --overwrite"
    return f"edgek create gatewayclass {name} --for {shlex.quote(found.spec.controller_name)}"


def not_granted(source: ObjectKey, target: ObjectKey) -> Problem:
    message = f"no ReferenceGrant allows the reference to {target}"
    whom = f"from kind {source.kind} of namespace {source.namespace}"
    return Problem("RefNotPermitted", message, f"create one in {target.namespace}, {whom}")


def within(name: str, pattern: str) -> bool:
    """Whether the pattern, a name or a wildcard or "", matches all that the name matches."""
    return pattern in ("", name) or (pattern[0] == "*" and name.endswith(pattern[1:]))


# --- listeners -------------------------------------------------------------------------------


def refusal(listener: Listener) -> Problem | None:
    name, protocol, port = f"listener {listener.name}", listener.protocol, listener.port
    if protocol not in PORTS:
        message = f"{name} has protocol {protocol}, and only HTTP and HTTPS are served"
        return Problem("UnsupportedProtocol", message, "use a Service of type LoadBalancer")
    if port != PORTS[protocol]:
        message = f"{name} has port {port}, and {protocol} is served only on {PORTS[protocol]}"
        return Problem("PortUnavailable", message, f"set its port to {PORTS[protocol]}")
    return None


def takes_routes(listener: Listener) -> bool:
    kinds = [(kind.group, kind.kind) for kind in listener.allowed_routes.kinds]
    return listener.protocol in PORTS and (not kinds or (GROUP, HTTPRoute.KIND) in kinds)


def kind_problems(listener: Listener) -> Iterator[Problem]:
    for kind in listener.allowed_routes.kinds:
        if (kind.group, kind.kind) != (GROUP, HTTPRoute.KIND):
            message = f"listener {listener.name} allows {kind.kind}, which edgek does not serve"
            yield Problem("InvalidRouteKinds", message, "remove it from allowedRoutes.kinds")


def secrets(gateway: Gateway, listener: Listener, snapshot: Snapshot) -> Iterator[Secret | Problem]:
    """Each of the listener's TLS Secrets, or why it cannot be served."""
    for ref in listener.certificates():
        key = ObjectKey(ref.kind, ref.namespace or gateway.key.namespace, ref.name)
        if (ref.group, ref.kind) != ("", Secret.KIND):
            message = f"certificate {ref.name} is not a Secret of the core group"
            yield Problem("InvalidCertificateRef", message, "remove its group and kind")
        elif not is_granted(gateway.key, key, snapshot):
            yield not_granted(gateway.key, key)
        elif problem := pem_of(key.namespace, key.name, snapshot)[1]:
            yield Problem("InvalidCertificateRef", problem.message, problem.remedy, about=key)
        elif secret := snapshot.get(Secret, key.namespace, key.name):
            yield secret


def secret_for(
    host: str, gateway: Gateway, listener: Listener, snapshot: Snapshot
) -> Secret | None:
    """The listener's first usable Secret whose certificate is for the host name."""
    usable = (each for each in secrets(gateway, listener, snapshot) if isinstance(each, Secret))
    return next((s for s in usable if (v := validity(s.data["tls.crt"])) and v.covers(host)), None)


def narrower(gateway: Gateway, listener: Listener) -> Iterator[str]:
    """The host names that other listeners on its port take from this one."""
    for other in gateway.spec.listeners:
        name = other.hostname
        beside = name and name != listener.hostname and other.port == listener.port
        if name and beside and within(name, listener.hostname or "") and not refusal(other):
            yield name


# --- attachment ------------------------------------------------------------------------------


def routes_of(gateway: Gateway, snapshot: Snapshot) -> tuple[HTTPRoute, ...]:
    """The routes that name it as a parent."""
    return snapshot.indexed(HTTPRoute, "Gateway", f"{gateway.key.namespace}/{gateway.key.name}")


def parent_of(route: HTTPRoute, ref: ParentReference, snapshot: Snapshot) -> Gateway | None:
    return snapshot.get(Gateway, ref.namespace or route.key.namespace, ref.name)


def attachments(route: HTTPRoute, snapshot: Snapshot) -> list[Attachment]:
    found = (attach(route, ref, snapshot) for ref in route.spec.parent_refs)
    return [each for result in found if isinstance(result, list) for each in result]


def attach(
    route: HTTPRoute, ref: ParentReference, snapshot: Snapshot
) -> list[Attachment] | Problem:
    """Where the route is served, or why not. It is [] for another controller's Gateway."""
    gateway, title = parent_of(route, ref, snapshot), route.target(ref)
    if gateway is None:
        remedy = "create it, or correct parentRefs"
        return Problem("NoMatchingParent", f"there is no {title}", remedy)
    if not is_ours(gateway, snapshot):
        is_theirs = snapshot.get(GatewayClass, "", gateway.spec.gateway_class_name)
        return [] if is_theirs else class_problem(gateway, snapshot) or []
    if not (named := [each for each in gateway.spec.listeners if ref.names(each)]):
        message = f"{title} has no listener with this sectionName and port"
        return Problem("NoMatchingParent", message, "correct parentRefs")
    if all(refusals := [refusal(each) for each in named]) and (why := refusals[0]):
        return Problem("NoMatchingParent", f"{title}: {why.message}", why.remedy)
    served = [each for each in named if not refusal(each) and takes_routes(each)]
    if not (allowed := [each for each in served if allows(gateway, each, route, snapshot)]):
        message = f"no listener of {title} allows HTTPRoutes of namespace {route.key.namespace}"
        return Problem("NotAllowedByListeners", message, "change the listener's allowedRoutes")
    found = [Attachment(gateway, each, _hosts(gateway, each, route)) for each in allowed]
    if served_there := [each for each in found if each.hosts]:
        return served_there
    message = f"no listener of {title} that it may use gets the requests for its host names"
    return Problem("NoMatchingListenerHostname", message, "correct hostnames or sectionName")


def allows(gateway: Gateway, listener: Listener, route: HTTPRoute, snapshot: Snapshot) -> bool:
    rule, name = listener.allowed_routes.namespaces, route.key.namespace
    if rule.from_ != "Selector" or rule.selector is None:
        return rule.from_ == "All" or name == gateway.key.namespace
    namespace = snapshot.get(Namespace, "", name)
    labels = namespace.metadata.labels if namespace else {}
    return matches(rule.selector, {**labels, NAMESPACE_LABEL: name})


def _hosts(gateway: Gateway, listener: Listener, route: HTTPRoute) -> tuple[str, ...]:
    own, taken = listener.hostname or "", list(narrower(gateway, listener))
    both = (
        name if within(name, own) else own
        for name in route.spec.hostnames or ("",)
        if within(name, own) or within(own, name)
    )
    return tuple(name for name in dict.fromkeys(both) if not any(within(name, t) for t in taken))
