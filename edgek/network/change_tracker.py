"""Translates changed objects into the desired state of this node's network.

It remembers which object affects which port, route or rule. `task` decides when to call it and
applies the result to the kernel.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from typing import TYPE_CHECKING

from edgek.api.apps import EndpointSlice
from edgek.api.cluster import Member
from edgek.api.core import Namespace, Node, Service
from edgek.api.kinds.addresspool import IPAddressPool, L2Advertisement
from edgek.api.kinds.endpointslice import SERVICE_NAME_LABEL
from edgek.api.kinds.hostports import (
    ANY,
    HostPort,
    host_ports,
    is_loopback,
    is_polite,
    published,
    with_localhost,
)
from edgek.api.kinds.serviceaccount import ServiceAccount
from edgek.api.machinery.dualstack import ipv6_of
from edgek.api.meta import LabelSelector, Object, ObjectKey
from edgek.api.networkpolicy import NetworkPolicy
from edgek.api.pod import Pod
from edgek.api.results import is_copying, is_off_network
from edgek.cluster.accounts import API_SERVICE_PORT, api_needed
from edgek.cluster.cache.cache import Cache
from edgek.cluster.membership import View
from edgek.config import Config
from edgek.network.addresses.ipam import gateway
from edgek.network.links.route_reconciler import RouteReconciler
from edgek.network.nftables.balancing import Hold
from edgek.network.nftables.desired_state import DesiredState
from edgek.network.nftables.render import (
    PROTOCOLS,
    NodeLocation,
    Port,
    api_ports,
    dns_ports,
    external_addresses,
    follows_pods,
    hairpins,
    ingress_ports,
    node_ports,
    pod_ports,
    ports_of,
    ready_nodes,
    relay_port,
)
from edgek.network.policy.compiler import PolicyGuard
from edgek.util.tasks.timeslice import TimeSlice

if TYPE_CHECKING:
    from edgek.network.ipv6_relay import Target
    from edgek.network.ports.port_keeper import PortKeeper
    from edgek.network.wakeup import Wakeup

KINDS: tuple[type[Object], ...] = (
    Service,
    EndpointSlice,
    Pod,
    Node,
    Member,
    Namespace,
    NetworkPolicy,
    ServiceAccount,
    IPAddressPool,
    L2Advertisement,
)
DNS_OWNER = ObjectKey("", "", "dns")  # sorts before every Service: nobody takes its address
INGRESS_OWNER = ObjectKey(Service.KIND, "", "ingress-proxy")  # sorts before every real Service
ZONE = "topology.kubernetes.io/zone"  # a node's label
_USUAL = (80, 443)  # the proxy's ports of the host, unless the settings name others


class ChangeTracker:
    """`ipv6_prefix`: the cluster's; "" where this host has none."""

    def __init__(
        self,
        config: Config,
        cache: Cache,
        desired: DesiredState,
        routes: RouteReconciler,
        ipv6_prefix: str,
    ) -> None:
        self._config = config
        self._cache = cache
        self._desired = desired
        self._routes = routes
        self._dns_ip = config.dns_address
        dns_ips = filter(None, (self._dns_ip, ipv6_of(ipv6_prefix, self._dns_ip)))
        self._guard = PolicyGuard(config.node_name, config.pod_cidr, dns_ips, config.dns_port)
        self.view: View | None = None  # who is there; None: everybody
        self.links_dirty = True  # something that links or routes depend on may have changed
        self.open_dirty = True  # `open` has changed
        self.open: dict[ObjectKey, frozenset[tuple[int, int]]] = {}  # owner -> ports of this host
        self.pods: frozenset[tuple[str, str]] = frozenset()  # uid and address, of this node
        self.wakeup: Wakeup | None = None  # set once an Autoscaler may scale to zero
        self.keeper: PortKeeper | None = None  # set once a port may have to wait for its holder
        # `Ipv6Relay.serve`, set once a published port is open only by IPv4
        self.relay: Callable[[str, Set[Target]], Mapping[Target, int]] | None = None
        self._ipv4_only: dict[ObjectKey, frozenset[int]] = {}  # by pod, such ports of its programs
        self._relays_dirty = False
        self._publishing: list[Pod] = []  # this node's pods that have host ports
        self._with_host_ports: Set[ObjectKey] = frozenset()
        self._read_for: tuple[str, list[Pod]] | None = None  # None: the agent has just started
        self._refused: dict[ObjectKey, str] = {}
        self._topology_aware: set[ObjectKey] = set()  # Services that prefer endpoints near by
        self._service_of: dict[ObjectKey, ObjectKey] = {}  # slice -> Service, as last seen

    async def read_all(self) -> None:
        snapshot = self._cache.snapshot
        for slice_ in snapshot.list(EndpointSlice):
            self._note_slice(slice_.key)
        time_slice = TimeSlice()
        for service in snapshot.list(Service):
            self._read_service(service.key)
            await time_slice.rest()
        self._read_node()
        self._read_hosts()
        self._read_policies()

    def read(self, keys: Set[ObjectKey]) -> None:
        """These have changed."""
        services = {k for k in keys if k.kind == Service.KIND}
        for key in keys:
            if key.kind == EndpointSlice.KIND:
                services |= self._note_slice(key)
        if any(k.kind == Node.KIND for k in keys):
            services |= self._topology_aware
        for key in services:
            self._read_service(key)
        if any(k.kind in (Pod.KIND, Node.KIND, ServiceAccount.KIND) for k in keys):
            self._read_node()
        if any(k.kind in (Member.KIND, Node.KIND) for k in keys):
            self._routes.forget()
            self.links_dirty = True
            self._read_hosts()
        if any(k.kind in (IPAddressPool.KIND, L2Advertisement.KIND) for k in keys):
            self.links_dirty = self._routes.dirty = True
        if any(k.kind in (NetworkPolicy.KIND, Namespace.KIND) for k in keys):
            self._read_policies()
        else:
            for key in (k for k in keys if k.kind == Pod.KIND):
                self._guard.put(key, self._cache.snapshot.get(Pod, key.namespace, key.name))
            self._guard.write(self._desired)

    def note_ipv4_only(self, pod: ObjectKey, ports: frozenset[int]) -> None:
        """Say on which of its published ports a pod listens only by IPv4."""
        self._ipv4_only[pod] = ports
        self._relays_dirty = True

    def read_host_ports(self, gateway: str) -> dict[ObjectKey, str]:
        """Forward the host's ports to its pods, and to the proxy at `gateway` unless that is "".
        Return why an owner does not get one of them."""
        is_due = self._relays_dirty or (self.keeper and self.keeper.waits)
        if is_due or (gateway, self._publishing) != self._read_for:
            self._relays_dirty = False
            self._read_for, self._refused = (gateway, self._publishing), self._give_ports(gateway)
        return self._refused

    def _give_ports(self, gateway: str) -> dict[ObjectKey, str]:
        config, pods = self._config, {pod.key: pod for pod in self._publishing}
        polite = {key: published(pod) for key, pod in pods.items() if is_polite(pod)}
        forced = {key: published(pod) for key, pod in pods.items() if key not in polite}
        if gateway:
            polite[INGRESS_OWNER] = _proxy_ports(config)
        if polite:
            self._keeper(_proxy_ports(config) if gateway and self._read_for is None else ())
        refused = self.keeper.look(polite, forced) if self.keeper else {}
        wanted = polite | forced
        granted = {
            key: [port for port in its if (port.port, port.protocol) not in refused.get(key, {})]
            for key, its in wanted.items()
        }
        relayed = self._relay_ports(pods, granted)
        for key in wanted.keys() | self._with_host_ports:
            given = granted.get(key, [])
            if key == INGRESS_OWNER:
                ports = ingress_ports(gateway, config.http_port, config.https_port, given)
            else:
                ports = pod_ports(pods[key], given) if key in pods else ()
            by_key = {port.key: port for port in (*ports, *relayed.get(key, ()))}
            self._desired.put(key, tuple(by_key.values()))
            self._note_open(key, ((PROTOCOLS[p.protocol], p.port) for p in given if ports))
        self._with_host_ports = wanted.keys()
        return {key: min(whys.items())[1] for key, whys in refused.items()}

    def _relay_ports(
        self, pods: Mapping[ObjectKey, Pod], granted: Mapping[ObjectKey, Sequence[HostPort]]
    ) -> dict[ObjectKey, list[Port]]:
        """Have the relay serve the IPv6 clients of programs that listen only on IPv4, and return
        the ports that lead there. Policies see only the relay, so they must admit every client."""
        self._ipv4_only = {key: ports for key, ports in self._ipv4_only.items() if key in pods}
        if self.relay is None or not self.block():
            return {}
        targets = {
            (key, port): (pod_ip, port.container_port)
            for key, ipv4_only in self._ipv4_only.items()
            if (pod_ip := pods[key].status.pod_ip)
            for port in _reached_by_ipv6(granted[key])
            if port.container_port in ipv4_only
            and self._guard.admits_all_ipv6(key, port.container_port)
        }
        address = gateway(self.block())
        relays = self.relay(ipv6_of(self._config.ipv6_prefix, address), set(targets.values()))
        found: dict[ObjectKey, list[Port]] = {}
        for (key, port), target in targets.items():
            if target in relays:
                found.setdefault(key, []).append(relay_port(port, address, relays[target]))
        return found

    def foresee(self, pod: Pod) -> str:
        """Return why a new pod would wait for a port of this host, or ""."""
        waits = is_polite(pod) and not pod.spec.host_network
        return self._keeper().foresee({pod.key: published(pod)}) if waits else ""

    def _keeper(self, inherited: Iterable[HostPort] = ()) -> PortKeeper:
        from edgek.network.ports.port_keeper import PortKeeper  # Many hosts never need it.

        usual = [port for port in inherited if port.port in _USUAL]
        self.keeper = self.keeper or PortKeeper(self._config, {INGRESS_OWNER: usual})
        return self.keeper

    def block(self) -> str:
        """The addresses of this node's pods; "": it has none yet."""
        node = self._cache.snapshot.get(Node, "", self._config.node_name)
        return (node.spec.pod_cidr or "") if node is not None else ""

    def slices_on(self, nodes: Set[str]) -> set[ObjectKey]:
        """Slices with an endpoint there. Looked for, not kept: nodes seldom come or go."""
        return {
            slice_.key
            for slice_ in self._cache.snapshot.list(EndpointSlice)
            if any(e.node_name in nodes for e in slice_.endpoints)
        }

    # --- below ---------------------------------------------------------------------------------

    def _note_slice(self, key: ObjectKey) -> Set[ObjectKey]:
        """The Services that a changed slice concerns: whose it was and whose it is."""
        found = set()
        before = self._service_of.pop(key, None)
        if before is not None:
            found.add(before)
        slice_ = self._cache.snapshot.get(EndpointSlice, key.namespace, key.name)
        name = slice_.metadata.labels.get(SERVICE_NAME_LABEL) if slice_ is not None else None
        if name:
            self._service_of[key] = ObjectKey(Service.KIND, key.namespace, name)
            found.add(self._service_of[key])
        return found

    def _read_service(self, key: ObjectKey) -> None:
        snapshot = self._cache.snapshot
        service = snapshot.get(Service, key.namespace, key.name)
        self._note_open(key, node_ports(service) if service is not None else ())
        self._topology_aware.discard(key)
        if service is None:
            if self.wakeup is not None:
                self.wakeup.forget(key)
            self.links_dirty = self._routes.note(key, ()) or self.links_dirty
            self._desired.put(key, ())
            return
        selector = LabelSelector(match_labels={SERVICE_NAME_LABEL: key.name})
        slices = snapshot.list(EndpointSlice, key.namespace, selector)
        view = self.view
        answers = view.answering.__contains__ if view is not None else None
        if service.spec.traffic_distribution:
            self._topology_aware.add(key)
        live = view.is_live if view is not None else None
        hold = self.wakeup.hold(service, slices, answers) if self.wakeup else Hold.NONE
        # Some host must announce the address of a sleeping Service, or nothing could wake it.
        carriers = ready_nodes(slices, live) if follows_pods(service) and not hold else None
        if self._routes.note(key, external_addresses(service), carriers):
            self.links_dirty = True
        here = NodeLocation(self._config.node_name, self._zone_of, self._config.ipv6_prefix)
        self._desired.put(key, ports_of(service, slices, answers, here, hold))

    def _zone_of(self, name: str) -> str:
        node = self._cache.snapshot.get(Node, "", name)
        return node.metadata.labels.get(ZONE, "") if node is not None else ""

    def _note_open(self, key: ObjectKey, ports: Iterable[tuple[int, int]]) -> None:
        """`ports` of this host, (protocol, number) each, that this owner has."""
        slots = frozenset(ports)
        if slots != self.open.get(key, frozenset()):
            self.open_dirty = True
            self.open[key] = slots
            if not slots:
                del self.open[key]

    def _read_node(self) -> None:
        """What hangs on this node's own address: DNS, the API, hairpins and the links."""
        config, block = self._config, self.block()
        if not block:
            return
        address = gateway(block)
        dns = dns_ports(self._dns_ip, address, config.dns_port)
        if dns and self._desired.port(dns[0].key) != dns[0]:
            self.links_dirty = self._routes.dirty = True
        api = api_ports(self._dns_ip, API_SERVICE_PORT, address, config.api_port)
        needed = api_needed(self._cache.snapshot, config.node_name)
        self._desired.put(DNS_OWNER, (*dns, *api) if needed else dns)
        self._guard.serve_dns(address)
        # a pod in this host's network has the host's address: none of ours to route or to guard
        every = self._cache.snapshot.indexed(Pod, "nodeUnlessEnded", config.node_name)
        pods = [pod for pod in every if not pod.spec.host_network]
        # No policy applies to a stopped pod, so its next start has to wait for the table again.
        pods = [pod for pod in pods if not is_off_network(pod)]
        self.pods = frozenset((p.metadata.uid or "", p.status.pod_ip or "") for p in pods)
        self._desired.set_hairpins(hairpins((a for _, a in self.pods), address))
        self._publishing = [pod for pod in pods if host_ports(pod) and not is_copying(pod)]

    def _read_hosts(self) -> None:
        nodes = self._cache.snapshot.list(Node)
        self._guard.set_hosts({n.metadata.name: n.spec.pod_cidr for n in nodes if n.spec.pod_cidr})

    def _read_policies(self) -> None:
        """All of them and all pods: policies seldom change, and may each concern every pod."""
        snapshot = self._cache.snapshot
        self._guard.reload(
            snapshot.list(NetworkPolicy), snapshot.list(Namespace), snapshot.list(Pod)
        )
        self._guard.write(self._desired)
        self._relays_dirty |= self.relay is not None


def network_fields(pod: Pod) -> tuple[object, ...]:
    """Return all that the dataplane reads of a pod. Its readiness arrives in the EndpointSlices."""
    meta, addresses = pod.metadata, (pod.status.pod_ip, pod.status.pod_ips)
    ends = is_off_network(pod), is_copying(pod)
    return addresses, ends, meta.uid, meta.labels, meta.annotations, pod.spec


def _reached_by_ipv6(ports: Sequence[HostPort]) -> list[HostPort]:
    """Return the TCP ports that have an IPv6 address. One that is only for loopback is left out,
    because every pod of the host can reach the relay."""
    tcp = [port for port in ports if port.protocol == "TCP"]
    public = {port.container_port for port in tcp if not is_loopback(port.address)}
    return [p for p in tcp if p.container_port in public and (p.address == ANY or ":" in p.address)]


def _proxy_ports(config: Config) -> tuple[HostPort, ...]:
    """Other ports than the usual ones also answer at localhost, for a proxy of the host's own."""
    ports = (
        HostPort(config.ingress_http_port, "TCP", ANY, config.http_port),
        HostPort(config.ingress_https_port, "TCP", ANY, config.https_port),
    )
    return tuple(p for p in with_localhost(ports) if p.address == ANY or p.port not in _USUAL)
