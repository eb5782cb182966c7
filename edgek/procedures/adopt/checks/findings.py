"""Finds what a container relies on in Docker that its project's files do not show."""

from __future__ import annotations

import os
import re
import shlex
import stat
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import datetime
from functools import cache
from ipaddress import IPv4Network
from pathlib import PurePosixPath

from edgek.client.failure import Failure
from edgek.procedures.docker import docker
from edgek.procedures.docker.docker import Container
from edgek.util.humanize import binary_size

DIFF_S = 30.0
SET_UP_S = 60.0  # An entrypoint adapts the image's files within this time, and does so again.
SHOWN_MAX = 4
_ADDRESS = re.compile(r"(?<![\w.])\d{1,3}(?:\.(?:\d{1,3}|\*)){1,3}(?:/\d{1,2})?(?!\w|\.[\w*])")
_NOISE = re.compile(
    r"^/(tmp|run|dev|proc|sys|var/(tmp|run|lock|log|cache|lib/(apt|dpkg|nginx|php/sessions)))/"
    r"|^/etc/(passwd|group|g?shadow|sub[ug]id|localtime|timezone|ld\.so\.cache|mtab)-?$"
    r"|/(__pycache__|\.?cache|\.npm)/|\.(pid|lock|log|pyc)$|/\.\w*_?history$|/caddy/autosave\.json$"
    r"|^(/usr)?/sbin/docker-init$"
)


def notes(containers: Sequence[Container]) -> list[str]:
    """Return the plan's notes on these containers' addresses, and on files outside their mounts."""
    found = [note for each in containers for note in _about_addresses(each)]
    with ThreadPoolExecutor(4) as pool:
        return [*found, *filter(None, pool.map(_about_files, containers))]


@cache
def _docker_subnets() -> dict[IPv4Network, str]:
    """Return the name of Docker's bridge network that has each subnet."""
    ids = docker.run("network", "ls", "--quiet", "--filter", "driver=bridge").split()
    subnets = {}
    for network in docker.inspect("network", ids):
        for config in network["IPAM"]["Config"] or ():
            with suppress(ValueError, KeyError):
                subnets[IPv4Network(config["Subnet"], strict=False)] = network["Name"]
    return subnets


@cache
def _pod_subnets() -> list[IPv4Network]:
    """Return the cluster's range of addresses for pods."""
    from edgek.procedures.hosts.network_grants import read_settings  # It loads only on Linux.

    return [IPv4Network(read_settings().pod_cidr)]


def networks_in(text: str) -> Iterator[IPv4Network]:
    """Yield the addresses, subnets and patterns such as 172.* that a text has."""
    for word in _ADDRESS.findall(text):
        numbers = word.partition(".*")[0].split(".")
        if "*" in word:
            word = f"{'.'.join([*numbers, '0', '0', '0'][:4])}/{8 * len(numbers)}"
        with suppress(ValueError):
            yield IPv4Network(word, strict=False)


def dockers_in(text: str, subnets: Mapping[IPv4Network, str], pods: Sequence[IPv4Network]) -> str:
    """Name a network of Docker's that a text has addresses of, unless it covers pods too."""
    named = list(networks_in(text))
    if pods and all(any(pod.subnet_of(each) for each in named) for pod in pods):
        return ""
    matches = (subnet for subnet in subnets if any(map(subnet.overlaps, named)))
    return next((f"{subnets[subnet]} ({subnet})" for subnet in matches), "")


def _about_addresses(container: Container) -> Iterator[str]:
    """Yield a note for each variable, and the command, with an address of Docker's. No value is
    quoted, since it may hold a password."""
    texts = container.variables | {"command": " ".join(container.doc["Config"]["Cmd"] or ())}
    own = container.doc["NetworkSettings"]["Networks"]
    subnets = dict(sorted(_docker_subnets().items(), key=lambda item: item[1] not in own))
    for name, text in texts.items():
        if network := dockers_in(text, subnets, _pod_subnets()):
            yield (
                f"{container.name}'s {name} has an address of Docker's network {network}.\n"
                f"  Pods have addresses in {', '.join(map(str, _pod_subnets()))}. Add that to a "
                "list of allowed clients, and reach a service by its name."
            )


def _about_files(container: Container) -> str:
    """Return a note on the files that a running container keeps outside its mounts, or ""."""
    if not container.is_running:
        return ""
    look = f"docker diff {shlex.quote(container.name)}"
    try:
        changes = docker.run("diff", container.id, timeout_s=DIFF_S)
    except Failure:
        return f"Files that {container.service} keeps outside its mounts are not known: {look}"
    sizes = kept_files(container, changes, f"/proc/{container.doc['State']['Pid']}/root")
    if not sizes:
        return ""
    largest = sorted(sizes, key=lambda path: (-sizes[path], path))[:SHOWN_MAX]
    more = f" and {len(sizes) - SHOWN_MAX} more" if len(sizes) > SHOWN_MAX else ""
    return (
        f"{container.name} has {binary_size(sum(sizes.values()))} outside its mounts: "
        f"{', '.join(largest)}{more}.\n  Docker keeps such files across a reboot. edgek neither "
        f"copies nor keeps them, so mount what matters. See `{look}`."
    )


def kept_files(container: Container, changes: str, root: str) -> dict[str, int]:
    """Return the size of each file in the output of `docker diff` that may be data.

    `root` is where the host sees the container's files.
    Caches, logs and temporary files do not count."""
    targets = {mount["Destination"] for mount in container.doc["Mounts"]}
    started_at = datetime.fromisoformat(container.doc["State"]["StartedAt"]).timestamp()
    sizes = {}
    for kind, _, path in (line.partition(" ") for line in changes.splitlines()):
        is_mounted = any(map(PurePosixPath(path).is_relative_to, targets))
        if kind == "D" or is_mounted or _NOISE.search(path):
            continue
        with suppress(OSError):
            status = os.lstat(root + path)
            is_set_up = kind == "C" and 0 <= status.st_ctime - started_at < SET_UP_S
            if stat.S_ISREG(status.st_mode) and status.st_size and not is_set_up:
                sizes[path] = status.st_size
    return sizes
