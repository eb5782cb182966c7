"""Starts the worker that runs restic. All failures are EdgekErrors."""

from __future__ import annotations

import base64
import json
import sys
from collections.abc import Awaitable, Callable, Mapping
from pathlib import Path
from typing import Any

import edgek
from edgek.api.core import Secret
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.cache.snapshot import Snapshot
from edgek.classes import asdict, field, frozen
from edgek.errors import RepositoryMissing, Unavailable
from edgek.storage import programs
from edgek.storage.offsite import layout
from edgek.storage.programs import Send, Source, Start

LISTING_S = 120.0  # restic 0.18 would try for a quarter of an hour.
_START = (
    "import sys; sys.path.append(sys.argv.pop(1)); "
    "from edgek.storage.offsite.worker import main; main()"
)

Show = Callable[[int, int], Awaitable[None]]  # gets the bytes that are done, and all bytes or 0


@frozen
class Access:
    """The arguments of `restic.opened`."""

    repository: str
    secret: Mapping[str, str] = field(repr=False)
    bytes_per_s: int = 0
    cache: str = ""

    @classmethod
    def of(cls, schedule: BackupSchedule, snapshot: Snapshot, cache: str = "") -> Access:
        """Return the access to a schedule's repository. Raises Unavailable without its Secret."""
        spec = schedule.spec
        key = schedule.spec.secret()
        secret = snapshot.get(Secret, key.namespace, key.name)
        if secret is None:
            raise Unavailable(f"there is no Secret {key.name} in {key.namespace}")
        data = {k: base64.b64decode(v).decode(errors="replace") for k, v in secret.data.items()}
        cache = "" if spec.repository.startswith("/") else cache
        return cls(spec.repository, data, int(spec.bandwidth or 0), cache)


async def run(
    start: Start,
    access: Access,
    *args: str,
    limit_s: float | None = None,
    source: Source | str = "",
    output: Send | None = None,
) -> bytes:
    """Run restic with `source` as its input. Return its output, unless `output` takes that."""
    job = {"do": "run", "args": args, "limit_s": limit_s}
    if isinstance(source, str):
        return await work(start, access, {**job, "text": source}, None, output)
    return await work(start, access, job, source, output)


async def listing(start: Start, access: Access) -> list[layout.Saved]:
    """Return edgek's snapshots in the repository, oldest first."""
    output = await run(start, access, "snapshots", "--json", "--no-lock", limit_s=LISTING_S)
    return layout.parse(output)


async def work(
    start: Start,
    access: Access,
    job: Mapping[str, Any],
    source: Source | None = None,
    output: Send | None = None,
) -> bytes:
    """Run `worker.py` with a job, and return its output unless `output` takes that."""
    head = json.dumps({**job, "access": asdict(access)}).encode()
    argv = ["unshare", "--mount", "--propagation=slave"] if job["do"] in layout.CONFINED else []
    argv += [sys.executable, "-I", "-S", "-c", _START, str(Path(edgek.__file__).parents[1])]

    async def feed(send: Send) -> None:
        """Write the job, and then the data of `source`, to the worker's stdin."""
        await send(head)
        if source is not None:
            await source(send)

    argv.append(str(len(head)))
    code, stdout, errors = await programs.run(start, argv, feed, output, errors_max=1000)
    if code == layout.NO_REPOSITORY_CODE:
        raise RepositoryMissing(errors)
    if code:
        raise Unavailable(errors or f"restic was ended with code {code}; it may lack memory")
    return stdout


async def watch(start: Start, access: Access, job: Mapping[str, Any], show: Show) -> Any:
    """Run a job of the worker that answers in JSON, and pass on its progress. Return the answer."""
    rest = b""
    answer = None

    async def take(data: bytes) -> None:
        """Read the complete lines of the output."""
        nonlocal rest, answer
        *lines, rest = (rest + data).split(b"\n")
        for answer in map(json.loads, lines):
            if "total_bytes" in answer:
                await show(answer["done_bytes"], answer["total_bytes"])

    await work(start, access, job, None, take)
    return answer
