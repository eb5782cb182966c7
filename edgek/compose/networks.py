"""Translates how a Compose service is reached: its names, its networks and its published ports.

Every pod can reach every other by default, so each Compose network becomes a NetworkPolicy that
admits only its members.
"""

from __future__ import annotations

import re

from edgek.api.kinds.service import ALIASES, NETWORKS
from edgek.api.podspec import hostports, options
from edgek.compose import defaults
from edgek.compose.draft import Draft, Node, Unit, dns_name
from edgek.document import Doc

MEMBER = "network.edgek.dev/"  # With a network's name, a label of the pods in it.
_FAMILIES = {"0.0.0.0": "0.0.0.0/0", "::": "::/0"}  # A host port is open in both.
_LAN = "see `edgek help lan` for an address on the LAN"


def connect(draft: Draft, unit: Unit) -> None:
    service, mode = unit.node, unit.node["network_mode"]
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
    for step in (_names, _ports, _resolver, defaults.apply):
        step(draft, unit)


def _shared_name(draft: Draft, key: str) -> str:
    """Return the name by which other projects know a network, or "" if it is the project's own."""
    network = draft.root["networks"][key]
    return network["name"].value or (key if network["external"] else "")


def has_peers(draft: Draft, unit: Unit) -> bool:
    """Return whether another service, of any project, may know it by its address."""
    keys = {*(unit.node["networks"].value or ())}
    others = (other for other in draft.units.values() if other.owner != unit.owner)
    shares = any(keys.intersection(other.node["networks"].value or ()) for other in others)
    return shares or any(_shared_name(draft, key) for key in keys)


def _is_internal(draft: Draft, unit: Unit) -> bool:
    keys = unit.node["networks"].value or ()
    return bool(keys) and all(draft.root["networks"][key]["internal"] for key in keys)


def _join(draft: Draft, unit: Unit, key: str, at: Node) -> Doc:
    """Return the selector of the network's members."""
    network, shared = draft.root["networks"][key], _shared_name(draft, key)
    if network["driver"].value not in (None, "bridge", "overlay"):
        draft.refuse(network["driver"], "there are no network drivers", _LAN)
    for address in filter(None, (at["ipv4_address"], at["ipv6_address"])):
        exact = rf"(?<![\w.]){re.escape(address.value)}(?![\w.])"
        if len(re.findall(exact, repr(draft.root["services"].value))) > 1:
            message = "the project relies on this address, but a pod's address cannot be chosen"
            draft.refuse(address, message, f"use the name {unit.key} in its place")
        else:
            draft.warn(address, "it has no effect: reach the service by its name", _LAN)
    # Docker's name for a project's own network is PROJECT_KEY, by which other projects join it.
    label = {MEMBER + dns_name(shared or f"{draft.namespace}_{key}"): "true"}
    unit.workload["spec"]["template"]["metadata"]["labels"].update(label)
    peer = {"namespaceSelector": {}, "podSelector": {"matchLabels": label}}
    spec = draft.policy(dns_name(f"network-{key}"), network, label, "Ingress")
    spec["ingress"] = [{"from": [peer]}]
    return peer


def _names(draft: Draft, unit: Unit) -> None:
    service = unit.node
    names = [unit.key, service["container_name"].value, service["hostname"].value]
    names += [a for _, at in service["networks"].items() for a in at["aliases"].value or ()]
    links = (link for other in draft.units.values() for link in other.node["links"].value or ())
    names += [link.partition(":")[2] for link in links if link.partition(":")[0] == unit.key]
    networks = draft.units[unit.owner].node["networks"].value or ()
    spec = {"clusterIP": "None", "publishNotReadyAddresses": True, "selector": dict(unit.selector)}
    metadata = draft.add("v1", "Service", unit.name, service, unit.name, spec=spec)["metadata"]
    lists = {
        ALIASES: {name.lower() for name in names if name} - {unit.name},
        NETWORKS: {_shared_name(draft, key) for key in networks} - {""},
    }
    annotations = {key: ",".join(sorted(found)) for key, found in lists.items() if found}
    draft.put(metadata, "annotations", service, annotations)
    if (hostname := service["hostname"]) and not unit.pod.get("hostNetwork"):
        unit.pod["hostname"] = dns_name(hostname.value.partition(".")[0])
        if (inside := defaults.hostname(draft, unit)).lower() != hostname.value.lower():
            draft.warn(hostname, f"inside the container, it is {inside}")


def _ports(draft: Draft, unit: Unit) -> None:
    for at in unit.node["ports"].each():
        target, address = at["target"].value, (at["host_ip"].value or "").removeprefix("::ffff:")
        protocol = (
            {} if at["protocol"].value == "tcp" else {"protocol": at["protocol"].value.upper()}
        )
        published = int((at["published"].value or "0").partition("-")[0])
        if unit.node["network_mode"].value in ("host", "none") or _is_internal(draft, unit):
            draft.warn(at, "as in Docker, it has no effect on this service's network")
        elif not published:
            draft.warn(at, "it is not published", f'choose a port, as in "{target}:{target}"')
        else:
            entry = {"containerPort": target, "hostPort": published, **protocol}
            draft.put(entry, "hostIP", at, "" if address in _FAMILIES else address)
            draft.append(unit.container, "ports", at, entry)
            if draft.site.host.as_docker:
                unit.annotate(hostports.AS_DOCKER, "true")
            if not hostports.is_loopback(address):  # A host always reaches its own pods.
                draft.admit(unit, at, {"port": target, **protocol}, _FAMILIES.get(address, ""))


def _resolver(draft: Draft, unit: Unit) -> None:
    service, config, mode = unit.node, Doc(), unit.node["network_mode"].value
    for host, addresses in service["extra_hosts"].items():
        for at in addresses.each():
            if at.value == "host-gateway":
                unit.annotate(options.HOST_NAMES, host.lower())
            elif old := [a for a in unit.pod.get("hostAliases", ()) if a["ip"] == at.value]:
                old[0]["hostnames"].append(host.lower())
            else:
                draft.append(
                    unit.pod, "hostAliases", at, {"ip": at.value, "hostnames": [host.lower()]}
                )
    draft.put(config, "nameservers", service["dns"], (service["dns"].value or [])[:3])
    draft.put(config, "searches", service["dns_search"])
    if draft.site.host.as_docker and mode not in ("host", "none") and unit.owner == unit.key:
        config["options"] = [{"name": "ndots", "value": "1"}]  # See `podstate.has_docker_names`.
    draft.put(unit.pod, "dnsConfig", service, config)
    keys = service["networks"].value or ()
    alone = all(other.owner == unit.owner for other in draft.units.values())
    if service["dns"] and (not keys or (alone and not any(_shared_name(draft, k) for k in keys))):
        unit.pod["dnsPolicy"] = "None"
    elif service["dns"]:
        message = "these servers are asked only if the cluster's, which knows the peers, is silent"
        draft.warn(service["dns"], message)
