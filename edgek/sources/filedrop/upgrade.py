"""Keeps an upgrade from starting the projects that another release refused or ignored.

A forgotten Compose file would publish its ports, and a kustomization would replace what its parts
applied by themselves. Such a project has no record, so the time of the upgrade is kept instead.
A project that is older than that, and was never applied, waits until it is saved again.
"""

from __future__ import annotations

import os
from contextlib import suppress

from edgek import __version__
from edgek.api.core import Node
from edgek.api.kinds.node import MANIFESTS_APPLIED
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Store
from edgek.config import Config

_WITHOUT_PROJECTS = ("edgek-2026.12.0", "edgek-2026.12.1")
_MARK = "upgraded-at"  # an empty file in the state directory; only its time counts
# 2026.12.6 stops following every project that is older than its own mark, so that is only read.
_RELEASED_MARK = "projects-since"


def note(config: Config, store: Store) -> None:
    """Call this at start, before the Node's status is written."""
    status = (store.get(ObjectKey(Node.KIND, "", config.node_name)) or {}).get("status") or {}
    conditions = {c["type"]: c["status"] for c in status.get("conditions") or ()}
    version = (status.get("nodeInfo") or {}).get("kubeletVersion")
    has_refused = version != f"edgek-{__version__}" and conditions.get(MANIFESTS_APPLIED) == "False"
    if has_refused or version in _WITHOUT_PROJECTS:
        with suppress(OSError):  # A full disk must not keep the agent from starting.
            (config.state_dir / _MARK).touch(0o600)


def is_older(config: Config, head: str) -> bool:
    """Whether a project's file, and the link to it, are unchanged since before the upgrade."""
    directory = config.manifests_dir
    marks = [config.state_dir / name for name in (_MARK, _RELEASED_MARK)]
    try:
        since = max((mark.stat().st_mtime_ns for mark in marks if mark.exists()), default=0)
        entries = os.stat(directory / head), os.lstat(directory / head.partition("/")[0])
    except OSError:
        return False
    return all(entry.st_ctime_ns <= since for entry in entries)
