"""Pods, NetworkPolicies, and a table that says whether a virtual packet passes."""

from __future__ import annotations

from edgek.api.codec import structure
from edgek.api.container import Container, ContainerPort
from edgek.api.core import Namespace
from edgek.api.decoding.decode import admit
from edgek.api.machinery.dualstack import ipv6_of
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.api.pod import Pod, PodSpec, PodStatus
from edgek.network.nftables.desired_state import DesiredState
from edgek.network.nftables.expressions import TCP
from edgek.network.nftables.render import dns_ports, hairpins
from edgek.network.nftables.rules import program
from edgek.network.policy.compiler import PolicyGuard
from tests.fakes.nftables import FakeTable, Packet

PREFIX = "fd65:6467:6b::/96"
WORLD = "2001:470::/96"
PROGRAM = program("10.42.0.0/16", "10.43.0.0/16", ipv6_prefix=PREFIX)
GATEWAY, DNS, HOST = "10.42.0.1", "10.43.0.10", "192.0.2.1"
WEB, DB, FAR, OTHER = "10.42.0.2", "10.42.0.3", "10.42.7.4", "10.42.0.5"
STRANGER = "198.51.100.9"
PORTS = (ContainerPort(container_port=8080, name="http"), ContainerPort(container_port=9000))


def pod(name: str, address: str, namespace: str = "d", node: str = "n1", **labels: str) -> Pod:
    return Pod(
        metadata=ObjectMeta(name=name, namespace=namespace, labels={"app": name, **labels}),
        spec=PodSpec(node_name=node, containers=(Container(name="c", ports=PORTS),)),
        status=PodStatus(pod_ip=address),
    )


def grouped(number, node, *networks, namespace="d"):
    labels = {f"network.edgek.dev/{name}": "true" for name in networks}
    return pod(f"p{number}", f"10.42.{node[1]}.{number}", namespace, node, **labels)


PODS = (
    pod("web", WEB),
    pod("db", DB),
    pod("far", FAR, node="n2"),
    pod("other", OTHER, namespace="e", tier="back"),
)
NAMESPACES = (
    Namespace(metadata=ObjectMeta(name="d", labels={"team": "one"})),
    Namespace(metadata=ObjectMeta(name="e", labels={"team": "two"})),
)


def policy(name: str = "p", app: str | None = "web", **spec: object):
    selector = {"matchLabels": {"app": app}} if app else {}
    document = {
        "apiVersion": "networking.k8s.io/v1",
        "kind": "NetworkPolicy",
        "metadata": {"name": name, "namespace": "d"},
        "spec": {"podSelector": selector, **spec},
    }
    return structure(admit(document, create=True))


class GuardedTable:
    """A table under a guard, kept in step by the book's own changes."""

    def __init__(self, *policies, pods=PODS):
        self.blocks = "IPBlock" in str(policies)  # say something of one family
        self.desired = DesiredState()
        self.guard = PolicyGuard("n1", "10.42.0.0/16", (DNS, ipv6_of(PREFIX, DNS)), 5533)
        self.guard.serve_dns(GATEWAY)
        self.desired.put(ObjectKey("", "", "dns"), dns_ports(DNS, GATEWAY, 5533))
        self.desired.set_elements("hairpins", hairpins([WEB, DB, OTHER], GATEWAY))
        self.table = FakeTable()
        self.guard.reload(policies, NAMESPACES, pods)
        self.guard.write(self.desired)
        self.table.install(PROGRAM, (1,), self.desired.stream())
        self.desired.settle()

    def say(self, *policies, pods=PODS) -> None:
        self.guard.reload(policies, NAMESPACES, pods)
        self.keep()

    def put(self, pod: Pod) -> None:
        self.guard.put(pod.key, pod)
        self.keep()

    def keep(self) -> None:
        self.guard.write(self.desired)
        self.table.change(PROGRAM, self.desired.take(), ())
        whole = {name: dict(held) for name, held in self.desired.elements().items()}
        assert self.table.read().elements == whole

    def ask(self, source: str, to: str, port: int = 8080, protocol: int = TCP, **kw) -> bool:
        """Whether it may; by IPv6 it may exactly if it may by IPv4."""
        answer = self._walk(source, to, source, port, protocol, kw)
        if not self.blocks:
            assert answer == self.ask6(source, to, port, protocol, **kw), "by IPv6"
        return answer

    def ask6(self, source: str, to: str, port: int = 8080, protocol: int = TCP, **kw) -> bool:
        """The same between the addresses beside these, or between others of IPv6."""
        prefixes = {STRANGER: WORLD}
        ends = (a if ":" in a else ipv6_of(prefixes.get(a, PREFIX), a) for a in (source, to))
        return self._walk(*ends, source, port, protocol, kw)

    def _walk(self, source: str, to: str, who: str, port: int, protocol: int, kw: dict) -> bool:
        came = "pod" if who.startswith("10.42.0.") else "outside"
        came = "host" if who == GATEWAY else came
        packet = Packet(
            source=source, destination=to, port=port, protocol=protocol, came=came, **kw
        )
        own = (GATEWAY, HOST, ipv6_of(PREFIX, GATEWAY), ipv6_of(PREFIX, HOST))
        return self.table.walk(packet, own).verdict in ("forward", "local")
