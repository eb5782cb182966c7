"""A claim whose points are taken and restored by the real workers."""

import trio

from edgek.api.kinds.persistentvolume import FROM_COPY, HOLD, REWINDING
from edgek.controllers.storage import switch
from edgek.storage.copies.interface import copy_name


class Project:
    """One claim on a node."""

    def __init__(self, both):
        self.rig = both.near.rig
        self.tree = both.near.tree
        self.live = both.source
        self.volumes = both.near.volumes
        self.volumes.copies = both.near.copies
        vars(self.volumes).pop("snapshots", None)
        self.uid = both.volume.claim_uid()
        self.snapshot = self.volumes._context.snapshot

    async def take(self, name, left_out=(), **options):
        taken = {}

        def record(copies):
            taken.update(copies)
            self.was_held = HOLD in self.rig.volume().metadata.annotations
            return []

        await self.volumes.points.take(
            [self.rig.volume()], name, record, left_out={self.uid: left_out}, **options
        )
        return taken[self.uid]

    async def survey(self, name, left_out=(), request=""):
        findings = self.volumes.findings.of(request)
        return await self.volumes.rewinds.survey(self.rig.volume(), name, left_out, findings)

    async def begin_restore(self, name, saved, request=""):
        def finish(successors):
            return switch.switch(successors, self.snapshot, keep=False)

        await self.volumes.rewinds.restore(
            [self.rig.volume()],
            name,
            finish,
            saved={self.uid: saved},
            findings=self.volumes.findings.of(request),
        )

    async def until(self, condition):
        with trio.fail_after(60):
            while not condition(self.rig.volume()):  # noqa: ASYNC110
                await trio.sleep(0.05)

    async def restored(self):
        await self.until(lambda v: not v.metadata.annotations.keys() & {REWINDING, FROM_COPY})

    async def path(self, name):
        return await self.volumes.copies.path(copy_name(self.uid, name))
