"""Translates `x-edgek.address`, at which published ports answer on whichever host they are."""

from __future__ import annotations

from collections.abc import Mapping

from edgek.api.document import Doc
from edgek.api.kinds.service import OWN_ADDRESS, is_outside
from edgek.projects.compose.draft import Draft, Node, Unit


def publish(draft: Draft, addresses: Mapping[Unit, Node]) -> None:
    """Add a LoadBalancer for each service that has an address, and ports on all addresses.
    It needs no pool and opens no NodePort."""
    for at in {at.path: at for at in addresses.values() if at.value is not None}.values():
        units = [unit for unit, own in addresses.items() if own.path == at.path and _ports(unit)]
        if not isinstance(at.value, str) or ":" in at.value or not is_outside(at.value):
            hint = "choose an unused one of your LAN, such as 192.168.1.50"
            draft.refuse(at, "expected an IPv4 address of a LAN", hint)
        elif not units:
            message = "it has no effect, because no port is published on all addresses"
            draft.warn(at, message, 'list one under `ports`, as in "8080:80"')
        else:
            for unit in units:
                _add_balancer(draft, unit, at)


def _ports(unit: Unit) -> list[Doc]:
    ports = unit.container.get("ports", ())
    return [port for port in ports if "hostPort" in port and "hostIP" not in port]


def _add_balancer(draft: Draft, unit: Unit, at: Node) -> None:
    spec: Doc = {
        "type": "LoadBalancer",
        "loadBalancerIP": at.value,
        "selector": dict(unit.selector),
        # Like a published port, it leads to the host's own container, even an unhealthy one.
        "publishNotReadyAddresses": True,
        "trafficDistribution": "PreferSameNode",
    }
    for port in _ports(unit):
        number, protocol = port["hostPort"], port.get("protocol", "TCP")
        entry = {"name": f"{protocol.lower()}-{number}", "port": number, "protocol": protocol}
        draft.append(spec, "ports", at, {**entry, "targetPort": port["containerPort"]})
    service = draft.add("v1", "Service", f"{unit.name}-address", at, unit.name, spec=spec)
    service["metadata"]["annotations"] = {OWN_ADDRESS: "true"}
