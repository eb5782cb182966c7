"""Lists and reads the points in time of a restic repository. The agent runs restic."""

from __future__ import annotations

import json
import math
import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import datetime
from pathlib import Path

from edgek.api.answers.backups import RepositoryPoint
from edgek.api.document import Doc
from edgek.client.console import Bar, Console
from edgek.client.failure import Failure, escaped
from edgek.client.http import Client
from edgek.client.reading import content
from edgek.client.routes import backups
from edgek.client.routes.backups import RepositoryAccess
from edgek.procedures.backups import omissions
from edgek.procedures.backups.archive import Backup, SavedVolume
from edgek.storage.offsite import layout

_VARIABLES = ("RESTIC_PASSWORD", "AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_DEFAULT_REGION")
SECRET_KEYS = (*_VARIABLES, "identity", "known_hosts", "ca.crt")


class Repository:
    """Its methods raise Failure."""

    def __init__(self, client: Client, access: RepositoryAccess, console: Console) -> None:
        self._client = client
        self._access = access
        self._console = console
        self._sizes = dict[str, str]()  # of the listed snapshots, which the agent may forget
        self._times = dict[str, float]()  # of the listed points

    def points(self) -> list[RepositoryPoint]:
        with self._progress("Listing") as bar:
            points = backups.points(self._client, self._access, bar.show)
        for point in points:
            self._sizes |= point.get("sizes", {})
            self._times[point["id"]] = datetime.fromisoformat(point["time"]).timestamp()
        return points

    def up_to(self, point: str | None, claim: str | None) -> list[RepositoryPoint]:
        """Return the named or the newest point in time, after the earlier ones of its schedule."""
        points = self.points()
        wanted = _chosen(points, point, claim)
        end = next(index for index, each in enumerate(points) if each["id"] == wanted)
        origin = points[end]["cluster"], points[end]["schedule"]
        return [p for p in points[: end + 1] if (p["cluster"], p["schedule"]) == origin]

    def contents(self, point: str) -> Backup:
        """Return the objects and the contents of a point in time that is known to exist."""
        text = b"".join(self.file("Reading the objects", point, layout.OBJECTS))
        try:
            about, keys, *objects = map(json.loads, text.splitlines())
            header = about["header"]
            if header["format"] != layout.FORMAT:
                hint = f"install edgek {header['version']} or newer"
                raise Failure(f"the point {point} has the unknown format {header['format']}", hint)
            images = [item | {"path": f"images/{n}"} for n, item in enumerate(about["images"])]
            header["paths"] = about["paths"]
            header["projectTimes"] = [p.get("takenAt") for p in about.get("projects", {}).values()]
            parts = images, about["volumes"], about["missing"], about.get("missingFacts", {})
            return Backup(header, keys["authority"], self._with_gaps(point, objects), *parts)
        except (ValueError, KeyError, TypeError) as error:
            raise Failure(f"the snapshot {point} is not an edgek backup") from error

    def _with_gaps(self, point: str, objects: list[Doc]) -> list[Doc]:
        """Note in each project's history that this point's data lacks what the later ones have."""
        from edgek.projects.recovery import portable_history  # It is slow to import.

        since = self._times.get(point, math.inf)
        later = [moment for moment in self._times.values() if since < moment <= time.time()]
        if not later:
            return objects
        return [
            portable_history.passing_over(doc, since, max(later))
            if doc["kind"] == "ProjectHistory"
            else doc
            for doc in objects
        ]

    def file(self, what: str, snapshot: str, name: str) -> Iterator[bytes]:
        with self._progress(what) as bar:
            for data in backups.snapshot_file(self._client, self._access, snapshot, name, bar.show):
                bar.advance(len(data))
                yield data

    def fetch(self, item: SavedVolume, directory: str) -> str:
        """Have the agent fetch a volume, and return the name of its copy."""
        query = {"snapshot": item["snapshot"], "volume": item["name"], "directory": directory}
        if size := self._sizes.get(item["snapshot"]):
            query["size"] = size
        with self._progress(f"volume {omissions.volume_name(item)}") as bar:
            return backups.fetch_volume(self._client, self._access, bar.show, **query)

    @contextmanager
    def _progress(self, what: str) -> Iterator[Bar]:
        """Yield a bar that keeps its title, and takes the agent's figures once they are known."""
        with self._console.bar(escaped(what)) as bar:

            def show(_phase: str, done_bytes: int, total_bytes: int) -> None:
                if total_bytes:
                    bar.show(escaped(what), done_bytes, total_bytes)

            yield bar._replace(show=show)


def given_credentials(folder: str | None) -> dict[str, str]:
    """Return the keys of a repository's Secret from a folder, or else from restic's variables."""
    if folder is None:
        return {name: os.environ[name] for name in _VARIABLES if name in os.environ}
    paths = (Path(folder, name) for name in set(SECRET_KEYS).intersection(os.listdir(folder)))
    return {path.name: content(path).decode(errors="replace") for path in paths}


def address_of(repository: str) -> str:
    return repository if ":" in repository else os.path.abspath(repository)


def _chosen(points: list[RepositoryPoint], wanted: str | None, claim: str | None = None) -> str:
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
    return newest["id"]
