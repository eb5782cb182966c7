"""What a freeze holds back, and what remains of snapshots and holds after failures."""

import pytest
import trio

from edgek.api.kinds.persistentvolume import HOLD, MOVE
from edgek.api.meta import ObjectKey
from edgek.cluster.store.api import Delete
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.storage import move, switch
from edgek.errors import Conflict, NotFound, Unavailable
from edgek.storage.copies import ledger
from edgek.storage.copies.freeze import freeze
from edgek.storage.copies.interface import Copy
from edgek.storage.volumes.volumes import NodeVolumes
from tests.shell.storage.volumes.conftest import node  # noqa: F401
from tests.support.pods.podman_rig import NODE


class FakeCopies:
    """The disk, which outlasts the agent."""

    freeze = None

    def __init__(self):
        self.complete, self.unfinished, self.failure = {}, set(), None
        self.trashed = []
        self.checks = self.workers = self

    async def complete_digests(self, name):
        pass

    async def send(self, volume, node, name, *, pause, progress):  # noqa: F811
        self.unfinished.add(name)
        await trio.sleep(10)
        if self.failure:
            raise self.failure
        self.unfinished.remove(name)
        self.complete[name] = Copy(
            name=name, node=NODE, claim_uid=volume.claim_uid(), epoch=1, taken_at=0, atomic=False,
            size_bytes=1,
        )  # fmt: skip
        return self.complete[name]

    async def list(self):
        return [*self.complete.values()]

    async def discard(self, name):
        self.trashed += [name] * (name in self.complete)
        await self.remove(name)

    async def remove(self, name):
        self.complete.pop(name, None)
        self.unfinished.discard(name)


@pytest.fixture
def disk(monkeypatch):
    monkeypatch.setattr(NodeVolumes, "copies", copies := FakeCopies())
    return copies


@pytest.fixture
async def rig(node, disk, autojump_clock):  # noqa: F811
    async with node() as made:
        made.claim()
        await trio.sleep(1)
        yield made


async def take(rig, name):
    volumes = rig.pods.storage.volumes.get()
    return await volumes.snapshots.take(rig.volume(), name, 0, lambda _: None)


async def kept(rig):
    return [name for name, _ in await rig.pods.storage.volumes.get().snapshots.kept()]


async def test_no_container_starts_during_a_freeze_and_an_overrun_raises(rig, autojump_clock):
    context = rig.pods.storage.volumes.get()._context
    with pytest.raises(Unavailable, match="within the 30 s"):  # noqa: PT012
        async with freeze(context, rig.volume(), 30):
            rig.user()
            await trio.sleep(20)
            assert rig.status("web").phase == "Pending"
            await trio.sleep_forever()
    await rig.until_phase("web", "Running")


async def test_snapshots_stay_as_long_as_their_claim(rig, autojump_clock, disk):
    await take(rig, "one")
    with pytest.raises(Conflict, match="already exists"):
        await take(rig, "one")
    await rig.restart()
    await trio.sleep(2 * ledger.LINGER_S)
    assert await kept(rig) == ["one"]
    rig.store.commit_now([Delete(ObjectKey("PersistentVolumeClaim", "default", "data"))])
    await trio.sleep(5)
    assert (disk.complete, [name[-4:] for name in disk.trashed]) == ({}, ["-one"])


async def test_temporary_and_interrupted_snapshots_expire_after_a_restart(
    rig, autojump_clock, disk
):
    await take(rig, "")
    with trio.move_on_after(5):
        await take(rig, "interrupted")
    await rig.restart()
    await trio.sleep(ledger.LINGER_S / 2)
    assert (len(disk.complete), len(disk.unfinished), await kept(rig)) == (1, 1, [])
    await trio.sleep(ledger.LINGER_S)
    assert (disk.complete, disk.unfinished, disk.trashed) == ({}, set(), [])


async def test_a_snapshot_that_a_person_deletes_skips_the_trash(rig, autojump_clock, disk):
    await take(rig, "one")
    await rig.pods.storage.volumes.get().snapshots.remove(rig.volume().claim_uid(), "one")
    assert (disk.complete, disk.trashed) == ({}, [])


async def test_a_failed_snapshot_leaves_nothing(rig, autojump_clock, disk):
    disk.failure = Unavailable("the disk is full")
    with pytest.raises(Unavailable, match="full"):
        await take(rig, "one")
    assert not disk.unfinished


@pytest.mark.parametrize(
    ("reason", "stays"), [("its data is being replaced", False), ("a move", True)]
)
async def test_only_the_hold_of_a_crashed_restore_is_released(rig, autojump_clock, reason, stays):
    rig.stop()
    rig.store.commit_now(switch.hold(rig.volume(), reason, rig.cache.snapshot))
    await rig.restart()
    await trio.sleep(5)
    assert (HOLD in rig.volume().metadata.annotations) == stays


async def test_a_cancelled_restore_leaves_the_claim_as_it_was(rig, autojump_clock, monkeypatch):
    volumes = rig.pods.storage.volumes.get()
    await volumes.ensure(rig.volume())

    async def fill(new):
        (rig.directory / new.metadata.name).mkdir()

    async def never_stops(_volume):
        assert HOLD in rig.volume().metadata.annotations
        await trio.sleep_forever()

    monkeypatch.setattr(volumes, "wait_stopped", never_stops)
    with trio.move_on_after(60):
        await volumes.replacement.replace(rig.volume(), fill)
    assert HOLD not in rig.volume().metadata.annotations
    assert sorted(path.name for path in rig.directory.iterdir()) == [".edgek", "pvc-data"]


async def test_the_copy_of_a_move_that_ended_unseen_expires(rig, autojump_clock, disk, monkeypatch):
    def mark(value):
        rig.store.commit_now(edit(rig.volume(), with_annotations(rig.volume(), {MOVE: value})))

    monkeypatch.setattr(ledger, "UNCLAIMED_S", 100)
    rig.stop()
    elsewhere = with_annotations(rig.volume(), {"edgek.dev/node": "source"})
    moving = move.Move(id="1", node=NODE, volumes=(elsewhere.key.name,))
    rig.store.commit_now(edit(rig.volume(), with_annotations(elsewhere, {MOVE: moving.encoded()})))
    disk.unfinished.add(moving.copy_name(elsewhere))
    await rig.restart()
    await trio.sleep(400)
    assert disk.unfinished
    rig.stop()
    mark(None)
    await rig.restart()
    await trio.sleep(400)
    assert not disk.unfinished


async def test_the_stop_event_names_the_hold(rig, autojump_clock):
    rig.user()
    await rig.until_phase("web", "Running")
    rig.store.commit_now(switch.hold(rig.volume(), "a move", rig.cache.snapshot))
    await rig.until(lambda: rig.events("Killing"))
    assert rig.events("Killing")[0].endswith(": the claim data is on hold: a move")


async def test_a_snapshot_that_is_being_deleted_cannot_be_read(rig, autojump_clock, disk):
    await take(rig, "one")

    async def slowly(_name):
        await trio.sleep(10)

    disk.remove = slowly
    mine, uid = rig.pods.storage.volumes.get().snapshots, rig.volume().claim_uid()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(mine.remove, uid, "one")
        await trio.sleep(5)
        with pytest.raises(NotFound, match="being deleted"):
            async with mine.opened(uid, "one"):
                pass


async def test_an_import_gets_the_room_of_one_that_a_crash_has_left(rig, autojump_clock):
    await rig.pods.storage.volumes.get().ensure(rig.volume())
    (left := rig.directory / ".edgek/import-00").mkdir()
    await rig.pods.storage.volumes.get().ledger.note(str(left), "")
    await rig.restart()
    staging = rig.pods.storage.volumes.get().ledger.staging
    async with staging(str(rig.directory)) as first:
        assert not left.exists()
        first.mkdir()
        async with staging(str(rig.directory)):
            assert first.exists()
