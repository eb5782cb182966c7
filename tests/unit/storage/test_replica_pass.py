"""One pass of a project's replicas, beside a project that writes whenever it is not frozen."""

from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from edgek.cluster.cache.index import Index
from edgek.controllers.claims import replicas
from edgek.storage.copies.interface import Copy
from edgek.storage.replicas.passes import Batch, Pass


class Project:
    """It also stands for the node's `Copies`. A copy's size is the number of writes in it."""

    def __init__(self, ahead_s):
        self.ahead_s = ahead_s
        self.writes = self.freezes = 0
        self.is_frozen = False
        self.switched = []

    async def write(self):
        while True:
            await trio.sleep(0.1)
            self.writes += not self.is_frozen

    @asynccontextmanager
    async def freeze(self):
        self.freezes += 1
        self.is_frozen = True
        yield
        self.is_frozen = False

    async def send(self, volume, node, name, *, pause, stage):
        await trio.sleep(self.ahead_s[volume])
        async with pause():
            await trio.sleep(self.ahead_s[volume] / 10)
            writes = self.writes
        return Copy(
            name=name,
            node=node,
            claim_uid=volume,
            epoch=1,
            taken_at=0,
            size_bytes=writes,
            atomic=True,
            point=stage.point,
        )

    async def switch(self, _node, names, _point):
        self.switched.append(names)


@pytest.mark.slow
@pytest.mark.parametrize("uploads_s", [5, 60])
async def test_a_quick_and_a_slow_claim_are_copied_in_one_freeze(
    autojump_clock, nursery, monkeypatch, uploads_s
):
    monkeypatch.setattr(replicas, "copy_name", lambda replica, _: replica.key.name)
    monkeypatch.setattr(Pass, "_describe", lambda _: {})
    project = Project({"db": 1, "uploads": uploads_s})
    keys = (SimpleNamespace(namespace="blog", name=name) for name in project.ahead_s)
    members = tuple(
        SimpleNamespace(replica=SimpleNamespace(key=key), volume=key.name, uid=key.name)
        for key in keys
    )
    nursery.start_soon(project.write)
    db, uploads = await Pass(Batch("far", members, True), project, Index, project.freeze).run()
    assert db.size_bytes == uploads.size_bytes > 0
    assert (project.freezes, project.switched) == (1, [["db", "uploads"]])
