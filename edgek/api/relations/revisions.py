"""Reads a workload's revisions and builds the patch of an undo, for the CLI and the dashboard."""

from __future__ import annotations

import copy
from collections.abc import Iterable
from typing import Any

from edgek.api.document import Document

REVISION = "deployment.kubernetes.io/revision"
CAUSE = "kubernetes.io/change-cause"
HASH = "pod-template-hash"
STAMP = "edgek.dev/config-version"  # as in `api/stored/restarts.py`; no spec has it
DIGESTS = "edgek.dev/image-digests"  # as in `api/stored/digests.py`; no spec has it
# `admission/steps/undo.py` reads these two.
RESTORE_IMAGES = "edgek.dev/restore-images"  # asks for the digests of a stamp
RESTORE_DATA = "edgek.dev/restore-data"  # asks for the data of this revision
OWN_PREFIX = "edgek.dev/"
UNGRANTED = "edgek.dev/compose-ungranted"  # as in `api/podspec/options.py`; it describes a template
BOOKKEEPING = frozenset(
    (
        REVISION,
        "deployment.kubernetes.io/revision-history",
        "deployment.kubernetes.io/desired-replicas",
        "deployment.kubernetes.io/max-replicas",
        "kubectl.kubernetes.io/last-applied-configuration",
    )
)


def holder_kind(workload: Document) -> str:
    """The kind of the objects that hold the revisions of this workload."""
    return "ControllerRevision" if "updateStrategy" in workload["spec"] else "ReplicaSet"


def numbered[D: Document](workload: Document, holders: Iterable[D]) -> list[tuple[int, D]]:
    """The workload's revisions among `holders` with their numbers, oldest first."""
    known = []
    for other in holders:
        meta = other["metadata"]
        owners = {o.get("uid") for o in meta.get("ownerReferences") or ()}
        number = str(other.get("revision") or (meta.get("annotations") or {}).get(REVISION, ""))
        if workload["metadata"]["uid"] in owners and number.isdigit():
            known.append((int(number), other))
    return sorted(known, key=lambda revision: revision[0])


def template(revision: Document) -> dict[str, Any]:
    found: dict[str, Any] = copy.deepcopy(revision.get("data", revision)["spec"]["template"])
    found.pop("$patch", None)
    meta = found.get("metadata") or {}
    if "data" not in revision:
        meta.get("labels", {}).pop(HASH, None)
    stamps = [meta.get("annotations", {}).pop(key, None) for key in (STAMP, DIGESTS)]
    if any(stamps) and not meta["annotations"]:
        del meta["annotations"]
    return found


def is_wanted(workload: Document, revision: Document, newest: Document) -> bool:
    """Whether the workload has the revision's template, and `newest` the same digests."""
    is_same = template(revision) == workload["spec"]["template"]
    return is_same and digests(revision) == digests(newest)


def digests(revision: Document) -> str:
    meta = revision.get("data", revision)["spec"]["template"].get("metadata") or {}
    return str((meta.get("annotations") or {}).get(DIGESTS, ""))


def undo_patch(workload: Document, revision: Document, *, data: bool = False) -> list[Document]:
    """The JSON patch that takes the workload back to the revision."""
    notes, meta = _notes(workload["metadata"], revision), revision["metadata"]
    if any(
        key.startswith("record.edgek.dev/digests-")
        for key in workload["metadata"].get("annotations") or ()
    ):
        notes[RESTORE_IMAGES] = digests(revision)
    if data:
        notes[RESTORE_DATA] = meta["name"] if "data" in revision else meta["labels"][HASH]
    return [
        {"op": "replace", "path": "/spec/template", "value": template(revision)},
        {"op": "add", "path": "/metadata/annotations", "value": notes},
    ]


def _notes(now: Document, revision: Document) -> dict[str, str]:
    """Return the annotations after an undo. A ControllerRevision restores only the change cause.

    edgek's own annotations stay, because they describe the workload and not one of its revisions:
    for example, that it was stopped, or which GitSource created it.
    """

    def restored(key: str) -> bool:
        if "data" in revision:
            return key == CAUSE
        if key.startswith(OWN_PREFIX):
            return key == UNGRANTED
        return key not in BOOKKEEPING

    kept = {k: v for k, v in (now.get("annotations") or {}).items() if not restored(k)}
    back = {k: v for k, v in (revision["metadata"].get("annotations") or {}).items() if restored(k)}
    return {**kept, **back}
