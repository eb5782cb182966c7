"""The access to the nodes and the repository that the runs of BackupSchedules need."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial

import orjson

from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.cluster.store.api import Document
from edgek.errors import EdgekError, NoRoom
from edgek.storage.backup import offsite
from edgek.storage.backup.contents import contents
from edgek.storage.backup.context import Context, Job, Members, Progress, ProjectJob
from edgek.storage.context import DIRECTORY
from edgek.storage.offsite import layout, reader, sender
from edgek.storage.offsite.layout import Saved
from edgek.storage.offsite.sender import Show
from edgek.storage.operations.context import node_volumes


class Hosts:
    """All that a run does outside the store. The simulation replaces it."""

    def __init__(self, context: Context, members: Members) -> None:
        self._context = context
        self._members = members
        self._start = context.pod_io.start_as_root

    async def contents(self) -> list[Document]:
        """Return a backup's documents: a list of images and volumes, the CA, and every object."""
        return await contents(self._context, self._members)

    async def send(self, node: str, job: Job, show: Show) -> str:
        """Have the node save one source to the repository, and return the snapshot's id."""
        if node == self._context.config.node_name:
            return await offsite.send(self._context, job, show)
        return await self._members.send(node, job)

    async def send_project(self, node: str, job: ProjectJob, show: Progress) -> dict[str, str]:
        """Have the node save a project's volumes, and return the snapshot of each."""
        if node == self._context.config.node_name:
            return await offsite.send_project(self._context, job, show)
        return await self._members.send_project(node, job, show)

    async def put(self, schedule: BackupSchedule, tags: str, docs: Sequence[Document]) -> str:
        """Save the documents as a snapshot in the repository, and return its id."""
        text = "".join(orjson.dumps(doc).decode() + "\n" for doc in docs)
        return await offsite.put(self._context, schedule, layout.OBJECTS, tags, text)

    async def listing(self, schedule: BackupSchedule) -> list[Saved]:
        """Return the snapshots in the schedule's repository."""
        return await sender.listing(self._start, offsite.access(self._context, schedule))

    async def restic(self, schedule: BackupSchedule, *args: str) -> bytes:
        """Run a restic command on the schedule's repository, and return its output."""
        return await sender.run(self._start, offsite.access(self._context, schedule), *args)

    async def rehearse(
        self,
        schedule: BackupSchedule,
        part: Saved,
        sample_bytes: int,
        show: Show,
        *,
        tries_all: bool,
    ) -> Document:
        """Rehearse a sample of a volume's snapshot on this node, or all of it if that has room."""
        context = self._context
        local = await node_volumes(context)
        own = (volume for volume in local.here() if volume.key.name == part.get("volume"))
        directory = next(map(local.directory_for, own), "")
        directory = directory or str(context.config.state_dir / DIRECTORY)
        access = offsite.access(context, schedule)
        rehearse = partial(reader.rehearse, self._start, access, local, directory, part)
        if tries_all:
            try:
                return await rehearse(0, show)
            except EdgekError as error:
                if not (isinstance(error, NoRoom) or error.facts.get("restore") == layout.NO_ROOM):
                    raise
        return await rehearse(sample_bytes, show)

    async def forget_without_lock(self, schedule: BackupSchedule, ids: Sequence[str]) -> None:
        """Remove these snapshots from a repository that has no room for restic's lock."""
        job = {"do": "unlink", "args": ids}
        await sender.work(self._start, offsite.access(self._context, schedule), job)
