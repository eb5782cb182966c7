"""Says on which host a Compose service runs. Pure."""

from __future__ import annotations

from edgek.api.document import Doc
from edgek.api.podspec.options import ON_EVERY_HOST
from edgek.projects.compose.draft import SERVICE, Draft, Unit
from edgek.projects.compose.services import networks


def place(draft: Draft) -> None:
    """Give each pod the node or the affinity that its data, ports and peers call for."""
    _pin_host_data(draft)
    at_folders = {draft.units[key].owner for key, _ in draft.folders}
    free = [unit for unit in draft.units.values() if unit.owner not in at_folders]
    for unit in free:
        if draft.site.node and "ports" in unit.container and "nodeName" not in unit.pod:
            _keep_ports_here(draft, unit)
    for unit in free:
        is_single = unit.workload["spec"].get("replicas", 1) == 1
        is_placed = unit.pod.keys() & {"nodeName", "affinity"}
        if is_single and not is_placed and networks.has_peers(draft, unit):
            unit.pod["affinity"] = _near(draft.site.node)  # Another host changes its address.


def _pin_host_data(draft: Draft) -> None:
    """Pin the pods that have data on the host, and all that share a claim with them."""
    units = draft.units.values()
    pinned = [u for u in units if u.host_data is not None and "nodeName" not in u.pod]
    nodes = {unit: _node_for_host_paths(draft, unit) for unit in pinned}
    for unit in pinned:
        if node := nodes[unit]:
            unit.pod["nodeName"] = node
            linked = (u for u in units if u.owner == unit.owner or {*u.claims} & {*unit.claims})
            for other in linked:
                if not nodes.get(other):
                    nodes[other] = node
                    pinned.append(other)
        elif unit.host_data is not None:
            hint = "among several hosts, choose one with `x-edgek` or use a named volume"
            draft.warn(
                unit.host_data, "the service may run on any host, with that host's path", hint
            )


def _node_for_host_paths(draft: Draft, unit: Unit) -> str:
    """Return the node to pin a service with host paths to, or "".

    A source without a node keeps the service's pin. A source on another node is refused."""
    for mount in unit.container["volumeMounts"]:
        current = draft.site.host.mount_at(unit.name, mount["mountPath"])
        if not current or not current.host_path or ON_EVERY_HOST.match(current.host_path):
            continue
        if not draft.site.node:
            return current.node if current.is_pinned else ""
        if current.node not in ("", draft.site.node):
            message = f"{draft.namespace}/{unit.name} has its files on {current.node}"
            hint = "apply the file there; to move it, copy them and run `edgek delete -f` first"
            draft.refuse(unit.node["volumes"], message, hint)
    return draft.site.node


def _keep_ports_here(draft: Draft, unit: Unit) -> None:
    """Make a service that publishes ports prefer this node, or pin it here.

    Clients know this host's address, so a service that has failed over comes back. A port at one
    address, such as loopback, is of no use on another host."""
    node = draft.site.node
    members = [u for u in draft.units.values() if u.owner == unit.owner]
    may_leave = not any(member.claims for member in members)
    is_bound = any("hostIP" in port for port in unit.container["ports"])
    if may_leave and is_bound and "nodeSelector" not in unit.pod:
        unit.pod["nodeName"] = node
        return
    if may_leave and "affinity" not in unit.pod and unit.workload["kind"] != "Job":
        draft.workload_policy(unit, "ports", unit.node["ports"], rebalance=True)
    unit.pod["affinity"] = _near(node)


def _near(node: str) -> Doc:
    """Return an affinity that prefers `node`. Without a node, it prefers the hosts of the project's
    other pods, which may be placed at the same moment."""
    if node:
        term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}
        return {"nodeAffinity": _preferred(preference=term)}
    selector = {"matchExpressions": [{"key": SERVICE, "operator": "Exists"}]}
    peers = {"labelSelector": selector, "topologyKey": "kubernetes.io/hostname"}
    return {"podAffinity": _preferred(podAffinityTerm=peers)}


def _preferred(**term: Doc) -> Doc:
    """Return an affinity that prefers one term, with the highest weight."""
    return {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, **term}]}
