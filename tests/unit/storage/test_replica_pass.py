"""One pass of a project's replicas, beside a project that writes whenever it is not frozen."""

import json
import shlex
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio

from edgek.api.codec import structure_lenient
from edgek.api.duration import Duration
from edgek.api.kinds.volumereplica import FREEZE_LIMIT, VolumeReplica, VolumeReplicaSpec
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.cluster.cache.index import Index
from edgek.controllers.claims import replicas
from edgek.errors import Unavailable
from edgek.sources.filedrop import records
from edgek.sources.filedrop.core import Applied
from edgek.storage.copies.interface import Copy, Progress
from edgek.storage.replicas.freeze_limit import FreezeHistory
from edgek.storage.replicas.passes import ANSWER_S, Batch, Pass
from tests.support.storage.pauses import last_pass


class Project:
    """It also stands for the node's `Copies`. A copy's size is the number of writes in it."""

    def __init__(self, ahead_s):
        self.ahead_s = ahead_s
        self.writes = self.freezes = 0
        self.is_frozen = False
        self.switched = []
        self.sent = []  # Each transfer walks its volume.
        self.passes = []  # the last passes, in a freeze or not
        self.announced = []
        self.limit = FREEZE_LIMIT
        self.stored = Index()

    async def write(self):
        while True:
            await trio.sleep(0.1)
            self.writes += not self.is_frozen

    @asynccontextmanager
    async def freeze(self):
        self.freezes += 1
        self.is_frozen = True
        with trio.move_on_after(self.limit.seconds) as limit:
            yield
        self.is_frozen = False
        if limit.cancelled_caught:
            raise Unavailable("the limit passed")

    async def send(self, volume, node, name, *, pause, stage, progress):
        self.sent.append(volume)
        await trio.sleep(self.ahead_s[volume])

        async def read():
            self.passes.append(volume)
            progress(
                Progress(phase="", done_bytes=0, total_bytes=0, unwatched="they are on a pool")
            )
            await trio.sleep(self.ahead_s[volume] / 10)
            return self.writes if self.is_frozen else None

        writes = await last_pass(pause, read)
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

    async def switch(self, _node, names, *_):
        self.switched.append(names)

    async def announce(self, error):
        self.announced.append(error and error.facts)

    def raise_limit(self, text):
        self.limit = Duration.parse(text)
        meta = ObjectMeta(namespace="blog", name="uploads")
        spec = VolumeReplicaSpec(freeze_limit=self.limit)
        self.stored.put(VolumeReplica(metadata=meta, spec=spec))

    async def renew(self, freezes=None):
        spec = VolumeReplicaSpec(freeze_limit=self.limit)
        metas = (ObjectMeta(namespace="blog", name=name) for name in self.ahead_s)
        members = tuple(
            SimpleNamespace(
                replica=VolumeReplica(metadata=meta, spec=spec), volume=meta.name, uid=meta.name
            )
            for meta in metas
        )
        batch = Batch("far", members)
        attempt = Pass(batch, self, lambda: self.stored, self.freeze, freezes, self.announce)
        return await attempt.run()


@pytest.fixture(autouse=True)
def without_a_store(monkeypatch):
    monkeypatch.setattr(replicas, "copy_name", lambda replica, _: replica.key.name)
    monkeypatch.setattr(Pass, "_describe", lambda _: {})


@pytest.mark.parametrize(("uploads_s", "repeated"), [(5, []), (60, ["db"])])
async def test_a_quick_and_a_slow_claim_are_copied_in_one_freeze(
    autojump_clock, nursery, uploads_s, repeated
):
    project = Project({"db": 1, "uploads": uploads_s})
    nursery.start_soon(project.write)
    db, uploads = await project.renew()
    assert db.size_bytes == uploads.size_bytes > 0
    assert (project.freezes, project.switched) == (1, [["db", "uploads"]])
    assert sorted(project.sent) == ["db", "uploads"]
    assert sorted(project.passes) == [*repeated, "db", "uploads"]


async def test_last_passes_that_were_timed_first_are_repeated_by_the_same_transfers(autojump_clock):
    project = Project({"db": 1, "uploads": 60})
    made = await project.renew(FreezeHistory())
    assert [copy.size_bytes for copy in made] == [0, 0], "both are of the freeze"
    assert (project.freezes, sorted(project.sent)) == (1, ["db", "uploads"])
    assert (project.passes.count("uploads"), project.announced) == (2, [])


async def test_a_first_copy_waits_with_its_transfers_for_a_longer_limit(autojump_clock, nursery):
    project = Project({"db": 1, "uploads": 145})

    async def answer():
        await trio.sleep(145 + ANSWER_S / 2)
        assert project.freezes == 0
        project.raise_limit("30s")

    nursery.start_soon(answer)
    made = await project.renew(FreezeHistory())
    assert [copy.size_bytes for copy in made] == [0, 0], "both are of the freeze"
    assert (project.freezes, sorted(project.sent)) == (1, ["db", "uploads"])
    assert project.announced == [{"needed_freeze": "15s", "unwatched": "they are on a pool"}, None]


async def test_a_pass_that_cannot_fit_freezes_nothing(autojump_clock):
    project = Project({"uploads": 145})
    freezes = FreezeHistory()
    for _ in range(2):
        with pytest.raises(Unavailable, match="takes 15 s") as refusal:
            await project.renew(freezes)
    assert (project.freezes, project.switched) == (0, [])
    assert project.announced == [refusal.value.facts], "only the first pass waits for an answer"
    assert "cannot be watched, because they are on a pool" in refusal.value.message
    words = shlex.split(refusal.value.message.split("`")[1])
    assert words[:3] == ["edgek", "patch", "volumereplica/uploads"]
    project.limit = Duration.parse(json.loads(words[words.index("-p") + 1])["spec"]["freezeLimit"])
    await project.renew(freezes)
    assert project.freezes == 1


async def test_the_limit_of_a_replica_from_a_file_is_raised_in_that_file(autojump_clock):
    project = Project({"uploads": 145})
    applied = Applied(
        "blog.yaml", "hash", "1", {ObjectKey("VolumeReplica", "blog", "uploads"): "u"}
    )
    project.stored.put(structure_lenient(records.document("n2", applied, "/etc/edgek")))
    with pytest.raises(Unavailable, match=r"on host n2, .* in /etc/edgek/blog\.yaml") as refusal:
        await project.renew(FreezeHistory())
    assert '"freezeLimit": "30s"' in refusal.value.message
    assert "edgek patch" not in refusal.value.message


async def test_an_overrun_is_not_repeated_and_passes_resume_when_they_fit(autojump_clock):
    project = Project({"uploads": 1})
    freezes = FreezeHistory()
    await project.renew(freezes)
    project.ahead_s["uploads"] = 145
    for problem in ("the limit passed", "nothing was frozen"):
        with pytest.raises(Unavailable, match=problem):
            await project.renew(freezes)
    project.ahead_s["uploads"] = 50
    await project.renew(freezes)
    project.sent.clear()
    await project.renew(freezes)
    assert (project.freezes, len(project.switched), project.sent) == (4, 3, ["uploads"])


async def test_a_limit_that_is_raised_during_a_pass_counts_for_it(autojump_clock, nursery):
    project = Project({"uploads": 145})

    async def raise_limit():
        await trio.sleep(100)
        project.raise_limit("30s")

    nursery.start_soon(raise_limit)
    await project.renew(FreezeHistory())
    assert (project.freezes, project.switched) == (1, [["uploads"]])
