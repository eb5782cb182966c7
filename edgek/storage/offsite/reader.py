"""Reads snapshots from a repository. It takes no lock and writes nothing there, so the repository
may be full, locked or read-only. All failures are EdgekErrors."""

from __future__ import annotations

import json
import logging
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from urllib.parse import unquote

from edgek.api.document import Document
from edgek.errors import NoRoom, Unavailable
from edgek.storage import programs
from edgek.storage.local import room
from edgek.storage.offsite import layout, read_cache, restoring, sender, sizes
from edgek.storage.offsite.sender import Access, Show
from edgek.storage.offsite.sizes import Size
from edgek.storage.programs import Start
from edgek.storage.volumes.volumes import NodeVolumes
from edgek.util import progress

log = logging.getLogger(__name__)

_FILLS_HOLES = "this restic fills the holes of sparse files, which 0.15 and newer do not"


async def objects(start: Start, access: Access, point: str) -> bytes:
    """Return a backup's `cluster.jsonl`, which has the CA and the objects."""
    dump = "dump", "--no-lock", point, f"/{layout.OBJECTS}"
    with progress.step("Reading the backup"):
        return await _cached(start, access, *dump)


async def size(start: Start, access: Access, snapshot: str) -> Size:
    """Return the size of a volume's snapshot."""
    for saved in await sender.listing(start, access, having=snapshot):
        known = sizes.recorded(saved) if saved.id == snapshot else None
        if known:
            return known

    async def total(*mode: str) -> int:
        answer = await _cached(start, access, "stats", "--json", "--no-lock", *mode, snapshot)
        return int(json.loads(answer)["total_size"])

    with progress.step("Measuring the backup"):
        full_bytes = await total()
        # Holes take no room in the repository either.
        return Size(full_bytes, min(full_bytes, await total("--mode=raw-data")))


async def fetch(
    start: Start,
    access: Access,
    local: NodeVolumes,
    snapshot: str,
    volume: str,
    directory: str,
    known: Size | None = None,
) -> str:
    """Download a restic snapshot into a staging folder, and return its name for `restoring`.

    A caller that has its size from a listing passes it as `known`, which saves a request."""
    name = restoring.name_of(volume, snapshot)

    async def fill(data: Path) -> None:
        """Check the room, have restic restore the snapshot into `data`, and sync the files."""
        whole = known or await size(start, access, snapshot)
        if not await _has_option(start, access, "--overwrite"):
            await local.disks.remove(data)  # Only since 0.17 does it fetch just what they lack.
        into = partial(restore, start, access, local, directory, data.parent)
        if await restoring.is_begun(local, directory, name):
            fetched_bytes = await local.disks.size(data, background=False) or 0
            rest = Size(*(max(0, each - fetched_bytes) for each in whole))
            try:
                await into(["--verify", snapshot], rest)
            except Unavailable as error:
                if error.facts.get("restore") != layout.UNVERIFIED:
                    raise
                await local.disks.remove(data)
                await into([snapshot], whole)
        else:
            await into([snapshot], whole)
        code, _, _ = await programs.run(start, ["sync", "-f", str(data)])
        if code:
            raise Unavailable(f"the volume's files could not be written to {directory}")

    await restoring.stage(local, directory, name, fill)
    return name


async def rehearse(
    start: Start,
    access: Access,
    local: NodeVolumes,
    directory: str,
    part: layout.Saved,
    sample_bytes: int,
    show: Show,
) -> Document:
    """Restore and verify so many bytes of a volume's snapshot, or all for 0, and remove them again.
    Return the answer of `sample.rehearse`."""
    if sample_bytes:
        whole = sizes.recorded(part) or Size(sample_bytes, sample_bytes)
        needs = Size(*(min(each, sample_bytes) for each in whole))
    else:
        needs = await size(start, access, part.id)
    first = [f"/{unquote(path)}" for path in part.all(layout.CHANGING)]
    args = "--verify", part.id
    async with restoring.rehearsing(local, directory) as target:
        task = {"sample_bytes": sample_bytes, "first": first}
        return await restore(start, access, local, directory, target, args, needs, show, **task)


async def restore(
    start: Start,
    access: Access,
    local: NodeVolumes,
    directory: str,
    target: Path,
    args: Sequence[str],
    needs: Size,
    rehearsal: Show | None = None,
    **task: object,
) -> Document:
    """Run `restic restore` into `target`, which is on the disk of a class directory. `task` has
    more for the worker's job. A failure of restic has its reason as the fact `restore`.

    It raises NoRoom at once for what cannot fit. Other shortages show only during the restore, so
    restic is then stopped before it has filled the disk of running services. A `rehearsal`, which
    gets the progress, does not even make the disk short of space, as that would empty the trash."""
    what = "restore the files"
    require = partial(room.require, local, directory, trashes=rehearsal is not None)
    usable_bytes = await require(needs.used_bytes, what)
    keeps_holes = await _has_option(start, access, "--sparse")
    if not keeps_holes and needs.full_bytes > usable_bytes:
        try:
            await require(needs.full_bytes, what)
        except NoRoom as error:
            if needs.full_bytes < 2 * needs.used_bytes:
                raise
            raise NoRoom(f"{error.message}; {_FILLS_HOLES}", hint=error.hint) from None
    options = ["--sparse"] if keeps_holes else []
    job = {
        "do": "restore",
        "args": ["restore", "--no-lock", f"--target={target}", *options, *args],
        "disk": str(target),
        "usable_bytes": usable_bytes,
        **task,
    }
    with progress.step("Fetching the backup") as step:
        step.total_bytes = needs.used_bytes if keeps_holes else needs.full_bytes

        async def show(done_bytes: int, _total_bytes: int) -> None:
            step.done_bytes = done_bytes
            if done_bytes > 2 * step.total_bytes:  # What seemed to be holes was compressed data.
                step.total_bytes = needs.full_bytes
            if rehearsal:
                await rehearsal(done_bytes, step.total_bytes)

        answer: Document = await sender.watch(start, access, job, show)
    if "error" in answer:
        raise Unavailable(answer["error"]).with_facts(restore=answer["reason"])
    if answer.get("skipped") and not rehearsal:
        log.warning("offsite.metadata_skipped snapshot=%s skipped=%s", args[-1], answer["skipped"])
        progress.warn(f"the files are restored without this metadata: {answer['skipped']}")
    return answer


async def _has_option(start: Start, access: Access, option: str) -> bool:
    """Return whether this host's `restic restore` knows the option."""
    return option.encode() in await _cached(start, access, "restore", "--help")


async def _cached(start: Start, access: Access, *args: str) -> bytes:
    """Return the cached output of a restic command whose output never changes."""
    key = access.identity(), args
    output: bytes | None = read_cache.recall(key)
    if output is None:
        output = await sender.run(start, access, *args)
        read_cache.keep(key, output)
    return output
