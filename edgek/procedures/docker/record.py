"""What root keeps about each project, so that a take-over can be resumed and undone."""

from __future__ import annotations

import fcntl
import json
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from urllib.parse import quote

from attrs import Factory, asdict, define

from edgek.api.stored.project_record import ADOPTION
from edgek.client.failure import Failure
from edgek.host.install import record
from edgek.procedures.docker.docker import Container
from edgek.util import atomic

FOLDER = record.FILE.with_name("adopted")
VERSION = 3  # Version 1 has no `links`, and version 2 no `volumes`.
TOKEN = ADOPTION  # The Namespace gets it in the same step as the workloads.
# Each state is stored before its first step. Claims have the current data from the moment that the
# Namespace has the token until STARTING_DOCKER.
IN_DOCKER, ADOPTING, ADOPTED = "in Docker", "being adopted", "adopted"
GOING_BACK, STARTING_DOCKER = "going back", "being started in Docker"


@define
class AdoptionRecord:
    project: str  # Docker's name for it
    namespace: str
    folder: str
    state: str = IN_DOCKER
    token: str = ""
    options: list[str] = Factory(list)  # those with which `docker compose` finds its files
    needs: dict[str, dict[str, str]] = Factory(dict)
    policies: dict[str, str] = Factory(dict)  # by the id of each container
    started: dict[str, str] = Factory(dict)  # by id, when Docker last started it
    running: list[str] = Factory(list)  # the services that Docker ran
    folders: dict[str, list[str]] = Factory(dict)  # by service, the host's paths that it mounts
    claims: dict[str, list[str]] = Factory(dict)  # a service and a path of each claim's volume
    images: dict[str, list[str]] = Factory(dict)  # by service: Docker's id, edgek's name and id
    links: dict[str, str] = Factory(dict)  # the target of each link that Docker mounted through
    # If the project had no containers: the name of each claim's volume in Docker.
    volumes: dict[str, str] | None = None

    @property
    def answers_file(self) -> Path:
        """The file with what the ports and routes of the project's group answered before a move."""
        return FOLDER / f"{quote(self.project, safe='')}.answers"

    @property
    def is_moving(self) -> bool:
        """Whether the project is on its way to edgek or to Docker."""
        return self.state not in (IN_DOCKER, ADOPTED)

    @property
    def may_be_applied(self) -> bool:
        """Whether a take-over may have come as far as starting the project in edgek."""
        return bool(self.started) or self.volumes is not None

    @property
    def must_not_run_in_docker(self) -> bool:
        """Whether edgek has taken the project's data, and has not begun to give it back."""
        return self.state == ADOPTED or (self.state == ADOPTING and self.may_be_applied)

    def save(self, state: str) -> None:
        """Write the record to its file atomically with a new state, and then take on that state."""
        content = {"version": VERSION, **asdict(self), "state": state}
        if self.volumes is None:  # 2026.12.6 can then still read it, if it is installed again.
            content["version"] = 2
            del content["volumes"]
        file = FOLDER / f"{quote(self.project, safe='')}.json"
        atomic.write(file, json.dumps(content, indent=1).encode())
        self.state = state

    def started_again(self, containers: Sequence[Container]) -> list[str]:
        """Return the names of the containers that have run since edgek took their data."""
        names = []
        for container in containers:
            started_at = container.doc["State"]["StartedAt"]
            never_ran = started_at.startswith("0001")  # Go's zero time
            if started_at != self.started.get(container.id) and not never_ran:
                names.append(container.name)
        return names


def read_all() -> dict[str, AdoptionRecord]:
    """Return all records by project. Raises Failure for a damaged or too new file."""
    records = {}
    for file in sorted(FOLDER.glob("*.json")):
        try:
            content = json.loads(file.read_bytes())
            if content.pop("version") not in (1, 2, VERSION):
                raise Failure(f"{file} is from a newer edgek", "run this command with that version")
            records[content["project"]] = AdoptionRecord(**content)
        except (ValueError, KeyError, TypeError, AttributeError) as error:
            hint = "move it away; `edgek help adopt` says how to go back by hand"
            raise Failure(f"{file} is damaged: {error}", hint) from None
    return records


@contextmanager
def locked() -> Iterator[None]:
    """Hold the lock that lets one `edgek adopt` run at a time. Raises Failure if it is taken, the
    user is not root, or edgek is not installed."""
    if os.geteuid() != 0:
        raise Failure("this command reads Docker's files, so run it as root, with sudo")
    if not FOLDER.parent.is_dir():
        raise Failure("edgek is not installed on this host", "run: sudo edgek install")
    FOLDER.mkdir(0o700, exist_ok=True)
    atomic.sync_directory(FOLDER.parent)
    lock = os.open(FOLDER, os.O_DIRECTORY)
    try:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Failure("another `edgek adopt` is running", "wait until it has ended") from None
        yield
    finally:
        os.close(lock)
