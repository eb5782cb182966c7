"""Lists and reads the points in time of a restic repository. The agent runs restic."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import click

from edgek.api.document import Doc
from edgek.cli.backup import common
from edgek.cli.backup.archive import Backup
from edgek.cli.cluster import common as cluster
from edgek.cli.output import formats as output
from edgek.cli.output.bar import progress_bar
from edgek.client.failure import Failure, escaped, printable
from edgek.client.http import Client
from edgek.client.reading import content
from edgek.client.records import read_records
from edgek.storage.offsite import layout
from edgek.util.humanize import counted

_VARIABLES = ("RESTIC_PASSWORD", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_DEFAULT_REGION")
SECRET_KEYS = (*_VARIABLES, "identity", "known_hosts", "ca.crt")


def source_options(command: Callable[..., None]) -> Callable[..., None]:
    for option in (
        click.option(
            "--credentials",
            metavar="DIR",
            type=click.Path(exists=True, file_okay=False),
            help="A folder with a file for each key of the repository's Secret.",
        ),
        click.option("--repository", metavar="ADDRESS", help="Read this restic repository."),
        click.option("--schedule", metavar="NAME", help="Read this BackupSchedule's repository."),
    ):
        command = option(command)
    return command


class Repository:
    def __init__(
        self,
        schedule: str | None,
        repository: str | None = None,
        credentials: str | None = None,
        bytes_per_s: int = 0,
        secret: Mapping[str, str] | None = None,
    ) -> None:
        if bool(schedule) == bool(repository) or (schedule and credentials):
            raise click.UsageError("expected either --schedule, or --repository with --credentials")
        self._sizes = dict[str, str]()  # of the listed snapshots, which the agent may forget
        self._body: Doc = {"bandwidth": bytes_per_s}
        if repository:
            self._body["repository"] = address_of(repository)
            self._body["secret"] = dict(secret or _secret(credentials))
        else:
            self._body["schedule"] = schedule

    def points(self) -> list[Doc]:
        *_, done = self._ask("Listing")
        for point in done["items"]:
            self._sizes |= point.get("sizes", {})
        return list(done["items"])

    def read(self, point: str | None, claim: str | None) -> Backup:
        """Return the objects and the contents of a point in time."""
        return self.contents(_chosen(self.points(), point, claim))

    def contents(self, point: str) -> Backup:
        """As `read`, for the id of a point that is known to exist."""
        text = b"".join(self.file("Reading the objects", point, layout.OBJECTS))
        try:
            about, keys, *objects = map(json.loads, text.splitlines())
            header = about["header"]
            if header["format"] != layout.FORMAT:
                hint = f"install edgek {header['version']} or newer"
                raise Failure(f"the point {point} has the unknown format {header['format']}", hint)
            images = [{**item, "path": f"images/{n}"} for n, item in enumerate(about["images"])]
            header["paths"] = about["paths"]
            header["projectTimes"] = [p.get("takenAt") for p in about.get("projects", {}).values()]
            parts = images, about["volumes"], about["missing"], about.get("missingFacts", {})
            return Backup(header, keys["authority"], objects, *parts)
        except (ValueError, KeyError, TypeError) as error:
            raise Failure(f"the snapshot {point} is not an edgek backup") from error

    def file(self, what: str, snapshot: str, name: str) -> Iterator[bytes]:
        answer = self._ask(what, snapshot=snapshot, file=name)
        return (record["data"] for record in answer if record["op"] == "data")

    def fetch(self, item: Doc, directory: str) -> str:
        """Have the agent fetch a volume, and return the name of its copy."""
        query = {"snapshot": item["snapshot"], "volume": item["name"], "directory": directory}
        if size := self._sizes.get(item["snapshot"]):
            query["size"] = size
        *_, done = self._ask(f"volume {common.volume_name(item)}", **query)
        return str(done["copy"])

    def _ask(self, what: str, **query: str) -> Iterator[Doc]:
        path, body = f"{common.PATH}/repository?{urlencode(query)}", json.dumps(self._body).encode()
        with progress_bar(escaped(what)) as bar, closing(Client()) as client:

            def show(_phase: str, done_bytes: int, total_bytes: int) -> None:
                if total_bytes:
                    bar.show(escaped(what), done_bytes, total_bytes)

            for record in read_records(client, "POST", path, show, body):
                bar.advance(record.get("size", 0))
                yield record


def given_credentials(folder: str | None) -> dict[str, str]:
    """Return the keys of a repository's Secret from a folder, or else from restic's variables."""
    if folder is None:
        return {name: os.environ[name] for name in _VARIABLES if name in os.environ}
    paths = (Path(folder, name) for name in set(SECRET_KEYS).intersection(os.listdir(folder)))
    return {path.name: content(path).decode(errors="replace") for path in paths}


def address_of(repository: str) -> str:
    return repository if ":" in repository else os.path.abspath(repository)


def _secret(folder: str | None) -> dict[str, str]:
    found = given_credentials(folder)
    if "RESTIC_PASSWORD" not in found:
        hint = "give --credentials a folder with the file RESTIC_PASSWORD, or set that variable"
        raise Failure("the repository's password is missing", hint)
    return found


def _chosen(points: list[Doc], wanted: str | None, claim: str | None = None) -> str:
    """By default, take the newest that has the `claim`, unless another one might be better."""
    hint = "choose one with --point; `edgek backup list` with the same repository shows them"
    if wanted is not None:
        if wanted[: layout.ID_CHARS] not in (point["id"] for point in points):
            raise Failure(f"the repository has no point in time {escaped(wanted)}", hint)
        return wanted[: layout.ID_CHARS]
    points = [p for p in points if claim in (None, *(each["claim"] for each in p["claims"]))]
    points = [point for point in points if point["own"]] or points
    if not points:
        what = f"the claim {claim}" if claim else "edgek"
        raise Failure(f"the repository has no backup of {what}", "see `edgek backup list -o json`")
    if len({(point["cluster"], point["schedule"]) for point in points}) > 1:
        raise Failure("the repository has points in time of several clusters or schedules", hint)
    if not ((newest := points[-1])["complete"] or claim):
        whole = [f"{p['id']} of {p['time']}" for p in points if p["complete"]] or ["none"]
        raise Failure(
            f"the newest point in time, {newest['id']} of {newest['time']}, is partial; "
            f"the newest complete one is {whole[-1]}",
            "choose one with --point; with --dry-run, it says what the point lacks",
        )
    return str(newest["id"])


def show(schedule: str | None, address: str | None, credentials: str | None, form: str) -> None:
    """`edgek backup list`. Without a repository, it lists those of all BackupSchedules."""
    failures, points = list[Failure](), dict[str, Any]()
    if (schedule, address, credentials) != (None, None, None):
        points = {p["id"]: p for p in Repository(schedule, address, credentials).points()}
    else:
        with closing(Client()) as client:
            schedules = cluster.get(client, "backupschedules")["items"]
        if not schedules:
            raise Failure("the cluster has no BackupSchedule", "name a --repository to list")
        for name in (each["metadata"]["name"] for each in schedules):
            try:
                found = Repository(name).points()
                points |= {p["id"]: p for p in found if p["own"] or p["id"] not in points}
            except Failure as failure:
                failures.append(failure)
                sys.stderr.write(printable(f"edgek: backupschedule/{name}: {failure}\n"))
    items = sorted(points.values(), key=lambda point: point["time"])
    if form != "text":
        cluster.show({"items": items}, form)
    elif items:
        head = ("POINT", "TIME", "SCHEDULE", "CLUSTER", "VOLUMES", "IMAGES", "PATHS", "STATE")
        output.write(output.table([head, *map(_row, items)]))
        output.write(printable("".join(_gaps(items))))
    elif not failures:
        sys.stderr.write("No backups found.\n")
    if failures:
        raise SystemExit(1)


def _row(point: Doc) -> tuple[str, ...]:
    names = (escaped(point[key]) for key in ("id", "time", "schedule", "cluster"))
    counts = (str(len(point[key])) for key in ("claims", "images", "paths"))
    state = "complete" if point["complete"] else "partial"
    if left_out := point.get("gaps", 0) - len(point.get("notCrashConsistent", ())):
        state += f", but {counted(left_out, 'place')} left out"
    return (*names, *counts, state)


def _gaps(points: list[Doc]) -> Iterator[str]:
    """Name each place once, with the newest point that has no consistent copy of it."""
    found = dict[tuple[str, str], list[str]]()
    for point in points:
        for key, how in (
            ("leftOut", "Left out of"),
            ("notCrashConsistent", "Not crash-consistent in"),
        ):
            for title in point.get(key, ()):
                found.setdefault((how, title), []).append(point["id"])
    for (how, title), (*earlier, last) in sorted(found.items()):
        more = f" and {counted(len(earlier), 'earlier point')}" * bool(earlier)
        yield f"{how} {last}{more}: {escaped(title)}\n"
