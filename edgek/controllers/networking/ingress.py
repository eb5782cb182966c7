"""Writes the status and Events of Ingresses of our class. The functions are pure.

The proxy on each node (`edgek/network/ingress`) does the routing. Every node serves every Ingress,
so the status lists the addresses of all reachable nodes. Errors appear in
`status.loadBalancer.ingress[].ports[].error`, as one reason each for ports 80 and 443. An Event
with the same reason gives the details.
"""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.core import Node, Secret, Service
from edgek.api.ingress import (
    Ingress,
    IngressClass,
    IngressLoadBalancerIngress,
    IngressLoadBalancerStatus,
    IngressPortStatus,
    IngressStatus,
)
from edgek.api.kinds.gateway import ReferenceGrant
from edgek.api.kinds.ingress_annotations import ignored_message
from edgek.api.kinds.middleware import Middleware
from edgek.api.kinds.node import is_placement_news
from edgek.api.meta import Object, ObjectKey
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result, every
from edgek.controllers.runtime.writes import put_status
from edgek.network.routes.ingress import annotations_of, is_ours, problems, rivals
from edgek.network.routes.model import HTTP, HTTPS, Problem

ADDRESSES_MAX = 8  # listed in the status; clients need one or two, and each change is a write


def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
    ingress = snapshot.get(Ingress, key.namespace, key.name)
    if ingress is None or ingress.metadata.deletion_timestamp is not None:
        return DONE
    found = problems(ingress, snapshot)
    if not found and not is_ours(ingress, snapshot):
        left = _has_our_status(ingress, snapshot)  # Any other status is its controller's.
        return Result(put_status(ingress, IngressStatus())) if left else DONE
    writes = put_status(ingress, _status(ingress, found, snapshot))
    ignored = ignored_message(annotations_of(ingress))
    hints = [Problem("AnnotationIgnored", ignored)] if ignored else []
    reported = found + hints if writes else ()
    return Result(writes, tuple(Notice(ingress, "Warning", p.reason, str(p)) for p in reported))


def _status(ingress: Ingress, found: list[Problem], snapshot: Snapshot) -> IngressStatus:
    first = {problem.port: problem.reason for problem in reversed(found)}
    numbers = (HTTP, HTTPS) if ingress.spec.tls else (HTTP,)
    ports = tuple(IngressPortStatus(port=n, error=first.get(n)) for n in numbers)
    served = (IngressLoadBalancerIngress(ip=ip, ports=ports) for ip in addresses(snapshot))
    return IngressStatus(load_balancer=IngressLoadBalancerStatus(ingress=tuple(served)))


def _has_our_status(ingress: Ingress, snapshot: Snapshot) -> bool:
    """Return whether `_status` wrote it. Other controllers list hosts too, but without ports."""
    ours = {a.address for node in snapshot.list(Node) for a in node.status.addresses}
    return any(
        entry.ip in ours and [port.port for port in entry.ports] in ([HTTP], [HTTP, HTTPS])
        for entry in ingress.status.load_balancer.ingress
    )


def addresses(snapshot: Snapshot) -> list[str]:
    """Return the addresses of the reachable nodes, sorted by node name."""
    there = (n for n in snapshot.list(Node) if n.metadata.name not in snapshot.presence.away)
    found = (a.address for n in there for a in n.status.addresses if a.type == "InternalIP")
    return list(dict.fromkeys(found))[:ADDRESSES_MAX]


# --- what concerns an Ingress ----------------------------------------------------------------


def _keys_of_ingress(ingress: Ingress, snapshot: Snapshot) -> Iterator[ObjectKey]:
    yield ingress.key
    yield from (other.key for other in rivals(ingress, snapshot))


def _possible_users(obj: Object, snapshot: Snapshot) -> Iterator[ObjectKey]:
    """Its namespace's Ingresses, and all whose login may use an object of another namespace."""
    yield from (ingress.key for ingress in snapshot.list(Ingress, obj.metadata.namespace or ""))
    yield from (ingress.key for ingress in snapshot.indexed(Ingress, "guarded", ""))


def _users(obj: Service | Secret, snapshot: Snapshot) -> Iterator[ObjectKey]:
    """The Ingresses that name it with their rivals, and all whose login may use it."""
    for ingress in snapshot.indexed(Ingress, obj.KIND, f"{obj.key.namespace}/{obj.key.name}"):
        yield from _keys_of_ingress(ingress, snapshot)
    yield from (ingress.key for ingress in snapshot.indexed(Ingress, "guarded", ""))


CONTROLLER = Controller(
    name="ingress",
    reconcile=reconcile,
    watches={
        Ingress: _keys_of_ingress,
        Service: _users,
        Secret: _users,
        ReferenceGrant: _possible_users,
        IngressClass: every(Ingress),
        Middleware: every(Ingress),
        Node: every(Ingress),
    },
    ignores=is_placement_news,
)
