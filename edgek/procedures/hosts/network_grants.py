"""The grants that let this host's pods through the firewall rules of Docker and ufw."""

from __future__ import annotations

from collections.abc import Iterable

from edgek.api.grant import DOCKER, UFW, Grant
from edgek.api.machinery.dualstack import ipv6_block_of
from edgek.client.failure import Failure
from edgek.config import Config
from edgek.errors import Invalid
from edgek.host.facts.ipv6 import ipv6_missing
from edgek.host.install.grants import docker, ufw


def read_settings() -> Config:
    """Return the settings of this host's agent. Raises Failure."""
    from edgek.agent import configload

    try:
        return configload.load({}, {})
    except Invalid as invalid:
        raise Failure(f"read the settings: {invalid.errors[0]}") from invalid


def both_families(config: Config, cidr: str) -> str:
    """Return a range of the cluster and, after a comma, its IPv6 counterpart if there is one."""
    ipv6 = "" if ipv6_missing() else ipv6_block_of(config.ipv6_prefix, cidr)
    return f"{cidr},{ipv6}" if ipv6 else cidr


def for_docker() -> Grant:
    """Return the grant for this host's pod ranges. Raises Failure."""
    config = read_settings()
    return Grant(type=DOCKER, options={docker.RANGES: both_families(config, config.pod_cidr)})


def for_ufw(config: Config, project: str, ipv6_ports: Iterable[str]) -> Grant:
    """Return the grant for this host's ranges. Each port is NUMBER/PROTOCOL."""
    values = {
        ufw.RANGES: both_families(config, config.pod_cidr),
        ufw.SERVICES: both_families(config, config.service_cidr),
        ufw.IPV6_PORTS: ",".join(sorted(set(ipv6_ports))),
    }
    return Grant(type=UFW, name=project, options={key: it for key, it in values.items() if it})
