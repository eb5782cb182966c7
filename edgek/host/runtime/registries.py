"""The registry settings of agent.toml: what an entry means, and how Podman is told. No I/O.

Source: containers-registries.conf(5).
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from pathlib import Path

_LABEL = r"[a-z0-9](?:[a-z0-9-]*[a-z0-9])?"
_HOST = re.compile(rf"(?:localhost|{_LABEL}(?:\.{_LABEL})+|{_LABEL}(?=:))(?::[0-9]{{1,5}})?", re.I)
_PATH = re.compile(r"(?:/[a-z0-9]+(?:[._-]+[a-z0-9]+)*)*")


def registry(text: str, *, with_path: bool = False) -> str:
    """HOST[:PORT] as it stands in the names of images. Raises ValueError."""
    place = re.sub("^https?://", "", text.strip()).rstrip("/")
    host, slash, path = place.partition("/")
    if not _HOST.fullmatch(host) or not _PATH.fullmatch(slash + path) or (path and not with_path):
        shown = re.sub(r"[^/=]*@", "...@", text)  # it may hold a password
        raise ValueError(f'expected a registry such as "registry.lan:5000", got {shown!r}')
    hub = host in ("index.docker.io", "registry-1.docker.io")
    return ("docker.io" if hub else host) + slash + path


def mirror(text: str) -> tuple[str, str, bool]:
    """An entry of `registry_mirrors` as registry, mirror, and whether the mirror was written with
    http://. Raises ValueError."""
    origin, place = _pair(text, "docker.io=mirror.lan:5000")
    return registry(origin), registry(place, with_path=True), place.startswith("http://")


def authority(text: str) -> tuple[str, Path]:
    """An entry of `registry_cas` as registry and file. Raises ValueError."""
    host, file = _pair(text, "registry.lan:5000=/etc/edgek/ca.crt")
    if not file.startswith("/"):
        raise ValueError(f"expected an absolute path, got {file!r}")
    return registry(host), Path(file)


def podman_conf(mirrors: Iterable[str], insecure: Iterable[str]) -> str:
    """The text of a registries.conf; "" when there is nothing to say."""
    unverified = {registry(text) for text in insecure}
    tables: dict[str, list[str]] = {host: [] for host in sorted(unverified)}
    for origin, place, plain in map(mirror, mirrors):
        plain = plain or place.partition("/")[0] in unverified
        tables.setdefault(origin, []).append(_table("registry.mirror", place, plain))
    return "".join(
        _table("registry", host, host in unverified) + "".join(its) for host, its in tables.items()
    )


def _table(name: str, location: str, insecure: bool) -> str:
    return f'\n[[{name}]]\nlocation = "{location}"\ninsecure = {str(insecure).lower()}\n'


def _pair(text: str, example: str) -> tuple[str, str]:
    left, equals, right = text.partition("=")
    if not equals:
        raise ValueError(f'expected two parts with "=" between them, such as "{example}"')
    return left.strip(), right.strip()
