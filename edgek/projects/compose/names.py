"""Recognizes Compose files, and names projects. For speed, it imports nothing of edgek."""

import re
from collections.abc import Collection
from enum import Enum, auto

VARIABLE_PREFIX = "COMPOSE_"  # of the variables that Compose itself follows
NAME_CHARS_MAX = 52  # A DNS label has 63, and the rest is for suffixes such as "-ports".
# Each in Docker's order of preference.
_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
OVERRIDES = [f"{p}compose.override.{end}" for p in ("", "docker-") for end in ("yml", "yaml")]


class Purpose(Enum):
    """What a project is read for."""

    RUN = auto()
    SHOW = auto()  # The keys that edgek does not use stay, and secrets' files are not read.
    SHOW_WRITTEN = auto()  # The files are only merged, and their variables stay.


def files_in(names: Collection[str]) -> list[str]:
    """Returns a folder's Compose file and then its override file, as far as they exist."""
    first = [name for name in _FILES if name in names][:1]
    if not first:
        return []
    return first + [name for name in OVERRIDES if name in names][:1]


def is_compose_name(name: str) -> bool:
    """Return whether a file's name is like compose.yaml or docker-compose.prod.yml."""
    return re.fullmatch(r"(docker-)?compose([.-].*)?\.ya?ml", name) is not None


def is_compose(doc: object) -> bool:
    """Return whether a parsed document is a Compose file rather than a manifest."""
    keys = doc.keys() if isinstance(doc, dict) else set()
    return bool(keys & {"services", "include"}) and not keys & {"kind", "apiVersion"}


def project_name(text: str) -> str:
    """Return the name that Compose makes of a folder's name or of a `name`."""
    return re.sub("[^a-z0-9_-]", "", text.lower()).lstrip("_-")


def dns_name(text: str) -> str:
    """Make a name that every kind accepts. These names find the data again, so never change it."""
    name = re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")
    name = name if name[:1].isalpha() else f"x{name}"
    if len(name) <= NAME_CHARS_MAX:
        return name
    import hashlib

    digest = hashlib.sha256(text.encode(errors="replace")).hexdigest()[:8]
    return f"{name[: NAME_CHARS_MAX - 9]}-{digest}"


def application_of(image: str) -> str:
    """Return an image's name without its registry and its tag, such as "postgres"."""
    return re.sub(r".*/|[:@].*", "", image)
