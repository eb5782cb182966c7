"""Starts the worker that runs restic. All failures are EdgekErrors."""

from __future__ import annotations

import base64
import json
import sys
from collections.abc import Awaitable, Callable, Hashable, Mapping
from contextlib import AsyncExitStack, suppress
from pathlib import Path
from typing import Any

import trio

from edgek import LOCATION
from edgek.api.core import Secret
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.cluster.cache.snapshot import Snapshot
from edgek.errors import EdgekError, RepositoryMissing, Unavailable
from edgek.storage import programs
from edgek.storage.offsite import layout, read_cache, stall
from edgek.storage.programs import Send, Source, Start
from edgek.util import progress
from edgek.util.classes import asdict, field, frozen
from edgek.util.inotify import LIBRARY_FOLDER
from edgek.util.net import outbound

CACHE = "restic-cache"  # in the state directory
# A list of all stores goes on without a repository that has been silent for this long.
OVERVIEW_STALL_S = 20.0
_ERRORS_MAX = 1000
_START = (
    f"import sys; sys.path += [sys.argv.pop(1), {LIBRARY_FOLDER!a}]; "
    "from edgek.storage.offsite.worker import main; main()"
)

Show = Callable[[int, int], Awaitable[None]]  # gets the bytes that are done, and all bytes or 0


@frozen
class Access:
    """The arguments of `restic.opened`."""

    repository: str
    secret: Mapping[str, str] = field(repr=False)
    bytes_per_s: int = 0
    cache: str = ""  # Without one, restic gets a temporary cache.
    stall_s: float = stall.STALL_S

    @classmethod
    def of(
        cls,
        schedule: BackupSchedule,
        snapshot: Snapshot,
        state_dir: Path,
        stall_s: float = stall.STALL_S,
    ) -> Access:
        """Return the access to a schedule's repository. Raises Unavailable without its Secret."""
        spec = schedule.spec
        key = schedule.spec.secret()
        secret = snapshot.get(Secret, key.namespace, key.name)
        if secret is None:
            raise Unavailable(f"there is no Secret {key.name} in {key.namespace}")
        data = {k: base64.b64decode(v).decode(errors="replace") for k, v in secret.data.items()}
        bytes_per_s = int(spec.bandwidth or 0)
        return cls(spec.repository, data, bytes_per_s, str(state_dir / CACHE), stall_s)

    def identity(self) -> Hashable:
        """Return a key that is equal for accesses to one repository with the same credentials."""
        return self.repository, frozenset(self.secret.items()), self.cache


async def run(
    start: Start,
    access: Access,
    *args: str,
    source: Source | str = "",
    output: Send | None = None,
) -> bytes:
    """Run restic with `source` as its input. Return its output, unless `output` takes that."""
    job = {"do": "run", "args": args}
    if isinstance(source, str):
        return await work(start, access, {**job, "text": source}, None, output)
    return await work(start, access, job, source, output)


async def listing(start: Start, access: Access, having: str = "") -> list[layout.Saved]:
    """Return edgek's snapshots in the repository, oldest first.

    A caller that only needs the snapshot with the id `having` may get a cached list."""
    key = access.identity(), "snapshots"
    saved: list[layout.Saved] = read_cache.recall(key) or []
    if not any(each.id == having for each in saved):
        with progress.step("Listing the backups"):
            saved = layout.parse(await run(start, access, "snapshots", "--json", "--no-lock"))
        read_cache.keep(key, saved)
    return list(saved)


async def work(
    start: Start,
    access: Access,
    job: Mapping[str, Any],
    source: Source | None = None,
    output: Send | None = None,
) -> bytes:
    """Run `worker.py` with a job, and return its output unless `output` takes that."""
    head = _encode(access, job)

    async def feed(send: Send) -> None:
        """Write the job, and then the data of `source`, to the worker's stdin."""
        await send(head)
        if source is not None:
            await source(send)

    code, stdout, errors = await programs.run(
        start, _command(head), feed, output, errors_max=_ERRORS_MAX
    )
    if code:
        raise _failure(code, errors)
    return stdout


async def watch(start: Start, access: Access, job: Mapping[str, Any], show: Show) -> Any:
    """Run a job of the worker that answers in JSON, and pass on its progress. Return the answer."""
    output = _Output(show)
    await work(start, access, job, None, output.take)
    return output.answer


class Worker:
    """A process that does the jobs for one volume. It starts with the first, and ends with a
    failure or with `aclose`, which must also follow a job that was cancelled."""

    def __init__(self) -> None:
        self._stack = AsyncExitStack()
        self._session: Any = None

    async def ask(self, start: Start, access: Access, job: Mapping[str, Any], show: Show) -> Any:
        """Do as `watch`, but keep the process."""
        line = _encode(access, job) + b"\n"
        if self._session is None:
            self._session = await self._stack.enter_async_context(await start(_command(line)))
        with suppress(trio.BrokenResourceError):  # It has failed, and says why.
            await self._session.send_stdin(line)
        output = _Output(show)
        errors = b""
        while message := await self._session.receive():
            channel, data = message
            if channel == programs.STDOUT:
                await output.take(data)
            else:
                errors = (errors + data)[-_ERRORS_MAX:]
            if output.answer is not None:
                return output.answer
        raise _failure(await self._session.wait(), errors.decode(errors="replace").strip())

    async def aclose(self) -> None:
        """End the process. The next job starts another."""
        self._session = None
        await self._stack.aclose()


class _Output:
    """Passes on a job's progress, and keeps its answer."""

    def __init__(self, show: Show) -> None:
        self._show = show
        self._rest = b""
        self.answer: Any = None

    async def take(self, data: bytes) -> None:
        """Read the complete lines of the output."""
        *lines, self._rest = (self._rest + data).split(b"\n")
        for report in map(json.loads, lines):
            if "total_bytes" in report:
                await self._show(report["done_bytes"], report["total_bytes"])
            else:
                self.answer = report


def _encode(access: Access, job: Mapping[str, Any]) -> bytes:
    """Return a job as the worker reads it."""
    arguments = asdict(access) | {"proxy": outbound.environment()}
    return json.dumps({**job, "access": arguments}).encode()


def _command(head: bytes) -> list[str]:
    """Return the command of a worker whose input begins with this job."""
    python = sys.executable, "-I", "-S", "-c", _START, LOCATION
    return ["unshare", "--mount", "--propagation=slave", *python, str(len(head))]


def _failure(code: int, errors: str) -> EdgekError:
    """Return the error of a worker that has ended with this code and error output."""
    if code == layout.NO_REPOSITORY_CODE:
        return RepositoryMissing(errors)
    for reason, known in layout.REPOSITORY_CODES.items():
        if code == known:
            return Unavailable(errors).with_facts(repository=reason)
    return Unavailable(errors or f"restic was ended with code {code}; it may lack memory")


def is_of_repository(error: EdgekError) -> bool:
    """Return whether the repository was full or did not answer."""
    return "repository" in error.facts


def is_full(error: EdgekError) -> bool:
    """Return whether the repository was full."""
    return error.facts.get("repository") == "Full"
