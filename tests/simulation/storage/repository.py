"""Stands in for the worker that runs restic (`edgek/storage/offsite/worker.py`), and for the
repository. The schedules, the choice of a backup and the recovery from it are the real ones."""

from __future__ import annotations

import json
import os
import shutil
from collections.abc import Sequence
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import trio

from edgek.host.runtime.exec.nsexec import STDERR, STDOUT
from edgek.storage.offsite import layout, restic
from edgek.storage.operations.snapshots import ARCHIVE
from tests.simulation.controllers.host import Broken
from tests.simulation.storage.drive import CONTENT, WRITE_BYTES, Drive, fill, modified_at, read
from tests.simulation.storage.workers import COPY_S

if TYPE_CHECKING:
    from tests.simulation.cluster.world import ClusterWorld


class Repository:
    """Each snapshot of a volume is a directory beside the hosts' disks, so the checks see it."""

    def __init__(self, world: ClusterWorld) -> None:
        self.world, self.directory = world, f"{world.directory}/repository"
        self.snapshots: dict[str, dict[str, Any]] = {}  # as restic lists them, by id
        self.texts: dict[str, str] = {}  # the one file of a snapshot that is not of a volume
        self.exists = self.is_down = self.is_stalled = False
        self.is_full = False  # Not even a lock fits, until a snapshot of a volume is removed.
        self.is_checked = False
        self.damaged = set[str]()  # the snapshots that need a pack which cannot be read
        self.skipped = ""  # the metadata that each restore lacks

    def mend(self) -> None:
        self.is_down = self.is_stalled = self.is_full = False

    def points(self) -> list[layout.Point]:
        return layout.points(layout.parse(json.dumps([*self.snapshots.values()]).encode()))

    def drafts(self) -> set[str]:
        """Return the snapshots that are no part of a backup, because their run is under way or has
        replaced them. No restore reads them, and a run may remove them."""
        parts = {part.id for point in self.points() for part in point.parts}
        return self.snapshots.keys() - parts

    def add(self, args: Sequence[str], at: float) -> str:
        tags = [t for a in args if a.startswith("--tag=") for t in a.partition("=")[2].split(",")]
        id_, time = os.urandom(4).hex(), datetime.fromtimestamp(at, UTC).isoformat()
        self.snapshots[id_] = {"id": id_, "time": time, "tags": tags}
        os.makedirs(f"{self.directory}/{id_}")
        return id_

    def forget(self, ids: Sequence[str]) -> None:
        """Raises Broken if that costs a claim its last backup, or a point some of its parts."""
        if not self.is_checked:
            raise Broken("retention: snapshots are removed before a check has passed")
        before = self.points()
        for id_ in ids:
            if self.snapshots.pop(id_, None):
                self.is_full &= id_ in self.texts
                self.world.data.destroying(f"{self.directory}/{id_}")
                shutil.rmtree(f"{self.directory}/{id_}")
        after = self.points()
        if not set(after) <= set(before):
            raise Broken("retention: a point has lost a part")
        if any(p.complete for p in before) and not any(p.complete for p in after):
            raise Broken("retention: the last complete point is removed")


class _RepositoryFault(Exception):
    def __init__(self, message: str, reason: str) -> None:
        super().__init__(message)
        self.reason = reason


class Restic:
    """Implements what backups need of `NodePodIO`."""

    def __init__(self, drive: Drive, repository: Repository) -> None:
        self.drive, self.repository = drive, repository
        self._drafted: dict[str, set[int]] = {}  # the writes in each draft, by its directory
        self._aside: dict[str, tuple[set[int], float]] = {}

    async def start_as_root(self, argv: Sequence[str]) -> _Session:
        await self.drive.work()
        return _Session(self, argv)

    async def answer(self, job: dict[str, Any]) -> Any:
        """Raises OSError with the worker's message."""
        if job["do"] == "record":
            return self._record(job)
        drive, repository, args = self.drive, self.repository, job["args"]
        if repository.is_down:
            raise OSError("the repository does not answer")
        if repository.is_stalled:
            await trio.sleep(job["access"]["stall_s"])
            raise _RepositoryFault("the repository has not answered", "Unreachable")
        if job["do"] == "unlink":
            return repository.forget(args)
        if repository.is_full and "--no-lock" not in args and args[0] != "restore":
            raise _RepositoryFault("the repository is full", "Full")
        if args[0] == "init":
            repository.exists = True
            return None
        if not repository.exists:
            raise OSError(restic.MISSING)
        if job["do"] == "volume":
            return await self._save(job)
        if job["do"] == "view":
            more = [f"--tag=draft={job['draft']}"]
            return await self._add([*args, *more], job["instant"], *self._aside.pop(job["aside"]))
        match args:
            case ["snapshots", *_]:
                return [*repository.snapshots.values()]
            case ["backup", *_]:
                id_ = repository.add(args, drive.wall())
                repository.texts[id_] = job.get("text", "")
                return {"snapshot_id": id_}
            case ["dump", "--no-lock", id_, _]:
                self._saved(id_)
                return repository.texts[id_].encode()
            case ["stats", "--json", "--no-lock", "--mode=raw-data", *ids]:
                writes = {write for id_ in ids for write in read(self._saved(id_))}
                return {"total_size": len(writes) * WRITE_BYTES}
            case ["cat", "config", *_]:
                return {"id": "1"}
            case ["stats", *_, id_]:
                return {"total_size": len(read(self._saved(id_))) * WRITE_BYTES}
            case ["ls", *_]:
                return {"path": f"/{layout.DATA}/{CONTENT}", "type": "file", "size": WRITE_BYTES}
            case ["restore", *_, id_] if id_ in repository.damaged:
                return {"error": f"./{CONTENT} could not be restored", "reason": "Damaged"}
            case ["restore", "--no-lock", target, id_]:
                return await self._restore(id_, target.removeprefix("--target="))
            case ["restore", "--no-lock", _, "--verify", id_] if "sample_bytes" in job:
                files = len(read(self._saved(id_)))
                return {"files": files, "total_files": files, "skipped": repository.skipped}
            case ["forget", *ids]:
                return repository.forget(ids)
            case ["check", *_]:
                repository.is_checked = True
                return None
            case ["prune", *_] | ["rebuild-index"] | ["restore", "--help"]:
                return None
        raise NotImplementedError(f"the simulation does not know `restic {' '.join(args)}`")

    async def archive(self, verb: str, root: str, data: bytes) -> bytes:
        """As `storage/archive.py`. Raises OSError."""
        directory = self.drive.real(root)
        if verb == "pack":
            os.stat(directory)
            self.drive.world.data.check_whole(directory, "a fetch")
            return json.dumps([sorted(read(directory)), modified_at(directory)]).encode()
        if not data.endswith(b"]"):
            raise OSError("the archive is cut short")
        writes, modified = json.loads(data)
        os.makedirs(directory, exist_ok=True)
        await self._write(directory, writes, modified)
        return b"0"

    def _saved(self, id_: str) -> str:
        if id_ not in self.repository.snapshots:
            raise OSError(f"the repository has no snapshot {id_}")
        return f"{self.repository.directory}/{id_}"

    async def _transfer(self) -> None:
        rng = self.drive.world.rng
        await trio.sleep(rng.uniform(0, rng.choice(COPY_S)))
        await self.drive.work()

    def _read(self, job: dict[str, Any]) -> tuple[set[int], float]:
        """A volume is read in one instant, as by the workers that copy."""
        source = self.drive.real(job["source"])
        os.stat(source)
        self.drive.world.data.check_whole(source, "a backup")
        return read(source), modified_at(source)

    async def _save(self, job: dict[str, Any]) -> Any:
        """Nothing is frozen here, so a pass counts as unchanged unless it can be set aside."""
        at, (writes, modified) = self.drive.wall(), self._read(job)
        if job["had_files"] and not writes:
            raise OSError("it has no files, but had some in its last backup")
        self._drafted[job["aside"]] = writes
        answer = await self._add(job["args"], at, writes, modified)
        changed = bool(job["aside"]) and read(self.drive.real(job["source"])) != writes
        return answer | {"changed": changed, "unstable": False, "changed_bytes": 0}

    def _record(self, job: dict[str, Any]) -> Any:
        writes, _ = self._aside[job["aside"]] = self._read(job)
        if not self.drive.free:
            raise OSError("no space left on device")
        return {"differs": writes != self._drafted[job["aside"]], "walk_s": 0}

    async def _add(self, args: list[str], at: float, writes: set[int], modified: float) -> Any:
        await self._transfer()
        id_ = self.repository.add([*args, *[f"--tag={layout.EMPTY}"] * (not writes)], at)
        fill(self._saved(id_), sorted(writes), modified)
        return {"snapshot": id_}

    async def _restore(self, id_: str, target: str) -> Any:
        writes, modified = sorted(read(self._saved(id_))), modified_at(self._saved(id_))
        os.makedirs(target := self.drive.real(target), exist_ok=True)
        os.mkdir(data := f"{target}/{layout.DATA}")
        await self._write(data, writes, modified, needs_repository=True)
        return {"skipped": self.repository.skipped}

    async def _write(
        self, data: str, writes: list[int], modified: float, *, needs_repository: bool = False
    ) -> None:
        fill(data, writes[: len(writes) // 2], modified)
        await self._transfer()
        if not self.drive.free:
            raise OSError("no space left on device")
        if needs_repository and self.repository.is_down:
            raise OSError("the repository does not answer")
        fill(data, writes, modified)


class _Session:
    """The worker's process, or that of `sync` or of `storage/archive.py`."""

    def __init__(self, program: Restic, argv: Sequence[str]) -> None:
        self._program, self._input, self._closed = program, b"", trio.Event()
        self._has_answered, self._code = argv[0] == "sync", 0
        self._argv = argv

    async def __aenter__(self) -> _Session:
        return self

    async def __aexit__(self, *_: object) -> None:
        pass

    async def send_stdin(self, data: bytes) -> None:
        if data.startswith(b"{") and data.endswith(b"}\n"):  # one of a volume's jobs
            self._input, self._has_answered = data, False
            self._closed.set()
        else:
            self._input += data

    async def close_stdin(self) -> None:
        self._closed.set()

    async def receive(self) -> tuple[int, bytes] | None:
        await self._closed.wait()
        if self._has_answered:
            return None
        self._has_answered = True
        try:
            if tuple(self._argv[: len(ARCHIVE)]) == ARCHIVE:
                verb, root, *_ = self._argv[len(ARCHIVE) :]
                return STDOUT, await self._program.archive(verb, root, self._input)
            answer = await self._program.answer(json.loads(self._input))
            if isinstance(answer, bytes):
                return STDOUT, answer
            return STDOUT, json.dumps(answer).encode() + b"\n"
        except _RepositoryFault as fault:
            self._code = layout.REPOSITORY_CODES[fault.reason]
            return STDERR, str(fault).encode()
        except OSError as error:
            self._code = layout.NO_REPOSITORY_CODE if error.args == (restic.MISSING,) else 1
            return STDERR, (error.strerror or str(error)).encode()

    async def wait(self) -> int:
        return self._code
