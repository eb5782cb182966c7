"""Lists and restores values that lost against concurrent writes (/apis/edgek.dev/v1/conflicts).

The list also has parked changes, whose object is missing or was deleted long ago (`aside`), and
objects whose namespace was deleted on another side of a partition (`homeless`). With
`hideSecrets=true`, the versions of a Secret have no `value`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import TYPE_CHECKING, Any, cast

from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.cluster.replication.registers import Conflict, Version, WriteStamp
from edgek.cluster.store.api import Restore
from edgek.controllers.lifecycle.orphans import orphaned
from edgek.controllers.runtime.conflict_events import has_controller
from edgek.errors import BadRequest
from edgek.server.context import Context, admission, find_kind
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


def _listed(context: Context) -> dict[str, Any]:
    replica = cast("LmdbStore", context.store).replica
    names = _node_names(context)
    items: list[dict[str, Any]] = []
    more = False
    for key, found in replica.all_conflicts():
        doc = context.store.get(key)
        if doc is None or has_controller(doc) or not context.may("get", key):
            continue
        if len(items) >= LISTED_MAX:
            more = True
            break
        items += _registers(key, found, names)
    return {
        "items": items,
        "aside": _visible(context, replica.parked()),
        "homeless": _visible(context, orphaned(context.cache.snapshot)),
        "more": more,
    }


def _visible(context: Context, keys: Iterable[ObjectKey]) -> list[dict[str, str]]:
    allowed = (key for key in keys if context.may("get", key))
    return [key._asdict() for key in islice(allowed, LISTED_MAX)]


def _registers(
    key: ObjectKey, found: tuple[Conflict, ...], names: dict[str, str]
) -> Iterator[dict[str, Any]]:
    """One row for each register, with the value that was kept and those that lost."""
    by_register: dict[str, list[Conflict]] = {}
    for conflict in found:
        by_register.setdefault(conflict.register, []).append(conflict)
    for register, rows in by_register.items():
        yield {
            "apiVersion": find_kind(key.kind).api_version,
            **key._asdict(),
            "register": register,
            "kept": _version(rows[0].kept, names),
            "lost": [_version(row.lost, names) for row in rows],
        }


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
    fields = {k: body.get(k, "") for k in ("kind", "namespace", "name", "register", "id")}
    if not all(isinstance(v, str) for v in fields.values()):
        raise BadRequest("read body: kind, namespace, name, register and id must be strings")
    kind = find_kind(fields["kind"])
    namespace = fields["namespace"] if kind.namespaced else ""
    key = ObjectKey(kind.name, namespace, fields["name"])
    if (old := context.store.get(key)) is not None:  # Otherwise the store raises NotFound.
        await admission(context).admit(old, old, subresource="restore")
    (written,) = await context.store.commit([Restore(key, fields["register"], _mark(fields["id"]))])
    return Reply.json(written.doc)


def _mark(text: str) -> WriteStamp:
    try:
        wall_ms, counter, node, epoch, seq = text.split(".")
        return WriteStamp(int(wall_ms), int(counter), node, int(epoch), int(seq))
    except ValueError as error:
        raise BadRequest(
            f"read id: {text[:80]!r} is not an id that edgek conflicts lists"
        ) from error
