"""`edgek backup list`: shows the points in time of repositories."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.answers.backups import RepositoryPoint
from edgek.cli.console import Terminal
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.client.failure import Failure, escaped, printable
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.client.routes.backups import RepositoryAccess
from edgek.procedures.backups.repository import Repository
from edgek.util.humanize import counted


def show(access: RepositoryAccess | None, form: str) -> None:
    """Without a repository, list those of all BackupSchedules."""
    client, console = Client(), Terminal()
    failures, points = list[Failure](), dict[str, RepositoryPoint]()
    if access:
        points = {p["id"]: p for p in Repository(client, access, console).points()}
    else:
        schedules = cluster.get(client, "backupschedules")["items"]
        if not schedules:
            raise Failure("the cluster has no BackupSchedule", "name a --repository to list")
        for name in (each["metadata"]["name"] for each in schedules):
            try:
                found = Repository(client, RepositoryAccess(name), console).points()
                points |= {p["id"]: p for p in found if p["own"] or p["id"] not in points}
            except Failure as failure:
                failures.append(failure)
                console.note(f"edgek: backupschedule/{name}: {failure}")
    items = sorted(points.values(), key=lambda point: point["time"])
    if form != "text":
        reports.show({"items": items}, form)
    elif items:
        head = ("POINT", "TIME", "SCHEDULE", "CLUSTER", "VOLUMES", "IMAGES", "PATHS", "STATE")
        output.write(output.table([head, *map(_row, items)]))
        output.write(printable("".join(_gaps(items))))
    elif not failures:
        console.note("No backups found.")
    if failures:
        raise SystemExit(1)


def _row(point: RepositoryPoint) -> tuple[str, ...]:
    names = (point["id"], point["time"], point["schedule"], point["cluster"])
    counts = (str(len(parts)) for parts in (point["claims"], point["images"], point["paths"]))
    state = "complete" if point["complete"] else "partial"
    if left_out := point.get("gaps", 0) - len(point.get("notCrashConsistent", ())):
        state += f", but {counted(left_out, 'place')} left out"
    return (*map(escaped, names), *counts, state)


def _gaps(points: list[RepositoryPoint]) -> Iterator[str]:
    """Name each place once, with the newest point that has no consistent copy of it."""
    found = dict[tuple[str, str], list[str]]()
    for point in points:
        for how, titles in (
            ("Left out of", point.get("leftOut", ())),
            ("Not crash-consistent in", point.get("notCrashConsistent", ())),
        ):
            for title in titles:
                found.setdefault((how, title), []).append(point["id"])
    for (how, title), (*earlier, last) in sorted(found.items()):
        more = f" and {counted(len(earlier), 'earlier point')}" if earlier else ""
        yield f"{how} {last}{more}: {escaped(title)}\n"
