"""One node that leads a BackupSchedule, with the real store and a repository in memory."""

import json
from contextlib import asynccontextmanager

import trio

from edgek.api.kinds.backupschedule import RUN
from edgek.api.manifest import load
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.cache import Cache
from edgek.cluster.store.api import Apply
from edgek.config import Config
from edgek.controllers.admission.batch import Batch
from edgek.status.behaviours.registry import settled
from edgek.storage.backup import schedules
from edgek.storage.offsite import layout
from tests.fakes.store import MemoryStore
from tests.support.storage.offsitekit import FakeHosts, Repository, backup_schedule

KEY, DAY = ObjectKey("BackupSchedule", "", "nightly"), 86400


class ScheduleLeader:
    def __init__(self):
        self.config, self.repository = Config(node_name="n"), Repository({"a": "n", "b": "far"})
        self.store, self.offset = MemoryStore(self.config), 1_800_000_000

    def wall(self):
        return self.offset + trio.current_time()

    @asynccontextmanager
    async def agent(self):
        self.cache, hosts = Cache(), FakeHosts(self.repository, self.wall)
        async with trio.open_nursery() as nursery:
            await nursery.start(self.cache.run, self.store)
            nursery.start_soon(schedules.run, "n", self.store, self.cache, hosts, self.wall)
            yield self
            nursery.cancel_scope.cancel()

    async def apply(self, *, run="", wait_s=20, **spec):
        doc = backup_schedule(**spec)
        doc["metadata"]["annotations"] = {RUN: run}
        (manifest,) = load(json.dumps(doc).encode())
        batch = Batch(self.store, self.config, self.cache)
        doc = await batch.admit(manifest.doc, self.store.get(KEY), apply=True)
        await self.store.commit([Apply(KEY, doc)])
        await trio.sleep(wait_s)

    def verdict(self):
        return settled(self.cache.snapshot.find(KEY), self.cache.snapshot, self.wall())

    def project(self):
        """The newest point of the project "default", by its tags and by its first line."""
        point = layout.project_points(self.repository.saved, "default")[-1]
        return point, layout.projects_of(self.repository.files[point.point.id][0])["default"]

    def complete(self):
        return [point.complete for point in self.repository.points()]
