"""Finds the grants that only a removed project needed, and revokes those of this host."""

from __future__ import annotations

import os
import shlex
import subprocess
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import PurePosixPath
from typing import NamedTuple

from edgek.api.kinds.node import Node
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.client.console import Console, say_lines
from edgek.client.http import Client
from edgek.client.routes import projects
from edgek.procedures.kit import site
from edgek.procedures.manifests.compose import local_node
from edgek.procedures.manifests.trust import granted_folders
from edgek.projects.project import Project, compose_name
from edgek.storage.backup.plan import strings

# A history has the templates of a project that is down.
_WITH_PATHS = (
    "Pod",
    "Deployment",
    "StatefulSet",
    "DaemonSet",
    "CronJob",
    "ProjectHistory",
    "BackupSchedule",
)


class Unneeded(NamedTuple):
    node: str
    path: str
    snapshots: str  # the directory on its disk that the agent no longer looks at without it, or ""

    def command(self) -> list[str]:
        return ["sudo", "edgek", "host", "revoke", "folder", self.path]


def unneeded(client: Client, project: Project, folder: str) -> list[Unneeded]:
    """Return the grants at or below the project's folder in which nothing else has a path."""
    if not folder:
        return []
    used = set(map(PurePosixPath, _paths_of_others(client, project)))
    found = []
    for node in project.snapshot.list(Node):
        every = node.grants("folder")
        inside = (grant for grant in every if PurePosixPath(grant.name).is_relative_to(folder))
        free = [grant for grant in inside if not any(p.is_relative_to(grant.name) for p in used)]
        watched = {grant.options.get("snapshots") for grant in every if grant not in free}
        for grant in free:
            snapshots = grant.options.get("snapshots", "")
            found.append(
                Unneeded(node.key.name, grant.name, "" if snapshots in watched else snapshots)
            )
    return found


def _paths_of_others(client: Client, project: Project) -> Iterator[str]:
    yield from (item["folder"] for item in projects.listed(client) if item["name"] != project.name)
    for volume in project.snapshot.list(PersistentVolume):
        key = volume.claim_key()
        claim = project.snapshot.find(key) if key and volume.is_folder() else None
        if claim and not (claim.key.namespace == project.name and compose_name(claim)):
            yield volume.path()
    for kind in _WITH_PATHS:
        for doc in site.every(client, kind):
            if doc["metadata"].get("namespace") != project.name:
                yield from strings(doc.get("spec"), "path")


def offer(grants: Sequence[Unneeded], console: Console, *, yes: bool) -> None:
    """Revoke this host's grants if the person agrees, and print the commands for all that stay."""
    for grant in grants:
        is_here = grant.node == local_node() and grant.path in granted_folders()
        question = f"Revoke the grant of {grant.path}?"
        if is_here and (yes or console.confirm(question, default=True)) and _revoke(grant):
            continue
        command = shlex.join(grant.command())
        say_lines(console, [f"A grant stays. To revoke it, run on {grant.node}: {command}"])


def _revoke(grant: Unneeded) -> bool:
    words = grant.command()
    if os.geteuid() == 0:
        words[:2] = [sys.executable, "-I", "-m", "edgek.cli.main"]
    with suppress(FileNotFoundError):  # The host has no sudo.
        return subprocess.run(words, stdout=sys.stderr).returncode == 0
    return False
