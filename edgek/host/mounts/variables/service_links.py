"""Computes the environment variables that tell a container where Services are. Pure.

Source: "Environment variables" on the Service page of the Kubernetes documentation.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from edgek.api.core import Service


def link_variables(services: Iterable[Service]) -> dict[str, str]:
    """Return the variables of every Service that has a cluster IP. A later Service wins."""
    return {name: value for service in services for name, value in _variables(service)}


def _variables(service: Service) -> Iterator[tuple[str, str]]:
    address, ports = service.spec.cluster_ip, service.spec.ports
    if not address or address == "None" or not ports:
        return
    name = _upper(service.metadata.name)
    host = f"[{address}]" if ":" in address else address
    yield f"{name}_SERVICE_HOST", address
    yield f"{name}_SERVICE_PORT", str(ports[0].port)
    for port in ports:
        protocol = port.protocol or "TCP"
        url = f"{protocol.lower()}://{host}:{port.port}"
        if port.name:
            yield f"{name}_SERVICE_PORT_{_upper(port.name)}", str(port.port)
        if port is ports[0]:
            yield f"{name}_PORT", url
        link = f"{name}_PORT_{port.port}_{protocol}"
        yield link, url
        yield f"{link}_PROTO", protocol.lower()
        yield f"{link}_PORT", str(port.port)
        yield f"{link}_ADDR", address


def _upper(name: str) -> str:
    return name.upper().replace("-", "_")
