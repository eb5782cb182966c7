"""Translates how a Compose service is reached: its names, its networks and its published ports.

Every pod can reach every other by default, so each Compose network becomes a NetworkPolicy that
admits only its members.

A service with only `internal` networks reaches only its peers and DNS. Other names resolve as on
the host, also if its resolver is a service on 127.0.0.1:53, which then needs upstream servers of
its own.
"""

from __future__ import annotations

import re

from edgek.api.document import Doc
from edgek.api.kinds import hostports
from edgek.api.kinds.service import ALIASES, NETWORK_LABEL, NETWORKS
from edgek.api.podspec import options
from edgek.api.podspec.validation_security import capability
from edgek.projects.compose.draft import Draft, Node, Unit, dns_name
from edgek.projects.compose.services import defaults

_FAMILIES = {"0.0.0.0": "0.0.0.0/0", "::": "::/0"}  # A host port is open in both.
_LAN = "see `edgek help lan` for an address on the LAN"
_FALSE = ("false", "f", "0")


def connect(draft: Draft, unit: Unit) -> None:
    """Translate a service's network mode, networks, DNS names, published ports and resolver.

    With `network_mode: none`, its name still resolves, and a NetworkPolicy blocks its traffic."""
    service = unit.node
    mode = service["network_mode"]
    if mode.value == "host":
        draft.put(unit.pod, "hostNetwork", mode, True)
    elif mode.value == "none":
        draft.policy(f"{unit.name}-no-network", mode, unit.selector, "Ingress", "Egress")
    elif mode.value not in (None, "bridge", "default") and unit.owner == unit.key:
        hint = "write `service:NAME` with a service of this project, or use `networks`"
        draft.refuse(mode, "edgek cannot join this network", hint)
    peers = [_join(draft, unit, key, at) for key, at in service["networks"].items()]
    if _is_internal(draft, unit):
        spec = draft.policy(f"{unit.name}-internal", service["networks"], unit.selector, "Egress")
        dns = [{"port": 53, "protocol": protocol} for protocol in ("UDP", "TCP")]
        resolver = {
            "namespaceSelector": {},
            "podSelector": {"matchLabels": {"k8s-app": "kube-dns"}},
        }
        spec["egress"] = [{"to": peers}, {"to": [resolver], "ports": dns}]
    _add_service(draft, unit)
    _set_hostname(draft, unit)
    _publish_ports(draft, unit)
    _add_extra_hosts(draft, unit)
    _set_resolver(draft, unit)
    defaults.apply(draft, unit)


def _shared_name(draft: Draft, key: str) -> str:
    """Return the name by which other projects know a network, or "" if it is the project's own."""
    network = draft.root["networks"][key]
    default_name = key if network["external"] else ""
    return network["name"].value or default_name


def has_peers(draft: Draft, unit: Unit) -> bool:
    """Return whether the service may share a network with another pod, of any project."""
    keys = {*(unit.node["networks"].value or ())}
    others = (other for other in draft.units.values() if other.owner != unit.owner)
    shares = any(keys.intersection(other.node["networks"].value or ()) for other in others)
    return shares or any(_shared_name(draft, key) for key in keys)


def _is_internal(draft: Draft, unit: Unit) -> bool:
    """Return whether the service has networks, and all of them are `internal`."""
    keys = unit.node["networks"].value or ()
    return bool(keys) and all(draft.root["networks"][key]["internal"] for key in keys)


def _join(draft: Draft, unit: Unit, key: str, at: Node) -> Doc:
    """Put the pod into a network with a label and a NetworkPolicy. Return the members' selector."""
    network = draft.root["networks"][key]
    shared = _shared_name(draft, key)
    if network["driver"].value not in (None, "bridge", "overlay"):
        draft.refuse(network["driver"], "there are no network drivers", _LAN)
    _check_driver_options(draft, network)
    for address in filter(None, (at["ipv4_address"], at["ipv6_address"])):
        exact = rf"(?<![\w.]){re.escape(address.value)}(?![\w.])"
        uses = len(re.findall(exact, repr(draft.root["services"].value))) - 1
        if uses or any(re.search(exact, text) for text in _file_texts(draft)):
            message = "the project relies on this address, but a pod's address cannot be chosen"
            draft.refuse(address, message, f"use the name {unit.key} in its place")
        else:
            draft.warn(address, "it has no effect: reach the service by its name", _LAN)
    # Docker's name for a project's own network is PROJECT_KEY, by which other projects join it.
    label = {NETWORK_LABEL + dns_name(shared or f"{draft.namespace}_{key}"): "true"}
    unit.workload["spec"]["template"]["metadata"]["labels"].update(label)
    peer = {"namespaceSelector": {}, "podSelector": {"matchLabels": label}}
    spec = draft.policy(dns_name(f"network-{key}"), network, label, "Ingress")
    spec["ingress"] = [{"from": [peer]}]
    return peer


def _file_texts(draft: Draft) -> list[str]:
    """Return the contents of the project's configs and secrets."""
    files = (at for section in ("configs", "secrets") for _, at in draft.root[section].items())
    return [at["data"].value.decode(errors="replace") for at in files if at["data"]]


def _check_driver_options(draft: Draft, network: Node) -> None:
    """Refuse the options with which a network of Docker's restricts or protects its traffic."""
    given = network["driver_opts"]
    peers = given["com.docker.network.bridge.enable_icc"]
    outside = given["com.docker.network.bridge.enable_ip_masquerade"]
    if (peers.value or "").lower() in _FALSE:
        hint = "remove it, and give each a network of its own"
        draft.refuse(peers, "its services would still reach each other", hint)
    if (outside.value or "").lower() in _FALSE and not network["internal"]:
        draft.refuse(outside, "its services would still reach the outside", "add `internal: true`")
    if given["encrypted"].value is not None:
        hint = "remove it, and set `network_encryption`: see `edgek help network`"
        draft.refuse(given["encrypted"], "only the traffic of all pods can be encrypted", hint)


def _add_service(draft: Draft, unit: Unit) -> None:
    """Add the headless Service through which the service's name and aliases resolve."""
    service = unit.node
    names = [unit.key, service["container_name"].value, service["hostname"].value]
    names += [a for _, at in service["networks"].items() for a in at["aliases"].value or ()]
    links = (link for other in draft.units.values() for link in other.node["links"].value or ())
    names += [link.partition(":")[2] for link in links if link.partition(":")[0] == unit.key]
    networks = draft.units[unit.owner].node["networks"].value or ()
    spec = {"clusterIP": "None", "publishNotReadyAddresses": True, "selector": dict(unit.selector)}
    for at in service["expose"].each():  # A probation checks them. Of a range, the first will do.
        numbers, _, protocol = at.value.partition("/")
        port = int(numbers.partition("-")[0])
        if port and protocol in ("", "tcp"):
            draft.append(spec, "ports", at, {"name": f"port-{port}", "port": port})
    metadata = draft.add("v1", "Service", unit.name, service, unit.name, spec=spec)["metadata"]
    lists = {
        ALIASES: {name.lower() for name in names if name} - {unit.name},
        NETWORKS: {_shared_name(draft, key) for key in networks} - {""},
    }
    annotations = {key: ",".join(sorted(values)) for key, values in lists.items() if values}
    draft.put(metadata, "annotations", service, annotations)


def _set_hostname(draft: Draft, unit: Unit) -> None:
    """Set the pod's host name from `hostname`, and warn if the container will see another."""
    hostname = unit.node["hostname"]
    if hostname and not unit.pod.get("hostNetwork"):
        unit.pod["hostname"] = dns_name(hostname.value.partition(".")[0])
        inside = defaults.hostname(draft, unit)
        if inside.lower() != hostname.value.lower():
            draft.warn(hostname, f"inside the container, it is {inside}")


def _publish_ports(draft: Draft, unit: Unit) -> None:
    """Translate `ports` into host ports, and let their traffic through the NetworkPolicies."""
    for at in unit.node["ports"].each():
        target = at["target"].value
        address = (at["host_ip"].value or "").removeprefix("::ffff:")
        protocol_name = at["protocol"].value
        protocol = {} if protocol_name == "tcp" else {"protocol": protocol_name.upper()}
        published = int((at["published"].value or "0").partition("-")[0])
        if unit.node["network_mode"].value in ("host", "none") or _is_internal(draft, unit):
            draft.warn(at, "as in Docker, it has no effect on this service's network")
        elif not published:
            draft.warn(at, "it is not published", f'choose a port, as in "{target}:{target}"')
        else:
            entry = {"containerPort": target, "hostPort": published, **protocol}
            draft.put(entry, "hostIP", at, "" if address in _FAMILIES else address)
            draft.append(unit.container, "ports", at, entry)
            unit.annotate(hostports.AS_DOCKER, "true")
            if not hostports.is_loopback(address):  # A host always reaches its own pods.
                draft.admit(unit, at, {"port": target, **protocol}, _FAMILIES.get(address, ""))


def _add_extra_hosts(draft: Draft, unit: Unit) -> None:
    """Translate `extra_hosts` into the pod's host aliases."""
    for host, addresses in unit.node["extra_hosts"].items():
        for at in addresses.each():
            if at.value == "host-gateway":
                unit.annotate(options.HOST_NAMES, host.lower())
                continue
            same_ip = [old for old in unit.pod.get("hostAliases", ()) if old["ip"] == at.value]
            if same_ip:
                same_ip[0]["hostnames"].append(host.lower())
            else:
                alias = {"ip": at.value, "hostnames": [host.lower()]}
                draft.append(unit.pod, "hostAliases", at, alias)


def _set_resolver(draft: Draft, unit: Unit) -> None:
    """Translate `dns` and `dns_search` into the pod's DNS configuration and policy."""
    service = unit.node
    mode = service["network_mode"].value
    config: Doc = {}
    draft.put(config, "nameservers", service["dns"], (service["dns"].value or [])[:3])
    draft.put(config, "searches", service["dns_search"])
    if mode not in ("host", "none") and unit.owner == unit.key:
        config["options"] = [{"name": "ndots", "value": "1"}]  # See `podstate.has_docker_names`.
    draft.put(unit.pod, "dnsConfig", service, config)
    if not service["dns"]:
        return
    keys = service["networks"].value or ()
    alone = all(other.owner == unit.owner for other in draft.units.values())
    if not keys or (alone and not any(_shared_name(draft, key) for key in keys)):
        unit.pod["dnsPolicy"] = "None"
    elif not _is_vpn_client(draft, unit):
        unit.annotate(options.OWN_DNS, "true")


def _is_vpn_client(draft: Draft, unit: Unit) -> bool:
    """Return whether `vpn_client.client_of` will name this service."""
    added = set(map(capability, unit.node["cap_add"].value or ()))
    is_shared = any(it.owner == unit.key != it.key for it in draft.units.values())
    return is_shared and bool(unit.node["privileged"].value or added & {"NET_ADMIN", "ALL"})
