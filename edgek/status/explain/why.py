"""The lines of `edgek why` that apply to every object: its owners, and what delays its deletion.

Each kind adds its own lines in `edgek.status.behaviours`. They take their numbers from the
functions that the controllers use, so that an explanation cannot differ from the decision.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from edgek.api.core import ConfigMap, Namespace
from edgek.api.kinds.gitsource import GitSource
from edgek.api.machinery import times
from edgek.api.meta import Object, get_condition
from edgek.api.pod import Pod
from edgek.api.results import is_copying
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.ownership import root
from edgek.controllers.admission.reserved import is_record
from edgek.controllers.claims import protection
from edgek.controllers.lifecycle.gc import FOREGROUND, blocking, gone_owners, owner_key
from edgek.controllers.lifecycle.namespace import FINALIZER as NAMESPACE_FINALIZER
from edgek.controllers.lifecycle.namespace import REMAINING
from edgek.controllers.settled import named
from edgek.status.explain import dropped_files

PODS_SHOWN_MAX = 20  # further pods are only counted

Explain = Callable[[Any, Snapshot, float], Iterator[str]]


def lines(obj: Object, snapshot: Snapshot, now: float, of_kind: Explain | None) -> tuple[str, ...]:
    """Return the explanation, with the most important line first."""
    own = of_kind(obj, snapshot, now) if of_kind is not None else ()
    origin = (
        *_owners(obj, snapshot),
        *_commits(obj, snapshot),
        *dropped_files.lines(obj, snapshot),
    )
    return (*_deletion(obj, snapshot, now), *own, *origin)


def _deletion(obj: Object, snapshot: Snapshot, now: float) -> Iterator[str]:
    meta = obj.metadata
    if meta.deletion_timestamp is None:
        return
    left_s = times.to_epoch(meta.deletion_timestamp) - now
    when = f"ends in {left_s:.0f}s" if left_s > 0 else f"ended {-left_s:.0f}s ago"
    has_grace = meta.deletion_grace_period_seconds or not meta.finalizers
    yield f"being deleted; its grace period {when}" if has_grace else "being deleted"
    for finalizer in meta.finalizers:
        if finalizer == FOREGROUND:
            held = [str(child.key) for child in blocking(obj, snapshot)]
            yield f"waiting for finalizer {finalizer}: {named('dependent', held) or 'none left'}"
        elif finalizer in protection.FINALIZERS:
            reason = protection.why_protected(obj, snapshot) or "nothing uses it any more"
            yield f"waiting for finalizer {finalizer}: {reason}"
        elif finalizer == NAMESPACE_FINALIZER and isinstance(obj, Namespace):
            yield f"waiting for finalizer {finalizer}: edgek removes it when the namespace is empty"
        else:
            yield f"waiting for finalizer {finalizer}; whoever added it must remove it"
    if isinstance(obj, Pod) and obj.spec.node_name and not (meta.finalizers or is_copying(obj)):
        yield f"waiting for node {obj.spec.node_name} to stop its containers"
    if isinstance(obj, Namespace):
        condition = get_condition(obj.status.conditions, REMAINING)
        if condition is not None:
            yield condition.message or ""


def _owners(obj: Object, snapshot: Snapshot) -> Iterator[str]:
    for ref in obj.metadata.owner_references:
        owner = snapshot.find(owner_key(ref, obj))
        if owner is not None and owner.metadata.uid == ref.uid:
            state = "which exists"
        elif snapshot.tombstoned(ref.uid):
            is_last = len(gone_owners(obj, snapshot)) == len(obj.metadata.owner_references)
            state = "which was deleted" + (", so this will be too" if is_last else "")
        else:
            state = "which this node has not seen; this object is kept"
        verb = "managed" if ref.controller else "owned"
        yield f"{verb} by {ref.kind} {ref.name}, {state}"


def _commits(obj: Object, snapshot: Snapshot) -> Iterator[str]:
    """Reads the records that `edgek.sources.gitsource.applier` writes."""
    for source in snapshot.list(GitSource):
        top = root(obj, snapshot.find)
        for record in snapshot.owned(ConfigMap, source.metadata.uid or ""):
            _, listed, rest = record.data.get("files", "").partition(f"\n{top.key}\t")
            if listed and is_record(record.key):
                who, file = "it" if top is obj else top.key, rest.partition("\n")[0]
                commit = record.data.get("commit", "")[:12]
                yield f"{who} comes from {file} in commit {commit} of {source.key}"


def ago(moment: Any, now: float) -> str:
    return f", {max(0.0, now - times.to_epoch(moment)):.0f}s ago" if moment is not None else ""
