"""Keeps a workload's pod templates as ControllerRevisions. The functions are pure.

The current revision is the one that holds the workload's template, and it has the highest number.
Going back to an old template therefore renumbers its revision. Names follow from the template, so
two nodes that reconcile one workload create the same object.

A controller calls `sync`, commits `History.writes` and `prune` with its own writes, and adds
`watches` to its watches.

Source: Kubernetes' pkg/controller/history.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from functools import partial
from itertools import count

from edgek.api.kinds.controllerrevision import (
    REVISION_HASH,
    ControllerRevision,
    RevisionData,
    RevisionSpec,
    RevisionTemplate,
)
from edgek.api.meta import LabelSelector, Object, ObjectMeta
from edgek.api.pod import PodTemplateSpec
from edgek.api.podspec import defaults
from edgek.api.stored.update_record import CHANGE_CAUSE
from edgek.api.workload import Workload
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.adoption import claim, owner_keys
from edgek.controllers.runtime.naming import NAME_CHARS_MAX, template_hash
from edgek.controllers.runtime.types import MapToKeys
from edgek.controllers.runtime.writes import controller_of, create, delete, edit
from edgek.util.classes import evolve, frozen

HISTORY_LIMIT = 10  # Kubernetes' default of revisionHistoryLimit


@frozen
class History:
    """A workload's revisions as they are once `writes` are committed."""

    current: ControllerRevision  # holds the workload's template
    old: tuple[ControllerRevision, ...]  # lowest number first
    writes: tuple[Write, ...]

    def named(self, name: str | None) -> ControllerRevision | None:
        return next((r for r in (self.current, *self.old) if r.metadata.name == name), None)


def sync(owner: Workload, snapshot: Snapshot) -> History:
    """Find or create the revision of the owner's template, and adopt orphaned revisions."""
    selector = owner.selector() or LabelSelector()
    candidates = (
        *snapshot.owned(ControllerRevision, owner.metadata.uid or ""),
        *snapshot.list(ControllerRevision, owner.metadata.namespace or "", selector),
    )
    mine, writes = claim(owner, selector, candidates)
    revisions = in_order(r for r in mine if r.metadata.deletion_timestamp is None)
    # Defaults that an older edgek did not store must not start a rollout.
    wanted = defaults.template(owner.template())
    same = (r for r in reversed(revisions) if defaults.template(template_of(r)) == wanted)
    found = next(same, None)
    old = tuple(r for r in revisions if r is not found)
    number = max((r.revision for r in old), default=0) + 1
    current = found or _new_revision(owner, snapshot)
    current = evolve(current, revision=max(number, current.revision))
    if owner.metadata.deletion_timestamp is not None:
        return History(current, old, ())
    if found is None:
        writes += (create(current),)
    elif all(write.key != found.key for write in writes):  # otherwise after its adoption
        writes += edit(found, current)
    return History(current, old, writes)


def prune(history: History, limit: int | None, in_use: Container[str]) -> tuple[Write, ...]:
    """Delete the oldest unused revisions beyond the limit. `in_use` holds names or hashes."""
    if history.writes:
        return ()  # the writes cause another reconcile
    unused = [r for r in history.old if r.metadata.name not in in_use and hash_of(r) not in in_use]
    surplus = len(unused) - (HISTORY_LIMIT if limit is None else limit)
    return tuple(delete(r, expected=True) for r in unused[: max(surplus, 0)])


def template_of(revision: ControllerRevision) -> PodTemplateSpec:
    saved = revision.data.spec.template
    return PodTemplateSpec(metadata=saved.metadata, spec=saved.spec)


def hash_of(revision: ControllerRevision) -> str:
    """Return the hash that ends its name."""
    return revision.metadata.labels.get(REVISION_HASH) or revision.metadata.name


def in_order(revisions: Iterable[ControllerRevision]) -> list[ControllerRevision]:
    """Sort by number. The two sides of a partition can give one number to two templates."""
    return sorted(revisions, key=lambda r: (r.revision, r.metadata.name))


def watches(cls: type[Workload]) -> dict[type[Object], MapToKeys]:
    return {ControllerRevision: partial(owner_keys, cls)}


def _new_revision(owner: Workload, snapshot: Snapshot) -> ControllerRevision:
    """Build the revision under the first free name. The name fits into a label's value."""
    template, namespace = owner.template(), owner.metadata.namespace or ""
    for collision in count():
        digest = template_hash(template, collision)
        stem = owner.metadata.name[: NAME_CHARS_MAX - len(digest) - 1].rstrip(".")
        name = f"{stem}-{digest}"
        if snapshot.get(ControllerRevision, namespace, name) is None:
            break
    cause = owner.metadata.annotations.get(CHANGE_CAUSE)
    saved = RevisionTemplate(patch="replace", metadata=template.metadata, spec=template.spec)
    return ControllerRevision(
        metadata=ObjectMeta(
            name=name,
            namespace=namespace,
            labels={**template.metadata.labels, REVISION_HASH: digest},
            annotations={CHANGE_CAUSE: cause} if cause else {},
            owner_references=(controller_of(owner),),
        ),
        data=RevisionData(spec=RevisionSpec(template=saved)),
    )
