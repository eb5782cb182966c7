"""Services and the EndpointSlices that list their pods."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from edgek.api.apps import EndpointSlice
from edgek.api.core import Node, Service
from edgek.api.kinds.addresspool import IPAddressPool
from edgek.api.kinds.endpointslice import SERVICE_NAME_LABEL
from edgek.api.kinds.node import WIRELESS
from edgek.api.kinds.service import (
    MOVE_ADDRESS,
    POOL_KEYS,
    address_annotations,
    has_node_ports,
    held_addresses,
    ignored_annotations,
    is_reached_from_outside,
    own_address,
    pool_name,
    requested_address,
    source_ranges,
    source_ranges_problem,
    unenforced_restriction,
)
from edgek.api.machinery.dualstack import family
from edgek.api.meta import get_condition
from edgek.api.pod import Pod
from edgek.api.remedies.steps import Step, Steps, edgek
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.networking.endpoints import owned_slices
from edgek.controllers.networking.shared_addresses import awaits_consent, obstacle, ungranted
from edgek.controllers.settled import UNSETTLED, Caution, Verdict, named, seconds_since
from edgek.network.addresses.external import (
    EXCLUDED,
    announcers,
    devices_near,
    networks_of,
    read_claims,
)
from edgek.network.addresses.pools import allowed_nodes, named_pool, pools_for
from edgek.network.backends import selected_pods, sockets_of, target_port
from edgek.network.nftables.render import is_local, ready_nodes
from edgek.network.routes.usage import routed_ports
from edgek.projects import wording
from edgek.status.behaviours.backends import backend_verdict, patch_command, selector_step
from edgek.status.behaviours.base import UPGRADE, Behaviour, older_hosts
from edgek.status.behaviours.owned_pods import waited_for
from edgek.status.explain.owners import tell
from edgek.status.explain.why import PODS_SHOWN_MAX
from edgek.status.printers.describe import Reader
from edgek.status.printers.describe_pods import Page, labels
from edgek.status.printers.tables import AGE, NAME, NONE, Column, at, selector_at, selector_text
from edgek.util.classes import evolve
from edgek.util.humanize import counted

# A reason and its remedy, and perhaps that reason for the owner of a Compose project.
_Problem = tuple[str, str | Step | Steps] | tuple[str, Step | Steps, str] | None


def _settled(service: Service, snapshot: Snapshot, now: float) -> Verdict:
    """Judge whether the Service is provided as requested, outside and then inside the cluster."""
    found = _restriction_problem(service, snapshot) if is_reached_from_outside(service) else None
    if service.spec.type == "LoadBalancer" and service.spec.cluster_ip:
        found = found or _external_problem(service, snapshot)
    if found:
        since_s = seconds_since(service.metadata.creation_timestamp, now)
        held = ", ".join(held_addresses(service))
        state = f"It holds the address {held}" if held else "It has no address on the LAN"
        told = tell(service, snapshot, found[0], state, *found[2:])
        return Verdict(UNSETTLED, found[0], since_s, remedy=found[1], told=told)
    routed = routed_ports(service, snapshot)
    verdict = backend_verdict(service, service.spec.ports, routed, snapshot, now)
    warnings = (*_on_wifi(service, snapshot), *_unguarded(service, snapshot))
    return evolve(verdict, warnings=(*verdict.warnings, *warnings))


def _unguarded(service: Service, snapshot: Snapshot) -> Iterator[Caution]:
    """Warn of the hosts on which source ranges guard only a LoadBalancer's address."""
    if not (source_ranges(service) and (has_node_ports(service) or service.spec.external_ips)):
        return
    if older := older_hosts(8, snapshot):
        text = f"the older edgek on {named('host', older)} serves every client at its node ports"
        yield Caution(f"{text} and externalIPs", UPGRADE.text(), steps=UPGRADE)


def _on_wifi(service: Service, snapshot: Snapshot) -> Iterator[Caution]:
    for ip in held_addresses(service):
        for name, device in devices_near(ip, snapshot).items():
            node = snapshot.get(Node, "", name) if name not in snapshot.presence.away else None
            if node and ip in read_claims(node) and device in networks_of(node)[WIRELESS].split():
                text = f"host {name} announces {ip} on Wi-Fi, where clients may not reach it"
                cable = Step(f"connect host {name} by cable and turn its Wi-Fi off")
                label = edgek("label", "node", name, f"{EXCLUDED}=true")
                other = Step("leave it to another host:", label, condition="if one has a cable")
                yield Caution(text, cable.sentence, steps=(cable, other))


def _unserved(service: Service, ip: str, snapshot: Snapshot) -> _Problem:
    """Judge an address whose network has hosts, of which none may be able to serve it."""
    devices, nodes, away = devices_near(ip, snapshot), snapshot.list(Node), snapshot.presence.away
    if not (near := sorted(name for name, device in devices.items() if device)):
        return None
    fit = announcers(snapshot, None, family(ip)) - {n for n in devices if not devices[n]}
    allowed, where = allowed_nodes(ip, fit, snapshot), f"{named('host', near)} on its network"
    if not (able := sorted(allowed.difference(away))):
        excluded = sorted({n.key.name for n in nodes if EXCLUDED in n.metadata.labels} & {*near})
        steps = [Step(f"bring host {name} back") for name in near if name in allowed]
        steps += [Step("run", edgek("label", "node", name, f"{EXCLUDED}-")) for name in excluded]
        steps += [Step(f"select host {name} in an L2Advertisement") for name in near if name in fit]
        join = Step("connect another host to that network")
        return f"{ip} is not announced: {where} cannot announce it", (*steps[:1], join)
    serving = ready_nodes(owned_slices(service, snapshot)).difference(away)
    if is_local(service) and serving and serving.isdisjoint(able):
        patch = patch_command(service.key, {"spec": {"externalTrafficPolicy": "Cluster"}})
        reason = f"externalTrafficPolicy is Local, and no host that can announce {ip} has its pod"
        return reason, (Step("let hosts pass clients on:", patch), Step(f"run a pod on {able[0]}"))
    return None


def _external_problem(service: Service, snapshot: Snapshot) -> _Problem:
    """Return what a LoadBalancer asks for and does not get, and the remedy."""
    if own_address(service):
        return _own_address_problem(service, snapshot)
    have = held_addresses(service)
    for wanted in ungranted(service):
        why, steps = _refusal(service, wanted, snapshot)
        what = "loadBalancerIP" if wanted == requested_address(service.spec) else "address"
        return f"{what} {wanted} was not granted: {why}; it has {', '.join(have) or 'none'}", steps
    if found := _pool_problem(service, snapshot):
        return found
    if not have:
        ports = ", ".join(str(port.node_port) for port in service.spec.ports if port.node_port)
        create = edgek("create", "ipaddresspool", "lan", "FIRST-LAST")
        node_port = f" (it already has the node port {ports})" if ports else ""
        pool = Step("run", create, " with unused addresses of your LAN")
        reason = "no external address: the cluster has no address pool with a free one"
        return reason, (pool, Step(f"use type NodePort{node_port}"))
    return _unannounced(service, snapshot)


def _own_address_problem(service: Service, snapshot: Snapshot) -> _Problem:
    """Judge a LoadBalancer whose address needs no pool."""
    ip = own_address(service)
    how = "set x-edgek.address to" if wording.is_of_compose(service) else "choose"
    remedy = wording.edit(f"{how} an unused address of the hosts' LAN", service)
    if ip not in held_addresses(service):
        why = obstacle(service, ip, snapshot) or "is not free"
        return f"the address {ip} {why}", remedy, f"another service has the address {ip}"
    return _unannounced(service, snapshot, remedy)


def _unannounced(service: Service, snapshot: Snapshot, step: Step | None = None) -> _Problem:
    """Pass on a node's report that it cannot announce one of the Service's addresses.

    An address of `lb_pool` may work all the same, through a route that somebody has set by hand.
    """
    addresses = tuple(held_addresses(service))
    if found := next(filter(None, (_unserved(service, ip, snapshot) for ip in addresses)), None):
        return found
    for node in snapshot.list(Node):
        network = get_condition(node.status.conditions, "NetworkUnavailable")
        if network is None or network.reason != "PeersNotReached":
            continue
        outside = network.facts.get("outsidePools", "").split()
        for address in addresses:
            said = network.facts.get(address)
            if said and (
                address in outside or own_address(service) or snapshot.list(IPAddressPool)
            ):
                move = _let_it_move(service, "correct the pool and ")
                place = Step("put the address into a pool on the hosts' LAN")
                where = f"{node.key.name}, {said}"
                return f"on node {where}", step or (place, move), f"on host {where}"
    return None


def _pool_problem(service: Service, snapshot: Snapshot) -> _Problem:
    """Judge a LoadBalancer in a cluster that has IPAddressPools."""
    name, have = named_pool(service, snapshot), held_addresses(service)
    pools, rename = pools_for(service, snapshot), wording.edit("name another", service)
    if name and snapshot.get(IPAddressPool, "", name) is None:
        return f"there is no IPAddressPool {name!a}", (Step("create it"), rename)
    if name and (strays := [ip for ip in have if not any(ip in pool for pool in pools)]):
        reason = f"it keeps {strays[0]}, which IPAddressPool {name} does not offer to it"
        if pools and MOVE_ADDRESS not in service.metadata.annotations:
            return reason, _let_it_move(service)
        return reason, (Step("make room for it in that pool"), rename)
    if have or not snapshot.list(IPAddressPool):
        return None
    if any(pool.automatic for pool in pools):
        return "no external address: its pools have no free one", "add addresses to one of them"
    why = "autoAssign or serviceAllocation keeps it from every IPAddressPool"
    rename = wording.edit(f"name a pool that serves it in the annotation {POOL_KEYS[0]}", service)
    return f"no external address: {why}", (Step("change that"), rename)


def _let_it_move(service: Service, first: str = "") -> Step:
    patch = {"metadata": {"annotations": {MOVE_ADDRESS: "true"}}}
    return Step(f"{first}let it move:", patch_command(service.key, patch))


def _restriction_problem(service: Service, snapshot: Snapshot) -> _Problem:
    """Judge the limits on its clients that only annotations give."""
    if key := unenforced_restriction(service):
        reason = f"it refuses every client from outside: edgek cannot enforce annotation {key}"
        return reason, wording.edit("list its clients in spec.loadBalancerSourceRanges", service)
    ranges = source_ranges(service)
    if not ranges or service.spec.load_balancer_source_ranges:
        return None
    if reason := source_ranges_problem(ranges):
        return reason, wording.edit("list blocks such as 192.0.2.0/24,2001:db8::/32", service)
    return None


def _refusal(service: Service, wanted: str, snapshot: Snapshot) -> tuple[str, Steps]:
    """Return why a LoadBalancer lacks an address that it asks for, and the remedy."""
    spec = dict[str, object](loadBalancerIP=None)
    if found := obstacle(service, wanted, snapshot):
        why, ways = f"it {found}", ["change that", "give that Service another address"]
    elif awaits_consent(service, wanted, snapshot):
        return "clients may still use its present address", (_let_it_move(service),)
    elif snapshot.list(IPAddressPool):
        why, ways = "no pool offers it to this Service", ["add it to a pool that serves it"]
    else:
        why = "lb_pool does not offer it for this Service's IP families"
        ways = ["ask for an address of lb_pool", "add it to lb_pool in every host's agent.toml"]
        if not held_addresses(service):
            spec["type"] = "NodePort"
    patch: dict[str, object] = {"spec": spec}
    if keys := address_annotations(service):
        patch["metadata"] = {"annotations": dict.fromkeys(keys)}
    apply = patch_command(service.key, patch)
    if "type" in spec:  # There may be no pool at all, so only this step is sure to work.
        return why, (Step("use a port of every host instead with", apply), *map(Step, ways))
    return why, (*map(Step, ways), Step("accept any address:", apply))


def _undeclared_ports(service: Service, pods: Sequence[Pod]) -> Iterator[str]:
    """Yield a hint for each target port that no pod declares. A pod may listen on it anyway."""
    declared = {
        (port.container_port, port.protocol or "TCP")
        for pod in pods
        for container in (*pod.spec.init_containers, *pod.spec.containers)
        for port in container.ports
    }
    others = ", ".join(f"{n}{'' if p == 'TCP' else '/' + p}" for n, p in sorted(declared))
    for port in service.spec.ports if pods else ():
        target, protocol = port.target_port or port.port, port.protocol or "TCP"
        if isinstance(target, int) and (target, protocol) not in declared:
            name = f"{target}{'' if protocol == 'TCP' else '/' + protocol}"
            yield (
                f"no selected pod declares port {name} (they declare {others or 'none'}): "
                "check targetPort if connections are refused"
            )


def _why(service: Service, snapshot: Snapshot, now: float) -> Iterator[str]:
    yield from ignored_annotations(service.metadata.annotations)
    if pool_name(service) and not named_pool(service, snapshot):
        yield f"there is no IPAddressPool, so lb_pool stands for {pool_name(service)!a}"
    if service.spec.type == "ExternalName":
        yield f"DNS answers with {service.spec.external_name}; no traffic is proxied"
        return
    yield f"address {', '.join(service.spec.cluster_ips) or 'not assigned yet'}"
    for port in service.spec.ports:
        outside = f", node port {port.node_port}" if port.node_port else ""
        target = port.target_port if port.target_port is not None else port.port
        yield f"port {port.port}/{port.protocol or 'TCP'} forwards to {target}{outside}"
    if not service.spec.selector:
        yield "it has no selector: you manage its endpoints yourself"
        return
    yield from _endpoint_lines(service, snapshot)
    pods = selected_pods(service, snapshot)
    if not pods:
        labels = ",".join(f"{k}={v}" for k, v in sorted(service.spec.selector.items()))
        yield f"its selector {labels} matches no pod in namespace {service.metadata.namespace}"
        if not routed_ports(service, snapshot) and (step := selector_step(service, snapshot)):
            yield step.text(is_remedy=True)  # With a route, the verdict has said it.
    for port in service.spec.ports:
        if pods and all(target_port(port, pod) is None for pod in pods):
            yield f"none of its pods has a port named {port.target_port!r}"
    closed = (sockets_of(pod) for pod in pods)
    yield from dict.fromkeys(f"a pod has {s.condition().message}" for s in closed if s.closed)
    yield from _undeclared_ports(service, pods)
    yield from waited_for(pods, snapshot, now)


def _endpoint_lines(service: Service, snapshot: Snapshot) -> Iterator[str]:
    endpoints = [e for s in owned_slices(service, snapshot) for e in s.endpoints]
    for e in endpoints[:PODS_SHOWN_MAX]:
        name = e.target_ref.name if e.target_ref is not None else "?"
        where = f" on {e.node_name}" if e.node_name else ""
        unready = "terminating" if e.conditions.terminating else "not ready"
        state = "ready" if e.conditions.ready else unready
        yield f"endpoint {', '.join(e.addresses)} is {state}: Pod {name}{where}"
    if len(endpoints) > PODS_SHOWN_MAX:
        yield f"and {counted(len(endpoints) - PODS_SHOWN_MAX, 'more endpoint')}"


def _describe(page: Page, doc: Document, reader: Reader, _now: float) -> None:
    spec = doc.get("spec") or {}
    labels(page, doc["metadata"])
    page.field("Selector", selector_text(spec.get("selector")))
    page.field("Type", spec.get("type", "ClusterIP"))
    if spec.get("type") != "ExternalName":
        page.field("IP Family Policy", spec.get("ipFamilyPolicy") or "SingleStack")
        page.field("IP Families", ",".join(spec.get("ipFamilies") or ("IPv4",)))
    page.field("IP", spec.get("clusterIP") or NONE)
    page.field("IPs", ",".join(spec.get("clusterIPs") or ()) or NONE)
    if spec.get("type") == "LoadBalancer":
        page.field("LoadBalancer Ingress", external_ip(doc))
    slices = [
        s
        for s in reader.list("EndpointSlice", doc["metadata"].get("namespace", "")).docs
        if (s["metadata"].get("labels") or {}).get(SERVICE_NAME_LABEL) == doc["metadata"]["name"]
    ]
    for port in spec.get("ports") or ():
        protocol = port.get("protocol", "TCP")
        page.field("Port", f"{port.get('name') or '<unset>'}  {port.get('port')}/{protocol}")
        page.field("TargetPort", f"{port.get('targetPort', port.get('port'))}/{protocol}")
        if port.get("nodePort"):
            page.field(
                "NodePort", f"{port.get('name') or '<unset>'}  {port['nodePort']}/{protocol}"
            )
        page.field("Endpoints", _endpoints(slices, port.get("name") or ""))
    page.field("Session Affinity", spec.get("sessionAffinity", "None"))


def _endpoints(slices: list[Document], port_name: str) -> str:
    found = []
    for slice_ in slices:
        numbers = [
            p.get("port") for p in slice_.get("ports") or () if (p.get("name") or "") == port_name
        ]
        for endpoint in slice_.get("endpoints") or ():
            if (endpoint.get("conditions") or {}).get("ready") is False:
                continue
            addresses = [f"[{a}]" if ":" in a else a for a in endpoint.get("addresses") or ()]
            found += [f"{a}:{n}" for a in addresses for n in numbers]
    more = len(found) - 10
    return ",".join(found[:10]) + (f" + {more} more..." if more > 0 else "") or NONE


def _endpoint_slice(page: Page, doc: Document, _reader: Reader, _now: float) -> None:
    labels(page, doc["metadata"])
    page.field("AddressType", doc.get("addressType", ""))
    rows = [
        (p.get("name") or "<unset>", str(p.get("port")), p.get("protocol") or "TCP")
        for p in doc.get("ports") or ()
    ]
    page.table("Ports", ("Name", "Port", "Protocol"), rows)
    page.heading("Endpoints")
    for endpoint in doc.get("endpoints") or ():
        target = endpoint.get("targetRef") or {}
        ready = (endpoint.get("conditions") or {}).get("ready", True)
        page.line(f"  - Addresses:  {', '.join(endpoint.get('addresses') or ())}")
        page.line(f"    Ready:      {str(ready).lower()}")
        if target:
            page.line(f"    TargetRef:  {target.get('kind')}/{target.get('name')}")
        if endpoint.get("nodeName"):
            page.line(f"    NodeName:   {endpoint['nodeName']}")


def external_ip(doc: Document) -> str:
    """Return a LoadBalancer's addresses or "<pending>", or the target of an ExternalName."""
    if (doc.get("spec") or {}).get("externalName"):
        return str(doc["spec"]["externalName"])
    ingress = ((doc.get("status") or {}).get("loadBalancer") or {}).get("ingress") or ()
    waits = (doc.get("spec") or {}).get("type") == "LoadBalancer"
    found = ",".join(i["ip"] for i in ingress if i.get("ip"))
    return found or ("<pending>" if waits else NONE)


def service_ports(doc: Document) -> str:
    """ "80/TCP,443:30443/TCP"."""
    shown = []
    for port in doc.get("spec", {}).get("ports") or ():
        node = f":{port['nodePort']}" if port.get("nodePort") else ""
        shown.append(f"{port.get('port')}{node}/{port.get('protocol', 'TCP')}")
    return ",".join(shown) or NONE


def _cluster_ips(doc: Document, _: float) -> str:
    return ",".join(doc.get("spec", {}).get("clusterIPs") or ()) or NONE


def _slice_ports(doc: Document, _: float) -> str:
    return ",".join(str(p.get("port")) for p in doc.get("ports") or ()) or "<unset>"


def _slice_endpoints(doc: Document, _: float) -> str:
    shown = [a for e in doc.get("endpoints") or () for a in e.get("addresses") or ()]
    more = len(shown) - 3
    return ",".join(shown[:3]) + (f" + {more} more..." if more > 0 else "") or "<unset>"


SERVICE = Behaviour(
    kind=Service,
    settled=_settled,
    why=_why,
    describe=_describe,
    columns=(
        NAME,
        Column("Type", at("spec", "type", default="ClusterIP")),
        Column("Cluster-IP", at("spec", "clusterIP")),
        Column("External-IP", lambda d, _: external_ip(d)),
        Column("Port(s)", lambda d, _: service_ports(d)),
        AGE,
        Column("Selector", selector_at("selector"), priority=1),
        Column("Cluster-IPs", _cluster_ips, priority=1),
    ),
)


ENDPOINT_SLICE = Behaviour(
    kind=EndpointSlice,
    describe=_endpoint_slice,
    columns=(
        NAME,
        Column("AddressType", at("addressType")),
        Column("Ports", _slice_ports),
        Column("Endpoints", _slice_endpoints),
        AGE,
    ),
)
