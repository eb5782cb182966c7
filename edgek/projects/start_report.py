"""What the agent tells a waiting command about a service. It is quick to import."""

from __future__ import annotations

import re
from collections.abc import Sequence
from enum import StrEnum
from typing import NamedTuple

from edgek.api.document import Doc


class Stage(StrEnum):
    """How far a container has come. A service is at the first stage that any of its own is at."""

    FAILED = "Failed"  # It cannot start.
    UPDATING = "Updating"  # Its new version is neither ready nor undone.
    STARTING = "Starting"
    UNHEALTHY = "Unhealthy"  # It has started, and has crashed or fails its health check.
    STARTED = "Started"
    HEALTHY = "Healthy"  # It runs, and passes its health check if it has one.
    EXITED = "Exited"  # It has ended with exit code 0.
    STOPPED = "Stopped"  # It is not meant to run.


class Start(NamedTuple):
    """A stage, with its cause."""

    stage: Stage
    reason: str = ""
    remedy: str = ""
    is_final: bool = False  # It has failed, and no retry will help.
    pod: str = ""  # With `container`, it says whose log explains the stage.
    container: str = ""
    exit_code: int | None = None  # of that container's last run
    dependency: str = ""  # the container that is awaited in vain; the fields above are its own
    blocked_pod: str = ""  # the pod that waits for `dependency`


class StartReport(NamedTuple):
    """The start and the update of one workload."""

    kind: str
    name: str
    containers: Sequence[str]
    start: Start
    idle_pods: Sequence[str] = ()  # those that have exited or cannot start
    phase: str = ""  # of its open update
    point: str = ""  # the restore point from before its new version
    point_age_s: int = 0
    point_taken_at: str = ""
    returns_to: str = ""  # the versions that a rollback to that point would bring back
    way_back: str = ""  # the command that undoes its new version
    caveat: str = ""  # what to know before running that command
    unsaved: str = ""  # the data on which that command would run the old version as it is then
    undone: str = ""  # why it runs an earlier version
    undone_remedy: str = ""
    differs_from_file: bool = False  # What was undone is in its file, and is not just a digest.

    def to_doc(self) -> Doc:
        """Return the report as a flat JSON object."""
        fields = self._asdict() | self.start._asdict()
        return {_key(name): value for name, value in fields.items() if name != "start"}

    @staticmethod
    def from_doc(doc: Doc) -> StartReport:
        """Read the result of `to_doc`, and ignore the keys that a newer agent adds."""

        def values(fields: Sequence[str]) -> Doc:
            return {name: doc[_key(name)] for name in fields if _key(name) in doc}

        return StartReport(start=Start(**values(Start._fields)), **values(StartReport._fields))


def _key(field: str) -> str:
    """Return a field's name in camel case."""
    return re.sub("_(.)", lambda match: match[1].upper(), field)
