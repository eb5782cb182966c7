"""Starts the worker, and so sends this node's volumes and paths. All failures are EdgekErrors."""

from __future__ import annotations

import base64
import json
import sys
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import trio

import edgek
from edgek.api.core import Secret
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.cache.snapshot import Snapshot
from edgek.classes import asdict, field, frozen
from edgek.errors import RepositoryMissing, Unavailable
from edgek.storage import programs
from edgek.storage.offsite import layout
from edgek.storage.programs import Send, Source, Start
from edgek.storage.volumes import room
from edgek.storage.volumes.volumes import NodeVolumes

LISTING_S = 120.0  # restic 0.18 would try for a quarter of an hour.
PASSES_AHEAD_MAX = 3
_START = (
    "import sys; sys.path.append(sys.argv.pop(1)); "
    "from edgek.storage.offsite.worker import main; main()"
)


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
    argv = ["unshare", "--mount", "--propagation=slave"] if job["do"] == "volume" else []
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


async def send_volume(
    save: Callable[..., Awaitable[Mapping[str, Any]]],
    local: NodeVolumes,
    volume: PersistentVolume,
    parent: str,
    limit_s: float,
) -> str:
    """Return a snapshot that shows the volume at one moment. `save(source, parent)` is one pass.

    restic reads the volume itself. If that was written to meanwhile, a last pass sends the changes
    while its containers are frozen. Only if that would take too long is a copy made and sent."""
    source = await local.ensure(volume)
    copies = local.copies
    if volume.is_folder():
        source = Path(await local.as_pods_see(str(source)))
    freeze = partial(copies.freeze, volume, limit_s)
    outside_writer = Unavailable(
        "its files changed while its containers were frozen",
        hint="stop whatever writes to it outside of its pods",
    )
    for _ in range(PASSES_AHEAD_MAX):
        began = trio.current_time()
        result = await save(source, parent)
        local.check_not_rewound(volume)
        parent = str(result["snapshot"])
        if not (result["changed"] or result["unstable"]):
            return parent
        is_short = trio.current_time() - began <= limit_s / 2
        if is_short:
            break
    if is_short or not await _has_room(local, volume, source):
        async with freeze():
            result = await save(source, parent)
        local.check_not_rewound(volume)
        if result["changed"]:
            raise outside_writer
        return str(result["snapshot"])
    name = f"offsite-{parent}"
    async with local.snapshots.temporary(name):
        copy = await copies.send(volume, volume.node(), name, pause=freeze)
        if not copy.atomic:
            raise outside_writer
        result = await save(await copies.path(name), parent)
        return str(result["snapshot"])


async def _has_room(local: NodeVolumes, volume: PersistentVolume, source: Path) -> bool:
    """Return whether the disk has room for a temporary copy of the volume."""
    with suppress(Unavailable):  # `trashes` keeps the copy from making the disk short of space.
        home = local.directory_for(volume)
        data = source / volume.only()
        await room.require(local, home, data, "copy it", trashes=True)
        return True
    return False
