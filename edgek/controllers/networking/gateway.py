"""Writes the status of Gateway API's objects, as far as they are ours. The functions are pure.

A condition is False with the reason of the first problem that `edgek.network.routes` finds.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any

from edgek.api.core import ConfigMap, Namespace, Node, Secret, Service
from edgek.api.kinds.gateway import (
    CONTROLLER,
    Gateway,
    GatewayClass,
    GatewayClassStatus,
    GatewayStatus,
    GatewayStatusAddress,
    Listener,
    ListenerStatus,
    ReferenceGrant,
    RouteGroupKind,
)
from edgek.api.kinds.httproute import (
    BackendTLSPolicy,
    HTTPRoute,
    HTTPRouteStatus,
    ParentReference,
    PolicyAncestorStatus,
    PolicyStatus,
    RouteParentStatus,
)
from edgek.api.kinds.middleware import Middleware
from edgek.api.machinery.times import from_epoch
from edgek.api.meta import Condition, Object, ObjectKey, get_condition, set_condition
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.networking.ingress import addresses
from edgek.controllers.runtime.types import DONE, Controller, Group, MapToKeys, Result, every
from edgek.controllers.runtime.writes import put_status
from edgek.network.routes import gateway_backends, gateway_rules, gateways
from edgek.network.routes.model import Problem

ANCESTORS_MAX = 16  # as Gateway API
Conditions = tuple[Condition, ...]


def _conditions(
    obj: Object, old: Conditions, now: float, **found: Iterable[object] | Condition
) -> Conditions:
    """Each argument names a condition, which is True unless there is a Problem among its values."""
    for type_, values in found.items():
        if isinstance(values, Condition):
            status, reason, message = values.status, values.reason, values.message
        elif problem := next((each for each in values if isinstance(each, Problem)), None):
            status, reason, message = "False", problem.reason, str(problem)
        else:
            status, reason, message = "True", type_, ""
        new = Condition(
            type=type_,
            status=status,
            reason=reason,
            message=message,
            observed_generation=obj.metadata.generation,
            facts=values.facts if isinstance(values, Condition) else {},
        )
        old = set_condition(old, new, from_epoch(now))
    return old


def _class_status(class_: GatewayClass, snapshot: Snapshot, now: float) -> GatewayClassStatus:
    old = class_.status.conditions
    if not class_.is_ours():
        return GatewayClassStatus() if _is_signed(old) else class_.status
    note = "" if class_.spec.controller_name == CONTROLLER else "edgek serves it"
    accepted = Condition(
        type="Accepted",
        status="True",
        reason="Accepted",
        message=note,
        facts={"servedBy": "edgek"} if note else {},
    )
    return GatewayClassStatus(conditions=_conditions(class_, old, now, Accepted=accepted))


def _is_signed(conditions: Conditions) -> bool:
    accepted = get_condition(conditions, "Accepted")
    return accepted is not None and accepted.facts.get("servedBy") == "edgek"


def _gateway_status(gateway: Gateway, snapshot: Snapshot, now: float) -> GatewayStatus:
    old = gateway.status.conditions
    if not gateways.is_ours(gateway, snapshot):
        return GatewayStatus() if _is_signed(old) else gateway.status
    attached = [
        name
        for route in gateways.routes_of(gateway, snapshot)
        for name in {
            each.listener.name
            for each in gateways.attachments(route, snapshot)
            if each.gateway.key == gateway.key
        }
    ]
    listeners = tuple(
        _listener_status(gateway, each, attached.count(each.name), snapshot, now)
        for each in gateway.spec.listeners
    )
    served = [each for each in gateway.spec.listeners if not gateways.refusal(each)]
    accepted = Condition(
        type="Accepted",
        status=str(bool(served)),
        reason="Accepted" if len(served) == len(listeners) else "ListenersNotValid",
        message=f"edgek serves {len(served)} of {len(listeners)} listeners",
        facts={"servedBy": "edgek"},
    )
    hosts = tuple(GatewayStatusAddress(value=ip) for ip in addresses(snapshot))
    lacking = (
        None if served else Problem("Invalid", "no listener is served"),
        None if hosts else Problem("AddressNotAssigned", "no host can be reached"),
    )
    conditions = _conditions(gateway, old, now, Accepted=accepted, Programmed=lacking)
    return GatewayStatus(addresses=hosts, conditions=conditions, listeners=listeners)


def _listener_status(
    gateway: Gateway, listener: Listener, routes: int, snapshot: Snapshot, now: float
) -> ListenerStatus:
    old = next((s.conditions for s in gateway.status.listeners if s.name == listener.name), ())
    refusal, secrets = gateways.refusal(listener), [*gateways.secrets(gateway, listener, snapshot)]
    faults = (each for each in (refusal, *secrets) if isinstance(each, Problem))
    conditions = _conditions(
        gateway,
        old,
        now,
        Accepted=(refusal,),
        ResolvedRefs=(*gateways.kind_problems(listener), *secrets),
        Programmed=(Problem("Invalid", fault.message) for fault in faults),
    )
    kinds = (RouteGroupKind(kind=HTTPRoute.KIND),) if gateways.takes_routes(listener) else ()
    return ListenerStatus(
        name=listener.name, supported_kinds=kinds, attached_routes=routes, conditions=conditions
    )


def _route_status(route: HTTPRoute, snapshot: Snapshot, now: float) -> HTTPRouteStatus:
    parents = [each for each in route.status.parents if each.controller_name != CONTROLLER]
    old = {p.parent_ref: p.conditions for p in route.status.parents if p not in parents}
    unresolved = gateway_rules.unresolved(route, snapshot)
    for ref in route.spec.parent_refs:
        gateway = gateways.parent_of(route, ref, snapshot)
        if gateway is not None and gateways.is_ours(gateway, snapshot):
            found = (gateways.attach(route, ref, snapshot),)
            made = _conditions(
                route, old.get(ref, ()), now, Accepted=found, ResolvedRefs=unresolved
            )
            parents.append(
                RouteParentStatus(parent_ref=ref, controller_name=CONTROLLER, conditions=made)
            )
    return HTTPRouteStatus(parents=tuple(parents))


def _policy_status(policy: BackendTLSPolicy, snapshot: Snapshot, now: float) -> PolicyStatus:
    entries = [each for each in policy.status.ancestors if each.controller_name != CONTROLLER]
    old = {a.ancestor_ref: a.conditions for a in policy.status.ancestors if a not in entries}
    tls = gateway_backends.tls_of(policy, snapshot)
    refused = list(gateway_backends.target_problems(policy, snapshot))
    if isinstance(tls, Problem):
        refused.append(Problem("NoValidCACertificate", tls.message, tls.remedy))
    for key in gateway_backends.ancestors(policy, snapshot):
        ref = ParentReference(namespace=key.namespace, name=key.name)
        made = _conditions(policy, old.get(ref, ()), now, Accepted=refused, ResolvedRefs=(tls,))
        entries.append(
            PolicyAncestorStatus(ancestor_ref=ref, controller_name=CONTROLLER, conditions=made)
        )
    return PolicyStatus(ancestors=tuple(entries[:ANCESTORS_MAX]))


def _controller(
    cls: type[Object],
    status_of: Callable[[Any, Snapshot, float], object],
    any_of: Iterable[type[Object]] = (),
    watches: Mapping[type[Object], MapToKeys] | None = None,
) -> Controller:
    """A change to an object of the kinds `any_of` concerns every object of the kind `cls`."""

    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        obj = snapshot.get(cls, key.namespace, key.name)
        if obj is None or obj.metadata.deletion_timestamp is not None:
            return DONE
        return Result(put_status(obj, status_of(obj, snapshot, now)))

    own: dict[type[Object], MapToKeys] = {cls: lambda obj, _: (obj.key,)}
    return Controller(
        cls.KIND.lower(), reconcile, {**own, **dict.fromkeys(any_of, every(cls)), **(watches or {})}
    )


def _naming(cls: type[Object]) -> MapToKeys:
    """The objects of this kind that name the changed one. They have an index by its kind."""
    return lambda obj, snapshot: (
        each.key for each in snapshot.indexed(cls, obj.KIND, f"{obj.key.namespace}/{obj.key.name}")
    )


def _with_extensions(_: Object, snapshot: Snapshot) -> Iterator[ObjectKey]:
    return (route.key for route in snapshot.list(HTTPRoute) if any(route.extensions()))


def _routes_to(service: Service, snapshot: Snapshot) -> Iterable[ObjectKey | Group]:
    """A Middleware can name a Service too."""
    return (*_naming(HTTPRoute)(service, snapshot), *_with_extensions(service, snapshot))


_ATTACHING = (GatewayClass, Namespace, ReferenceGrant)
CLASSES = _controller(GatewayClass, _class_status)
GATEWAYS = _controller(
    Gateway, _gateway_status, (*_ATTACHING, HTTPRoute, Node), {Secret: _naming(Gateway)}
)
ROUTES = _controller(
    HTTPRoute,
    _route_status,
    _ATTACHING,
    {
        Gateway: _naming(HTTPRoute),
        Service: _routes_to,
        Secret: _with_extensions,
        Middleware: _with_extensions,
    },
)
POLICIES = _controller(
    BackendTLSPolicy,
    _policy_status,
    (*_ATTACHING, BackendTLSPolicy, Gateway, HTTPRoute, Service, ConfigMap, Secret),
)
