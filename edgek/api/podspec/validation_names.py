"""Validates a pod's host name, DNS settings, host aliases and host addresses.

Source: k8s.io/kubernetes/pkg/apis/core/validation (validatePodDNSConfig, ValidateHostAliases).
"""

from __future__ import annotations

import re

from edgek.api.machinery.dualstack import parse_address
from edgek.api.machinery.rules import Findings, label_problem, show, subdomain_problem
from edgek.api.podspec.spec import PodDNSConfig, PodSpec

DNS_POLICIES = ("ClusterFirst", "ClusterFirstWithHostNet", "Default", "None")
NAMESERVERS_MAX = 3  # the resolver ignores further ones
SEARCHES_MAX, SEARCH_BYTES_MAX = 32, 2048
_SEARCH = re.compile(r"[A-Za-z0-9_](?:[A-Za-z0-9_.-]*[A-Za-z0-9_])?")


def names(found: Findings, path: str, spec: PodSpec) -> None:
    found.one_of(f"{path}.dnsPolicy", spec.dns_policy, DNS_POLICIES)
    if spec.dns_config is not None:
        _dns_config(found, f"{path}.dnsConfig", spec.dns_config)
    if spec.dns_policy == "None" and not (spec.dns_config and spec.dns_config.nameservers):
        found.missing(
            f"{path}.dnsConfig.nameservers", "with dnsPolicy None at least one nameserver is needed"
        )
    if spec.host_network:
        _own_ports(found, path, spec)
    for n, alias in enumerate(spec.host_aliases):
        _address(found, f"{path}.hostAliases[{n}].ip", alias.ip)
        found.all_valid(f"{path}.hostAliases[{n}].hostnames", alias.hostnames, subdomain_problem)
    found.valid(f"{path}.hostname", spec.hostname, label_problem)
    found.valid(f"{path}.subdomain", spec.subdomain, label_problem)


def _own_ports(found: Findings, path: str, spec: PodSpec) -> None:
    for wire, group in (("initContainers", spec.init_containers), ("containers", spec.containers)):
        for n, c in enumerate(group):
            for m, p in enumerate(c.ports):
                if p.host_port and p.host_port != p.container_port:
                    at = f"{path}.{wire}[{n}].ports[{m}].hostPort"
                    found.bad(at, "must be the containerPort in a pod with hostNetwork")


def host_address(found: Findings, at: str, text: str | None) -> None:
    """Checks that the dataplane can forward from a port's hostIP."""
    if not text:
        return
    _address(found, at, text)
    if text == "::":
        found.bad(at, "cannot open a port for IPv6 only", "leave hostIP out")


def _dns_config(found: Findings, at: str, config: PodDNSConfig) -> None:
    if len(config.nameservers) > NAMESERVERS_MAX:
        found.bad(f"{at}.nameservers", f"expected at most {NAMESERVERS_MAX} nameservers")
    for n, address in enumerate(config.nameservers):
        _address(found, f"{at}.nameservers[{n}]", address)
    if len(config.searches) > SEARCHES_MAX:
        found.bad(f"{at}.searches", f"expected at most {SEARCHES_MAX} domains")
    if len(" ".join(config.searches)) > SEARCH_BYTES_MAX:
        found.bad(f"{at}.searches", f"expected at most {SEARCH_BYTES_MAX} characters in all")
    for n, domain in enumerate(config.searches):
        if domain != "." and not _SEARCH.fullmatch(domain.removesuffix(".")):
            found.bad(f"{at}.searches[{n}]", f"expected a domain name, got {show(domain)}")
    for n, option in enumerate(config.options):
        if not option.name:
            found.missing(f"{at}.options[{n}].name")
        elif not is_word(option.name + (option.value or "")):
            expected = "expected a resolver option without spaces or control characters"
            found.bad(f"{at}.options[{n}]", expected)


def _address(found: Findings, at: str, text: str) -> None:
    if parse_address(text) is None:
        found.bad(at, f"expected an IP address, got {show(text)}")
    elif not is_word(text):  # Python takes any text for the zone of an IPv6 address
        found.bad(at, f"expected an interface's name or number after the %, got {show(text)}")


def is_word(text: str) -> bool:
    """Whether it stays one word on one line of /etc/hosts or resolv.conf."""
    return text.isprintable() and text.split() == [text]
