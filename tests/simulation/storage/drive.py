"""A simulated machine's disk for volumes: a temporary directory, on which the product's own file
operations (`on_disk.py`, `stored.py`) run. Its size, its mounts and its accidents are modelled.

A volume's content is one file with the numbers of the writes that it has. Paths are part of a
history, so every host has the same ones: they lead through the working directory.
"""

from __future__ import annotations

import json
import os
import random
import shutil
import sys
import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

import trio

from edgek.server import app
from edgek.server.http import connection
from edgek.storage import task
from edgek.storage.copies import workers
from edgek.storage.layout import on_disk
from edgek.storage.local import disks
from edgek.storage.worker import host
from edgek.storage.worker.transfer import stored
from edgek.util.tasks import timeslice
from tests.simulation.storage.tasks import Patched

if TYPE_CHECKING:
    from tests.simulation.cluster.agent import Machine
    from tests.simulation.cluster.world import ClusterWorld

ROOT = "/proc/self/cwd"
STATE = f"{ROOT}/state"
VOLUMES = f"{STATE}/volumes"
FOLDERS = f"{ROOT}/project"  # has the folders of people
CONTENT = "writes"
SIZE_BYTES, WRITE_BYTES = 64 << 30, 1 << 20
FREE_BYTES = 32 << 30
MOUNTS = "1 0 8:1 / / rw - ext4 /dev/sda1 rw\n"
HELPER_S = (0.01, 0.05)  # to start a helper process
_rename = os.rename


def read(directory: str) -> set[int]:
    try:
        with open(f"{directory}/{CONTENT}") as file:
            return set(map(int, file.read().split()))
    except FileNotFoundError, NotADirectoryError:
        return set()


def contents(tree: str) -> Iterator[tuple[str, set[int]]]:
    """Yield each directory in a tree that has writes, with those."""
    for directory, _, files in os.walk(tree):
        if CONTENT in files:
            yield directory, read(directory)


def fill(directory: str, writes: Iterable[int], modified: float, mode: str = "w") -> None:
    with open(f"{directory}/{CONTENT}", mode) as file:
        file.writelines(f"{number}\n" for number in writes)
    os.utime(f"{directory}/{CONTENT}", (modified, modified))


def modified_at(directory: str) -> float:
    """Directories have the times of the real clock, so only the content counts."""
    return os.stat(f"{directory}/{CONTENT}").st_mtime if read(directory) else 0.0


class Drive:
    """Inside `with drive:`, the process is this machine: it has its files, clock and randomness."""

    def __init__(self, world: ClusterWorld, machine: Machine) -> None:
        self.world, self.machine = world, machine
        self.home = f"{world.directory}/{machine.name}"
        self.volumes = self.real(VOLUMES)
        self.free = FREE_BYTES
        self.is_late = False
        self._outer = list[str]()
        os.makedirs(self.real(STATE))
        entropy = Random(world.rng.random()).randbytes
        self._patched = Patched((
            (time, "time", self.wall), (timeslice, "perf_counter", float),
            (time, "thread_time", float), (timeslice, "thread_time", float),
            (os, "urandom", entropy), (random, "_urandom", entropy),
            (trio.to_thread, "run_sync", self._in_thread),
            (trio._path, "run_sync", self._in_thread),
            (os, "fsync", bool),
            (os, "statvfs", self.statvfs), (os, "rename", self._rename),
            (on_disk, "_mount", lambda *_: (b"", [])), (on_disk, "_is_mounted", self._is_mounted),
            (on_disk, "probe", lambda _: {}), (disks, "_read", _table),
            (task, "os", SimpleNamespace(**{**vars(os), "major": lambda _: 8, "minor": bool})),
            (host, "run", self._run), (stored, "lock", _lock), (workers, "pause_pid", lambda _: 1),
            (app.log, "exception", _raise_again), (connection.log, "exception", _raise_again),
        ))  # fmt: skip

    def __enter__(self) -> None:
        self._outer.append(os.getcwd())
        os.chdir(self.home)
        self._patched.__enter__()

    def __exit__(self, *_: object) -> None:
        self._patched.__exit__()
        os.chdir(self._outer.pop())

    def wall(self) -> float:
        return self.world.wall(self.machine)

    def real(self, path: str | Path) -> str:
        """Return where a path of this machine is outside `with drive:`."""
        assert str(path).startswith(f"{ROOT}/"), f"{path} is outside the simulation"
        return self.home + str(path).removeprefix(ROOT)

    def names(self) -> list[str]:
        """Return the directories of provisioned volumes, with or without an object."""
        found = os.listdir(self.volumes) if os.path.isdir(self.volumes) else ()
        return sorted(name for name in found if not name.startswith("."))

    # --- accidents -------------------------------------------------------------------------------

    def is_marked(self) -> bool:
        return os.path.isdir(f"{self.volumes}/{on_disk.MARKER}")

    def die(self) -> None:
        """All is lost, and an empty disk takes its place."""
        self.world.data.destroying(self.volumes)
        shutil.rmtree(self.volumes)
        os.mkdir(self.volumes)

    def stay_unmounted(self) -> None:
        _rename(self.volumes, f"{self.home}/unmounted")
        os.mkdir(self.volumes)
        self.is_late = True

    def mount(self) -> None:
        if self.is_late:
            os.rmdir(self.volumes)  # It fails if something was written to the mount point.
            _rename(f"{self.home}/unmounted", self.volumes)
            self.is_late = False
            if self.machine.agent is not None:
                self.machine.agent.volumes.tasks.mounts_changed()

    # --- `RootWork` ------------------------------------------------------------------------------

    async def work(self) -> None:
        """Wait as for a helper process. That of an agent which is gone does nothing."""
        await trio.sleep(self.world.rng.uniform(*HELPER_S) + self.machine.sync_s / 4)

    async def ask(self, requests: Sequence[Any], program: Any, timeout_s: float) -> list[Any]:
        await self.work()
        return json.loads(json.dumps([self._answer(json.loads(json.dumps(r))) for r in requests]))

    def _answer(self, request: Any) -> Any:
        if request["path"] == "/":  # A restore reads the mount table from the answer for it.
            request["path"] = STATE
        path = self.real(request["path"])
        if request["do"] == "written_at" and os.path.isdir(path):
            return {"ok": modified_at(path)}
        answer = {"ok": {}} if request["do"] == "probe" else on_disk.answer(request)
        if request["do"] == "inspect" and "ok" in answer:
            answer["ok"]["resolved"] = {each: each for each in answer["ok"]["resolved"]}
        return answer

    async def sizes(self, places: Sequence[Path]) -> bytes:
        await self.work()
        counts = ((p, sum(len(w) for _, w in contents(self.real(p)))) for p in places)
        return "".join(f"{count * WRITE_BYTES}\t{place}\n" for place, count in counts).encode()

    async def remove(self, place: Path) -> None:
        await self.work()
        self._remove(str(place))

    # --- what the product's operations call ------------------------------------------------------

    async def _in_thread(self, call: Any, *arguments: Any, **_: Any) -> Any:
        await trio.lowlevel.checkpoint()
        if self.machine.agent is None:
            await trio.sleep_forever()
        return call(*arguments)

    def statvfs(self, _: object) -> SimpleNamespace:
        return SimpleNamespace(
            f_flag=0, f_frsize=1, f_blocks=SIZE_BYTES, f_bavail=self.free, f_files=0, f_favail=0
        )

    def _is_mounted(self, name: str) -> bool:
        boxes = self.machine.containers.values()
        return any(mount.volume == name for box in boxes for mount in box.mounts)

    def _rename(self, source: str | Path, target: str | Path) -> None:
        if os.path.isdir(source):
            self.world.data.renaming(self.machine, self.real(source), self.real(target))
        _rename(source, target)

    def _run(self, program: str, *argv: str, **_: object) -> None:
        if program == "env":  # It sets the locale.
            program = argv[1]
        paths = argv[argv.index("--") + 1 :]
        if program == "rm":
            for path in paths:
                self._remove(path)
        elif program == "cp" and not self.free:
            raise host.Failed("No space left on device", "")
        elif program == "cp":
            shutil.copytree(*map(os.path.realpath, paths), dirs_exist_ok=True)
        elif program != "sync":
            raise NotImplementedError(f"the simulation does not know the program {program}")

    def _remove(self, path: str) -> None:
        if os.path.isdir(path := self.real(path)):
            self.world.data.removing(self.machine, path)
            shutil.rmtree(path)
        elif os.path.lexists(path):
            os.unlink(path)


def _raise_again(*_: object) -> None:
    """The server would log a bug and go on."""
    raise sys.exception()


def _table(path: Path) -> str:
    return MOUNTS if path == disks.HOST_MOUNTS else ""


def _lock(directory: str, name: str) -> str:
    """A real worker holds its lock until its process ends. These take turns anyway."""
    on_disk.make_directories(place := f"{directory}/{on_disk.COPIES}/{name}", 0o700)
    on_disk.trash_replaced(directory, name)
    return place
