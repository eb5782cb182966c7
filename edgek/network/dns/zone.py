"""Looks up the DNS records of Services, endpoints and pods directly in the object cache. Pure.

    <service>.<ns>.svc                       A, AAAA (headless: ready endpoints); or CNAME
    _<port>._<proto>.<service>.<ns>.svc      SRV for a named port
    <service>.<ns>.svc                       SRV for every port of a headless Service, as in CoreDNS
    <hostname | a-b-c-d>.<service>.<ns>.svc  A, AAAA of one endpoint of a headless Service
    <a-b-c-d>.<ns>.pod                       A, AAAA of a pod in that namespace
    <alias>.<ns>.svc                         like the Service with that alias or network
    dns-version                              TXT
    in-addr.arpa, ip6.arpa                   PTR, only for the cluster's address ranges

In a name, an IPv6 address has dashes for colons. A name that only has names below it gets NODATA
(RFC 8020). Sources: Kubernetes DNS specification 1.1.0, RFC 1035, RFC 2782.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network, ip_address

from edgek.api.apps import Endpoint, EndpointSlice
from edgek.api.core import Namespace, Service
from edgek.api.kinds.endpointslice import SERVICE_NAME_LABEL
from edgek.api.kinds.pod_state import has_docker_names, is_deleting
from edgek.api.kinds.service import NETWORKS, ip_families
from edgek.api.machinery.dualstack import IPV4, IPV6, ipv4_of, ipv6_of, pair
from edgek.api.machinery.rules import label_problem
from edgek.api.meta import LabelSelector, ObjectKey
from edgek.api.pod import Pod
from edgek.api.podspec.options import COMPOSE_SERVICE, listed
from edgek.api.podspec.vpn_client import has_own_name_servers
from edgek.api.results import is_off_network
from edgek.cluster.accounts import api_service
from edgek.cluster.cache.snapshot import Snapshot
from edgek.errors import Invalid
from edgek.network.dns import message as m
from edgek.util.classes import evolve, frozen

# How long a client may keep an answer, seconds: a new VIP or endpoint is seen this much later.
TTL_S = 5
NEGATIVE_TTL_S = 5
# What room a host, a Service and a namespace of 63 each leave under 255 bytes.
DOMAIN_BYTES_MAX = 58
SPECIFICATION = "1.1.0"
_REVERSE = m.encode_name("in-addr.arpa")
_FAMILIES = {m.A: IPV4, m.AAAA: IPV6}
_BYTES = {m.A: 4, m.AAAA: 16}  # of an address
_NIBBLES = frozenset(b"%x" % n for n in range(16))
_LOW_NIBBLES = 8  # of an IPv6 address, below the cluster's prefix
_PROTOCOLS = {"_tcp": "TCP", "_udp": "UDP"}


@frozen(slots=True)
class Found:
    """What one name has of one type. `apex` is the zone's name, for the SOA of an empty answer;
    `rdata` are alternatives, in an order nobody should rely on; `additional` are (name, address)
    that save the client a question. `source`: this answer depends on that object alone, so it
    may be kept until the object changes. `alias`: the name stands for that one, whatever is
    asked; there is nothing else then."""

    apex: bytes
    exists: bool
    rdata: tuple[bytes, ...] = ()
    additional: tuple[tuple[bytes, bytes], ...] = ()
    source: ObjectKey | None = None
    alias: bytes = b""
    passing: bool = False  # A Service of another namespace may get the name, so keep no answer.


class Zone:
    """`blocks`: the cluster's own address ranges ("10.42.0.0/16"), whose reverse names are ours
    to deny, as are those of its IPv6 `prefix`. `dns_ip` is the address pods know DNS by; DNS has
    the one beside it as well. `live`: whether a node is there; endpoints of one that is not are
    left out."""

    def __init__(
        self,
        view: Snapshot,
        domain: str,
        *,
        blocks: tuple[str, ...],
        dns_ip: str,
        prefix: str = "",
        live: Callable[[str], bool] = lambda name: True,
    ) -> None:
        self._view = view
        self._live = live
        self._domain = m.encode_name(domain)
        if len(self._domain) > DOMAIN_BYTES_MAX:
            raise Invalid(
                f"serve cluster domain {domain!r}: longer than {DOMAIN_BYTES_MAX} bytes",
                hint="choose a shorter cluster_domain",
            )
        self._labels = m.split(self._domain)
        self._blocks = tuple(IPv4Network(block) for block in blocks)
        self._prefix = prefix
        self._reverse_ipv6 = _reverse_prefix(prefix)
        self._dns_ips = tuple(_addresses(pair(prefix, dns_ip)))
        self._api = api_service(dns_ip)
        self._server = b"\2ns\3dns" + self._domain
        # The serial stands still: nobody transfers this zone.
        self.soa = m.soa(self._server, b"\x0ahostmaster" + self._domain, 1, NEGATIVE_TTL_S)

    def find(self, lname: bytes, qtype: int) -> Found | None:
        """Records of a lower-cased wire name; None when the name is not ours to answer."""
        if lname.endswith(self._domain):
            labels = m.split(lname)
            depth = len(self._labels)
            if labels[-depth:] == self._labels:
                parts = [label.decode("latin-1") for label in labels[:-depth]]
                return self._inside(parts, qtype)
        if lname.endswith(_REVERSE):
            return self._reverse(lname, qtype)
        if self._reverse_ipv6 and lname.endswith(self._reverse_ipv6):
            return self._below_prefix(m.split(lname), qtype)
        return None

    def find_peer(self, lname: bytes, qtype: int, client: str) -> Found | None:
        """Look a whole name up among the peers of a Compose pod, as Docker does. Such a pod asks
        for a name with a dot as it is, and musl then tries no search domain."""
        for pod in self._view.indexed(Pod, "address", ipv4_of(client)):
            if has_docker_names(pod) and not pod.spec.host_network and not is_off_network(pod):
                parts = [label.decode("latin-1") for label in m.split(lname)]
                below = [] if parts[-1:] == ["svc"] else [pod.key.namespace, "svc"]
                if parts and (found := self._inside(parts + below, qtype)).exists:
                    return evolve(found, apex=b"\0", source=None)
        return None

    def forwards_for(self, client: str) -> bool:
        """Return whether the host may ask other servers on behalf of this address."""
        pods = self._view.indexed(Pod, "address", ipv4_of(client))
        return not any(has_own_name_servers(pod) and not is_off_network(pod) for pod in pods)

    # --- below the cluster domain ------------------------------------------------------------

    def _inside(self, parts: list[str], qtype: int) -> Found:
        match parts:
            case []:
                apex = {m.SOA: self.soa, m.NS: self._server}.get(qtype)
                return self._have(() if apex is None else (apex,))
            case ["svc"] | ["pod"] | ["dns"]:
                return self._have()
            case ["ns", "dns"]:
                return self._have(_of_type(qtype, self._dns_ips))
            case ["dns-version"]:
                return self._have((m.text(SPECIFICATION),) if qtype == m.TXT else ())
            case [namespace, "svc" | "pod"]:
                known = self._view.get(Namespace, "", namespace) is not None
                return self._have() if known else self._nothing()
            case [dashed, namespace, "pod"]:
                return self._pod(dashed, namespace, qtype)
            case [*below, name, namespace, "svc"]:
                service = self._view.get(Service, namespace, name)
                if service is None and (namespace, name) == self._api.key[1:]:
                    service = self._api
                if service is None or below:
                    for other in self._named(".".join((*below, name)), namespace):
                        return evolve(self._service(other, [], qtype), source=None)
                if service is not None:
                    return self._service(service, below, qtype)
                joined = self._view.indexed(Service, "name", namespace)
                return Found(self._domain, False, passing=bool(joined))
            case _:
                return self._nothing()

    def _named(self, name: str, namespace: str) -> Iterator[Service]:
        """The Services with this alias, then those with this name on the namespace's networks."""
        view = self._view
        yield from view.indexed(Service, "name", f"{namespace}/{name}")
        for member in view.indexed(Service, "name", namespace):
            for network in listed(member.metadata.annotations, NETWORKS):
                yield from view.indexed(Service, "name", f"{network}:{name}")
                if network.endswith("_default"):  # In Compose, it has a whole project.
                    project = network.removesuffix("_default").replace("_", "-")
                    yield from filter(None, (view.get(Service, project, name),))
                    yield from view.indexed(Service, "name", f"{project}/{name}")

    def _service(self, service: Service, below: list[str], qtype: int) -> Found:
        if service.spec.type == "ExternalName":
            if below:
                return self._nothing()
            return Found(self._domain, True, alias=m.encode_name(service.spec.external_name or ""))
        headless = service.spec.cluster_ip == "None"
        match below:
            case [] if qtype == m.SRV and headless and service.spec.ports:
                return self._srv(service, None, qtype, headless)
            case []:
                return self._service_addresses(service, qtype, headless)
            case [word] if word in _PROTOCOLS:
                ports = service.spec.ports
                named = any(p.name and (p.protocol or "TCP") == _PROTOCOLS[word] for p in ports)
                return self._have() if named else self._nothing()
            case [hostname] if headless:
                found = [raw for e, raw in self._endpoints(service) if _host(e, raw) == hostname]
                return self._have(_of_type(qtype, found)) if found else self._nothing()
            case [port, proto] if proto in _PROTOCOLS and port.startswith("_"):
                return self._srv(service, (port[1:], _PROTOCOLS[proto]), qtype, headless)
            case _:
                return self._nothing()

    def _service_addresses(self, service: Service, qtype: int, headless: bool) -> Found:
        source = None if headless else service.key
        family = _FAMILIES.get(qtype)
        if family is None or family not in ip_families(service.spec):
            return self._have(source=source)
        if headless and (pods := self._compose_pods(service)):
            return self._have(_of_type(qtype, (raw for p in pods for raw in _addresses(_ips(p)))))
        if headless:
            return self._have(tuple(raw for _, raw in self._endpoints(service, family)))
        return self._have(_of_type(qtype, _vips(service)), source)

    def _srv(
        self, service: Service, port: tuple[str, str] | None, qtype: int, headless: bool
    ) -> Found:
        """`port` is a name and a protocol, or None for every port."""
        owner = self._service_name(service)
        targets: dict[tuple[int, bytes], None] = {}  # (port, target)
        hosts: dict[tuple[bytes, bytes], None] = {}  # (target, an address of it)
        if headless:
            for slice_ in self._slices(service):
                numbers = [
                    p.port
                    for p in slice_.ports
                    if p.port and port in (None, (p.name, p.protocol or "TCP"))
                ]
                for endpoint, raw in self._ready(service, slice_):
                    target = m.encode_name(_host(endpoint, raw))[:-1] + owner
                    targets.update(dict.fromkeys((n, target) for n in numbers))
                    hosts.update(dict.fromkeys((target, raw) for _ in numbers[:1]))
        known = [
            p.port for p in service.spec.ports if port in (None, (p.name, p.protocol or "TCP"))
        ]
        if not known:
            return self._nothing()
        if not headless:
            for raw in _vips(service):
                targets[known[0], owner] = hosts[owner, raw] = None
        source = None if headless else service.key
        if qtype != m.SRV:
            return self._have(source=source)
        return Found(
            self._domain,
            True,
            tuple(m.srv(number, target) for number, target in targets),
            tuple(hosts),
            source,
        )

    def _pod(self, dashed: str, namespace: str, qtype: int) -> Found:
        address = _undashed(dashed)
        for pod in self._view.indexed(Pod, "address", ipv4_of(address)):
            ips = _ips(pod)
            if pod.metadata.namespace == namespace and address in ips and not is_off_network(pod):
                return self._have(_of_type(qtype, _addresses(ips)))
        return self._nothing()

    # --- reverse names -----------------------------------------------------------------------

    def _reverse(self, lname: bytes, qtype: int) -> Found | None:
        parts = [label.decode("latin-1") for label in m.split(lname)[:-2]]
        block = _reverse_block(parts)
        ours = next((b for b in self._blocks if block and block.subnet_of(b)), None)
        if block is None or ours is None:
            # Names below an address of ours exist nowhere; everything else is not our business.
            inside = _reverse_block(parts[-4:]) if len(parts) > 4 else None
            if inside is None or not any(inside.subnet_of(b) for b in self._blocks):
                return None
            return Found(_apex(lname, 4), exists=False)
        # The deepest cut at an octet that surely lies inside our block.
        apex = _apex(lname, min(len(parts), -(-ours.prefixlen // 8)))
        if block.prefixlen < 32:
            return Found(apex, exists=True)
        targets = tuple(self._pointers(str(block.network_address)))
        return Found(apex, bool(targets), targets if qtype == m.PTR else ())

    def _below_prefix(self, labels: list[bytes], qtype: int) -> Found | None:
        """Of a name that seems to end in that of the cluster's IPv6 prefix."""
        above = m.split(self._reverse_ipv6)
        low = labels[: -len(above)]
        if labels[-len(above) :] != above:
            return None
        if len(low) > _LOW_NIBBLES or not all(len(n) == 1 and n in _NIBBLES for n in low):
            return Found(self._reverse_ipv6, exists=False)
        if len(low) < _LOW_NIBBLES:
            return Found(self._reverse_ipv6, exists=True)
        address = ipv6_of(self._prefix, str(IPv4Address(int(b"".join(reversed(low)), 16))))
        targets = tuple(self._pointers(address))
        return Found(self._reverse_ipv6, bool(targets), targets if qtype == m.PTR else ())

    def _pointers(self, address: str) -> Iterator[bytes]:
        """Whose address this is, of either family."""
        for service in self._view.indexed(Service, "address", ipv4_of(address)):
            if address in (service.spec.cluster_ip, *service.spec.cluster_ips):
                yield self._service_name(service)
        for pod in self._view.indexed(Pod, "address", ipv4_of(address)):
            if is_off_network(pod) or address not in _ips(pod):
                continue
            namespace = pod.metadata.namespace or ""
            host, subdomain = pod.spec.hostname, pod.spec.subdomain
            group = self._view.get(Service, namespace, subdomain) if subdomain else None
            if group is not None and host and group.spec.cluster_ip == "None":
                yield m.encode_name(host)[:-1] + self._service_name(group)
            dashed = _dashed(address).encode()
            tail = m.encode_name(f"{namespace}.pod")[:-1] + self._domain
            yield bytes((len(dashed),)) + dashed + tail

    # --- helpers -----------------------------------------------------------------------------

    def _compose_pods(self, service: Service) -> list[Pod]:
        """A Compose service's endpoints may lag behind the pods for which `depends_on` waits, and
        they include those on failed nodes."""
        spec = service.spec
        if COMPOSE_SERVICE not in spec.selector or not spec.publish_not_ready_addresses:
            return []
        selector = LabelSelector(match_labels=spec.selector)
        pods = self._view.list(Pod, service.key.namespace, selector)
        staying = (p for p in pods if p.status.pod_ip and not (is_off_network(p) or is_deleting(p)))
        return [pod for pod in staying if self._live(pod.spec.node_name or "")]

    def _slices(self, service: Service) -> tuple[EndpointSlice, ...]:
        selector = LabelSelector(match_labels={SERVICE_NAME_LABEL: service.metadata.name})
        return self._view.list(EndpointSlice, service.metadata.namespace or "", selector)

    def _endpoints(self, service: Service, family: str = "") -> list[tuple[Endpoint, bytes]]:
        """Ready endpoints with their addresses, each address once. `family`: only of that."""
        seen: dict[bytes, Endpoint] = {}
        for slice_ in self._slices(service):
            if family and slice_.address_type != family:
                continue
            for endpoint, raw in self._ready(service, slice_):
                seen.setdefault(raw, endpoint)
        return [(endpoint, raw) for raw, endpoint in seen.items()]

    def _ready(self, service: Service, slice_: EndpointSlice) -> Iterator[tuple[Endpoint, bytes]]:
        everyone = service.spec.publish_not_ready_addresses
        for endpoint in slice_.endpoints:
            # Kubernetes: unknown readiness counts as ready.
            if endpoint.conditions.ready is False and not everyone:
                continue
            if endpoint.node_name and not everyone and not self._live(endpoint.node_name):
                continue
            for raw in _addresses(endpoint.addresses):
                yield endpoint, raw

    def _service_name(self, service: Service) -> bytes:
        name, namespace = service.metadata.name, service.metadata.namespace or ""
        return m.encode_name(f"{name}.{namespace}.svc")[:-1] + self._domain

    def _have(self, rdata: tuple[bytes, ...] = (), source: ObjectKey | None = None) -> Found:
        return Found(self._domain, True, rdata, (), source)

    def _nothing(self) -> Found:
        return Found(self._domain, False)


def _host(endpoint: Endpoint, raw: bytes) -> str:
    said = endpoint.hostname or ""
    return said.lower() if not label_problem(said) else _dashed(str(ip_address(raw)))


def _dashed(address: str) -> str:
    return address.replace(".", "-").replace(":", "-")


def _undashed(label: str) -> str:
    """The address that a label stands for; "" for none."""
    if label.count("-") == 3 and "--" not in label:
        return label.replace("-", ".")
    try:
        return str(IPv6Address(label.replace("-", ":")))
    except ValueError:
        return ""


def _ips(pod: Pod) -> tuple[str, ...]:
    return tuple(ip.ip for ip in pod.status.pod_ips) or (pod.status.pod_ip or "",)


def _vips(service: Service) -> Iterator[bytes]:
    return _addresses(service.spec.cluster_ips or (service.spec.cluster_ip or "",))


def _of_type(qtype: int, found: Iterable[bytes]) -> tuple[bytes, ...]:
    """The addresses that are asked for; () if none are."""
    size = _BYTES.get(qtype)
    return tuple(raw for raw in found if len(raw) == size) if size else ()


def _addresses(texts: tuple[str, ...]) -> Iterator[bytes]:
    """Packed; what is none (not yet allocated) is left out."""
    for text in texts:
        try:
            yield (IPv6Address if ":" in text else IPv4Address)(text).packed
        except ValueError:
            continue


def _reverse_prefix(prefix: str) -> bytes:
    """The name above the reverse names of a /96: b.6.0.0.….d.f.ip6.arpa; b"" without a prefix."""
    if not prefix:
        return b""
    whole = IPv6Network(prefix).network_address.reverse_pointer
    return m.encode_name(whole.split(".", _LOW_NIBBLES)[-1])


def _apex(lname: bytes, octets: int) -> bytes:
    """The reverse name's last `octets` octet labels with in-addr.arpa."""
    return m.parents(lname)[-(octets + 3)]


def _reverse_block(parts: list[str]) -> IPv4Network | None:
    """["5", "0", "42", "10"] -> 10.42.0.5/32, ["42", "10"] -> 10.42.0.0/16; None if it is none."""
    if not 1 <= len(parts) <= 4 or not all(w.isdecimal() and w == str(int(w)) for w in parts):
        return None
    octets = [int(w) for w in reversed(parts)]
    if max(octets) > 255:
        return None
    packed = bytes(octets + [0] * (4 - len(octets)))
    return IPv4Network((packed, 8 * len(octets)))
