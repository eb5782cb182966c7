"""Decides which Compose projects of a commit keep their objects, while the rest is applied.

A project that would leave its data waits for an answer (`sources/data_switch.py`), and has WAITS in
the record. One that is held after an upgrade (`sources/upgrade_hold.py`) has a fingerprint of its
files there. That hold lasts until a commit changes the fingerprint, or until `edgek sync`.
"""

from __future__ import annotations

import hashlib

from edgek import __version__
from edgek.api.kinds.gitsource import READY, SYNC, GitSource
from edgek.api.meta import get_condition
from edgek.api.podspec.options import COMPOSE_SERVICE
from edgek.cluster.store.api import Store
from edgek.errors import EdgekError, Invalid
from edgek.sources import upgrade_hold
from edgek.sources.gitsource.applier import Applier, Commit, project_of
from edgek.util.classes import evolve
from edgek.util.tasks.timeslice import TimeSlice

WAITS = "waits"
REFUSED_BY = "release"  # a fact of the condition Ready; 2026.12.6 and earlier releases lack it


def refusal_of(commit_id: str) -> str:
    """Return the words with which every release begins the message about a refused commit."""
    return f"commit {commit_id[:12]} is not applied: "


def past_unanswered(store: Store, commit: Commit) -> tuple[Commit, list[EdgekError]]:
    """Return the commit with each project held that would leave its data, and their refusals."""
    arriving = [m for m in commit.manifests.values() if not commit.is_held(m.doc)]
    of_projects = (manifest for manifest in arriving if project_of(manifest.doc))
    services = [m for m in of_projects if COMPOSE_SERVICE in m.obj.metadata.labels]
    if not services:
        return commit, []
    from edgek.sources import data_switch

    held, refusals = dict(commit.held), list[EdgekError]()
    for namespace in sorted({manifest.key.namespace for manifest in services}):
        try:
            data_switch.check(store, arriving, [namespace])
        except data_switch.Unanswered as refusal:
            refusals.append(refusal)
            held |= {project_of(m.doc): WAITS for m in services if m.key.namespace == namespace}
    return evolve(commit, held=held) if refusals else commit, refusals


async def find(store: Store, source: GitSource, applier: Applier, commit: Commit) -> dict[str, str]:
    """Return the fingerprint of each project that is held if this commit is applied."""
    request = source.metadata.annotations.get(SYNC)
    if _another_release_refused(source, commit):
        unchanged = {record.project for record in commit.own_files}
    elif not applier.is_of_another_release:
        held = applier.held_projects.items()
        return {name: then for name, then in held if _fingerprint(commit, name, request) == then}
    elif commit.digest == applier.applied.hash:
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


def _another_release_refused(source: GitSource, commit: Commit) -> bool:
    """Return whether it refused this very commit, and nobody has asked for it since."""
    ready = get_condition(source.status.conditions, READY)
    if ready is None or ready.reason != Invalid.reason:
        return False
    return (
        ready.facts.get(REFUSED_BY) != __version__
        and (ready.message or "").startswith(refusal_of(commit.id))
        and ready.observed_generation == source.metadata.generation
        and source.status.last_handled_sync == source.metadata.annotations.get(SYNC)
    )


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
