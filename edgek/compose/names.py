"""Recognizes Compose files. Any command may ask, so this module imports nothing of edgek."""

import re
from collections.abc import Collection

VARIABLE_PREFIX = "COMPOSE_"  # of the variables that Compose itself follows
# Each in Docker's order of preference.
_FILES = ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")
OVERRIDES = [f"{p}compose.override.{end}" for p in ("", "docker-") for end in ("yml", "yaml")]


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
