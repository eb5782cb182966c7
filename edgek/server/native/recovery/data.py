"""GET /apis/edgek.dev/v1/data[?namespace=]: the places where workloads keep data, for `edgek data`.

The hosts are asked for their snapshots, and the repositories for their backups, so an age is that
of a copy that exists. As for `volume recover`, only an administrator's request reads a repository.
"""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterator, Sequence
from datetime import datetime
from functools import partial

import orjson
import trio
from attrs import evolve

from edgek.api.answers.data import DataListing, DataPlace, StaleFolder
from edgek.api.core import Node
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.kinds.persistentvolume import INTO_FOLDER, PersistentVolume
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.saved_path import SavedPath
from edgek.controllers.claims.folders import target_of
from edgek.controllers.storage.places import (
    CLAIM,
    FOLDER,
    IMAGE,
    SHARE,
    STATIC,
    WorkloadPlace,
    inclusion,
)
from edgek.errors import Conflict, EdgekError
from edgek.projects import wording
from edgek.projects.project import Project, compose_name
from edgek.projects.updates.attempts import coverage
from edgek.server.context import Context, caught_up
from edgek.server.http.messages import Answer, Call, Query, Reply, Request
from edgek.server.native.insight import DATA_KINDS, visible_places
from edgek.server.native.recovery import next_point
from edgek.server.rest.events import cluster_events
from edgek.server.routes import ApiRoute
from edgek.server.streams import forward
from edgek.status.explain.volumes.unprotected import in_compose
from edgek.status.printers.ages import human
from edgek.storage.offsite import layout, sender
from edgek.storage.operations import snapshots
from edgek.storage.operations.context import Items, is_administrator
from edgek.util.humanize import binary_size

ANSWER_BYTES_MAX = 4 << 20
_UNSAVED = "No copy has the files that a container writes outside these places."
_HEAD = ("NAMESPACE", "KIND", "PLACE", "USED BY", "NODE", "SIZE", "SNAPSHOT", "REPLICA", "BACKUP")
_COMPOSE_HEAD = tuple({"NAMESPACE": "PROJECT", "NODE": "HOST"}.get(it, it) for it in _HEAD)


async def serve(context: Context, route: ApiRoute, request: Request) -> Answer:
    if route.rest:
        return await next_point.serve(context, route, request)
    if namespace := request.query.get("namespace"):
        for kind in DATA_KINDS:
            context.require("list", ObjectKey(kind, namespace, ""))
    await caught_up(context)
    snapshot = context.cache.snapshot
    found = Project(namespace, snapshot).places() if namespace else visible_places(context)
    taken, silent = await _snapshots(context, request, namespace) if found else ({}, [])
    is_read = bool(found) and is_administrator(context)
    parts, unread = await _backups(context) if is_read else ([], [])
    items = [
        _item(context, place, taken, parts, is_known=is_read and not unread) for place in found
    ]
    head = _COMPOSE_HEAD if all(_is_of_compose(context, place) for place in found) else _HEAD
    rows = [head, *map(partial(_row, context), found, items, strict=True)] if items else []
    table = [row[bool(namespace) :] for row in rows]
    notes = [*silent, *unread, *_advice(items)]
    if any(_is_of_compose(context, place) for place in found):
        notes.append(_UNSAVED)
    return Reply.json(DataListing(items=items, warnings=silent + unread, table=table, notes=notes))


async def _snapshots(
    context: Context, request: Request, namespace: str
) -> tuple[dict[tuple[str, str], str], list[str]]:
    """Return the time of each claim's last snapshot, and a sentence for each silent node."""
    call = Call("GET", "/apis/edgek.dev/v1/volumes/snapshots", Query((("namespace", namespace),)))
    as_agent = evolve(context, rights=None)  # Only the times of the client's places are shown.

    async def ask(node: str) -> Items:
        answer = orjson.loads(await forward.fetch(as_agent, call, node, ANSWER_BYTES_MAX))
        if answer["silent"]:
            raise Conflict(answer["silent"][0]["message"])
        return list(answer["items"])

    others = {node: partial(ask, node) for node in cluster_events.others(context, request)}
    found = await snapshots.listing(context, others, namespace, "")
    silent = [
        f"The snapshots on host {s['node']} are unknown: {s['message']}" for s in found["silent"]
    ]
    return {(i["namespace"], i["claim"]): i["takenAt"] for i in found["items"]}, silent


async def _backups(context: Context) -> tuple[list[layout.Saved], list[str]]:
    """Return the parts of this cluster's points and the volumes of others, from which a claim may
    have been restored. Also return a sentence for each unread repository."""
    snapshot, parts = context.cache.snapshot, list[layout.Saved]()
    schedules = {each.spec.repository: each for each in snapshot.list(BackupSchedule)}.values()
    unread = dict[str, str]()
    cluster = context.cluster.describe()["cluster"] if context.cluster else ""
    state_dir = context.config.state_dir

    async def read(schedule: BackupSchedule) -> None:
        try:
            access = sender.Access.of(schedule, snapshot, state_dir, sender.OVERVIEW_STALL_S)
            saved = await sender.listing(context.pod_io.start_as_root, access)
        except EdgekError as error:
            unread[schedule.key.name] = error.message
            return
        points = layout.points(saved)
        if len(snapshot.list(Node)) > 1 and _is_another_folder(schedule, points):
            here = f"{schedule.spec.repository} on host {context.config.node_name}"
            unread[schedule.key.name] = (
                f"{here} lacks the last backup; all hosts must have the same disk or share there"
            )
        for point in points:
            is_own = point.saved.get("cluster") == cluster
            parts.extend(part for part in point.parts if is_own or part.get("origin"))

    async with trio.open_nursery() as nursery:
        for schedule in schedules:
            nursery.start_soon(read, schedule)
    # An older snapshot of a path may not have been checked for links, so only the newest counts.
    newest = {part.get("path"): part for part in sorted(parts, key=lambda part: part.time)}
    parts = [part for part in parts if not part.get("path") or part is newest[part.get("path")]]
    problems = (f"The backups of backupschedule/{n} are unknown: {e}" for n, e in unread.items())
    return parts, sorted(problems)


def _is_another_folder(schedule: BackupSchedule, points: Sequence[layout.Point]) -> bool:
    """Return whether the last backup went to a folder that is not the one with these points.
    Each host may have a repository of its own at that path."""
    repository, last = schedule.spec.repository, schedule.status.last_success_time
    if last is None or schedule.status.repository != repository or not repository.startswith("/"):
        return False
    return all(point.saved.time < times.to_epoch(last) for point in points)


def _holds(part: layout.Saved, place: WorkloadPlace) -> bool:
    """The backup of an earlier claim of the same name counts only if it was restored from that."""
    if place.claim and part.is_former_copy_of(place.claim.metadata.annotations):
        return True
    if place.claim and part.get("origin").partition(":")[0] == place.claim.metadata.uid:
        return True
    return bool(part.get("path")) and place.is_within([SavedPath.from_tags(part.tags)])


def _item(
    context: Context,
    place: WorkloadPlace,
    taken: dict[tuple[str, str], str],
    parts: Sequence[layout.Saved],
    *,
    is_known: bool,
) -> DataPlace:
    saved = max((part.time for part in parts if _holds(part, place)), default=None)
    may_see_path = not place.claim or place.is_of_project()
    may_see_path |= context.may("get", ObjectKey("PersistentVolume", "", ""))
    schedules = [s for s in context.cache.snapshot.list(BackupSchedule) if not s.spec.suspend]
    commands = (inclusion(place, each) for each in schedules if is_administrator(context))
    stale = [StaleFolder(node=v.node(), path=v.data_path()) for v in place.stale if may_see_path]
    volume = context.cache.snapshot.get(PersistentVolume, "", place.volume)
    is_awaited = volume and may_see_path and INTO_FOLDER in volume.metadata.annotations
    return {
        "namespace": place.namespace,
        "kind": place.kind,
        "name": place.name,
        "node": place.node,
        "path": place.path if may_see_path else "",
        "sizeBytes": place.size_bytes,
        "usedBy": [f"{key.kind.lower()}/{key.name}" for key in place.users],
        "lastSnapshot": taken.get((place.namespace, place.name)) if place.claim else None,
        "lastReplica": times.epoch_to_wire(place.replicated_at) if place.replicated_at else None,
        "lastBackup": times.epoch_to_wire(saved) if saved else None,
        "lastBackupKnown": is_known,
        "scheduled": bool(place.schedules),
        "waived": place.waived,
        "leftOut": _left_out(context, place),
        "readOnly": place.read_only,
        "claim": place.claim is not None,
        "staleFolders": stale,
        "awaitedFolder": target_of(volume) if volume and is_awaited else "",
        "copyable": place.kind == CLAIM or place.copyable,
        "toInclude": max(commands, default=""),
        "crashConsistent": any(map(place.is_copied_by, schedules)),
        "toClaim": in_compose(place, context.cache.snapshot) if place.kind == FOLDER else "",
    }


def _left_out(context: Context, place: WorkloadPlace) -> list[str]:
    """Return the kept answers that leave the place, or sub-folders of it, out of restore points."""
    names = coverage.left_out(place.namespace, context.cache.snapshot)
    return sorted(name for name in names if place.name in (name, name.partition("/")[0]))


def _row(context: Context, place: WorkloadPlace, item: DataPlace) -> tuple[str, ...]:
    def age(copy: str | None, otherwise: str = "none") -> str:
        time = copy and datetime.fromisoformat(copy).timestamp()
        return human(max(0, int(context.now() - time))) if time else otherwise

    awaited = "not yet" if item["lastBackupKnown"] else "scheduled"
    backup = age(item["lastBackup"], awaited if item["scheduled"] else "none")
    if item["lastBackup"] and not item["scheduled"]:
        backup += " (no longer scheduled)"
    elif item["scheduled"] and not item["crashConsistent"]:
        backup += " (not crash-consistent)"
    size = "-" if item["sizeBytes"] is None else binary_size(item["sizeBytes"])
    kind, name = item["kind"], item["name"]
    is_compose = _is_of_compose(context, place)
    if kind == STATIC and is_compose and item["path"]:
        kind, name = FOLDER, item["path"]
    elif kind == STATIC:
        kind, name = FOLDER, f"{item['path']} (claim {name})".lstrip()
    elif kind == CLAIM and is_compose:
        kind = "volume"
    if item["readOnly"]:
        kind += ", read-only"
    if item["waived"]:
        kind += ", waived"
    return (
        item["namespace"],
        kind,
        name,
        ",".join(_user_name(context, key) for key in place.users) or "-",
        item["node"] or "-",
        size,
        age(item["lastSnapshot"]),
        age(item["lastReplica"]),
        backup,
    )


def _is_of_compose(context: Context, place: WorkloadPlace) -> bool:
    objects = [place.claim] if place.claim else map(context.cache.snapshot.find, place.users)
    return any(obj and compose_name(obj) for obj in objects)


def _user_name(context: Context, key: ObjectKey) -> str:
    """Return the name of a Compose service, or else KIND/NAME."""
    user = context.cache.snapshot.find(key)
    service = wording.service_of(user, context.cache.snapshot) if user else ""
    return service or f"{key.kind.lower()}/{key.name}"


def _advice(items: Sequence[DataPlace]) -> Iterator[str]:
    for item in items:
        for name in item["leftOut"]:
            include = f"edgek data -n {item['namespace']} --include {shlex.quote(name)}"
            yield f"Restore points leave out {name}. To withdraw that, run: {include}"
        if item["awaitedFolder"]:
            why = f"edgek why pvc/{item['name']} -n {item['namespace']}"
            yield (
                f"The data of {item['namespace']}/{item['name']} waits to be put at "
                f"{item['awaitedFolder']} on {item['node']}: see `{why}`."
            )
        for old in item["staleFolders"]:
            yield (
                f"The folder {old['path']} on {old['node']} is stale: the data of "
                f"{item['namespace']}/{item['name']} is now on {item['node']}."
            )
    bare = [item for item in items if not item["scheduled"] and not item["waived"]]
    for command in sorted({item["toInclude"] for item in bare} - {""}):
        yield f"To have a BackupSchedule save the folders that it lacks, run: {command}"
    for how in sorted({item["toClaim"] for item in bare} - {""}):
        names = ", ".join(item["name"] for item in bare if item["toClaim"] == how)
        yield f"To protect {names} like a volume: {how}."
    bare = [item for item in bare if not item["toClaim"]]
    kinds = {CLAIM if i["copyable"] else i["kind"] for i in bare if not i["toInclude"]}
    bare = [item for item in bare if not item["copyable"]]
    if CLAIM in kinds:
        yield "To back up every project, run: edgek protect --to REPOSITORY"
    if kinds & {FOLDER, STATIC, SHARE}:
        yield "To back up a share or a folder without a claim, list it in a schedule's `paths`:"
        for item in (item for item in bare if item["kind"] in (FOLDER, STATIC, SHARE)):
            entry = {"node": item["node"] or "NODE", "path": item["path"] or "PATH"}
            yield f"  - {json.dumps(entry, ensure_ascii=False)}"
        yield "That is not safe for a running database: see `edgek help data`."
    if IMAGE in kinds:
        yield "An image volume goes with its container. List it under the service's `volumes`."
