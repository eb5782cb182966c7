"""Sends the sources of a BackupSchedule from this node to its repository."""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import trio
from attrs import evolve

from edgek.api.kinds.backupschedule import BackupPath, BackupSchedule
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.share import normal_path
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.claims import freeze_limits
from edgek.controllers.storage import places
from edgek.errors import NotFound, Unavailable
from edgek.host.mounts.folders import REPLICAS
from edgek.host.mounts.protected import Protected
from edgek.projects import origins
from edgek.storage.backup import images, projects
from edgek.storage.backup.context import Context, Job, Progress, ProjectJob
from edgek.storage.layout import checks
from edgek.storage.layout.on_disk import MARKER
from edgek.storage.offsite import layout, remarks, sender
from edgek.storage.offsite.sender import Access, Show
from edgek.storage.offsite.volumes import Part, Sender
from edgek.storage.operations import lookup
from edgek.storage.operations.context import node_volumes
from edgek.storage.programs import Send, Source
from edgek.util.classes import frozen

_OF_THE_KERNEL = ("/dev", "/sys")

TURN_WAIT_S = 60.0

_turns = defaultdict[str, trio.Lock](trio.Lock)  # by volume


def access(context: Context, schedule: BackupSchedule) -> Access:
    """Return what restic needs to open the schedule's repository."""
    return Access.of(schedule, context.cache.snapshot, context.config.state_dir)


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


async def _no_progress(*_: object) -> None:
    """Ignore a report of progress."""


async def send(context: Context, job: Job, show: Show = _no_progress) -> str:
    """Save the job's image, path or volume to the repository, and return the snapshot's id."""
    schedule = lookup.named(context.cache.snapshot, BackupSchedule, job.schedule)
    if job.image:
        export = partial(_export, context, job.image, show)
        return await put(context, schedule, layout.IMAGE, job.tags, export)
    if job.path:
        source, excluded = await _resolve_path(context, job.path, schedule.spec.repository)
        task = {"do": "path", "source": str(source), "excluded": excluded, "had_files": job.filled}
        task["args"] = _args(context, job.tags, job.parent)
        task["places"] = _places_below(context, job.path)
        start = context.pod_io.start_as_root
        return str((await sender.watch(start, access(context, schedule), task, show))["snapshot"])
    local = await node_volumes(context)
    part = Part(_volume(context, job.volume), job.parent)
    limit_s = _limit_s(schedule)
    work = _Work(context, schedule, job.tags, lambda _, *size: show(*size), had_files=job.filled)
    freeze = partial(local.copies.freeze, part.volume, limit_s)
    async with _volume_locks([job.volume]):
        with _advising_limit(schedule, context.cache.snapshot):
            await Sender(local, [part], work.run, freeze, limit_s).send(keeps_drafts=False)
    return part.snapshot


async def send_project(context: Context, job: ProjectJob, show: Progress) -> dict[str, str]:
    """Save a project's volumes as of one instant, and return the snapshot of each.

    An error's facts name the `volume` that is to blame, or have `projects.CHANGED` as `cause`."""
    schedule = lookup.named(context.cache.snapshot, BackupSchedule, job.schedule)
    local = await node_volumes(context)
    parts = [Part(_volume(context, name), parent) for name, parent in job.parents.items()]
    limit_s = _limit_s(schedule)
    work = _Work(context, schedule, job.tags, show)
    freeze = partial(local.freeze_project, job.project, limit_s)
    check = partial(projects.check, job.project, job.versions, context.cache.snapshot)
    async with _volume_locks(job.parents):
        with _advising_limit(schedule, context.cache.snapshot):
            await Sender(local, parts, work.run, freeze, limit_s, check).send(keeps_drafts=True)
    return {part.volume.key.name: part.snapshot for part in parts}


@contextmanager
def _advising_limit(schedule: BackupSchedule, snapshot: Snapshot) -> Iterator[None]:
    """Give the error of a freeze that is too long the step that allows it."""
    try:
        yield
    except Unavailable as error:
        if needed_s := error.facts.get("freeze_s"):
            step = freeze_limits.remedy(schedule.key, float(needed_s))
            error.hint = origins.at_source(step, snapshot).text()
        raise


@asynccontextmanager
async def _volume_locks(volumes: Iterable[str]) -> AsyncIterator[None]:
    """Wait for another schedule that is saving these volumes, but not if its repository is slow.

    A pass ends by touching the files that are being written. If that falls into the freeze of
    another schedule, it looks like a write from outside, and that one has to try again. This is
    likely only between schedules that keep pace with each other."""
    async with AsyncExitStack() as stack:
        with trio.move_on_after(TURN_WAIT_S):
            for name in sorted(volumes):
                await stack.enter_async_context(_turns[name])
        yield


@frozen
class _Work:
    """Runs the worker's jobs for the volumes of one Job or ProjectJob."""

    context: Context
    schedule: BackupSchedule
    tags: str
    show: Progress
    had_files: bool = False

    async def run(self, do: str, part: Part, is_frozen: bool = False, **task: Any) -> Any:
        """Implement `volumes.Work`. Nothing that could wait for another host runs in a freeze."""
        volume = part.volume
        _, namespace, name = volume.claim_key() or ("", "", "")
        claim = f"{namespace}/{name}"
        task |= {"do": do, "source": part.source, "aside": part.aside, "only": volume.only()}
        if do in ("view", "copy"):
            task["draft"] = part.snapshot if part.has_draft else ""
        if do == "record":
            task["spare_bytes"] = part.spare_bytes
        else:
            own = f"volume={volume.key.name}", f"claim={claim}"
            origin = f"origin={volume.claim_uid()}:{volume.epoch()}"
            notes = *part.changing, *remarks.unwatched_tags(part.unwatched, part.freeze_s)
            tags = ",".join(dict.fromkeys((*self.tags.split(","), *own, origin, *notes)))
            task |= {"args": _args(self.context, tags, part.snapshot), "had_files": self.had_files}
        show = _no_progress if is_frozen else partial(self.show, f"claim {claim}")
        start = self.context.pod_io.start_as_root
        return await part.worker.ask(start, access(self.context, self.schedule), task, show)


def _volume(context: Context, name: str) -> PersistentVolume:
    """Return the volume of this name. Raises NotFound."""
    volume = context.cache.snapshot.get(PersistentVolume, "", name)
    if volume is None:
        message = f"its volume {name} was moved, restored or deleted during the backup"
        error = NotFound(message, hint="edgek tries again by itself")
        raise error.with_facts(cause=projects.CHANGED)
    return volume


def _limit_s(schedule: BackupSchedule) -> float:
    """Return for how long the schedule may freeze containers."""
    assert schedule.spec.freeze_limit is not None, "it has a default"
    return schedule.spec.freeze_limit.seconds


async def _export(context: Context, image: str, show: Show, send: Send) -> None:
    """Stream an archive of the image to `send`, and show how many bytes have passed."""
    done_bytes = 0

    async def counted(data: bytes) -> None:
        nonlocal done_bytes
        await send(data)
        done_bytes += len(data)
        await show(done_bytes, 0)

    await images.export(context, image, counted)


def _places_below(context: Context, path: str) -> dict[str, str]:
    """Return the path of each place at or below a listed path, with the way there from that."""
    listed = BackupPath(node=context.config.node_name, path=path)
    below = (place.path for place in places.of(context.cache.snapshot) if place.is_below(listed))
    return {each: os.path.relpath(each, normal_path(path)) for each in below}


async def _resolve_path(context: Context, path: str, repository: str) -> tuple[Path, list[str]]:
    """Return the real path of an entry of `spec.paths`, and the paths below it to exclude.

    Raises Unavailable if a share or a disk of /etc/fstab at, above or below the path is not
    mounted, unless it is below the path and has `noauto`."""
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
    classes += ((str(each.path / REPLICAS), False) for each in local.folders() if each.has_replicas)
    absent = {m.point for m in inspected.tables.fstab if "noauto" not in m.options}
    absent -= {m.point for m in inspected.tables.host}  # An automount is in that table.

    def look() -> tuple[Path, list[str]]:
        """Resolve the path and list what to exclude. Raises Unavailable if it may not be saved."""
        protected = Protected.of(config, storage, classes)
        real = Path(os.path.realpath(path))
        if protected.holds(real):
            raise Unavailable("it holds files of edgek, Podman or pods", hint="list another path")
        left_out = [*protected.masked(), *map(Path, _OF_THE_KERNEL), real / "lost+found"]
        if repository.startswith("/"):
            left_out.append(Path(os.path.realpath(repository)))
        if real in left_out:
            raise Unavailable("it is always left out of backups", hint="list another path")
        for point in map(Path, sorted(absent)):
            if real in point.parents and not point.is_symlink():
                raise Unavailable(f"{point} is not mounted", hint="mount it, or list other paths")
        source = Path(local.reach(str(real)))
        return source, [str(source / p.relative_to(real)) for p in left_out if real in p.parents]

    return await trio.to_thread.run_sync(look, abandon_on_cancel=True)
