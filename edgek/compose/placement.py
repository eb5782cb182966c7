"""Says on which host a Compose service runs. Pure."""

from __future__ import annotations

from edgek.compose import networks
from edgek.compose.draft import SERVICE, Draft, Unit
from edgek.document import Doc


def place(draft: Draft) -> None:
    _pin_host_data(draft)
    at_folders = {draft.units[key].owner for key, _ in draft.folders}
    free = [unit for unit in draft.units.values() if unit.owner not in at_folders]
    for unit in free:
        if draft.site.node and "ports" in unit.container and "nodeName" not in unit.pod:
            _keep_ports_here(draft, unit)
    for unit in free if draft.site.host.as_docker else ():
        is_single = unit.workload["spec"].get("replicas", 1) == 1
        is_placed = unit.pod.keys() & {"nodeName", "affinity"}
        if is_single and not is_placed and networks.has_peers(draft, unit):
            unit.pod["affinity"] = _near(draft.site.node)  # Another host changes its address.


def _pin_host_data(draft: Draft) -> None:
    """Pin the pods that have data on the host, and all that share a claim with them."""
    node, units = draft.site.node, draft.units.values()
    pinned = [u for u in units if u.host_data is not None and "nodeName" not in u.pod]
    for unit in pinned:
        if node:
            unit.pod["nodeName"] = node
            linked = (u for u in units if u.owner == unit.owner or {*u.claims} & {*unit.claims})
            pinned += [other for other in linked if other not in pinned]
        elif unit.host_data is not None:
            hint = "among several hosts, choose one with `x-edgek` or use a named volume"
            draft.warn(
                unit.host_data, "the service may run on any host, with that host's path", hint
            )


def _keep_ports_here(draft: Draft, unit: Unit) -> None:
    """Clients know this host's address, so a service that has failed over comes back. A port at
    one address, such as loopback, is of no use on another host."""
    node, members = draft.site.node, [u for u in draft.units.values() if u.owner == unit.owner]
    may_leave = draft.site.host.as_docker and not any(member.claims for member in members)
    is_bound = any("hostIP" in port for port in unit.container["ports"])
    if may_leave and is_bound and "nodeSelector" not in unit.pod:
        unit.pod["nodeName"] = node
        return
    if may_leave and "affinity" not in unit.pod and unit.workload["kind"] != "Job":
        spec = {"targets": {"selector": {"matchLabels": dict(unit.selector)}}, "rebalance": True}
        name, at = f"{unit.name}-ports", unit.node["ports"]
        draft.add("edgek.dev/v1", "WorkloadPolicy", name, at, unit.name, spec=spec)
    unit.pod["affinity"] = _near(node)


def _near(node: str) -> Doc:
    """Prefer the node, or else the project's other pods, which may be placed at the same moment."""
    if node:
        term = {"matchFields": [{"key": "metadata.name", "operator": "In", "values": [node]}]}
        return {"nodeAffinity": _preferred(preference=term)}
    selector = {"matchExpressions": [{"key": SERVICE, "operator": "Exists"}]}
    peers = {"labelSelector": selector, "topologyKey": "kubernetes.io/hostname"}
    return {"podAffinity": _preferred(podAffinityTerm=peers)}


def _preferred(**term: Doc) -> Doc:
    return {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 100, **term}]}
