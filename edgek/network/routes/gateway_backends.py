"""Finds the Service behind a backend of an HTTPRoute, and the TLS that a policy asks for. Pure."""

from __future__ import annotations

import base64
from collections.abc import Iterator
from functools import lru_cache

from attrs import evolve

from edgek.api.core import ConfigMap, Secret, Service, ServicePort
from edgek.api.kinds.httproute import BackendTLSPolicy, HTTPBackendRef, HTTPRoute
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.snapshot import Snapshot
from edgek.network.routes import targets
from edgek.network.routes.certificates import CERTIFICATES_KEPT, is_authority
from edgek.network.routes.gateways import attachments, not_granted, seniority
from edgek.network.routes.grants import is_granted
from edgek.network.routes.model import Backend, BackendTls, Problem


def service_port(
    route: HTTPRoute, ref: HTTPBackendRef, snapshot: Snapshot
) -> tuple[Service, ServicePort] | Problem:
    key = route.target(ref)
    if (ref.group, ref.kind) != ("", Service.KIND):
        message = f"backend {ref.name} is not a Service of the core group"
        return Problem("InvalidKind", message, "route to a Service")
    if not is_granted(route.key, key, snapshot):
        return not_granted(route.key, key)
    if (service := snapshot.get(Service, key.namespace, key.name)) is None:
        remedy = "create it, or correct the backend's name"
        return Problem("BackendNotFound", f"there is no Service {ref.name}", remedy)
    ports = {port.port: port for port in service.spec.ports if (port.protocol or "TCP") == "TCP"}
    if ref.port not in ports:
        remedy = f"name one of its ports (it has {', '.join(map(str, ports)) or 'none'})"
        return Problem("BackendNotFound", f"Service {ref.name} has no TCP port {ref.port}", remedy)
    if refused := targets.refusal(service):
        return evolve(refused, reason="BackendNotFound")
    return service, ports[ref.port]


def used(route: HTTPRoute, snapshot: Snapshot) -> list[tuple[Service, ServicePort]]:
    """The ports to which we send requests for the route."""
    refs = dict.fromkeys(route.backends() if attachments(route, snapshot) else ())
    found = (service_port(route, ref, snapshot) for ref in refs if ref.weight)
    return [each for each in found if not isinstance(each, Problem)]


def backend(route: HTTPRoute, ref: HTTPBackendRef, snapshot: Snapshot) -> Backend:
    made = Backend(route.target(ref).namespace, ref.name, ref.port or 0, weight=ref.weight)
    found = service_port(route, ref, snapshot)
    if isinstance(found, Problem):
        return evolve(made, missing=500)
    service, port = found
    policy = policy_of(service, port, snapshot)
    tls = tls_of(policy, snapshot) if policy else None
    if isinstance(tls, Problem):  # Nothing is sent as plain text instead.
        return made
    made = targets.located(made, service, port, snapshot)
    return evolve(made, tls=tls, http2=port.app_protocol == "kubernetes.io/h2c")


def policy_of(service: Service, port: ServicePort, snapshot: Snapshot) -> BackendTLSPolicy | None:
    """A policy for the port goes before one for the whole Service."""
    return _oldest(service.key, port.name, snapshot) or _oldest(service.key, None, snapshot)


def _oldest(service: ObjectKey, section: str | None, snapshot: Snapshot) -> BackendTLSPolicy | None:
    found = (
        policy
        for policy in snapshot.list(BackendTLSPolicy, service.namespace)
        if (service.name, section) in ((t.name, t.section_name) for t in policy.spec.target_refs)
    )
    return min(found, key=seniority, default=None)


def ancestors(policy: BackendTLSPolicy, snapshot: Snapshot) -> list[ObjectKey]:
    """Our Gateways that have a route to one of its Services."""
    names = (f"{policy.key.namespace}/{ref.name}" for ref in policy.spec.target_refs)
    routes = (route for name in names for route in snapshot.indexed(HTTPRoute, "Service", name))
    return sorted({each.gateway.key for route in routes for each in attachments(route, snapshot)})


def target_problems(policy: BackendTLSPolicy, snapshot: Snapshot) -> Iterator[Problem]:
    for ref in policy.spec.target_refs:
        key, section = ObjectKey(ref.kind, policy.key.namespace, ref.name), ref.section_name
        service = snapshot.get(Service, key.namespace, key.name)
        if service is None or section not in (None, *(port.name for port in service.spec.ports)):
            what = f"Service {ref.name}" + (f" with a port named {section}" if section else "")
            yield Problem("TargetNotFound", f"there is no {what}", "correct targetRefs")
        elif (first := _oldest(key, section, snapshot)) and first.key != policy.key:
            message = f"Service {ref.name} has the older BackendTLSPolicy {first.key.name}"
            yield Problem("Conflicted", message, "remove the target from one of the two")


def tls_of(policy: BackendTLSPolicy, snapshot: Snapshot) -> BackendTls | Problem:
    asked, pems = policy.spec.validation, []
    for ref in asked.ca_certificate_refs:
        if ref.group or ref.kind not in (ConfigMap.KIND, Secret.KIND):
            message = f"{ref.kind} {ref.name} cannot hold a CA's certificate"
            return Problem("InvalidKind", message, "name a ConfigMap or a Secret")
        found = snapshot.find(ObjectKey(ref.kind, policy.key.namespace, ref.name))
        text = found.data.get("ca.crt", "") if isinstance(found, ConfigMap | Secret) else ""
        pems.append(_authorities(text, is_base64=isinstance(found, Secret)))
        if not pems[-1]:
            message = f"there is no {ref.kind} {ref.name} with PEM certificates in the key ca.crt"
            remedy = "store the certificate of the backend's CA there"
            return Problem("InvalidCACertificateRef", message, remedy)
    return BackendTls(asked.hostname, "".join(pems) or "system")


@lru_cache(maxsize=CERTIFICATES_KEPT)
def _authorities(text: str, *, is_base64: bool) -> str:
    """The text, or "" if the proxy would refuse it."""
    pem = base64.b64decode(text).decode("latin-1") if is_base64 else text
    return f"{pem}\n" if is_authority(pem) else ""
