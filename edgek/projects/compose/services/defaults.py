"""Gives a Compose service what Docker gives it unasked, and warns of options that are not kept.

fixtures/docker has what Docker does, and the differences that remain.
"""

from __future__ import annotations

import re

from edgek.api.kinds.service import ALIASES
from edgek.api.podspec import options
from edgek.projects.compose.draft import Draft, Unit

_NUMBERED_MAX = 16  # names of replicas, each of which resolves to all of them


def apply(draft: Draft, unit: Unit) -> None:
    """Give a service Docker's defaults, its DNS aliases and its `dns_opt`. Call this once the
    service has its Service and its resolver."""
    service = unit.node
    _warn_of_ignored_options(draft, unit)
    unit.annotate(options.DOCKER_DEFAULTS, unit.name)
    _add_aliases(draft, unit)
    for at in service["dns_opt"].each():
        name, _, value = at.value.partition(":")
        config = unit.pod.setdefault("dnsConfig", {})
        config["options"] = [old for old in config.get("options", ()) if old["name"] != name]
        option = {"name": name, "value": value} if value else {"name": name}
        draft.append(config, "options", at, option)


def hostname(draft: Draft, unit: Unit) -> str:
    """Return the host name that the container sees. A name that `spec.hostname` cannot hold is
    written to an annotation."""
    name, domain = unit.node["hostname"].value, unit.node["domainname"].value
    written = f"{name}/{domain}" if domain else name
    is_valid = re.fullmatch(options.FORMS[options.HOSTNAME][0], written, re.ASCII)
    if not (is_valid and unit.owner == unit.key):
        return str(unit.pod["hostname"])
    if written != unit.pod["hostname"]:
        unit.annotate(options.HOSTNAME, written)
    return str(name)


def _add_aliases(draft: Draft, unit: Unit) -> None:
    """Add Docker's other DNS names for the service to the aliases of its Service.

    Docker also resolves the name of the container, and each name followed by its network's."""
    count = min(unit.workload["spec"].get("replicas", 1), _NUMBERED_MAX)
    numbered = [f"{draft.name}-{unit.key}-{n + 1}" for n in range(max(count, 1))]
    own = unit.node["container_name"].value or numbered[0]
    names = {own, *numbered[1:]}
    for key, _ in unit.node["networks"].items():
        network = draft.root["networks"][key]
        default_name = key if network["external"] else f"{draft.name}_{key}"
        suffix = network["name"].value or default_name
        names |= {f"{unit.key}.{suffix}", f"{own}.{suffix}"}
    names = {n.lower() for n in names if re.fullmatch(options.DNS_NAME, n.lower(), re.ASCII)}
    annotations = draft.objects["Service", unit.name][0]["metadata"].setdefault("annotations", {})
    aliases = {*options.listed(annotations, ALIASES), *names} - {unit.name}
    annotations[ALIASES] = ",".join(sorted(aliases))


def _warn_of_ignored_options(draft: Draft, unit: Unit) -> None:
    """Warn of a `domainname` and of `tmpfs` options that have no effect."""
    service = unit.node
    if service["domainname"] and not service["hostname"]:
        draft.warn(service["domainname"], "it has no effect without `hostname`")
    for at in service["tmpfs"].each():
        if re.search(r"[:,][ug]id=0*[1-9]", at.value):
            draft.warn(at, "uid and gid have no effect: every user of the container can write here")
        if re.search(r"[:,]noexec\b", at.value):
            draft.warn(at, "noexec has no effect: programs can be run from here")
