"""Prepares a project's history for another cluster, which has its data but no restore point."""

from __future__ import annotations

from edgek.api.codec import structure_lenient
from edgek.api.document import Doc, Document
from edgek.projects.updates.history import GAPS, OVERTAKEN, STARTED, UNDONE, gaps_in


def of(history: Document) -> Doc:
    """Return the history with its images and gaps, and without its requests and attempts."""
    meta = history["metadata"]
    annotations = meta.get("annotations") or {}
    kept = {
        key: text
        for key, text in annotations.items()
        if key.startswith((OVERTAKEN, STARTED, UNDONE))
    }
    if gaps := gaps_in(structure_lenient(history)):
        kept[GAPS] = "\n".join(gaps)
    return {**history, "metadata": {**meta, "annotations": kept}}
