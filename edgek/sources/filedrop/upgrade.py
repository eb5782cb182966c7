"""Keeps an upgrade from starting the projects that an older release refused.

A forgotten Compose file would publish its ports, and a kustomization would replace what its parts
applied by themselves. So a project that is older than the upgrade waits until it is saved again.
"""

from __future__ import annotations

import os
from contextlib import suppress

from edgek.api.core import Node
from edgek.api.kinds.node import MANIFESTS_APPLIED
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Store
from edgek.config import Config

_WITHOUT_PROJECTS = ("edgek-2026.12.0", "edgek-2026.12.1")
_MARK = "projects-since"  # an empty file in the state directory; only its time counts


def note(config: Config, store: Store) -> None:
    """Call this at start, before the Node's status is written."""
    status = (store.get(ObjectKey(Node.KIND, "", config.node_name)) or {}).get("status") or {}
    conditions = {c["type"]: c["status"] for c in status.get("conditions") or ()}
    version = (status.get("nodeInfo") or {}).get("kubeletVersion")
    if version in _WITHOUT_PROJECTS and conditions.get(MANIFESTS_APPLIED) != "True":
        with suppress(OSError):  # A full disk must not keep the agent from starting.
            (config.state_dir / _MARK).touch(0o600)


def is_older(config: Config, head: str) -> bool:
    """Whether a project's file, and the link to it, are unchanged since before the upgrade."""
    directory = config.manifests_dir
    try:
        since = os.stat(config.state_dir / _MARK).st_mtime_ns
        entries = os.stat(directory / head), os.lstat(directory / head.partition("/")[0])
    except OSError:
        return False
    return all(entry.st_ctime_ns <= since for entry in entries)
