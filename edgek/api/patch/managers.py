"""Field managers: who owns which fields of an object, and how a write changes that.

A manager owns what it applied last, and what it changed by any other write (an update). An apply
must not change a field that another manager owns, unless it is forced. It removes the fields that
its manager applied before and has left out now, unless another manager owns them too.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from typing import Any, NamedTuple

import orjson

from edgek.api.document import Document
from edgek.api.patch import fieldsets
from edgek.api.patch.fieldsets import PARENT, Path
from edgek.api.registry import KINDS

APPLY, UPDATE = "Apply", "Update"
UPDATERS_MAX = 10  # for one object, as in Kubernetes. The oldest ones are merged into ANCIENT.


class Manager(NamedTuple):
    name: str
    operation: str = UPDATE
    subresource: str = ""


class Owned(NamedTuple):
    fields: frozenset[Path]
    time: str = ""  # of the manager's last change


Owners = dict[Manager, Owned]
ANCIENT = Manager("ancient-changes")
NOTHING = Owned(frozenset())


def of(doc: Document) -> Owners:
    """The owners of a stored document's fields."""
    return from_wire(doc["metadata"].get("managedFields") or ())


def from_wire(entries: Iterable[Any]) -> Owners:
    """Reads managedFields. Raises ValueError if they are malformed."""
    owners: Owners = {}
    for entry in entries:
        if not isinstance(entry, dict) or entry.get("operation") not in (APPLY, UPDATE):
            raise ValueError("expected entries with the operation Apply or Update")
        name, subresource, time = (entry.get(k) or "" for k in ("manager", "subresource", "time"))
        if not all(isinstance(text, str) for text in (name, subresource, time)):
            raise ValueError("expected manager, subresource and time to be strings")
        manager = Manager(name, entry["operation"], subresource)
        fields = fieldsets.from_wire(entry.get("fieldsV1") or {})
        owners[manager] = Owned(owners.get(manager, NOTHING).fields | fields, time)
    return owners


def to_wire(owners: Owners, api_version: str) -> list[dict[str, Any]]:
    """managedFields, in Kubernetes' order and without the managers that own nothing."""
    return [
        {
            "manager": manager.name,
            "operation": manager.operation,
            "apiVersion": api_version,
            **({"time": time} if time else {}),
            "fieldsType": "FieldsV1",
            "fieldsV1": fieldsets.to_wire(fields),
            **({"subresource": manager.subresource} if manager.subresource else {}),
        }
        for manager, (fields, time) in sorted(
            owners.items(), key=lambda item: (item[0].operation, item[1].time, item[0])
        )
        if fields
    ]


def owned_by(owners: Owners, managers: Iterable[Manager]) -> set[Path]:
    return {path for manager in managers for path in owners[manager].fields}


def changed(old: Mapping[Path, Any], new: Mapping[Path, Any]) -> set[Path]:
    """The fields that were added, changed or removed between two `fieldsets.values`."""
    return {path for path in old.keys() | new.keys() if not same(old.get(path), new.get(path))}


def same(one: Any, other: Any) -> bool:
    """Equal on the wire, where a tuple is a list."""
    if one == other or isinstance(one, str):
        return bool(one == other)
    return bool(orjson.loads(orjson.dumps(one)) == orjson.loads(orjson.dumps(other)))


def unassigned(paths: Iterable[Path], kind: str) -> frozenset[Path]:
    """Leaves out what edgek assigns, such as a node port. Only a manager that states it owns it."""
    row = KINDS.by_name[kind]
    names = {"f:" + path.rpartition(".")[2] for path in (*row.allocation, *row.binding)}
    return frozenset(path for path in paths if path[0] != "f:spec" or names.isdisjoint(path))


def without(owners: Owners, paths: Collection[Path]) -> Owners:
    return {m: Owned(fields.difference(paths), time) for m, (fields, time) in owners.items()}


def updated(owners: Owners, old: Document, new: Document, manager: Manager, time: str) -> Owners:
    """The owners after `manager` has changed `old` into `new` by an update."""
    values = fieldsets.values(new)
    differing = changed(fieldsets.values(old), values)
    after = without(owners, differing)
    if gained := differing & values.keys():
        after[manager] = Owned(after.get(manager, NOTHING).fields | gained, time)
    updaters = [m for m in after if m.operation == UPDATE and after[m].fields and m != ANCIENT]
    if len(updaters) + (ANCIENT in after) > UPDATERS_MAX:
        for oldest in sorted(updaters, key=lambda m: after[m].time)[: 1 - UPDATERS_MAX]:
            fields, when = after.pop(oldest)
            after[ANCIENT] = Owned(after.get(ANCIENT, NOTHING).fields | fields, when)
    return after


def merged(owners: Owners, live: Document, config: Document, manager: Manager) -> dict[str, Any]:
    """The document that an apply asks for, before defaults and validation."""
    doc = fieldsets.merge(live, config)
    others = owned_by(owners, owners.keys() - {manager})
    wanted = fieldsets.with_parents(others | fieldsets.stated(config))
    dropped = fieldsets.with_parents(owners.get(manager, NOTHING).fields) - wanted
    if not dropped:
        return doc
    values = fieldsets.values(doc)
    # The outermost maps stay for the sake of entries without an owner, such as edgek's annotations.
    outermost = {p for p in dropped if len(p) == 1 + (p[0] == "f:metadata")}
    dropped -= {path for path in outermost if values.get(path) is PARENT}
    return fieldsets.keep(doc, lambda path: path not in dropped)


def applied(
    owners: Owners, old: Document | None, new: Document, config: Document, by: Manager, time: str
) -> tuple[Owners, dict[Manager, set[Path]]]:
    """The owners after an apply of `config` has made `new`, and the fields that it took by force.

    Values are compared as they are stored, so two spellings of one value do not conflict."""
    stated, values = frozenset(fieldsets.stated(config)), fieldsets.values(new)
    before = fieldsets.values(old) if old is not None else {}
    differing = changed(before, values)
    wanted = fieldsets.values(config)
    # An empty mapping, such as `labels: {}`, asks for nothing.
    contested = {p for p in differing & stated if wanted[p] is not PARENT or p[-1][0] == "k"}
    conflicts = {
        manager: taken
        for manager, owned in owners.items()
        if manager != by and (taken := contested & owned.fields)
    }
    after = without(owners, contested | (differing - values.keys()))
    had = owners.get(by, NOTHING)
    after[by] = had if had.fields == stated and not differing else Owned(stated, time)
    return after, conflicts


def with_applied_fields(doc: Document, live: Document) -> Document:
    """A manifest, completed by the fields that server-side applies own in `live`.

    Labels, annotations and the scale are not added, because a manifest leaves them alone anyway."""
    owners = of(live)
    owned = owned_by(owners, (m for m in owners if m.operation == APPLY))
    owned = {p for p in owned if p[0] != "f:metadata" and p != ("f:spec", "f:replicas")}
    if not owned:
        return doc
    # A field in an entry of a list stays only if the entry does.
    there = owned | fieldsets.values(doc).keys()
    owned = {p for p in owned if all(p[: n + 1] in there for n, s in enumerate(p) if s[0] == "k")}
    entries = {path for path in there if path[-1][0] == "k"}  # They keep the order of their list.
    kept = {path[:n] for path in owned | entries for n in range(1, len(path) + 1)}
    return fieldsets.merge({**fieldsets.keep(live, kept.__contains__), "metadata": {}}, doc)
