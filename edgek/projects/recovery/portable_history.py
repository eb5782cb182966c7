"""Prepares a project's history for another cluster, which has its data but no restore point."""

from __future__ import annotations

from edgek.api.document import Doc, Document
from edgek.projects.updates.history import OVERTAKEN, STARTED, UNDONE


def of(history: Document) -> Doc:
    """Return the history with its records of images, and without its requests and attempts."""
    meta = history["metadata"]
    annotations = meta.get("annotations") or {}
    kept = {
        key: text
        for key, text in annotations.items()
        if key.startswith((OVERTAKEN, STARTED, UNDONE))
    }
    return {**history, "metadata": {**meta, "annotations": kept}}
