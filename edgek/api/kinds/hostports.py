"""The host ports that a pod uses, and conflicts between them.

The scheduler, the node's admission and the dataplane all use this one rule.

Source: kube-scheduler's plugins/nodeports and framework.HostPortInfo.
"""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import IPv6Address

from edgek.api.kinds.pod import Pod
from edgek.util.classes import evolve, frozen

# Marks a Node that allows hostNetwork pods (the grant host-network).
ALLOWED = "edgek.dev/host-network"
# On a pod, "true": its host ports also answer at localhost, and are not taken from other holders.
AS_DOCKER = "edgek.dev/docker-ports"
ANY = "0.0.0.0"  # hostIP of a port that is open at every address of the host
LOCALHOST = ("127.0.0.1", "127.0.1.1", "::1")  # Debian gives the second to the host's name.


@frozen(order=True)
class HostPort:
    port: int
    protocol: str  # TCP, UDP
    address: str
    container_port: int

    def __str__(self) -> str:
        where = "" if self.address == ANY else f"{self.address}:"
        return f"{where}{self.port}/{self.protocol}"

    def clashes(self, other: HostPort) -> bool:
        if (self.port, self.protocol) != (other.port, other.protocol):
            return False
        return self.address == other.address or ANY in (self.address, other.address)


def host_ports(pod: Pod) -> tuple[HostPort, ...]:
    """Returns the host ports of the regular containers and the sidecars."""
    sidecars = (c for c in pod.spec.init_containers if c.is_sidecar)
    return tuple(
        HostPort(p.host_port, p.protocol or "TCP", _plain(p.host_ip or ANY), p.container_port)
        for c in (*pod.spec.containers, *sidecars)
        for p in c.ports
        if p.host_port
    )


def published(pod: Pod) -> tuple[HostPort, ...]:
    """Returns the host ports, with those that Docker would open on loopback for them."""
    return with_localhost(host_ports(pod)) if as_docker(pod) else host_ports(pod)


def as_docker(pod: Pod) -> bool:
    return pod.metadata.annotations.get(AS_DOCKER) == "true"


def is_polite(pod: Pod) -> bool:
    """Whether it waits for a port that is in use. A plain hostPort takes it, as in Kubernetes."""
    return as_docker(pod) or any(is_loopback(port.address) for port in host_ports(pod))


def with_localhost(ports: tuple[HostPort, ...]) -> tuple[HostPort, ...]:
    return (*ports, *(evolve(p, address=a) for p in ports if p.address == ANY for a in LOCALHOST))


def is_loopback(address: str) -> bool:
    return address.startswith("127.") or address == "::1"


def _plain(address: str) -> str:
    """Normalises an IPv6 address, which has many spellings."""
    return str(IPv6Address(address)) if ":" in address else address


def taken(pod: Pod, others: Iterable[Pod]) -> tuple[HostPort, Pod] | None:
    """Returns the first host port of the pod that another pod holds, and that pod."""
    wanted = host_ports(pod)
    if not wanted:
        return None
    for other in others:
        for held in host_ports(other):
            for port in wanted:
                if port.clashes(held) and other.metadata.uid != pod.metadata.uid:
                    return port, other
    return None
