"""Finds where a visitor reaches Docker's containers: their ports, and the host names for HTTP.

A name is only a candidate. It is sent to this host's own ports, and is never looked up.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path

from edgek.procedures.adopt.checks import processes
from edgek.procedures.docker.docker import Container

WEB_PORTS = (80, 443)
ENTRIES_MAX = 2000  # of one mount, which may be a media library
FILE_BYTES_MAX = 256 << 10
_NAME = re.compile(r"[a-z0-9]([a-z0-9.-]{0,251}[a-z0-9])?")
_FILE = re.compile(r"caddyfile|\.(caddy|conf|cfg|template|toml|ya?ml)$|/sites[^/]*/[^/]+$", re.I)
_URL = re.compile(r"https?://(?:[^/\s]*@)?([\w.-]+)")
_LISTS = (  # Each finds names that are separated by spaces or commas.
    re.compile(r"\bserver_name\s+([^;{}]+);"),  # nginx
    re.compile(r"^\s*Server(?:Name|Alias)\s+(.+)", re.M),  # Apache
    re.compile(r"\bhdr(?:_dom)?\(host\)\s+(?:-i\s+)?([^}\n]+)", re.I),  # HAProxy
    re.compile(r"\bHost\(([^)]+)\)"),  # Traefik
    re.compile(r"^([^\s#({][^{\n]*)\{[ \t\r]*$", re.M),  # a site of Caddy's
    re.compile(r"^\s*(?:@\S+\s+)?host\s+(.+)", re.M),  # a matcher of Caddy's
)
_LISTING_KEYS = re.compile(r"VIRTUAL_HOST|(\w+_)?DOMAINS?|caddy(_\d+)?")


def ports(container: Container) -> dict[tuple[str, int], int]:
    """Return the container's port for each address and TCP port of the host that leads to it.

    The address "" stands for all. A port that Docker chose is left out, since edgek has none."""
    if container.doc["HostConfig"]["NetworkMode"] == "host":
        return {place: place[1] for place in processes.listening(container)}
    found = {}
    for inside, binding in container.bindings:
        number, _, protocol = inside.partition("/")
        port = binding["HostPort"].partition("-")[0]
        address = binding.get("HostIp", "")
        if protocol == "tcp" and port.strip("0"):
            found["" if address == "0.0.0.0" else address, int(port)] = int(number)
    return found


def declared_names(container: Container) -> set[str]:
    """Return the host names in a container's labels and variables."""
    labels = container.doc["Config"]["Labels"] or {}
    names = set()
    for key, value in (*container.variables.items(), *labels.items()):
        if _LISTING_KEYS.fullmatch(key):
            names |= _names(re.split(r"[\s,]+", value))
        elif key.startswith("traefik."):
            names |= configured_names(value)
        elif not key.startswith("org."):  # Those are the addresses of the image's makers.
            names |= _names(_URL.findall(value))
    return names


def configured_names(text: str) -> set[str]:
    """Return the host names that a proxy's configuration serves."""
    lists = (found for pattern in _LISTS for found in pattern.findall(text))
    return {name for each in lists for name in _names(re.split(r"[\s,`'\"]+", each)) if "." in name}


def _names(words: Iterable[str]) -> set[str]:
    """Return the words that are host names, without a scheme, a port or a path."""
    bare = (re.split("[:/]", word.rpartition("://")[2])[0].lower() for word in words)
    return {name for name in bare if _NAME.fullmatch(name)}


def configuration(container: Container) -> str:
    """Return a container's command, and the mounted files that may configure a proxy."""
    texts = [word.replace("\\n", "\n") for word in container.doc["Config"]["Cmd"] or ()]
    for target, mount in (container.mounts("bind") | container.mounts("volume")).items():
        if not re.match(r"/(proc|sys|dev|run|var/run)?(/|$)", mount["Source"]):
            texts += _texts(Path(mount["Source"]), Path(target))
    return "\n".join(texts)


def mentions(text: str, containers: Sequence[Container]) -> bool:
    """Return whether a configuration names one of these containers or their services."""
    names = {name for each in containers for name in (each.name, each.service) if name}
    return any(re.search(rf"(?<![\w.-]){re.escape(name)}(?![\w.-])", text) for name in names)


def _texts(source: Path, target: Path) -> Iterator[str]:
    """Yield the configuration files of one mount, nearest first. No link in it is followed."""
    pending = [(source.resolve(), target)]
    for path, inside in pending:
        with suppress(OSError):
            status = path.lstat()
            if stat.S_ISDIR(status.st_mode) and len(pending) < ENTRIES_MAX:
                names = sorted(os.listdir(path))[:ENTRIES_MAX]
                pending += ((path / name, inside / name) for name in names)
            elif stat.S_ISREG(status.st_mode) and _FILE.search(str(inside)):
                with open(os.open(path, os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as file:
                    yield (file.read(FILE_BYTES_MAX) or b"").decode(errors="replace")
