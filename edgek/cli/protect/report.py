"""Prints what is and is not protected, from the report of `procedures/protect/survey.py`."""

from __future__ import annotations

import shlex
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from datetime import datetime

from edgek.api.answers.data import DataPlace
from edgek.api.document import Doc
from edgek.cli.output import formats as output
from edgek.procedures.protect.survey import title_of
from edgek.util.humanize import ago, binary_size

_HEAD = ("PROJECT", "DATA", "BACKUP", "REPLICA")
_TWO_HOSTS = (
    "Of two hosts, one that boots alone waits for the other before it starts replicated projects.",
    "If the other is dead, even a mere spare, a failover ends that wait.",
)


def text(report: Doc, *, has_backed_up: bool = False) -> str:
    """After a command that has tried a backup, the text does not advise another."""
    rows = [_row(project) for project in report["projects"]]
    table = output.table([_HEAD, *rows]) if rows else "There is no project yet.\n"
    gaps = [f"  {gap}" for project in report["projects"] for gap in _gaps(project, report)]
    lines = ["Not protected:", *gaps] if gaps else []
    lines += [*_images(report), *report["warnings"], *_site(report, has_backed_up)]
    return table + "\n" + "".join(f"{line}\n" for line in lines)


def _row(project: Doc) -> tuple[str, ...]:
    places: list[DataPlace] = [place for place in project["places"] if not place["waived"]]
    if not places:
        return project["name"], "waived" if project["places"] else "none", "-", "-"
    size = binary_size(sum(place["sizeBytes"] or 0 for place in places))
    local = [place for place in places if place["kind"] != "share"]
    is_known = all(place["lastBackupKnown"] or not place["scheduled"] for place in places)
    backup = _age([place["lastBackup"] for place in places]) if is_known else "unknown"
    if backup == "none" and any(place["scheduled"] for place in places):
        backup = "not yet"  # After a restore from the kit, the points are those of the old site.
    replica = _age([place["lastReplica"] for place in local]) if local else "-"
    return project["name"], size, backup, replica


def _age(copies: Sequence[str | None]) -> str:
    """Return the age of the oldest copy, and how many places have one unless all do."""
    times = [datetime.fromisoformat(copy).timestamp() for copy in copies if copy]
    if not times:
        return "none"
    age = f"{ago(max(0, time.time() - min(times)))} old"
    return age if len(times) == len(copies) else f"{len(times)} of {len(copies)} places, {age}"


def _has_second_host(report: Doc) -> bool:
    """Return whether at least two hosts are reachable."""
    return bool(report["hosts"] - len(report["unreachableHosts"]) > 1)


def _gaps(project: Doc, report: Doc) -> Iterator[str]:
    """Name each place that lacks what the rest of the site has, with what to do about it."""
    name = project["name"]
    has_backups = any(not each["suspended"] for each in report["backups"])
    place: DataPlace
    for place in project["places"]:
        lacks = []
        if has_backups and not place["scheduled"]:
            lacks.append("backup")
        is_local = place["kind"] != "share" and (place["node"] or not place["claim"])
        if (
            report["replicas"]
            and _has_second_host(report)
            and is_local
            and not place["lastReplica"]
        ):
            lacks.append("replica")
        title = title_of(place)
        if lacks:
            remedy = place["toInclude"] or place["toClaim"] or f"see `edgek data -n {name}`"
            end = " (waived)" if place["waived"] else f"; {remedy}"
            yield f"{title} has no {' and no '.join(lacks)}{end}"
        elif place["scheduled"] and place["lastBackupKnown"] and not place["lastBackup"]:
            yield f"{title} is in no backup yet; the next run saves it"
        elif place["scheduled"] and not place["crashConsistent"]:
            yield f"{title} is saved while it is written, which is not safe for a database"
    if project["lacksFiles"]:
        yield f"{name}: its Compose files are not recorded; run `edgek compose up -d` in its folder"


def _images(report: Doc) -> Iterator[str]:
    by_project = defaultdict[str, list[str]](list)
    for each in report["unsavedImages"]:
        by_project[each["namespace"]].append(each["image"])
    if by_project:
        yield "These images are in no backup, so a restore needs their registries:"
        yield from (f"  {project}: {', '.join(names)}" for project, names in by_project.items())
        yield "  Only imported images are in the backups."


def _site(report: Doc, has_backed_up: bool) -> Iterator[str]:
    for each in report["backups"]:
        if each["suspended"]:
            yield f"The backups to {each['repository']} are suspended."
            continue
        line, _, zone = each["schedule"].rpartition(" ")
        other = f"on the schedule `{each['schedule']}`"
        when = f"every night at 03:00 {zone}" if line == "0 3 * * *" else other
        yield f"Backups go to {each['repository']} {when}."
        yield from (f"  Note: {note}" for note in each.get("changing", ()))
        for last in each.get("rehearsals", ()):
            if "problem" in last:
                yield f"  The rehearsal of {last['project']} failed; `edgek status` says why."
            elif "skipped" in last:
                yield f"  Note: a restore skips this metadata of {last['skipped']}"
        if each["problems"] and each["savedAll"]:
            yield "  The last one was made, but its check failed; `edgek status` says why."
        elif each["problems"]:
            yield "  The last one failed; `edgek status` says why."
        elif not has_backed_up:
            yield f"  To make one now, run: edgek protect --to {shlex.quote(each['repository'])}"
    if all(each["suspended"] for each in report["backups"]):
        yield "Nothing is backed up. For that, run: edgek protect --to REPOSITORY"
    yield from _replicas(report)


def _replicas(report: Doc) -> Iterator[str]:
    if report["hosts"] > 1 and not _has_second_host(report):
        away = " and ".join(report["unreachableHosts"])
        yield f"No replica is made or renewed without {away}, which cannot be reached."
        yield "`edgek status` says what to do."
        return
    if report["replicas"] and report["hosts"] > 1:
        yield "Replicas are kept on another host, also of projects that you add later."
    elif report["hosts"] > 1:
        yield "To copy every project to another host, run: edgek protect --replicas"
    else:
        yield "Replicas need a second host: edgek node add USER@HOST"
    places = (place for project in report["projects"] for place in project["places"])
    has_replicas = report["replicas"] or any(place["lastReplica"] for place in places)
    if has_replicas and (report["hosts"], report["witnesses"]) == (2, 0):
        yield from _TWO_HOSTS
