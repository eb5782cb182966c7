"""Starts the worker that runs restic. All failures are EdgekErrors."""

from __future__ import annotations

import base64
import json
import sys
from collections.abc import Awaitable, Callable, Hashable, Mapping
from pathlib import Path
from typing import Any

from edgek import LOCATION
from edgek.api.core import Secret
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.cluster.cache.snapshot import Snapshot
from edgek.errors import EdgekError, RepositoryMissing, Unavailable
from edgek.storage import programs
from edgek.storage.offsite import layout, read_cache, stall
from edgek.storage.programs import Send, Source, Start
from edgek.util import outbound, progress
from edgek.util.classes import asdict, field, frozen

CACHE = "restic-cache"  # in the state directory
# A list of all stores goes on without a repository that has been silent for this long.
OVERVIEW_STALL_S = 20.0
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
    arguments = asdict(access) | {"proxy": outbound.environment()}
    head = json.dumps({**job, "access": arguments}).encode()
    argv = ["unshare", "--mount", "--propagation=slave"]
    argv += [sys.executable, "-I", "-S", "-c", _START, LOCATION]

    async def feed(send: Send) -> None:
        """Write the job, and then the data of `source`, to the worker's stdin."""
        await send(head)
        if source is not None:
            await source(send)

    argv.append(str(len(head)))
    code, stdout, errors = await programs.run(start, argv, feed, output, errors_max=1000)
    if code == layout.NO_REPOSITORY_CODE:
        raise RepositoryMissing(errors)
    for reason, known in layout.REPOSITORY_CODES.items():
        if code == known:
            raise Unavailable(errors).with_facts(repository=reason)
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


def is_of_repository(error: EdgekError) -> bool:
    """Return whether the repository was full or did not answer. An older member does not say."""
    return "repository" in error.facts


def is_full(error: EdgekError) -> bool:
    """Return whether the repository was full."""
    return error.facts.get("repository") == "Full"
