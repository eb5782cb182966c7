"""Sends one source of a BackupSchedule from this node to its repository."""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

import orjson
import trio
from attrs import evolve

from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.backup import images
from edgek.backup.context import Context, Job
from edgek.errors import NotFound, Unavailable
from edgek.mounts.protected import Protected
from edgek.storage.layout import checks
from edgek.storage.layout.on_disk import MARKER
from edgek.storage.offsite import layout, sender
from edgek.storage.offsite.sender import Access
from edgek.storage.operations import lookup
from edgek.storage.operations.context import node_volumes
from edgek.storage.programs import Source

CACHE = "restic-cache"  # in the state directory
_OF_THE_KERNEL = ("/dev", "/sys")

_turns = defaultdict[str, trio.Lock](trio.Lock)


def access(context: Context, schedule: BackupSchedule) -> Access:
    """Return what restic needs to open the schedule's repository."""
    return Access.of(schedule, context.cache.snapshot, str(context.config.state_dir / CACHE))


async def put(
    context: Context, schedule: BackupSchedule, name: str, tags: str, source: Source | str
) -> str:
    """Save a stream or a text as a snapshot with one file, and return its id."""
    args = "backup", "--json", "--stdin", f"--stdin-filename={name}", *_args(context, tags, "")
    start = context.pod_io.start_as_root
    return layout.new_id(await sender.run(start, access(context, schedule), *args, source=source))


def _args(context: Context, tags: str, parent: str) -> Sequence[str]:
    """Return restic's flags for a new snapshot's host, tags and parent.

    By itself, restic might choose a draft as the parent."""
    host = context.config.node_name
    return f"--host={host}", f"--tag={tags}", f"--parent={parent}" if parent else "--force"


async def send(context: Context, job: Job) -> str:
    """Save the job's image, path or volume to the repository, and return the snapshot's id."""
    snapshot = context.cache.snapshot
    tags = job.tags
    schedule = lookup.named(snapshot, BackupSchedule, job.schedule)
    if image := job.image:
        export = partial(images.export, context, image)
        return await put(context, schedule, layout.IMAGE, tags, export)

    async def save(do: str, source: Path, parent: str, **more: Any) -> Any:
        """Run one backup pass over the directory `source`, and return the worker's answer."""
        more |= {"do": do, "source": str(source), "had_files": job.filled}
        more["args"] = _args(context, tags, parent)
        start = context.pod_io.start_as_root
        return orjson.loads(await sender.work(start, access(context, schedule), more))

    if path := job.path:
        source, excluded = await _listed(context, path, schedule.spec.repository)
        return str((await save("path", source, job.parent, excluded=excluded))["snapshot"])
    local = await node_volumes(context)
    limit = schedule.spec.freeze_limit
    volume = snapshot.get(PersistentVolume, "", job.volume)
    if volume is None:
        message = f"its volume {job.volume} was moved, restored or deleted during the backup"
        raise NotFound(message, hint="edgek tries again by itself")
    assert limit is not None, "it has a default"
    tags += f",origin={volume.claim_uid()}:{volume.epoch()}"
    one_pass = partial(save, "volume", only=volume.only())
    async with _turns[volume.key.name]:  # Each schedule would take the other's pass for a change.
        return await sender.send_volume(one_pass, local, volume, job.parent, limit.seconds)


async def _listed(context: Context, path: str, repository: str) -> tuple[Path, list[str]]:
    """Return where a listed path is read, and the places below it that are left out."""
    local = await node_volumes(context)
    inspected = await local.disks.inspect(local.reach(path))  # It fails if a file server is down.
    if problem := checks.disk(inspected):
        raise Unavailable(problem)
    if inspected.mode is None:
        raise Unavailable("it does not exist", hint="mount its disk, or take it out of spec.paths")
    assert context.images is not None, "a host with volumes has images"
    storage = (await (await context.images()).runtime.info()).storage
    config = evolve(context.config, host_paths_exposed=())
    # A shared class's volumes can only be saved as a path, so only its records and trash are not.
    classes = [
        (f"{at}/{MARKER}" if is_shared else at, is_shared)
        for at, is_shared in local.directories().items()
    ]
    absent = {m.point for m in inspected.tables.fstab if "noauto" not in m.options}
    absent -= {m.point for m in inspected.tables.host}  # An automount is in that table.

    def look() -> tuple[Path, list[str]]:
        """Resolve the path and list what to exclude. Raises Unavailable if it may not be saved."""
        protected = Protected.of(config, storage, classes)
        real = Path(os.path.realpath(path))
        if protected.holds(real):
            raise Unavailable("it holds files of edgek, Podman or pods", hint="list another path")
        places = [*protected.masked(), *map(Path, _OF_THE_KERNEL), real / "lost+found"]
        if repository.startswith("/"):
            places.append(Path(os.path.realpath(repository)))
        if real in places:
            raise Unavailable("it is always left out of backups", hint="list another path")
        for point in map(Path, sorted(absent)):
            if real in point.parents and not point.is_symlink():
                raise Unavailable(f"{point} is not mounted", hint="mount it, or list other paths")
        source = Path(local.reach(str(real)))
        return source, [str(source / p.relative_to(real)) for p in places if real in p.parents]

    return await trio.to_thread.run_sync(look, abandon_on_cancel=True)
