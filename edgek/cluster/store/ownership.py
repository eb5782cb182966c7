"""Keeps an object's managedFields in its `applied` register, from its first server-side apply on.

Each write to such an object sets it, with these keys:

    managers    the managedFields
    changes     for each manager, how often its fields have changed
    checksums   a checksum of each field and its value: the state that `managers` describes
    digest      one checksum of all registers that can have owners

`managed_fields.py` reads it.
"""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Mapping, Sequence
from typing import Any

from edgek.api.meta import ObjectKey
from edgek.api.patch import fieldsets, managers
from edgek.api.patch.managers import NOTHING, Manager, Owners
from edgek.cluster.replication.registers import NO_STAMP, ObjectRecord, Register
from edgek.cluster.store.api import MANAGERS, Apply, Create, Document, Replace, Restore, Scale
from edgek.cluster.store.batch import Batch, Live
from edgek.cluster.store.documents import applied_keys, materialise
from edgek.cluster.store.edits.authors import CLIENT, FILE
from edgek.cluster.store.managed_fields import checksum_of, digest_of, id_of, values_of, versions_of

FORMER_MAX = 16  # managers that own nothing any more, and whose `changes` are remembered


def of_creation(w: Create, values: Mapping[str, Any]) -> dict[str, Any]:
    """The register to write with the `values` of a new object."""
    entries = w.managed_fields or ()
    changes = {id_of(manager): 1 for manager in managers.from_wire(entries)}
    return {"applied": _describe(entries, changes, values, _document(w.key, values))}


def of_write(
    batch: Batch, w: Replace | Apply | Scale | Restore, old: Live, values: Mapping[str, Any]
) -> dict[str, Any]:
    """The register to write with `values`, or nothing if the write changes nothing."""
    entries = getattr(w, "managed_fields", None)
    if not values and entries == old.doc["metadata"].get("managedFields", []):
        return {}
    keys = values.get("applied", applied_keys(old.record))
    registers = {**values_of(old.record), **values}
    doc, before = _document(w.key, registers), managers.of(old.doc)
    if entries is None:
        is_person = batch.writer.startswith((CLIENT, FILE))
        name = getattr(w, "manager", "") or ("edgek" if is_person else "edgek-controller")
        manager = Manager(name, subresource="scale" if isinstance(w, Scale) else "")
        after = managers.updated(before, old.doc, doc, manager, batch.born)
        entries = managers.to_wire(after, doc["apiVersion"])
    else:
        after = managers.from_wire(entries)
    if not entries:
        return {"applied": keys}
    changes = _changes(versions_of(old.record), before, after)
    return {"applied": {**keys, **_describe(entries, changes, registers, doc)}}


def _changes(versions: Sequence[Document], before: Owners, after: Owners) -> dict[str, int]:
    counts: dict[str, int] = {}
    for version in versions:
        counts |= {name: max(n, counts.get(name, 0)) for name, n in version["changes"].items()}
    for manager in sorted(before.keys() | after.keys()):
        if before.get(manager, NOTHING).fields != after.get(manager, NOTHING).fields:
            counts[id_of(manager)] = counts.pop(id_of(manager), 0) + 1  # The latest comes last.
    present = {id_of(manager) for manager, owned in after.items() if owned.fields}
    forgotten = [name for name in counts if name not in present][:-FORMER_MAX]
    return {name: n for name, n in counts.items() if name not in forgotten}


def _describe(
    entries: Sequence[Document], changes: Mapping[str, int], registers: Document, doc: Document
) -> dict[str, Any]:
    values, owners = fieldsets.values(doc), managers.from_wire(entries)
    # A field that is not stored can have an owner too, such as `paused: false`.
    paths = managers.owned_by(owners, owners) | values.keys()
    packed = b"".join(sorted(checksum_of(path, values.get(path)) for path in paths))
    return {
        MANAGERS: list(entries),
        "changes": changes,
        "checksums": b64encode(packed).decode(),
        "digest": digest_of(registers),
    }


def _document(key: ObjectKey, values: Mapping[str, Any]) -> Document:
    registers = {name: Register(v, NO_STAMP) for name, v in values.items() if name != "applied"}
    return materialise(key, ObjectRecord("", 0, "", {}, registers), 0)
