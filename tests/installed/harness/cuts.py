"""Cuts a rig's power at a drawn step of a command, and tells which data a project has afterwards.

A step is a creation, write, rename or removal in a project's folder or in the host's volumes. The
rig is frozen as soon as the test sees the step, so it may have got a few steps further.
"""

from __future__ import annotations

import hashlib
import os
import shlex
import subprocess
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from random import Random

import pytest

from edgek.storage.layout import on_disk
from tests.installed.harness.host import PATIENCE_S, TIMEOUT_S, Host
from tests.support.polling import until
from tests.support.storage import disks
from tests.support.storage.changes import watching

VOLUMES = "var/lib/edgek/volumes"
SUMS = "cd /data; find . -type f -exec md5sum {} + > /tmp/sums; mv /tmp/sums /tmp/started-on"
COMPOSE = """\
services:
  app:
    image: localhost/edgek-hello:{version}
    entrypoint: [sh, -c, "{sums}; exec sleep 1d"]
    restart: always
    stop_grace_period: 0s
    volumes: ["./data:/data"]
"""

Files = dict[str, str]  # the digest of each file

needs_disks = pytest.mark.skipif(bool(disks.lacking()), reason=disks.lacking())


def files_in(top: Path) -> Files:
    files = (path for path in top.rglob("*") if path.is_file())
    return {str(f.relative_to(top)): hashlib.md5(f.read_bytes()).hexdigest() for f in files}


def as_owner(line: str) -> str:
    return f"runuser -l pi -c {shlex.quote(f'exec 2>&1; {line}')}"


@dataclass(frozen=True)
class Project:
    """A Compose project whose container notes the files that it starts on."""

    host: Host
    name: str

    @property
    def folder(self) -> str:
        """Return its path on the rig's disk, which can also be read while the rig is off."""
        return f"home/pi/{self.name}"

    @property
    def data(self) -> Path:
        return self.host.disk.place / self.folder / "data"

    def create(self) -> Files:
        """Write its files and grant its folder. Return its data."""
        self.host.run(as_owner(f"mkdir -p /{self.folder}/data; touch /{self.folder}/compose.yaml"))
        self.set_version(1)
        self.host.run(as_owner(f"sudo edgek host folder /{self.folder} --keep-owners"))
        return self.write(Random(self.name))

    def set_version(self, version: int) -> None:
        text = COMPOSE.format(version=version, sums=SUMS)
        self.data.with_name("compose.yaml").write_text(text)
        self.host.sync()

    def write(self, rng: Random) -> Files:
        """Keep one file, rewrite three, and replace two by others. Return all, once synced."""
        (self.data / "db").mkdir(exist_ok=True)
        for old in self.data.rglob("log-*"):
            old.unlink()
        logs = (f"{directory}log-{rng.randrange(10**9)}" for directory in ("", "db/"))
        for name in ("index", "db/a", "db/b", *logs):
            (self.data / name).write_bytes(rng.randbytes(rng.randrange(1, 300_000)))
        if not (self.data / "photo").exists():
            (self.data / "photo").write_bytes(rng.randbytes(1 << 20))
        self.host.sync()
        return files_in(self.data)

    def line(self, command: str) -> str:
        return as_owner(f"cd /{self.folder}; sudo edgek {command}")

    def run(self, command: str) -> str:
        return self.host.run(self.line(command))

    def started_on(self) -> Files:
        """Wait until its container runs, and return the files that it found at its start."""
        ask = f"edgek exec -n {self.name} deploy/app -- cat /tmp/started-on"
        sums = until(lambda: self.host.attempt(ask).stdout, f"{self.name} runs", PATIENCE_S)
        return {path[2:]: digest for digest, path in map(str.split, sums.splitlines())}

    def version(self) -> int:
        variables = self.host.run(f"edgek exec -n {self.name} deploy/app -- env").split()
        return 2 if "VERSION=2" in variables else 1

    def copies(self, below: Sequence[str] = ()) -> list[Files]:
        """Return the files of each complete snapshot or replica, in its folder and the volumes."""
        top = self.host.disk.place
        patterns = (f"{part}/**/.edgek/copies/*" for part in below or (self.folder, VOLUMES))
        places = (place for pattern in patterns for place in top.glob(pattern))
        records = {place: on_disk.read_copy(str(place)) for place in places}
        return [
            files_in(place / str(record["generation"]) / "data")
            for place, record in records.items()
            if record
        ]


class Cutter:
    """Runs a command again and again. The first run only counts its steps."""

    def __init__(self, name: str, host: Host, folders: Sequence[str]) -> None:
        self._name = name
        self._host = host
        self._folders = folders
        self._total = 0

    def run(
        self,
        command: Sequence[str],
        seed: int | None,
        has_ended: Callable[[], object] = lambda: True,
    ) -> bool:
        """Return whether the power was cut, at the step of `seed`. The rig is then off.

        A run may take fewer steps than the one before. The caller then tries the seed again."""
        rng = Random(f"{self._name} {seed}")
        last = None if seed is None else int(rng.random() * self._total)
        steps = self._steps(command, last, has_ended)
        if last is None or len(steps) <= last:
            assert steps, "the command has changed nothing"
            self._total = len(steps)
            print(f"{self._name}: {len(steps)} steps", *steps, sep="\n  ")
            return False
        # Another program's sync commits the new names, but not the content of their files.
        keeps_names = rng.random() < 0.5
        if keeps_names:
            with (self._host.disk.place / "unrelated").open("w") as file:
                os.fsync(file.fileno())
        self._host.cut_power()
        print(f"{self._name}: {seed=} cut at {last + 1}/{self._total} {keeps_names=} {steps[last]}")
        return True

    def _steps(
        self, command: Sequence[str], last: int | None, has_ended: Callable[[], object]
    ) -> list[str]:
        """Return the command's steps. If it gets to the step `last`, leave the rig frozen there."""
        steps: list[str] = []
        deadline = time.monotonic() + TIMEOUT_S
        with watching(self._host.disk.place, self._folders) as changes:
            process = subprocess.Popen(command, stdin=subprocess.DEVNULL)
            while time.monotonic() < deadline:
                if not changes.wait(0.2):
                    if process.poll() is not None and (process.returncode or has_ended()):
                        assert process.returncode == 0
                        return steps
                    continue
                for step in changes.read():
                    steps.append(step)
                    if len(steps) - 1 == last:
                        disks.freeze(self._host.cgroup)
                        process.kill()
                        process.wait()
                        return steps
        process.kill()
        process.wait()
        raise AssertionError(f"{self._name} has not ended after these steps: {steps}")
