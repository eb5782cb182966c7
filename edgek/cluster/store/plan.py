"""Implements the writes of `store/api.py` as pure functions over a view of the stored state.

It covers Create, Replace, Apply, PutStatus, Scale, Bind, Allocate, Delete and PutEvent. `adopt.py`
plans writes from other nodes, and `restoring.py` those about lost edits. Each write stages its
changes in a `Batch` and sees what earlier writes staged. A write stamps only the registers whose
values change.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from edgek.api.meta import ObjectKey
from edgek.cluster.replication.foreign import (
    Absorb,
    Adopt,
    Flag,
    Forget,
    Purge,
    Reconcile,
    Reopen,
    Repeat,
    ShowStatus,
)
from edgek.cluster.replication.registers import ObjectRecord
from edgek.cluster.store.adopt import (
    absorb,
    adopt,
    flag,
    forget,
    purge,
    reconcile,
    repeat,
    show_status,
)
from edgek.cluster.store.allocations import allocated
from edgek.cluster.store.api import (
    Allocate,
    AnyWrite,
    Apply,
    Bind,
    Create,
    Delete,
    DismissDropped,
    DismissEdit,
    Document,
    PutEvent,
    PutStatus,
    RaiseLevel,
    Replace,
    Restore,
    Revision,
    Scale,
    Written,
)
from edgek.cluster.store.batch import Batch, Live, held, shape_for
from edgek.cluster.store.documents import (
    GENERATE_NAME,
    OWNERS,
    REPLICAS,
    RegisterValues,
    Shape,
    applied_keys,
    has_managers,
    split,
    split_status,
    with_restart,
)
from edgek.cluster.store.layout import encode_key
from edgek.cluster.store.reopen import reopen
from edgek.cluster.store.restoring import dismiss_dropped, dismiss_edit, restore
from edgek.errors import AlreadyExists, BadRequest, Conflict, EdgekError

_ABSENT = object()  # the value of a key that a mapping does not have


def plan(batch: Batch, writes: Sequence[AnyWrite]) -> list[Written]:
    """Stage all writes. Raises the first one's error with `.index` set; then drop the batch."""
    batch.advance()
    out: list[Written] = []
    for i, w in enumerate(writes):
        try:
            out.append(_PLANNERS[type(w)](batch, w))
        except EdgekError as error:
            error.index = i
            raise
    return out


# --- the writes ------------------------------------------------------------------------------


def _create(batch: Batch, w: Create) -> Written:
    shape = shape_for(w.key)
    key_bytes = encode_key(w.key)
    if batch.live(w.key, key_bytes) is not None:
        raise AlreadyExists(f"create {w.key}: already exists")
    parts = split(_with_uids(batch, w.doc, w.referents) if w.referents else w.doc, shape)
    values = _values(parts, status=True)
    if w.managed_fields:
        from edgek.cluster.store import ownership

        values |= ownership.of_creation(w, values)
    written = batch.create(w.key, key_bytes, shape, values, w.born)
    if shape.volatile:
        batch.touch_ring(w.key)
    return written


def _with_uids(batch: Batch, value: Any, referents: Mapping[str, ObjectKey]) -> Any:
    if isinstance(value, Mapping):
        return {name: _with_uids(batch, child, referents) for name, child in value.items()}
    if isinstance(value, list | tuple):
        return [_with_uids(batch, child, referents) for child in value]
    key = referents.get(value) if isinstance(value, str) else None
    live = key and batch.live(key, encode_key(key))
    return live.record.uid if live else value


def _replace(batch: Batch, w: Replace) -> Written:
    old = batch.existing("replace", w.key, w.uid, w.expected)
    values, raises = replaced_values(w, old)
    _track_owners(batch, w, old, values)
    durable = not shape_for(w.key).volatile
    return batch.update(w.key, old, values, durable=durable, raise_generation=raises)


def replaced_values(w: Replace, old: Live) -> tuple[dict[str, Any], bool]:
    """The registers that the write changes, and whether the generation increases."""
    shape = shape_for(w.key)
    now_is = _stored(old, shape)
    had_read = now_is if w.base is None or w.base is old.doc else split(w.base, shape)
    wants = split(w.doc, shape)
    values: dict[str, Any] = {}
    raises = False
    payload = _rebased(wants.payload, had_read.payload, now_is.payload)
    # A Node's spec is empty once its allocations are taken out, and that is no change.
    if not _same(payload, now_is.payload) and (now_is.payload or payload != {"spec": {}}):
        values["spec"] = payload
        raises = _raises(payload, now_is.payload)
    if wants.scale is not None and wants.scale not in (had_read.scale, now_is.scale):
        values["scale"] = wants.scale
        raises = True
    _diff_map(values, "labels", wants.labels, had_read.labels, now_is.labels)
    _diff_map(values, "annotations", wants.annotations, had_read.annotations, now_is.annotations)
    _diff_map(
        values,
        "finalizers",
        dict.fromkeys(wants.finalizers, True),
        dict.fromkeys(had_read.finalizers, True),
        dict.fromkeys(now_is.finalizers, True),
    )
    values.update(_reallocated(old, shape, w.doc, w.base or old.doc))
    return values, raises


def _apply(batch: Batch, w: Apply) -> Written:
    shape = shape_for(w.key)
    key_bytes = encode_key(w.key)
    old = batch.live(w.key, key_bytes)
    if old is None:
        if w.expected is not None:
            raise Conflict(f"apply {w.key}: it was deleted since it was read")
        parts = split(w.doc, shape)
        values = _values(parts, status=False) | _records(w)
        if applied := _applied(parts):
            values["applied"] = applied
        written = batch.create(w.key, key_bytes, shape, values)
        if shape.volatile:
            batch.touch_ring(w.key)
        return written
    batch.check(old, "apply", w.key, None, w.expected)
    values, raises = applied_values(w, old.record)
    values.update(_reallocated(old, shape, w.doc))
    _track_owners(batch, w, old, values)
    return batch.update(w.key, old, values, durable=not shape.volatile, raise_generation=raises)


def applied_values(w: Apply, record: ObjectRecord) -> tuple[dict[str, Any], bool]:
    """The registers that the write changes, except allocations, and whether the generation
    increases."""
    parts = split(w.doc, shape_for(w.key))
    values: dict[str, Any] = {}
    raises = _apply_payload(values, parts, record)
    if parts.scale is not None and parts.scale != record.value("scale"):
        values["scale"] = parts.scale
        raises = True
    before = applied_keys(record)
    for head, wants in (
        ("labels", parts.labels),
        ("annotations", parts.annotations),
        ("finalizers", dict.fromkeys(parts.finalizers, True)),
    ):
        for k, v in wants.items():
            if record.value(f"{head}/{k}") != v:
                values[f"{head}/{k}"] = v
        for k in before.get(head, ()):
            if k not in wants and record.value(f"{head}/{k}") is not None:
                values[f"{head}/{k}"] = None
    applied = _applied(parts)
    if applied != before:
        values["applied"] = applied
    values.update(_records(w))
    return values, raises


def _records(w: Apply) -> dict[str, str]:
    return {f"annotations/{name}": text for name, text in w.records.items()}


def _track_owners(
    batch: Batch, w: Replace | Apply | Scale, old: Live, values: dict[str, Any]
) -> None:
    """Add the change of ownership to the registers that a write sets."""
    if getattr(w, "managed_fields", None) is not None or (values and has_managers(old.record)):
        from edgek.cluster.store import ownership

        values |= ownership.of_write(batch, w, old, values)


def _reallocated(
    old: Live, shape: Shape, doc: Document, read: Document | None = None
) -> Iterator[tuple[str, Any]]:
    """The allocations that change when `doc` replaces the object."""
    if not shape.allocation:
        return
    now = allocated(shape, old.doc, doc, read)
    for path in sorted({*_allocations(old.record), *now}):
        if not _same(old.record.value(f"allocation/{path}"), now.get(path)):
            yield f"allocation/{path}", now.get(path)


def _allocations(record: ObjectRecord) -> Iterator[str]:
    head = "allocation/"
    return (name[len(head) :] for name in record.registers if name.startswith(head))


def _apply_payload(values: dict[str, Any], parts: RegisterValues, record: ObjectRecord) -> bool:
    """Stage the payload if it differs, keeping the owners, generateName and last restart time if
    the manifest omits them. Returns whether the generation increases."""
    current = record.value("spec") or {}
    payload = with_restart(parts.payload, current)
    for kept in (OWNERS, GENERATE_NAME):
        if kept in current and kept not in payload:
            payload = {**payload, kept: current[kept]}
    if _same(payload, current):
        return False
    values["spec"] = payload
    return _raises(payload, current)


def _put_status(batch: Batch, w: PutStatus) -> Written:
    shape = shape_for(w.key)
    if not shape.status:
        raise BadRequest(f"put status {w.key}: a {w.key.kind} has no status")
    old = batch.existing("put status", w.key, w.uid, w.expected)
    status = split_status(w.status, shape, {})
    durable = w.durable and not shape.volatile
    register = old.record.registers.get("status")
    if register is not None and _same(register.value, status):
        if durable and register.stamp.seq == 0:
            batch.must_sync = True
        return batch.update(w.key, old, {})
    return batch.update(w.key, old, {"status": status}, durable=durable)


def _scale(batch: Batch, w: Scale) -> Written:
    if not shape_for(w.key).scale:
        raise BadRequest(f"scale {w.key}: a {w.key.kind} has no replicas")
    old = batch.existing("scale", w.key, w.uid, w.expected)
    values = {} if old.record.value("scale") == w.replicas else {"scale": w.replicas}
    _track_owners(batch, w, old, values)
    return batch.update(w.key, old, values, raise_generation="scale" in values)


def _bind(batch: Batch, w: Bind) -> Written:
    if not shape_for(w.key).binding:
        raise BadRequest(f"bind {w.key}: a {w.key.kind} is not bound to a node")
    old = batch.existing("bind", w.key, w.uid, None)
    bound = old.record.value("binding")
    if bound == w.node_name:
        return batch.update(w.key, old, {})
    if bound:
        raise Conflict(f"bind {w.key}: already bound to {bound}")
    return batch.update(w.key, old, {"binding": w.node_name})


def _allocate(batch: Batch, w: Allocate) -> Written:
    shape = shape_for(w.key)
    old = batch.existing("allocate", w.key, w.uid, None)
    values: dict[str, Any] = {}
    for path, value in w.fields.items():
        if not shape.allocates(path):
            raise BadRequest(f"allocate {w.key}: {path} is not an allocation of a {w.key.kind}")
        if not _same(old.record.value(f"allocation/{path}"), value):
            values[f"allocation/{path}"] = value
    return batch.update(w.key, old, values)


def _delete(batch: Batch, w: Delete) -> Written:
    shape = shape_for(w.key)
    old = batch.existing("delete", w.key, w.uid, w.expected)
    if shape.volatile:
        return batch.delete(w.key, old, old.record)
    record = old.record
    for row in batch.earlier_edits(w.key, record):
        batch.dismiss(w.key, row.deletion.uid, [version.stamp for _, version in row.edits])
    values: dict[str, Any] = {
        f"finalizers/{f}": True for f in w.add_finalizers if record.value(f"finalizers/{f}") is None
    }
    kept = bool(values) or held(record)
    if w.grace_s <= 0 and not kept:
        return batch.delete(w.key, old, record)
    wanted = {"at": int((batch.now + max(0, w.grace_s)) * 1000), "grace": max(0, w.grace_s)}
    before = record.value("deletion")
    if before is not None:
        wanted = {k: min(before[k], wanted[k]) for k in wanted}
    if wanted != before:
        values["deletion"] = wanted
    return batch.update(w.key, old, values, raise_generation="deletion" in values)


def _put_event(batch: Batch, w: PutEvent) -> Written:
    shape = shape_for(w.key)
    if not shape.volatile:
        raise BadRequest(f"put event {w.key}: a {w.key.kind} is not an Event")
    key_bytes = encode_key(w.key)
    old = batch.live(w.key, key_bytes)
    parts = split(w.doc, shape)
    if old is None:
        parts_values = _values(parts, status=False)
        parts_values["spec"] = {**parts.payload, "count": parts.payload.get("count") or 1}
        written = batch.create(w.key, key_bytes, shape, parts_values)
    else:
        before = old.record.value("spec")
        more = parts.payload.get("count") or 1
        payload = {**before, **parts.payload, "count": (before.get("count") or 1) + more}
        if "firstTimestamp" in before:
            payload["firstTimestamp"] = before["firstTimestamp"]
        facts = {f"annotations/{name}": value for name, value in parts.annotations.items()}
        outdated = dict.fromkeys(n for n in old.record.registers if n.startswith("annotations/"))
        written = batch.update(w.key, old, {**outdated, **facts, "spec": payload}, durable=False)
    batch.touch_ring(w.key)
    return written


def _raise_level(batch: Batch, w: RaiseLevel) -> Written:
    batch.level = max(batch.level, w.level)
    return Written(Revision(batch.origin.prefix | batch.revision), {}, changed=False)


_PLANNERS: dict[type, Callable[[Batch, Any], Written]] = {
    Create: _create,
    Replace: _replace,
    Apply: _apply,
    PutStatus: _put_status,
    Scale: _scale,
    Bind: _bind,
    Allocate: _allocate,
    Delete: _delete,
    PutEvent: _put_event,
    RaiseLevel: _raise_level,
    Restore: restore,
    DismissEdit: dismiss_edit,
    DismissDropped: dismiss_dropped,
    Adopt: adopt,
    Absorb: absorb,
    Purge: purge,
    Repeat: repeat,
    Reconcile: reconcile,
    ShowStatus: show_status,
    Flag: flag,
    Forget: forget,
    Reopen: reopen,
}


# --- helpers ---------------------------------------------------------------------------------


def _values(parts: RegisterValues, *, status: bool) -> dict[str, Any]:
    """The registers of a new object."""
    values: dict[str, Any] = {"spec": parts.payload}
    if parts.scale is not None:
        values["scale"] = parts.scale
    for k, v in parts.labels.items():
        values[f"labels/{k}"] = v
    for k, v in parts.annotations.items():
        values[f"annotations/{k}"] = v
    for f in parts.finalizers:
        values[f"finalizers/{f}"] = True
    if parts.binding:
        values["binding"] = parts.binding
    for path, v in parts.allocation.items():
        if status or not path.startswith("status."):
            values[f"allocation/{path}"] = v
    if status and parts.status is not None:
        values["status"] = parts.status
    return values


def _applied(parts: RegisterValues) -> dict[str, list[str]]:
    """The keys a manifest states, so that a later one that omits them removes them."""
    named = {}
    if parts.labels:
        named["labels"] = sorted(parts.labels)
    if parts.annotations:
        named["annotations"] = sorted(parts.annotations)
    if parts.finalizers:
        named["finalizers"] = sorted(parts.finalizers)
    return named


def _diff_map(
    values: dict[str, Any],
    head: str,
    wants: Mapping[str, Any],
    had_read: Mapping[str, Any],
    now_is: Mapping[str, Any],
) -> None:
    """A three-way diff by key: stage the writer's changes that are not already stored."""
    for k, v in wants.items():
        if had_read.get(k) != v and now_is.get(k) != v:
            values[f"{head}/{k}"] = v
    for k in had_read:
        if k not in wants and k in now_is:
            values[f"{head}/{k}"] = None


def _rebased(wants: Any, had_read: Any, now_is: Any) -> Any:
    """Apply the writer's changes to the stored value. A list is replaced as a whole. Fields that
    the writer never saw stay, such as a newer edgek's field or a user's later change."""
    if had_read is now_is:
        return wants
    if _same(wants, had_read):
        return now_is
    if not all(isinstance(part, Mapping) for part in (wants, had_read, now_is)):
        return wants
    parts = wants, had_read, now_is
    merged = {k: _rebased(*(p.get(k, _ABSENT) for p in parts)) for k in {**now_is, **wants}}
    return {k: v for k, v in merged.items() if v is not _ABSENT}


def _raises(payload: Mapping[str, Any], current: Mapping[str, Any]) -> bool:
    """Whether a changed payload differs in a field that counts for the generation."""
    new, old = _content(payload), _content(current)
    return (new is payload and old is current) or not _same(new, old)


def _content(payload: Mapping[str, Any]) -> Mapping[str, Any]:
    """The part of a payload that counts for the generation."""
    if OWNERS not in payload and GENERATE_NAME not in payload:
        return payload
    return {k: v for k, v in payload.items() if k not in (OWNERS, GENERATE_NAME)}


def _stored(live: Live, shape: Shape) -> RegisterValues:
    """The parts a Replace may change, as they are stored."""
    record, meta = live.record, live.doc["metadata"]
    said = record.value("scale")
    return RegisterValues(
        payload=record.value("spec") or {},
        scale=REPLICAS if shape.scale and said is None else said,  # as it is shown
        labels=meta.get("labels") or {},
        annotations=meta.get("annotations") or {},
        finalizers=tuple(meta.get("finalizers") or ()),
        binding="",
        allocation={},
        status=None,
    )


def _same(a: Any, b: Any) -> bool:
    """Equal on the wire, where a tuple is a list. Walks only into what differs."""
    if a == b:
        return True
    if type(a) is str or type(b) is str:  # nearly every leaf that differs
        return False
    if type(a) is type(b) is dict or (isinstance(a, Mapping) and isinstance(b, Mapping)):
        return a.keys() == b.keys() and all(map(_same, a.values(), map(b.get, a), strict=True))
    if isinstance(a, list | tuple) and isinstance(b, list | tuple):
        return len(a) == len(b) and all(map(_same, a, b, strict=True))
    return False
