"""Plans a restore from the kit: what gets the backup's data, and what survives. Raises Failure."""

from __future__ import annotations

import os
import shutil
import time
from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from datetime import datetime
from pathlib import Path

from edgek.api.answers.backups import Restoration
from edgek.api.document import Doc
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.losses import lost_spans
from edgek.procedures import chooser, local_time
from edgek.procedures.backups import homes, omissions, sending, survivors
from edgek.procedures.backups.archive import Backup
from edgek.procedures.backups.survivors import Survivor
from edgek.procedures.homes import home
from edgek.procedures.kit.kit_point import PointChoice
from edgek.procedures.restore.own_files import read_text, text_of
from edgek.storage.backup import new_host
from edgek.storage.backup.new_host import Data
from edgek.storage.layout.on_disk import SPARE_BYTES
from edgek.storage.offsite import sizes
from edgek.util.humanize import ago, binary_size

SCHEDULE = "BackupSchedule"


@dataclass(frozen=True)
class Steps:
    backup: Backup  # as it is to be sent
    moves: dict[str, str]  # those that concern a folder which is restored
    homes: list[home.HomePlan] = field(repr=False)  # They have the projects' env files.
    aside: list[Survivor]
    lines: list[str]
    project: str | None = None  # the only one, which is added to a site that is restored already


def make(
    client: Client,
    target: home.HomeHost,
    choice: PointChoice,
    moves: Mapping[str, str],
    surviving: str | None,
    project: str | None = None,
) -> Steps:
    found = homes.with_moved_records(choice.backup, moves)
    data = with_saved_sizes(new_host.data_of(found.objects, found.volumes, moves), choice)
    taken_at = oldest_time(found.header)
    times = defaultdict[str, float](lambda: taken_at)  # by project
    times |= {name: oldest_time(each.backup.header) for name, each in choice.older.items()}
    present = survivors.find(data)
    kept = kept_folders(present, times, surviving)
    aside = [each for each in present if each not in kept]
    alive = {each.data.project for each in kept if not each.data.is_read_only}
    reasons = {name: _why_stopped(found, name, kept, times[name]) for name in sorted(alive)}
    stopped = {name: reason for name, reason in reasons.items() if reason}
    sent = _for_this_host(found, target.node, data, kept, stopped)
    used_moves = homes.data_moves(sent, moves)
    answer = sending.send_objects(client, sent, project, used_moves, None)
    plans, unwritten = homes.plan_all(target, sent, data, alive)
    _check_room([each for each in data if each.volume in answer["volumes"]], answer)
    lines = [
        f"This restores the backup {choice.point['id']} of {local_time.show(taken_at)} "
        f"on {target.node}.",
        *_project_lines(sent, data, plans, kept, aside, stopped),
        *_older_lines(choice),
        *_closing_lines(taken_at, has_survivors=bool(alive)),
    ]
    paths = tuple(f"{each.data.path()} " for each in aside)  # They will be empty by then.
    warnings = [*choice.warnings, *unwritten.values()]
    warnings += _still_news(answer["warnings"], paths, sent)
    warnings += (f"in this backup, {place['message']}" for place in omissions.left_out(found))
    warnings += (*omissions.gaps(found).values(), *omissions.lacks(found, None))
    lines += (f"Warning: {warning}" for warning in warnings)
    lines += homes.move_warnings(choice.backup, moves)
    return Steps(sent, used_moves, plans, aside, lines, project)


def kept_folders(
    found: list[Survivor], taken_at: Mapping[str, float], wish: str | None
) -> list[Survivor]:
    if wish:
        return found if wish == "keep" else []
    whole = [s for s in found if not chooser.is_much_smaller(s.size_bytes, s.data.size_bytes or 0)]
    kept = []
    for project in dict.fromkeys(each.data.project for each in whole):
        own = [each for each in whole if each.data.project == project]
        newer = [each for each in own if each.written_at > taken_at[project]]
        kept += chooser.surviving(own, newer, lambda each: each.data.is_read_only)
    return kept


def with_saved_sizes(data: Sequence[Data], choice: PointChoice) -> list[Data]:
    """Raise each size to that of the volume's snapshot. Its host may have measured it long ago."""
    tags = dict[str, str]()
    for origin in (choice, *choice.older.values()):
        tags |= origin.point.get("sizes", {})
    snapshots = {item["name"]: item["snapshot"] for item in choice.backup.volumes}
    sized = []
    for each in data:
        saved = sizes.parse(tags.get(snapshots[each.volume], ""))
        if saved and saved.used_bytes > (each.size_bytes or 0):
            sized.append(each._replace(size_bytes=saved.used_bytes))
        else:
            sized.append(each)
    return sized


def _still_news(warnings: Sequence[str], paths: Sequence[str], found: Backup) -> list[str]:
    """Leave out the agent's warnings about these paths, and about what `_project_lines` says."""
    metas = (doc["metadata"] for doc in _claims(found))
    told = (f"claim {meta['namespace']}/{meta['name']} lacks any writes " for meta in metas)
    starts = (*paths, *told)
    return [warning for warning in warnings if not warning.startswith(starts)]


def _claims(found: Backup) -> list[Doc]:
    return [doc for doc in found.objects if doc["kind"] == "PersistentVolumeClaim"]


def oldest_time(header: Doc) -> float:
    """Return the time after which writes may be missing. A run may have saved a project before it
    last listed the objects."""
    stated = filter(None, (header["created"], *header.get("projectTimes", ())))
    return min(datetime.fromisoformat(text).timestamp() for text in stated)


def _why_stopped(found: Backup, project: str, kept: Sequence[Survivor], taken_at: float) -> str:
    """Say why the backup's versions may be older than the surviving data, or return ""."""
    if _was_edited(found, project):
        return "Its files were edited after the backup, so it stays stopped for you."
    claims = (doc["metadata"] for doc in _claims(found))
    uids = {meta["name"]: meta["uid"] for meta in claims if meta["namespace"] == project}
    own = (each for each in kept if each.data.project == project)
    if any(survivors.has_point_since(each, uids[each.data.claim], taken_at) for each in own):
        return (
            "It has a restore point from after the backup, so it stays stopped for you. If that "
            "was an update, run `edgek compose pull` before you start it."
        )
    return ""


def _was_edited(found: Backup, project: str) -> bool:
    """Return whether a surviving Compose or env file is not that of the backup."""
    record = homes.records(found).get(project)
    if record is None or not record.by_administrator:
        return False
    for name, content in record.files.items():
        text = read_text(Path(record.folder, name))
        if text is not None and text != text_of(content):
            return True
    return False


def _for_this_host(
    found: Backup,
    node: str,
    data: Sequence[Data],
    kept: Sequence[Survivor],
    stopped: Collection[str],
) -> Backup:
    """Pin the workloads here, and leave out the volumes that survive. The BackupSchedules are left
    out too, and are created once the data is in place."""
    former = defaultdict[str, set[str]](set)
    for each in data:
        former[each.project].add(each.node)
    every = {each.node for each in data} or {found.header["node"]}
    docs = []
    for doc in (doc for doc in found.objects if doc["kind"] != SCHEDULE):
        namespace = doc["metadata"].get("namespace", "")
        changed = new_host.pinned_here(doc, former.get(namespace, every), node)
        docs.append(new_host.stopped(changed) if namespace in stopped else changed)
    pinned = replace(found, objects=list(map(dict, docs)))
    return homes.on_surviving_folders(pinned, [survivor.data for survivor in kept], node)


def require_folders(moves: Mapping[str, str], found: Backup) -> None:
    """Raise Failure for a move that concerns nothing."""
    data = new_host.data_of(found.objects, found.volumes, {})
    recorded = {record.folder for record in homes.records(found).values()}
    every = sorted({each.folder for each in data if each.folder} | recorded)
    for old in moves:
        if not any(Path(folder).is_relative_to(old) for folder in every):
            hint = f"it has: {', '.join(every) or 'none'}"
            raise Failure(f"the backup has no folder in {old}", hint)


def _check_room(data: Sequence[Data], answer: Restoration) -> None:
    """A folder's files are fetched beside it and then copied, so the largest counts twice."""
    by_disk = defaultdict[int, list[tuple[str, Data]]](list)
    for each in (each for each in data if not answer["begun"].get(each.volume)):
        path = each.folder or answer["volumes"][each.volume]
        while not os.path.exists(path):
            path = os.path.dirname(path)
        by_disk[os.stat(path).st_dev].append((path, each))
    for places in by_disk.values():
        fetched = sum(d.size_bytes or 0 for _, d in places if d.volume not in answer["begun"])
        copied = max((d.size_bytes or 0 for _, d in places if d.folder), default=0)
        path = places[0][0]
        free = shutil.disk_usage(path).free
        if free < fetched + copied + SPARE_BYTES:
            needed = binary_size(fetched + copied + SPARE_BYTES)
            raise Failure(
                f"nothing was changed: the disk of {path} has {binary_size(free)} free, and the "
                f"restore needs {needed} there",
                "free some space, or name a larger disk with --folder OLD=NEW",
            )


def _project_lines(
    found: Backup,
    data: Sequence[Data],
    plans: Sequence[home.HomePlan],
    kept: Sequence[Survivor],
    aside: Sequence[Survivor],
    stopped: Mapping[str, str],
) -> Iterator[str]:
    names = {each.project for each in data} | {plan.project for plan in plans}
    lacked = defaultdict[str, set[str]](set)
    for doc in _claims(found):
        lacked[doc["metadata"]["namespace"]].update(lost_spans(doc))
    names |= {name for name, spans in lacked.items() if spans}
    for name in sorted(names - {""}):
        own = [each for each in data if each.project == name]
        surviving = {each.data: each for each in kept if each.data in own}
        lines = [line for plan in plans if plan.project == name for line in plan.lines]
        for each in own:
            lines.append(_kept_line(surviving[each]) if each in surviving else _data_line(each))
            lines += (_aside_line(old) for old in aside if old.data == each)
        if spans := " and ".join(sorted(lacked[name])):
            lines.append(f"The writes {spans} were undone or lost earlier, and stay so.")
        written = [each for each in own if not each.is_read_only]
        if len({each in surviving for each in written}) > 1:
            lines.append("Its data is then from two moments, which may not fit each other.")
        if name in stopped:
            lines.append(stopped[name])
        elif any(each in surviving for each in written):
            lines.append("It starts with the backup's versions, even if it was updated later.")
        if lines:
            yield f"{name}:"
            yield from (f"  {line}" for line in lines)


def _data_line(data: Data) -> str:
    size = "" if data.size_bytes is None else f" ({binary_size(data.size_bytes)})"
    return f"{data.path() or f'The claim {data.claim}'} gets the backup's data{size}."


def _facts(survivor: Survivor) -> str:
    return f"{binary_size(survivor.size_bytes)}, written {local_time.show(survivor.written_at)}"


def _kept_line(survivor: Survivor) -> str:
    path = survivor.data.path()
    return f"{path} has survived ({_facts(survivor)}) and is kept; else add --surviving replace."


def _aside_line(survivor: Survivor) -> str:
    name = os.path.basename(survivors.aside_name(survivor))
    return f"  What is there ({_facts(survivor)}) becomes {name}; else add --surviving keep."


def _older_lines(choice: PointChoice) -> Iterator[str]:
    for name, older in sorted(choice.older.items()):
        taken_at = oldest_time(older.backup.header)
        why = "As chosen," if older.is_chosen else f"That backup lacks data of {name}. So"
        yield (
            f"{why} {name} comes from the backup "
            f"{older.point['id']} of {_time_and_age(taken_at)}, with its versions "
            "and settings of that time, and without what was written since."
        )
    if not all(older.is_chosen for older in choice.older.values()):
        yield f"To take only what the newest backup has instead, add --point {choice.point['id']}."


def _closing_lines(taken_at: float, *, has_survivors: bool) -> Iterator[str]:
    except_for = ", except in the folders that are kept" if has_survivors else ""
    yield f"All that was written since {_time_and_age(taken_at)} is lost{except_for}."
    yield "If the old hosts still run, switch them off first: both sites would serve and back up."


def _time_and_age(moment: float) -> str:
    return f"{local_time.show(moment)} ({ago(max(0, time.time() - moment))} ago)"
