"""Lists and restores values that lost against concurrent writes (/apis/edgek.dev/v1/conflicts).

The list also has parked changes, whose object is missing or was deleted long ago (`aside`), and
objects whose namespace was deleted on another side of a partition (`homeless`). With
`hideSecrets=true`, the versions of a Secret have no `value`.

People's edits that lost, also to a deletion (`deleted`), are warnings in `status`. A POST ends one:
it writes the version with that `id` again, or with `uid` gives up that edit of a deleted object.
A version that is `editedSince` is written only if `replaces` is the id of the one in effect.

`dropped` counts, for each object, the lost edits that exceeded its limit. A POST with
`"dropped": true` ends that count.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import TYPE_CHECKING, Any, cast

from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.registry import KINDS
from edgek.api.remedies.steps import Step, edgek, remedy_of
from edgek.cluster.replication.registers import Conflict, ObjectRecord, Version, WriteStamp
from edgek.cluster.store.api import DismissDropped, DismissEdit, Restore
from edgek.cluster.store.edits import lost_edits
from edgek.cluster.store.edits.authors import is_by_person
from edgek.controllers.lifecycle.orphans import orphaned
from edgek.controllers.settled import WARNING, Cause
from edgek.errors import BadRequest
from edgek.server.context import Context, admission, commit_edit, find_kind
from edgek.server.http.messages import Reply, Request
from edgek.server.rest.bodies import read_body

if TYPE_CHECKING:
    from edgek.cluster.store.disk.lmdb import LmdbStore

LISTED_MAX = 1000  # registers in one answer; nobody reads more, and "more" says so


async def serve(context: Context, request: Request) -> Reply:
    if request.method == "POST":
        return await _restore(context, request)
    listed = _listed(context)
    for item in listed["items"] if request.query.flag("hideSecrets") else ():
        for version in (item["kept"], *item["lost"]) if item["kind"] == "Secret" else ():
            del version["value"]
    return Reply.json(listed)


def warnings(context: Context) -> Iterator[Cause]:
    """One for each object that the client may get, and of which a person's edit has lost."""
    reasons: dict[ObjectKey, str] = {}
    records = _records(context)
    for row in _dropped(records):
        key = ObjectKey(row["kind"], row["namespace"], row["name"])
        reasons[key] = f"edits lost to other changes, and {row['count']} of them could not be kept"
    for row in (*_deleted(context), *_conflicts(context, records)):
        key = ObjectKey(row["kind"], row["namespace"], row["name"])
        if lost := next((it for it in row["lost"] if it["byPerson"]), None):
            reasons[key] = f"an edit made on {lost['node']} at {lost['time']} {_fate(row, lost)}"
    for key, reason in sorted(reasons.items()):
        where = ("-n", key.namespace) if key.namespace else ()
        dismiss = edgek("conflicts", "--dismiss", f"{key.kind.lower()}/{key.name}", *where)
        if context.rights is None or context.rights.is_administrator:
            after = ", which shows the edit and how to get it back"
            other = Step("run", dismiss, condition="to do without it")
        else:
            after = ", which shows the edit, and make it again"
            other = Step("ask a cluster administrator to run", dismiss)
        steps = (Step("run", edgek("conflicts"), after, then=other),)  # `why` does not list it.
        topic = f"lost edit {key}"
        yield Cause(key, key, WARNING, reason, remedy_of(steps), topic=topic, steps=steps)


def _fate(row: dict[str, Any], lost: dict[str, Any]) -> str:
    if lost.get("editedSince"):  # The value in effect is no longer the one that it lost to.
        return "lost to another change, and is not in effect unless a later edit made it again"
    winner = "its deletion" if "uid" in row else "another change"
    return f"is not in effect, because it lost to {winner} on {row['kept']['node']}"


def _listed(context: Context) -> dict[str, Any]:
    records = _records(context)
    items = list(islice(_conflicts(context, records), LISTED_MAX + 1))
    deleted = list(islice(_deleted(context), LISTED_MAX + 1))
    return {
        "items": items[:LISTED_MAX],
        "deleted": deleted[:LISTED_MAX],
        "dropped": list(islice(_dropped(records), LISTED_MAX)),
        "aside": _visible(context, cast("LmdbStore", context.store).replica.parked()),
        "homeless": _visible(context, orphaned(context.cache.snapshot)),
        "more": max(len(items), len(deleted)) > LISTED_MAX,
    }


def _records(context: Context) -> dict[ObjectKey, ObjectRecord]:
    found = cast("LmdbStore", context.store).replica.with_lost_values()
    return {key: record for key, record in found if _may_get(context, key)}


def _conflicts(
    context: Context, records: dict[ObjectKey, ObjectRecord]
) -> Iterator[dict[str, Any]]:
    names = _node_names(context)
    for key, record in records.items():
        yield from _registers(key, record, names)


def _dropped(records: dict[ObjectKey, ObjectRecord]) -> Iterator[dict[str, Any]]:
    for key, record in records.items():
        if count := lost_edits.of(record).dropped_count:
            yield {**key._asdict(), "count": count}


def _deleted(context: Context) -> Iterator[dict[str, Any]]:
    """Rows like those of conflicts, in which the deletion is what was kept."""
    names = _node_names(context)
    for edit in cast("LmdbStore", context.store).replica.deleted_edits():
        for register, lost in edit.lost.items() if _may_get(context, edit.key) else ():
            yield {
                **edit.key._asdict(),
                "uid": edit.deletion.uid,
                "register": register,
                "kept": _version(Version(None, edit.deletion.stamp), names),
                "lost": [_version(lost, names) | {"byPerson": True}],
            }


def _may_get(context: Context, key: ObjectKey) -> bool:
    """The store also holds the kinds of newer members, which nobody can get here."""
    return key.kind in KINDS.by_name and context.may("get", key)


def _visible(context: Context, keys: Iterable[ObjectKey]) -> list[dict[str, str]]:
    allowed = (key for key in keys if context.may("get", key))
    return [key._asdict() for key in islice(allowed, LISTED_MAX)]


def _registers(
    key: ObjectKey, record: ObjectRecord, names: dict[str, str]
) -> Iterator[dict[str, Any]]:
    """One row for each register, with the value that was kept and those that lost."""
    by_register: dict[str, list[Conflict]] = {}
    for conflict in lost_edits.shown(record):
        by_register.setdefault(conflict.register, []).append(conflict)
    for register, rows in by_register.items():
        yield {
            "apiVersion": find_kind(key.kind).api_version,
            **key._asdict(),
            "register": register,
            "kept": _version(rows[0].kept, names),
            "lost": [_lost(record, row, names) for row in rows],
        }


def _lost(record: ObjectRecord, conflict: Conflict, names: dict[str, str]) -> dict[str, Any]:
    version = _version(conflict.lost, names)
    if conflict.is_earlier:
        return version | {"byPerson": True, "editedSince": True}
    return version | {"byPerson": is_by_person(record, conflict.register, conflict.lost.stamp)}


def _version(version: Version, names: dict[str, str]) -> dict[str, Any]:
    stamp = version.stamp
    return {
        "id": ".".join(str(part) for part in stamp),
        "value": version.value,
        "node": names.get(stamp.node, stamp.node),
        "time": times.epoch_to_wire(stamp.wall_ms / 1000),
    }


def _node_names(context: Context) -> dict[str, str]:
    """node id -> name."""
    return {
        doc.get("spec", {}).get("nodeID", ""): doc["metadata"]["name"]
        for doc in context.store.list("Member").docs
    }


async def _restore(context: Context, request: Request) -> Reply:
    body = await read_body(request)
    if not isinstance(body, dict):
        raise BadRequest("read body: expected an object")
    fields = {
        k: body.get(k, "") for k in ("kind", "namespace", "name", "register", "id", "replaces")
    }
    if not all(isinstance(v, str) for v in fields.values()):
        raise BadRequest(f"read body: {', '.join(fields)} must be strings")
    kind = find_kind(fields["kind"])
    namespace = fields["namespace"] if kind.namespaced else ""
    key = ObjectKey(kind.name, namespace, fields["name"])
    if body.get("dropped") is True:
        await context.store.commit([DismissDropped(key)])
        return Reply.json({})
    if uid := body.get("uid"):
        wanted = fields["id"], uid, key.kind
        if all(
            (row["lost"][0]["id"], row["uid"], row["kind"]) != wanted for row in _deleted(context)
        ):
            return Reply.json({})  # Dismissing a later edit from the same host has ended it.
        await context.store.commit([DismissEdit(key, uid, _mark(fields["id"]))])
        return Reply.json({})
    if (old := context.store.get(key)) is not None:  # Otherwise the store raises NotFound.
        await admission(context).admit(old, old, subresource="restore")
    replaces = _mark(fields["replaces"]) if fields["replaces"] else None
    write = Restore(key, fields["register"], _mark(fields["id"]), replaces)
    (written,) = await commit_edit(context, [write])
    return Reply.json(written.doc)


def _mark(text: str) -> WriteStamp:
    try:
        wall_ms, counter, node, epoch, seq = text.split(".")
        return WriteStamp(int(wall_ms), int(counter), node, int(epoch), int(seq))
    except ValueError as error:
        raise BadRequest(
            f"read id: {text[:80]!r} is not an id that edgek conflicts lists"
        ) from error
