"""Runs `edgek backup` on the schedule of the settings, and removes the oldest files.

Files are numbered, and the numbers alone decide which are old, so a wrong clock removes no recent
file. The name also has the cluster's id: a reinstalled host with the same settings must not replace
the backups of its former cluster with empty ones.

A file is named `edgek-NODE-CLUSTER-NUMBER-TIME.age`. The name ends in `-partial.age` if the backup
is incomplete, or has read a volume from its replica.
"""

from __future__ import annotations

import json
import logging
import os
import re
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

import trio

from edgek.api import schedule
from edgek.api.machinery.times import SKEW_S
from edgek.config import Config
from edgek.errors import EdgekError
from edgek.host.facts.health import HealthRegistry, PartHealth
from edgek.host.runtime.exec.nsexec import open_zygote
from edgek.util.atomic import sync_directory

log = logging.getLogger(__name__)

START_S = 30.0  # for the other members and Podman to appear after a start
RETRY_S = 900.0
RECHECK_S = 300.0  # A change of the wall clock is noticed within this time.
_PARTIAL = "-partial.age"
_PARTIAL_CODE = 3  # `edgek backup` has written a file that lacks something.
# If memory runs out, the kernel is to end the backup, not the agent or a pod.
_PROGRAM = """import pathlib, edgek.cli.main
pathlib.Path("/proc/self/oom_score_adj").write_text("1000")
edgek.cli.main.main()"""


async def run(config: Config, cluster_id: str, health: HealthRegistry) -> None:
    """Write a backup file at each scheduled time, and report the outcome, until cancelled. A backup
    that was missed while the agent was down is made up for."""
    times = schedule.parse(config.backup_schedule)
    folder = Folder(config, cluster_id)
    await trio.sleep(START_S)
    last = await trio.to_thread.run_sync(folder.newest_time, abandon_on_cancel=True)
    if last is not None and last <= time.time() + SKEW_S:
        if times.next(last) > time.time():
            health.report_backup(PartHealth(True))
        await _wait(times, last)
    while True:
        written, problem = await back_up(config, folder)
        if problem:
            log.warning("backup.failed error=%s", problem)
        health.report_backup(PartHealth(not problem, "BackupFailed", problem))
        with trio.move_on_after(float("inf") if written else RETRY_S):
            await _wait(times, time.time())


async def _wait(times: schedule.Schedule, last: float) -> None:
    """Sleep until the first scheduled time after `last`."""
    while (left_s := times.next(last) - time.time()) > 0:
        await trio.sleep(min(left_s, RECHECK_S))
        last = min(last, time.time())  # The clock may have been set back.


class Outcome(NamedTuple):
    written: bool
    problem: str


async def back_up(config: Config, folder: Folder) -> Outcome:
    """Make one backup. Return whether there is a new file, and what went wrong."""
    try:
        path = await trio.to_thread.run_sync(folder.next_path, abandon_on_cancel=True)
        argv = [
            sys.executable,
            "-P",
            "-c",
            _PROGRAM,
            "--socket",
            str(config.socket),
            "backup",
            str(path),
            "--partial",
            "--passphrase-file",
            config.backup_passphrase_file,
            "--output=json",
            *(["--volumes", "--skip-static"] if config.backup_volumes else []),
        ]
        # As a child of the agent, age would push the agent to its memory limit.
        async with open_zygote(config.exec_socket) as helper:
            code, output, errors = await helper.run_on_host(argv)
        stderr = " ".join(errors.decode(errors="replace").replace("edgek: ", "").split())[-600:]
        complete = False
        written = code in (0, _PARTIAL_CODE)
        if written:
            # An older file may have what a replica lacks.
            volumes = json.loads(output)["volumes"]
            complete = not code and not any("replica" in volume for volume in volumes)
            await trio.to_thread.run_sync(folder.keep, path, complete)
            log.info("backup.written path=%s complete=%s %s", path, complete, stderr)
    except OSError as error:
        problem = f"{error.filename}: {error.strerror}; user edgek must be able to write there"
        return Outcome(False, problem)
    except EdgekError as error:
        return Outcome(False, str(error))
    if complete:
        return Outcome(written, "")
    return Outcome(written, stderr or f"it ended with code {code}")


class Folder:
    """The files that this node has made for this cluster. Methods block, and raise OSError."""

    def __init__(self, config: Config, cluster_id: str) -> None:
        self._path = Path(config.backup_dir)
        self._kept = config.backup_keep
        self._prefix = f"edgek-{config.node_name[:150]}-{cluster_id[:8]}-"

    def newest_time(self) -> float | None:
        """Return when the newest complete backup was written, or None if none can be found."""
        with suppress(OSError, IndexError):
            return [p for _, p in self._files() if not _is_partial(p)][-1].stat().st_mtime
        return None

    def next_path(self) -> Path:
        """Remove unfinished drafts, and return the path for the next backup.

        The file counts as partial until `keep` has been told otherwise. The directory is never
        created, because its disk may not be mounted."""
        number = max((number for number, _ in self._files()), default=0) + 1
        stamp = time.strftime("%Y%m%dT%H%MZ", time.gmtime())
        for draft in self._path.glob(f".{self._prefix}*.unfinished"):
            draft.unlink()
        return self._path / f"{self._prefix}{number:06}-{stamp}{_PARTIAL}"

    def keep(self, new: Path, complete: bool) -> None:
        """Rename a verified backup if it is complete, and remove the files that it supersedes. A
        partial backup supersedes no complete one."""
        if complete:
            new = new.rename(str(new).removesuffix(_PARTIAL) + ".age")
            sync_directory(self._path)
        older = [path for _, path in self._files() if path != new]
        partial = [path for path in older if _is_partial(path)]
        whole = [path for path in older if not _is_partial(path)]
        surplus = (whole if complete else partial)[::-1][self._kept - 1 :]
        for path in surplus + (partial if complete else []):
            path.unlink()

    def _files(self) -> list[tuple[int, Path]]:
        """Return the number and the path of each backup file, oldest first."""
        form = re.compile(rf"{re.escape(self._prefix)}(\d+)-\d+T\d+Z(-partial)?\.age")
        matches = filter(None, map(form.fullmatch, os.listdir(self._path)))
        return sorted((int(match[1]), self._path / match[0]) for match in matches)


def _is_partial(path: Path) -> bool:
    return path.name.endswith(_PARTIAL)
