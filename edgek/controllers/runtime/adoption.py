"""Adopts and releases objects by selector and controller reference. The functions are pure.

An object has at most one controllerRef. A selector only limits what an owner may adopt, so owners
with the same selector never compete.

Source: Kubernetes' controller_ref_manager.go.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

import attrs

from edgek.api.meta import LabelSelector, Object, ObjectKey
from edgek.api.selectors import matches
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.writes import controller_of, edit, with_finalizer, without_owners


def claim[T: Object](
    owner: Object, selector: LabelSelector, candidates: Iterable[T], finalizer: str = ""
) -> tuple[tuple[T, ...], tuple[Write, ...]]:
    """Return the candidates that `owner` manages, and the writes that adopt or release some.

    An adopted object gets the `finalizer`, if one is given.
    """
    mine: list[T] = []
    writes: list[Write] = []
    seen: set[str] = set()
    deleting = owner.metadata.deletion_timestamp is not None
    for obj in candidates:
        uid = obj.metadata.uid or ""
        if uid in seen:
            continue
        seen.add(uid)
        ref = obj.metadata.controller_ref()
        fits = matches(selector, obj.metadata.labels)
        if ref is not None:
            if ref.uid != owner.metadata.uid:
                continue
            if fits or deleting:
                mine.append(obj)
            else:
                writes += edit(obj, without_owners(obj, {ref.uid}), expected=True)
        elif fits and not deleting and obj.metadata.deletion_timestamp is None:
            adopted = _adopted(obj, owner, finalizer)
            mine.append(adopted)
            writes += edit(obj, adopted, expected=True)
    return tuple(mine), tuple(writes)


def owner_keys(cls: type[Object], obj: Object, snapshot: Snapshot) -> Iterator[ObjectKey]:
    """Yield its controller of kind `cls` or, for an orphan, all of that kind that may adopt it."""
    namespace = obj.metadata.namespace or ""
    ref = obj.metadata.controller_ref()
    if ref is None:
        for owner in snapshot.selecting(cls, namespace, obj.metadata.labels):
            yield owner.key
    elif ref.kind == cls.KIND:
        yield ObjectKey(cls.KIND, namespace, ref.name)


def _adopted[T: Object](obj: T, owner: Object, finalizer: str) -> T:
    refs = (*obj.metadata.owner_references, controller_of(owner))
    adopted = attrs.evolve(obj, metadata=attrs.evolve(obj.metadata, owner_references=refs))
    return with_finalizer(adopted, finalizer) if finalizer else adopted
