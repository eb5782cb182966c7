"""Decides which files of a folder are its Compose project's own. The functions are pure.

Only a rewind spares them: a restore from a snapshot, a backup or an archive, or a rollback.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from pathlib import PurePosixPath

from edgek.api.kinds.persistentvolume import ONLY
from edgek.api.kinds.persistentvolumeclaim import FOLDER, PersistentVolumeClaim
from edgek.cluster.cache.snapshot import Snapshot
from edgek.projects.compose.host import SOURCE
from edgek.projects.project import Project
from edgek.util.classes import frozen

USUAL_NAMES = r"\.git|.*\.env|\.env\..+|(docker-)?compose(\..+)?\.ya?ml"


@frozen
class Scope:
    """What is replaced in a folder."""

    parts: Sequence[str]  # paths in the folder; "" is all of it
    own: Sequence[str] = ()  # the names of the project's own files at its top
    spared: Sequence[str] = ()  # those of them that stay as they are


def why_never_renamed(claim: PersistentVolumeClaim) -> str:
    """Say why a copy of the claim's folder cannot take its place by a rename, or return ""."""
    marks = claim.metadata.annotations
    if ONLY in marks:
        return "it is a single file"
    return "a service mounts the project's own folder" if marks.get(SOURCE) == "." else ""


def pattern(claim: PersistentVolumeClaim, snapshot: Snapshot) -> str:
    """Return a regular expression for the names of the project's own files at the top of the
    claim's directory, or "" if that directory is not the root of a project.

    The names come from the project's record, if an administrator made that."""
    marks = claim.metadata.annotations
    is_root = marks.get(SOURCE) == marks.get(ONLY, ".")
    if not is_root:
        return ""
    record = Project(claim.key.namespace, snapshot).own_files()
    if record is None or not record.by_administrator:
        return USUAL_NAMES
    recorded = "|".join(map(re.escape, (".git", *record.root_names)))
    if record.folder == marks.get(FOLDER):
        return recorded
    # The project was read elsewhere, as from git, so the record may lack this folder's `.env`.
    return f"{recorded}|{USUAL_NAMES}"


def rewound(parts: Sequence[str], own: Sequence[str], written: set[PurePosixPath]) -> Scope:
    """Return the scope of a rewind. A path that is mounted writable by name is data."""
    reached = [name for name in own if "" in parts or name in parts]
    spared = [name for name in reached if PurePosixPath(name) not in written]
    inside = sorted(str(path) for path in written if path.parts and path.parts[0] in spared)
    return Scope([*parts, *inside], own, spared)
