"""Marks the system's Namespace while `edgek restore --kit` has not finished, for `edgek status`.

A bare host has that Namespace, and the restore keeps its annotations.
"""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from edgek.api.stored.project_record import NAMESPACE, RESTORING
from edgek.client import kinds
from edgek.client.failure import printable
from edgek.procedures.kit import site


def mark(node: str, arguments: Sequence[str]) -> None:
    _annotate(f"{node} {printable(shlex.join(arguments))}")


def clear() -> None:
    _annotate(None)


def is_marked() -> bool:
    meta = site.get(kinds.find("Namespace").path("", NAMESPACE))["metadata"]
    return RESTORING in meta.get("annotations", {})


def _annotate(text: str | None) -> None:
    site.patch("Namespace", "", NAMESPACE, {"metadata": {"annotations": {RESTORING: text}}})
