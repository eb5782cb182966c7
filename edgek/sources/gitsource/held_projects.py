"""Decides which Compose projects of a commit keep their objects after an upgrade.

See `sources/upgrade_hold.py`. A held project has a fingerprint of its files in the record. A commit
that leaves the fingerprint as it is applies everything else, and `edgek sync` ends every hold.
"""

from __future__ import annotations

import hashlib

from edgek.api.kinds.gitsource import SYNC, GitSource
from edgek.cluster.store.api import Store
from edgek.sources import upgrade_hold
from edgek.sources.gitsource.applier import Applier, Commit, project_of
from edgek.util.timeslice import TimeSlice


async def find(store: Store, source: GitSource, applier: Applier, commit: Commit) -> dict[str, str]:
    """Return the fingerprint of each project that is held if this commit is applied."""
    request = source.metadata.annotations.get(SYNC)
    if not applier.is_of_another_release:
        held = applier.held_projects.items()
        return {name: then for name, then in held if _fingerprint(commit, name, request) == then}
    if commit.digest == applier.applied.hash:
        dropped = (store.get(key) for key in applier.listed if key not in commit.manifests)
        unchanged = {project_of(doc) for doc in dropped if doc} - {""}
        unchanged |= {record.project for record in commit.own_files}
    elif request == source.status.last_handled_sync:
        unchanged = {
            record.project
            for record in commit.own_files
            if upgrade_hold.is_edited(store, record, applier.applied.file) is False
        }
    else:
        return {}
    return {
        name: _fingerprint(commit, name, request)
        for name in sorted(unchanged)
        if await _comes_out_differently(store, source, applier, commit, name)
    }


async def _comes_out_differently(
    store: Store, source: GitSource, applier: Applier, commit: Commit, project: str
) -> bool:
    """Compare a project with its stored objects. The drift that was reported before, and a deleted
    object, are changes by hand."""
    wanted = {key: m for key, m in commit.manifests.items() if project_of(m.doc) == project}
    dropped = (store.get(key) for key in applier.listed if key not in commit.manifests)
    if wanted.keys() - {*applier.listed} or any(project_of(d) == project for d in dropped if d):
        return True
    turn = TimeSlice()
    for key, manifest in wanted.items():
        stored = store.get(key)
        if stored is None or stored["metadata"].get("deletionTimestamp"):
            continue
        how = await applier.drift(manifest)
        if how and f"{key} {how}" not in source.status.drift:
            return True
        await turn.rest()
    return False


def _fingerprint(commit: Commit, project: str, request: str | None) -> str:
    """Return a digest of a project's own files, its variables and the files that it mounts.

    Those who may read the record see it, so it is short and slow to guess passwords with."""
    own_files = [
        (sorted(record.files.items()), sorted(record.variables.items()))
        for record in commit.own_files
        if record.project == project
    ]
    mounted = [
        manifest.doc
        for key, manifest in commit.manifests.items()
        if key.kind in ("ConfigMap", "Secret") and project_of(manifest.doc) == project
    ]
    text = repr((request, own_files, mounted)).encode()
    return hashlib.pbkdf2_hmac("sha256", text, b"edgek", 10_000, 4).hex()
