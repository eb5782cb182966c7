"""Looks at this host's disk for the comparison of mounts. It changes nothing."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence

from edgek.client import kinds
from edgek.client.http import Client
from edgek.procedures.manifests.origin import get_if_allowed
from edgek.projects.compose.data.mounts import Disk, Mount, paths_to_inspect
from edgek.projects.compose.host import Held


def inspect(
    client: Client, node: str, folder: str, mounts: Sequence[Mount], claims: Mapping[str, Held]
) -> Disk:
    """Return the facts of the paths of these mounts and claims. `folder` is the project's."""
    if not node:
        return Disk()
    paths = {path for path in paths_to_inspect(mounts, claims, folder) if "\0" not in path}
    links = {path: real for path in paths if (real := os.path.realpath(path)) != path}
    missing = set(filter(is_missing, paths))
    absent = [held for held in claims.values() if held.volume and held.path in missing]
    return Disk(node, folder, links, missing, _reported_missing(client, node, absent))


def is_missing(path: str) -> bool:
    """Return whether a path is known to lead to nothing, unlike one in another login's home."""
    try:
        os.stat(path)
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return False


def _reported_missing(client: Client, node: str, claims: Sequence[Held]) -> set[str]:
    """Return those of the claims whose folder the node has used, and now misses."""
    if not claims:
        return set()
    status = get_if_allowed(client, kinds.find("Node").path("", node)).get("status", {})
    reports = status.get("volumes", ())
    volumes = {it["name"] for it in reports if it.get("problemReason") == "FolderMissing"}
    return {held.name for held in claims if held.volume in volumes}
