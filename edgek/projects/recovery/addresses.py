"""Says which of a project's addresses change when its services go to another host. It is pure."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.answers.moves import AddressChange
from edgek.api.core import Node, Service
from edgek.api.kinds import hostports
from edgek.api.kinds.service import held_addresses
from edgek.api.pod import Pod
from edgek.api.selectors import matches
from edgek.cluster.cache.snapshot import Snapshot
from edgek.projects.project import AnyWorkload
from edgek.projects.recovery.new_home import template_of


def host_bound_ports(workload: AnyWorkload, snapshot: Snapshot) -> list[int]:
    """Return the ports that it publishes on all of its host's addresses, and at no LoadBalancer."""
    template = template_of(workload)
    following = {
        port.port
        for service in snapshot.list(Service, workload.key.namespace)
        if held_addresses(service) and service.spec.selector
        if matches(service.spec.selector, template.metadata.labels)
        for port in service.spec.ports
    }
    ports = hostports.host_ports(Pod(metadata=workload.metadata, spec=template.spec))
    return sorted({port.port for port in ports if port.address == hostports.ANY} - following)


def changes(
    workload: AnyWorkload, old: str, new: str, snapshot: Snapshot
) -> Iterator[AddressChange]:
    """Yield what clients must change if the workload goes from one node to another.

    `new` is "" if that node is not known yet."""
    ports = host_bound_ports(workload, snapshot)
    if old != new and (ports or template_of(workload).spec.host_network):
        yield {
            "project": workload.key.namespace,
            "service": workload.key.name,
            "ports": ports,
            "old": address_of(old, snapshot),
            "new": address_of(new, snapshot),
        }


def address_of(name: str, snapshot: Snapshot) -> str:
    node = snapshot.get(Node, "", name)
    addresses = node.status.addresses if node else ()
    return next((each.address for each in addresses if each.type == "InternalIP"), name)
