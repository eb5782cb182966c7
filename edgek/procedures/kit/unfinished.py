"""Marks the system's Namespace while `edgek restore --kit` has not finished, for `edgek status`.

A bare host has that Namespace, and the restore keeps its annotations.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from edgek.api.stored.project_record import NAMESPACE, RESTORING
from edgek.client import kinds
from edgek.client.failure import printable
from edgek.client.http import Client
from edgek.procedures.kit import site


def mark(client: Client, node: str, arguments: Sequence[str]) -> None:
    _annotate(client, f"{node} {printable(shlex.join(arguments))}")


def clear(client: Client) -> None:
    _annotate(client, None)


def is_marked(client: Client) -> bool:
    meta = client.get(kinds.find("Namespace").path("", NAMESPACE))["metadata"]
    return RESTORING in meta.get("annotations", {})


def _annotate(client: Client, text: str | None) -> None:
    site.patch(client, "Namespace", "", NAMESPACE, {"metadata": {"annotations": {RESTORING: text}}})
