"""Decides which Services may have one LoadBalancer address together. Pure.

The allocator and the verdict both ask here, so they give the same reason. Only an administrator may
write a Service that shares with another namespace (`access/powers.py`).
"""

from __future__ import annotations

from edgek.api.core import Service
from edgek.api.kinds.service import (
    MOVE_ADDRESS,
    SHARING_KEYS,
    held_addresses,
    is_outside,
    requested_address,
    requested_addresses,
    sharing_key,
)
from edgek.api.machinery.dualstack import family
from edgek.cluster.cache.snapshot import Snapshot


def obstacle(service: Service, ip: str, snapshot: Snapshot) -> str:
    """Return which holder keeps the Service from that address and why, or "".

    A new request never displaces a holder. Of two holders that conflict, the older one stays.
    """
    held = ip in held_addresses(service)
    for other in sorted(snapshot.indexed(Service, "external", ip), key=seniority):
        if held and seniority(other) >= seniority(service):
            break
        if why := conflict(service, other, ip):
            return f"belongs to {other.key.title_in(service.key.namespace)}, and {why}"
    return ""


def conflict(a: Service, b: Service, ip: str) -> str:
    """Return why two Services cannot both have that address, or ""."""
    if common := _ports(a) & _ports(b):
        return f"both use port {min(common)}"
    keys, together = {sharing_key(a), sharing_key(b)}, a.key.namespace == b.key.namespace
    asked = ip in (*requested_addresses(a), *requested_addresses(b))
    if len(keys) == 1 and "" not in keys:
        agreed = together or asked
    else:
        agreed = together and asked and "" in keys
    if not agreed:
        return f"sharing needs the same annotation {SHARING_KEYS[0]} on both"
    # One host announces the address, and it needs an endpoint of each Local Service.
    local = a.spec.external_traffic_policy == b.spec.external_traffic_policy == "Local"
    if local and not (together and a.spec.selector and a.spec.selector == b.spec.selector):
        return "both have externalTrafficPolicy Local but select different pods"
    return ""


def partners(service: Service, snapshot: Snapshot) -> list[Service]:
    """Return the namespace's other LoadBalancers with the same sharing key, oldest first."""
    if not (key := sharing_key(service)):
        return []
    others = (s for s in snapshot.list(Service, service.key.namespace) if s.key != service.key)
    found = (s for s in others if s.spec.type == "LoadBalancer" and sharing_key(s) == key)
    return sorted((s for s in found if not s.metadata.deletion_timestamp), key=seniority)


def awaits_consent(service: Service, ip: str, snapshot: Snapshot) -> bool:
    """Whether the Service keeps another address, because its request may predate an upgrade.

    Older agents ignored annotations and shared nothing. Admission marks a request that changes.
    """
    holds_another = any(family(held) == family(ip) for held in held_addresses(service))
    if not holds_another or not is_outside(ip) or MOVE_ADDRESS in service.metadata.annotations:
        return False
    return ip != requested_address(service.spec) or bool(snapshot.indexed(Service, "external", ip))


def ungranted(service: Service) -> list[str]:
    return [ip for ip in requested_addresses(service) if ip not in held_addresses(service)]


def seniority(service: Service) -> tuple[bool, str, str]:
    at = service.metadata.creation_timestamp
    return (at is None, at.isoformat() if at is not None else "", service.metadata.uid or "")


def _ports(service: Service) -> set[str]:
    return {f"{port.port}/{port.protocol or 'TCP'}" for port in service.spec.ports}
