"""Finds where the proxy sends the requests for a port of a Service. Pure."""

from __future__ import annotations

import re

from attrs import evolve

from edgek.api.core import Service, ServicePort
from edgek.api.kinds.endpointslice import SERVICE_NAME_LABEL, EndpointSlice
from edgek.api.kinds.service import HEADLESS
from edgek.api.machinery.dualstack import ipv4_of
from edgek.api.meta import LabelSelector
from edgek.cluster.cache.snapshot import Snapshot
from edgek.network.routes.model import Backend, Problem

_IN_CLUSTER = re.compile(r"\.svc(\.cluster\.local)?$")


def is_direct(service: Service) -> bool:
    """Whether the proxy itself chooses among the addresses, for want of a cluster IP."""
    return service.spec.cluster_ip == HEADLESS or service.spec.type == "ExternalName"


def refusal(service: Service) -> Problem | None:
    """`ingress.aliases` checks the addresses of every other name."""
    if not _IN_CLUSTER.search(name := _alias(service)):
        return None
    message = f"Service {service.key.name} is an alias for {name}, which is inside the cluster"
    remedy = "route to that Service itself, from its namespace or with a ReferenceGrant"
    return Problem("ServiceWithoutAddress", message, remedy)


def located(backend: Backend, service: Service, port: ServicePort, snapshot: Snapshot) -> Backend:
    """Return the backend with its address, its endpoints or its outside name."""
    if alias := _alias(service):
        number = port.target_port if isinstance(port.target_port, int) else 0
        return evolve(backend, endpoints=(), alias=(alias, number or port.port))
    if not is_direct(service):  # A new Service briefly has no address. That is not an error.
        return evolve(backend, address=ipv4_of(service.spec.cluster_ip or ""))
    slices = slices_of(backend, snapshot)
    every = [
        (endpoint.conditions, (address, offered.port))
        for each in slices
        for offered in each.ports
        if each.address_type == "IPv4"
        and offered.port
        and (offered.name or "") == (port.name or "")
        for endpoint in each.endpoints
        for address in endpoint.addresses[:1]
    ]
    ready = {place for state, place in every if state.ready is not False}
    ending = {place for state, place in every if state.serving}
    return evolve(backend, endpoints=tuple(sorted(ready or ending)))


def slices_of(backend: Backend, snapshot: Snapshot) -> list[EndpointSlice]:
    label = LabelSelector(match_labels={SERVICE_NAME_LABEL: backend.service})
    return list(snapshot.list(EndpointSlice, backend.namespace, label))


def _alias(service: Service) -> str:
    return (service.spec.external_name or "").lower().removesuffix(".")
