"""Stands in for the workers that copy volumes. They speak the protocol of `wire.py`, so
the agents' part of a transfer is the real one, and so is all that `stored.py` does to a copy."""

from __future__ import annotations

import json
import os
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import trio

from edgek.host.runtime.exec.nsexec import STDERR, STDOUT
from edgek.storage.layout import on_disk
from edgek.storage.worker import host, jobs, wire
from edgek.storage.worker.folders import differences, survey
from edgek.storage.worker.transfer import damage, receiver, stored
from edgek.storage.worker.transfer.generation import REFETCH, complete
from edgek.storage.worker.wire import Failed
from tests.simulation.storage.drive import CONTENT, WRITE_BYTES, Drive, fill, modified_at, read

STRAY = "stray"  # the name of a file that damages a copy, and leaves its writes as they are
COPY_S = (0.05, 0.3, 4.0)  # the longest that a pass takes; one is chosen each time
SLOW_S = 0.0  # A test may make every pass take so much longer.
SKIPPED = ""  # A test may set what every copy lacks, since the simulated files have no metadata.


class Workers:
    """Implements what copies need of `Zygote`."""

    def __init__(self, drive: Drive) -> None:
        self._drive = drive

    async def start(self, pid: int, argv: list[str], **_: bool) -> Any:
        await self._drive.work()
        return self._session(json.loads(argv[-1]))

    @asynccontextmanager
    async def _session(self, job: dict[str, Any]) -> AsyncIterator[_Worker]:
        worker = _Worker(self._drive)
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(worker.run, job)
                yield worker
                nursery.cancel_scope.cancel()
        except ExceptionGroup as errors:
            raise errors.exceptions[0] from None


def _compare(folder: str, source: str, **_: Any) -> differences.Differences:
    """As `differences.compare`, with a write for a file. Nobody edits a folder by hand here."""
    old, new = read(folder), read(source)
    return differences.Differences(
        replaced=differences.shortened([str(write) for write in old - new]),
        edited=differences.shortened([]),
        edited_at=0,
        is_equal=old == new,
    )


def _results(folder: str) -> dict[str, str]:
    """Return the files of `result_copies.py` by their paths. Only they are two folders deep."""
    files = (path for path in sorted(Path(folder).glob("*/*/**/*")) if path.is_file())
    return {str(path.relative_to(folder)): path.read_text() for path in files}


def _write_results(folder: str, files: dict[str, str]) -> None:
    for path, text in files.items():
        Path(folder, path).parent.mkdir(parents=True, exist_ok=True)
        Path(folder, path).write_text(text)


def _cost(folder: str) -> survey.Cost:
    """As the estimates of `survey.py`, for a volume whose one file always changes."""
    size = len(read(folder)) * WRITE_BYTES
    return survey.Cost(written_bytes=size, size_bytes=size, growth_bytes=size, open_bytes=0)


def _survey(folder: str, target: str, **_: Any) -> survey.Survey:
    """As `survey.survey`, for a volume with one file."""
    first = {} if read(folder) == read(f"{target}/data") else {"changed": CONTENT}
    return survey.Survey(
        rewind=_cost(folder),
        present=_cost(folder),
        changes={"back": 0, "changed": len(first), "gone": 0, "first": first},
        losing_metadata=differences.shortened([]),
    )


def _keep(
    directory: str, name: str, source: str, only: str, record: dict[str, Any], live: str
) -> None:
    """As `fetched.keep`, without the list of files."""
    place = stored.lock(directory, name)
    if on_disk.read_copy(place):
        return
    stored.keep_only(place)
    on_disk.make_directories(f"{place}/1", 0o700)
    size = len(read(source)) * WRITE_BYTES
    on_disk.move(source, f"{place}/1/data")
    sizes = {"size_bytes": size, "written_bytes": size}
    on_disk.write(f"{place}/{on_disk.COPY_RECORD}", {**record, **sizes, "generation": 1})


def _damage(place: str, within: str = ".") -> damage.Answer:
    """As `damage.compare`. The size in the copy's record stands for its listing."""
    if on_disk.read_copy(place) is None and f"/{on_disk.TRASH}/" in place:
        return damage.compare(place)
    size = len(read(f"{complete(place)}/data")) * WRITE_BYTES
    first = (
        [] if size == on_disk.read_copy(place)["size_bytes"] else [(CONTENT, "has another size")]
    )
    if os.path.exists(f"{complete(place)}/data/{STRAY}"):
        first.append((STRAY, damage.UNLISTED))
    paths = [path for path, _ in first]
    topmost = None if os.path.normpath(within) in paths else paths
    return damage.Answer(
        compared=1, count=len(first), first=first, topmost=topmost,
        digest=str(size), claim_uid=on_disk.read_copy(place)["claim_uid"],
    )  # fmt: skip


def _refetch(place: str, paths: list[str]) -> None:
    Path(complete(place), REFETCH).touch()


def _digests(place: str, tenth: int | None, only: Any, after: Any) -> list[Any]:
    """As `contents.digests`. The one file is in the last tenth, and its time is its version."""
    data = f"{complete(place)}/data"
    if after or tenth not in (None, 9) or not read(data) or _damage(place)["count"]:
        return []
    return [(CONTENT, 0, WRITE_BYTES, Path(data, CONTENT).read_text(), modified_at(data))]


def _compare_digests(source: str, pieces: list[Any]) -> list[str]:
    """As `contents.compare`. White space stands for bits that have rotted."""
    ((*_, text, version),) = pieces
    if modified_at(source) != version or read(source) != set(map(int, text.split())):
        return ["changed"]
    return [
        "same" if Path(source, CONTENT).read_text().count(" ") == text.count(" ") else "differs"
    ]


def _contents(**_: Any) -> dict[str, Any]:
    """As `content_check.check_all`. No bit of a simulated snapshot flips."""
    return {"compared": 1, "without_digest": 0, "differing": differences.shortened([])}


_CHECKS = {
    "damage": _damage,
    "mend_directories": _damage,
    "digests": _digests,
    "compare_digests": _compare_digests,
    "check_contents": _contents,
}


class _Worker:
    """A process, as its `Session` shows it."""

    def __init__(self, drive: Drive) -> None:
        self._drive, self._ended, self._errors = drive, trio.Event(), b""
        self._code = 0
        self._stdin, self._input = trio.open_memory_channel[bytes](64)
        self._stdout, self._output = trio.open_memory_channel[bytes](64)
        self._unread = b""
        self.outputs = {STDOUT: SimpleNamespace(receive_some=self._receive_some)}

    async def _receive_some(self, _: int) -> bytes:
        return await anext(self._output, b"")

    async def send_stdin(self, data: bytes) -> None:
        await self._stdin.send(data)

    async def receive(self) -> tuple[int, bytes] | None:
        await self._ended.wait()
        errors, self._errors = self._errors, b""
        return (STDERR, errors) if errors else None

    async def wait(self) -> int:
        return self._code

    async def run(self, job: dict[str, Any]) -> None:
        """As `worker.main`."""
        do = job.pop("do")
        try:
            if job.pop("has_input", False):
                job |= (await self._hear())["job"]
            if do in ("send", "receive"):
                await (self._send if do == "send" else self._take)(**job)
            elif do == "make_draft":  # A draft only saves time, so none is modelled.
                await self._drive.work()
            elif do in ("put", "put_draft"):
                await self._put(**job)
            elif do == "rewind":
                if CONTENT not in job["left_out"]:
                    await self._put(job["folder"], [], f"{job['target']}/data")
                self._say("done")
            elif do == "keep":
                _keep(**job)
            elif do == "snapshot_cost":
                self._stdout.send_nowait(json.dumps(_cost(job["folder"])).encode())
            elif do == "survey":
                self._stdout.send_nowait(json.dumps(_survey(**job)).encode())
            elif do in _CHECKS:
                await self._drive.work()
                self._stdout.send_nowait(json.dumps(_CHECKS[do](**job)).encode())
            elif do in ("check_to_restore", "complete_digests"):
                self._stdout.send_nowait(b"null")
            elif do == "refetch":
                _refetch(**job)
            elif do == "unportable":  # The real one mounts file systems.
                self._stdout.send_nowait(json.dumps(SKIPPED).encode())
            elif jobs.named(do).kind is jobs.Kind.QUERY:
                answer = _compare(**job) if do == "compare" else jobs.named(do).function(**job)
                self._stdout.send_nowait(json.dumps(answer).encode())
            else:
                jobs.named(do).function(**job)
        except (Failed, OSError) as error:
            message, hint = error.args if isinstance(error, Failed) else (error.strerror, "")
            if do == "receive":
                self._say("error", message=message, hint=hint)
            else:
                self._errors = json.dumps({"message": message, "hint": hint}).encode()
            self._code = 1
        self._stdout.close()
        self._ended.set()

    def _say(self, do: str, **fields: Any) -> None:
        self._stdout.send_nowait(wire.message(do, **fields))

    async def _hear(self) -> wire.Message:
        head = wire.HEAD
        while len(self._unread) < head.size or len(self._unread) < (
            end := head.size + head.unpack_from(self._unread)[1]
        ):
            self._unread += await self._input.receive()
        message, self._unread = self._unread[head.size : end], self._unread[end:]
        return json.loads(message)

    async def _put(self, folder: str, parts: list[str], source: str, **_: Any) -> None:
        """As `in_place.put`, which removes the folder's files and then copies the new ones."""
        drive, data = self._drive, self._drive.world.data
        os.stat(source)
        writes, modified = sorted(read(source)), modified_at(source)
        os.makedirs(folder, exist_ok=True)
        data.overwriting(drive.machine, drive.real(folder))
        for count in (0, len(writes) // 2, len(writes)):
            if count and not drive.free:
                raise Failed("No space left on device", "")
            fill(folder, writes[:count], modified)
            await drive.work()
        data.overwritten(drive.real(folder))

    async def _send(self, source: str, **_: Any) -> None:
        while (do := (await self._hear())["do"]) != "commit":
            if do == "again":
                self._say("again")
                continue
            os.stat(source)
            self._drive.world.data.check_whole(self._drive.real(source), "a copy")
            taken_at = time.time()
            files = {"writes": sorted(read(source)), "modified": modified_at(source)}
            self._say("files", **files, results=_results(source))
        self._say("commit", taken_at=taken_at)
        await trio.sleep_forever()

    async def _take(
        self,
        directory: str,
        name: str,
        record: Any,
        pauses: bool,
        guarded: bool,
        moved: str,
        is_inbox: bool,
        skips_unchanged: bool,
        confirmed: dict[str, float],
        records_digests: bool,
        **_: Any,
    ) -> None:
        """As `receiver.receive`."""
        drive, rng = self._drive, self._drive.world.rng
        spec = {"spec": (await self._hear())["spec"]} if "point" in record else {}
        record = {**record, "skipped": SKIPPED} if SKIPPED else record
        record = {**record, "has_digests": True} if records_digests else record
        place = stored.lock(directory, name)
        previous = on_disk.read_copy(place)
        if previous is not None and previous["claim_uid"] != record["claim_uid"]:
            raise Failed(f"{place} is a copy of another claim", "")
        if previous is not None and previous["epoch"] > record["epoch"]:
            raise Failed(f"{place} was taken from a newer volume of the claim", "")
        stored.unstage(place)
        if previous is not None:
            previous = on_disk.as_confirmed(previous, confirmed)
            stored.keep_only(place, previous["generation"])
            host.remove(f"{place}/{previous['generation']}/{on_disk.TO_TRASH}")
        if pauses:
            await trio.sleep(rng.uniform(0, rng.choice(COPY_S)) + SLOW_S)
        answer = {"do": "again"}
        while answer["do"] == "again":
            self._say("list", last=True)
            files = await self._hear()
            await drive.work()
            if SLOW_S:
                await trio.sleep(SLOW_S)
            if not drive.free:
                raise Failed(f"the disk of {directory} is full", "free some space there")
            self._say("commit", version=wire.VERSION)
            answer = await self._hear()
        taken_at = answer["taken_at"]
        generation = previous["generation"] + 1 if previous else 1
        os.listdir(place)  # Its disk may have died meanwhile.
        if skips_unchanged and previous and REFETCH not in os.listdir(f"{place}/{generation - 1}"):
            again = {**record, **spec, "taken_at": taken_at, "atomic": pauses}
            has_same_files = sorted(read(f"{place}/{generation - 1}/data")) == files["writes"]
            has_same_files &= _results(f"{place}/{generation - 1}/data") == files["results"]
            if has_same_files and receiver._repeats(previous, again):
                self._say("done", copy={**previous, **again, "same_as": previous["point"]})
                return
        os.makedirs(data := f"{place}/{generation}/data", exist_ok=True)
        fill(data, files["writes"], files["modified"])
        _write_results(data, files["results"])
        record = {
            **record, "taken_at": taken_at, "atomic": pauses, "generation": generation,
            "size_bytes": len(files["writes"]) * WRITE_BYTES,
        }  # fmt: skip
        if guarded and previous is not None:
            counts = [] if is_inbox else [(record["size_bytes"], previous["size_bytes"])]
            if kept := stored.record_if_kept(previous, record, moved, counts):
                on_disk.write(f"{place}/{generation - 1}/{on_disk.TO_TRASH}", kept)
        if spec:
            on_disk.write(f"{place}/{on_disk.STAGED_RECORD}", record | spec)
        else:
            on_disk.write(f"{place}/{on_disk.COPY_RECORD}", record)
            on_disk.trash_replaced(directory, name)
            stored.keep_only(place, generation)
        self._say("done", copy=record)
