"""Says what is and is not protected, by project. The facts are those of `edgek data`."""

from __future__ import annotations

import shlex
import time
from collections import defaultdict
from collections.abc import Iterator, Sequence
from datetime import datetime

from edgek.api.document import Doc
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.api.stored import project_record
from edgek.cli.output import formats as output
from edgek.cli.output.live import ago
from edgek.client.failure import Failure
from edgek.procedures.kit import site
from edgek.util.humanize import binary_size

_HEAD = ("PROJECT", "DATA", "BACKUP", "REPLICA")
_NIGHTLY = {"0 3 * * * UTC": "every night at 03:00 UTC"}
_TWO_HOSTS = (
    "Of two hosts, one that boots alone waits for the other before it starts replicated projects.",
    "If the other is dead, even a mere spare, `edgek node failover NODE` lifts that.",
)


def gather() -> Doc:
    """Return the report, as `-o json` shows it."""
    data = site.native("data")
    recorded = set(map(site.name_of, site.every("Secret", project_record.NAMESPACE)))
    composed = {
        doc["metadata"]["namespace"]
        for doc in site.every("Deployment")
        if COMPOSE_PROJECT in doc["metadata"].get("labels", {})
    }
    projects = [
        {
            "name": name,
            "places": [place for place in data["items"] if place["namespace"] == name],
            "lacksFiles": name in composed and project_record.key_of(name).name not in recorded,
        }
        for name in sorted(composed | {place["namespace"] for place in data["items"]})
    ]
    schedules = [
        {
            "name": site.name_of(each),
            "repository": each["spec"]["repository"],
            "schedule": f"{each['spec'].get('schedule')} {each['spec'].get('timeZone', 'UTC')}",
            "suspended": bool(each["spec"].get("suspend")),
            "lastSuccess": each.get("status", {}).get("lastSuccessTime"),
            "problems": each.get("status", {}).get("problems", []),
        }
        for each in site.every("BackupSchedule")
    ]
    hosts = site.hosts()
    return {
        "projects": projects,
        "backups": schedules,
        "replicas": any(map(site.covers_all, site.policies())),
        "hosts": len(hosts),
        "unreachableHosts": [host["name"] for host in hosts if not site.is_reachable(host)],
        "witnesses": sum(each["witness"] for each in site.native("membership")["members"]),
        "warnings": data["warnings"],
        "unsavedImages": _unsaved_images() if schedules else [],
    }


def _unsaved_images() -> list[Doc]:
    try:
        return list(site.get("/apis/edgek.dev/v1/backup/unsaved-images")["items"])
    except Failure as failure:
        if not (failure.is_unknown_route() or failure.reason == "Forbidden"):
            raise
        return []


def text(report: Doc) -> str:
    rows = [_row(project) for project in report["projects"]]
    table = output.table([_HEAD, *rows]) if rows else "There is no project yet.\n"
    gaps = [f"  {gap}" for project in report["projects"] for gap in _gaps(project, report)]
    lines = ["Not protected:", *gaps] if gaps else []
    lines += [*_images(report), *report["warnings"], *_site(report)]
    return table + "\n" + "".join(f"{line}\n" for line in lines)


def _row(project: Doc) -> tuple[str, ...]:
    places = [place for place in project["places"] if not place["waived"]]
    if not places:
        return project["name"], "waived" if project["places"] else "none", "-", "-"
    size = binary_size(sum(place["sizeBytes"] or 0 for place in places))
    local = [place for place in places if place["kind"] != "share"]
    is_known = all(place["lastBackupKnown"] or not place["scheduled"] for place in places)
    backup = _age(places, "lastBackup") if is_known else "unknown"
    if backup == "none" and any(place["scheduled"] for place in places):
        backup = "not yet"  # After a restore from the kit, the points are those of the old site.
    return project["name"], size, backup, _age(local, "lastReplica") if local else "-"


def _age(places: Sequence[Doc], key: str) -> str:
    """Return the age of the oldest copy, and how many places have one unless all do."""
    times = [datetime.fromisoformat(place[key]).timestamp() for place in places if place[key]]
    if not times:
        return "none"
    age = f"{ago(max(0, time.time() - min(times)))} old"
    return age if len(times) == len(places) else f"{len(times)} of {len(places)} places, {age}"


def title_of(place: Doc) -> str:
    """Return the project and the path of a place of `edgek data`, or a volume's name."""
    if place["kind"] == "claim" or not place["path"]:
        return f"{place['namespace']}: the {place['kind']} {place['name']}"
    return f"{place['namespace']}: {place['path']}"


def _has_second_host(report: Doc) -> bool:
    """Return whether at least two hosts are reachable."""
    return bool(report["hosts"] - len(report["unreachableHosts"]) > 1)


def _gaps(project: Doc, report: Doc) -> Iterator[str]:
    """Name each place that lacks what the rest of the site has, with what to do about it."""
    name = project["name"]
    has_backups = any(not each["suspended"] for each in report["backups"])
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
        yield "  Images that you add with `edgek image import` are in the backups."


def _site(report: Doc) -> Iterator[str]:
    for each in report["backups"]:
        if each["suspended"]:
            yield f"The backups to {each['repository']} are suspended."
            continue
        when = _NIGHTLY.get(each["schedule"], f"on the schedule `{each['schedule']}`")
        yield f"Backups go to {each['repository']} {when}."
        yield from (f"  The last one failed: {problem}" for problem in each["problems"][:1])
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
