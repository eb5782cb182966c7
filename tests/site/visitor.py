"""Writes to one application until it is killed, and logs each attempt as a line of JSON.

Usage: python -m tests.site.visitor PROJECT LOG FILE_OF_ADDRESSES
"""

from __future__ import annotations

import itertools
import json
import sys
import time
from dataclasses import asdict, dataclass
from pathlib import Path

from tests.site.applications import CLIENTS, FAILURES, Application

INTERVAL_S = 1
PATIENCE_S = 10


@dataclass(frozen=True)
class Write:
    name: str
    sent: float
    ended: float
    error: str  # It is empty if the application acknowledged the write.


@dataclass
class Outage:
    """The time from a write that failed to the next acknowledgement, if there is one yet."""

    start: float
    end: float | None
    error: str


@dataclass(frozen=True)
class Log:
    writes: list[Write]

    @classmethod
    def read(cls, file: Path) -> Log:
        *lines, _unfinished = file.read_text().split("\n")
        return cls([Write(**json.loads(line)) for line in lines])

    def acknowledged(self, since: float = 0) -> list[Write]:
        return [write for write in self.writes if not write.error and write.sent >= since]

    def outages(self, since: float = 0) -> list[Outage]:
        """Return the outages that had not ended by `since`."""
        found: list[Outage] = []
        for write in self.writes:
            is_down = bool(found) and found[-1].end is None
            if write.error and not is_down:
                found.append(Outage(write.sent, None, write.error))
            elif is_down and not write.error:
                found[-1].end = write.ended
        return [outage for outage in found if outage.end is None or outage.end > since]

    def slowest_s(self, since: float = 0) -> float:
        """Return the longest wait for an acknowledgement, which shows a short freeze."""
        return max((write.ended - write.sent for write in self.acknowledged(since)), default=0)


def visit(application: Application, file: Path) -> None:
    with file.open("a", buffering=1) as log:
        for number in itertools.count(1):
            name, sent, error = f"visit-{number}", time.time(), ""
            try:
                application.write(name)
            except FAILURES as failure:
                error = str(failure) or type(failure).__name__
            log.write(json.dumps(asdict(Write(name, sent, time.time(), error))) + "\n")
            time.sleep(INTERVAL_S)


if __name__ == "__main__":
    project, path, hosts = sys.argv[1:]
    visit(CLIENTS[project](Path(hosts), PATIENCE_S), Path(path))
