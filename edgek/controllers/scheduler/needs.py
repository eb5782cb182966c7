"""What a pod needs from its host. The scheduler, the verdicts and `edgek plan` all ask here."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from edgek.api.core import Node
from edgek.api.grant import HOST_NETWORK, LOWEST_PORT, PRIVILEGED, host_command
from edgek.api.kinds.hostports import ALLOWED
from edgek.api.kinds.runtimeclass import RuntimeClass
from edgek.api.kinds.workloadpolicy import LAN_COMMAND
from edgek.api.pod import Pod
from edgek.api.podspec.devices import classes, host_paths
from edgek.api.remedies.steps import Command, Expanded, Step
from edgek.cluster.cache.claims import pinned_node
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.policies import lan_policy
from edgek.controllers.scheduling.affinity import admits
from edgek.controllers.scheduling.filters import tolerated
from edgek.controllers.scheduling.need import Need, granted
from edgek.network.addresses.external import devices_near, networks_of
from edgek.util.classes import evolve, frozen

FIRST_HIGH_PORT = 1024
NODES_NAMED_MAX = 3


def needs(pod: Pod, snapshot: Snapshot) -> Iterator[Need]:
    containers = (*pod.spec.init_containers, *pod.spec.containers)
    if pod.spec.sees_host:
        from edgek.controllers.scheduling import monitoring

        yield from monitoring.needs(pod)
    if pod.spec.host_network:
        yield from _of_host_network(port.container_port for c in containers for port in c.ports)
    if any(classes(c) or host_paths(pod.spec, c) for c in containers):
        from edgek.controllers.scheduling import devices

        yield from devices.needs(pod, snapshot.list(Node))
    if policy := lan_policy(pod, snapshot):
        yield evolve(granted("lan", "a grant for a LAN address"), command=LAN_COMMAND)
        if policy.spec.lan and "/" in policy.spec.lan.address:
            yield from _of_fixed_address(policy.spec.lan.address.partition("/")[0], snapshot)
    if name := pod.spec.runtime_class_name:
        from edgek.controllers.scheduling.devices import of_runtime_class

        yield from of_runtime_class(name, snapshot.get(RuntimeClass, "", name), snapshot.list(Node))
    if any(c.security_context and c.security_context.privileged for c in containers):
        yield granted(PRIVILEGED, "a grant for privileged containers")
    if any(v.nfs or v.host_path or v.persistent_volume_claim for v in pod.spec.volumes):
        from edgek.controllers.scheduler import folders, shares

        yield from shares.needs(pod, snapshot)
        yield from folders.needs(pod, snapshot)


def _of_fixed_address(ip: str, snapshot: Snapshot) -> Iterator[Need]:
    """If a granted interface is on the address's network, those on other networks will not do.
    One without an address, such as a VLAN only for pods, may be on any."""
    devices, nodes = devices_near(ip, snapshot), snapshot.list(Node)
    lans = {n.key.name: g.options.get("interface") for n in nodes for g in n.grants("lan")}
    if near := {name for name, device in devices.items() if device == lans.get(name)}:
        known = {n.key.name for n in nodes if lans.get(n.key.name) in networks_of(n).values()}
        what = f"a grant for the LAN of {ip}"
        yield Need(what, LAN_COMMAND, lambda node: node.key.name not in known - near)


def _of_host_network(ports: Iterable[int]) -> Iterator[Need]:
    port = min(ports, default=FIRST_HIGH_PORT)
    option = ("--lowest-port", str(port)) if port < FIRST_HIGH_PORT else ()
    command = host_command(HOST_NETWORK, *option)
    yield Need(
        "a grant for hostNetwork", command, lambda n: n.metadata.labels.get(ALLOWED) == "true"
    )
    if option:  # A pod need not listen on every port that it declares.
        what = f"the right to listen on the host's port {port}"
        yield Need(what, command, lambda node: lowest_port(node) <= port, required=False)


def lowest_port(node: Node) -> int:
    """Return the lowest port on which a hostNetwork pod can listen."""
    grant = node.grant(HOST_NETWORK)
    text = grant.options.get(LOWEST_PORT, "") if grant is not None else ""
    return int(text) if text.isdecimal() else FIRST_HIGH_PORT


def refusal(wanted: Iterable[Need], node: Node) -> str:
    """Return why the scheduler refuses the node, or ""."""
    return next((f"node(s) lacked {n.what}" for n in wanted if n.required and not n.met(node)), "")


@frozen
class UnmetNeeds:
    """The needs that keep a pod from these nodes. Meeting them on one of the nodes is enough."""

    needs: tuple[Need, ...]
    nodes: tuple[str, ...]

    @property
    def required(self) -> bool:
        return any(need.required for need in self.needs)

    @property
    def what(self) -> str:
        return " and ".join(dict.fromkeys(need.what for need in self.needs))

    @property
    def remedy(self) -> str:
        commands = dict.fromkeys(f"`{need.command}`" for need in self.needs)
        run = f"on node {' or '.join(self.nodes[:NODES_NAMED_MAX])}, run {' and '.join(commands)}"
        return ", ".join((run, *dict.fromkeys(need.then for need in self.needs if need.then)))

    def step(self, condition: str = "") -> Step:
        """Return the step for the first node. `edgek why` names the others that would do."""
        afterwards = "".join(dict.fromkeys(f", {need.then}" for need in self.needs if need.then))
        line = Command((Expanded(" && ".join(dict.fromkeys(n.command for n in self.needs))),))
        return Step("run", line, afterwards, host=self.nodes[0], condition=condition)


def lacking(pod: Pod, snapshot: Snapshot) -> UnmetNeeds | None:
    """Return what the pod's node lacks or, if it has none yet, the suitable nodes that lack least.

    Return None if one of them lacks nothing, or if no node would suit the pod anyway.
    """
    if not (wanted := tuple(dict.fromkeys(needs(pod, snapshot)))):
        return None
    nodes: dict[tuple[Need, ...], list[str]] = {}
    for node in _candidates(pod, snapshot):
        nodes.setdefault(tuple(n for n in wanted if not n.met(node)), []).append(node.key.name)
    least = min(nodes, key=lambda unmet: (sum(n.required for n in unmet), len(unmet)), default=())
    return UnmetNeeds(least, tuple(sorted(nodes[least]))) if least else None


def _candidates(pod: Pod, snapshot: Snapshot) -> Iterator[Node]:
    only = pod.spec.node_name or pinned_node(pod, snapshot)
    for node in snapshot.list(Node):
        if only in ("", node.key.name):
            taints = (taint for taint in node.spec.taints if taint.effect != "PreferNoSchedule")
            if pod.spec.node_name or (admits(pod, node) and all(tolerated(pod, t) for t in taints)):
                yield node
