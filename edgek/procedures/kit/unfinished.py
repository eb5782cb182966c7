"""Marks the system's Namespace while `edgek restore --kit` has not finished, for `edgek status`.

A bare host has that Namespace, and the restore keeps its annotations.
"""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Sequence

from edgek.api.stored.project_record import LEFT_OUT, NAMESPACE, RESTORING
from edgek.client import kinds
from edgek.client.failure import printable
from edgek.client.http import Client
from edgek.procedures.backups.archive import Backup
from edgek.procedures.kit import site


def mark(client: Client, node: str, arguments: Sequence[str]) -> None:
    _annotate(client, {RESTORING: f"{node} {printable(shlex.join(arguments))}"})


def note_left_out(client: Client, projects: Iterable[str]) -> None:
    """Name the projects that wait. The new backups lack them, but have this note."""
    _annotate(client, {LEFT_OUT: " ".join(sorted(projects)) or None})


def left_out_of(found: Backup) -> set[str]:
    """Return the projects that were waiting when a backup was made, unless they were given up."""
    for doc in found.objects:
        marks = doc["metadata"].get("annotations") or {}
        is_system = (doc["kind"], doc["metadata"]["name"]) == ("Namespace", NAMESPACE)
        if is_system and RESTORING in marks:
            return set(marks.get(LEFT_OUT, "").split())
    return set()


def clear(client: Client) -> None:
    _annotate(client, {RESTORING: None, LEFT_OUT: None})


def is_marked(client: Client) -> bool:
    meta = client.get(kinds.find("Namespace").path("", NAMESPACE))["metadata"]
    return RESTORING in meta.get("annotations", {})


def _annotate(client: Client, marks: dict[str, str | None]) -> None:
    site.patch(client, "Namespace", "", NAMESPACE, {"metadata": {"annotations": marks}})
