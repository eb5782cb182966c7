"""Prepares a project's history for another cluster, which has its data but no restore point."""

from __future__ import annotations

from edgek.api.codec import structure_lenient
from edgek.api.document import Doc, Document
from edgek.projects.updates.history import GAPS, OVERTAKEN, STARTED, UNDONE, gaps_in

# On a saved history: the gap, as in GAPS, that has the repository's later backups. Never stored.
_PASSED_OVER = f"{GAPS}-passed-over"


def passing_over(history: Doc, since: float, until: float) -> Doc:
    """Return a saved history whose restore leaves this gap, so that no later restore takes one of
    the backups in it for a copy of the present data."""
    meta = history["metadata"]
    annotations = {**(meta.get("annotations") or {}), _PASSED_OVER: f"{since} {until}"}
    return {**history, "metadata": {**meta, "annotations": annotations}}


def of(history: Document) -> Doc:
    """Return the history with its images and gaps, and without its requests and attempts."""
    meta = history["metadata"]
    annotations = meta.get("annotations") or {}
    kept = {
        key: text
        for key, text in annotations.items()
        if key.startswith((OVERTAKEN, STARTED, UNDONE))
    }
    passed_over = annotations.get(_PASSED_OVER, "").splitlines()
    if gaps := (*gaps_in(structure_lenient(history)), *passed_over):
        kept[GAPS] = "\n".join(gaps)
    return {**history, "metadata": {**meta, "annotations": kept}}
