"""Which snapshots give way for room, on a disk of 100 units that counts its real files."""

import json
import os
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
import yaml

from edgek.api.apps import Deployment
from edgek.api.core import Namespace
from edgek.api.kinds import restorepoint as kinds
from edgek.api.kinds.persistentvolume import UPDATES_PREFIX
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.cluster.cache import update_marks
from edgek.cluster.store.api import Create, Delete
from edgek.controllers.runtime.writes import create, edit, with_annotations
from edgek.controllers.storage import losses
from edgek.errors import NoRoom
from edgek.host.mounts.folders import Folders
from edgek.projects.updates.history import with_undone
from edgek.projects.updates.points import damage, point_requests, retention
from edgek.storage.copies.interface import copy_name
from edgek.storage.copies.workers import Workers
from edgek.storage.layout.on_disk import COPIES
from edgek.storage.local import room
from edgek.storage.local.disks import Disks
from edgek.storage.volumes import monitor, point_leftovers
from edgek.util.classes import evolve
from tests.support.benches.rollbackkit import rollback_policy
from tests.support.pods.podman_rig import NODE, pod_document

UNIT = 64 << 10


def write(path: Path, units: int) -> None:
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(b"1" * (units * UNIT))


def meta(name: str) -> ObjectMeta:
    return ObjectMeta(name=name, namespace="default")


def running(image: str) -> tuple[kinds.WorkloadVersion]:
    images = (kinds.ImageVersion(image=image),)
    return (kinds.WorkloadVersion(kind="Deployment", name="app", images=images),)


class FolderNode:
    """A node whose claim `data` is a folder."""

    def __init__(self, rig, top: Path) -> None:
        self.rig = rig
        self.top = top
        self.snapshot = rig.cache.snapshot
        self.volumes = rig.pods.storage.volumes.get()
        self.now = 0.0

    async def commit(self, *writes) -> None:
        self.rig.store.commit_now(writes)
        await trio.sleep(2)

    def place(self, name: str) -> Path:
        return self.rig.directory / COPIES / copy_name(self.rig.volume().claim_uid(), name)

    async def add_snapshot(self, name: str, units: int) -> None:
        uid = self.rig.volume().claim_uid()
        place = self.place(name)
        self.now += 3600
        write(place / "1/data/file.bin", units)
        record = {"name": place.name, "node": NODE, "claim_uid": uid, "epoch": 1, "generation": 1}
        record |= {"taken_at": self.now, "atomic": True, "size_bytes": units * UNIT}
        (place / "record.json").write_text(json.dumps(record))
        await self.volumes.ledger.note(place.name, uid)

    async def add_update_snapshot(self, name: str, units: int) -> None:
        await self.add_snapshot(name, units)
        volume = self.rig.volume()
        marks = update_marks.marks_of(volume, "group")
        taken = update_marks.Taken(name=name, epoch=1, at=self.now, attempt=1)
        text = evolve(marks, snapshots=(*marks.snapshots, taken)).encoded()
        await self.commit(*edit(volume, with_annotations(volume, {f"{UPDATES_PREFIX}group": text})))

    async def add_point(
        self, name, units=0, reason=kinds.BEFORE_UPDATE, image="", ran="app:3"
    ) -> None:
        await self.add_snapshot(name, units)
        claim = kinds.ClaimSnapshot(name="data", uid=self.rig.volume().claim_uid(), node=NODE)
        spec = kinds.RestorePointSpec(
            taken_at=times.from_epoch(self.now),
            reason=reason,
            claims=(claim,),
            workloads=running(ran),
            next_images=(kinds.ImageVersion(image=image),) if image else (),
        )
        await self.commit(create(kinds.RestorePoint(metadata=meta(name), spec=spec)))

    async def kept(self) -> set[str]:
        return {name for name, _ in await self.volumes.snapshots.kept()}

    async def update(self, *claims: str) -> None:
        volumes = [self.rig.volume(f"pvc-{name}") for name in ("data", *claims)]
        await self.volumes.room.require_for_update(volumes, "default")


@pytest.fixture
async def site(node, tmp_path, monkeypatch, autojump_clock):
    real_inspect = Disks.inspect

    async def inspect(*arguments, **options):
        inspection = await real_inspect(*arguments, **options)
        sizes = {file.stat().st_ino: file.stat().st_size for file in tmp_path.rglob("*.bin")}
        return evolve(inspection, size=100 * UNIT, free=100 * UNIT - sum(sizes.values()))

    async def remove(_workers, _what, call):
        assert call.name == "remove"
        shutil.rmtree(Path(call.arguments["directory"], COPIES, call.arguments["name"]))

    async def never(*_):
        return False

    monkeypatch.setattr(Disks, "inspect", inspect)
    monkeypatch.setattr(Workers, "run", remove)
    monkeypatch.setattr(room, "_can_reflink", never)
    monkeypatch.setattr(room, "SPARE_BYTES", UNIT)
    async with node() as rig:
        write(tmp_path / "data/file.bin", 22)
        rig.claim(hostPath={"path": str(tmp_path / "data")})
        await trio.sleep(1)
        made = FolderNode(rig, tmp_path)
        if made.snapshot.get(Namespace, "", "default") is None:
            await made.commit(create(Namespace(metadata=ObjectMeta(name="default"))))
        yield made


@pytest.fixture
async def history(site):
    spec = kinds.ProjectHistorySpec(workloads=running("app:3"))
    own = kinds.ProjectHistory(metadata=meta(kinds.HISTORY), spec=spec)
    await site.commit(create(with_undone(own, [kinds.ImageVersion(image="app:bad")])))
    return site.snapshot.get(kinds.ProjectHistory, "default", kinds.HISTORY)


async def test_a_folder_without_points_needs_the_room_for_three_copies(site, autojump_clock):
    await site.update()
    write(site.top / "other.bin", 20)
    with pytest.raises(NoRoom, match="must stay free for a rollback") as refusal:
        await site.update()
    assert "`edgek project snapshot default`" in refusal.value.hint


async def test_the_claims_of_a_disk_are_counted_together(site, autojump_clock):
    write(site.top / "logs/file.bin", 6)
    site.rig.claim("logs", hostPath={"path": str(site.top / "logs")})
    await trio.sleep(1)
    await site.update()
    with pytest.raises(NoRoom):
        await site.update("logs")


async def test_earlier_snapshots_block_neither_an_update_nor_its_rollback(site, autojump_clock):
    for name in "abcde":
        await site.update()
        await site.add_update_snapshot(name, 22)
    assert await site.kept() == {"c", "d", "e"}
    await site.volumes.room.free_for_rollback([site.rig.volume()])
    assert await site.kept() == {"e"}


async def test_nothing_gives_way_in_vain(site, history, autojump_clock):
    await site.add_point("old", 50)
    await site.add_point("new")
    os.link(site.place("old") / "1/data/file.bin", site.place("new") / "1/data/shared.bin")
    with pytest.raises(NoRoom):
        await site.update()
    assert await site.kept() == {"old", "new"}


async def test_a_refusal_names_the_point_of_a_confirmed_restore(site, history, autojump_clock):
    def claim():
        return site.snapshot.get(PersistentVolumeClaim, "default", "data")

    await site.add_point("rewound", 50, kinds.BEFORE_RESTORE)
    await site.add_point("new")
    loss = losses.Loss("a restore", 2, 3, point="rewound", is_confirmed=True)
    await site.commit(*losses.report(claim(), loss))
    with pytest.raises(NoRoom, match=r"restore point rewound, .* `edgek project dismiss default`"):
        await site.update()
    await site.commit(*edit(claim(), with_annotations(claim(), dict.fromkeys(losses.marks(loss)))))
    await site.update()
    assert "rewound" not in await site.kept()


async def test_a_disk_that_fills_loses_its_oldest_points_but_none_that_is_needed(
    site, history, autojump_clock
):
    await site.add_point("manual", 5, kinds.MANUAL)
    await site.add_point("target", 5)
    await site.add_point("rewound", 5, kinds.BEFORE_RESTORE)
    await site.add_point("dismissed", 5, kinds.BEFORE_RESTORE)
    await site.add_point("before-2", 5, image="app:2", ran="app:1")
    await site.add_point("before-3", 5, image="app:3", ran="app:2")
    await site.add_point("before-bad", 5, image="app:bad")
    await site.add_point("newest", 5)
    claim = site.snapshot.get(PersistentVolumeClaim, "default", "data")
    await site.commit(*losses.report(claim, losses.Loss("a restore", 2, 3, point="rewound")))
    await site.commit(*point_requests.ask_restore(history, "a", site.now, "target"))
    every = await site.kept()
    for units, gone in ((30, {"dismissed"}), (43, {"dismissed", "before-2"})):
        write(site.top / "other.bin", units)
        await trio.sleep(2 * monitor.CHECK_S)
        assert await site.kept() == every - gone
        assert {point.key.name for point in site.snapshot.list(kinds.RestorePoint)} == every - gone


async def test_a_damaged_point_does_not_displace_the_last_whole_one(site, history, autojump_clock):
    for name in ("older", "whole", "newest"):
        await site.add_point(name, reason=kinds.BEFORE_RESTORE)
    assert [it.key.name for it in retention.removable("default", site.snapshot)][-1] == "whole"
    newest = site.snapshot.get(kinds.RestorePoint, "default", "newest")
    await site.commit(*damage.record(newest, site.rig.volume().claim_uid(), "'a' is missing"))
    assert [it.key.name for it in retention.removable("default", site.snapshot)] == ["older"]


async def test_only_a_tombstone_removes_a_snapshot_also_after_its_disk_was_away(
    site, history, autojump_clock
):
    await site.add_point("deleted")
    await site.add_snapshot("without-a-point", 0)
    away = site.rig.directory.rename(site.top / "away")
    await site.commit(Delete(ObjectKey("RestorePoint", "default", "deleted")))
    away.rename(site.rig.directory)
    await trio.sleep(2 * monitor.CHECK_S)
    assert await site.kept() == {"without-a-point"}


async def delete_point_while_starting(site, units=0):
    """Delete a point, as the end of a restore does, while a service has no pod yet."""
    await site.add_point("surplus", units)
    await site.add_point("older")
    await site.add_point("newest")
    labels = {"app": "web"}
    template = {"metadata": {"labels": labels}, "spec": pod_document("web")["spec"]}
    service = {
        "apiVersion": Deployment.API_VERSION,
        "kind": Deployment.KIND,
        "metadata": {"name": "web", "namespace": "default"},
        "spec": {"replicas": 1, "selector": {"matchLabels": labels}, "template": template},
    }
    await site.commit(
        Create(ObjectKey(Deployment.KIND, "default", "web"), service),
        Delete(ObjectKey("RestorePoint", "default", "surplus")),
    )
    await trio.sleep(3 * monitor.CHECK_S)
    assert await site.kept() == {"surplus", "older", "newest"}


async def test_a_deleted_points_files_stay_until_the_service_is_ready(
    site, history, autojump_clock
):
    await delete_point_while_starting(site)
    pod = pod_document("web")
    pod["metadata"]["labels"] = {"app": "web"}
    site.rig.create(pod)
    await trio.sleep(2 * monitor.CHECK_S)
    assert await site.kept() == {"older", "newest"}


async def test_a_service_that_never_starts_does_not_keep_them(site, history, autojump_clock):
    await delete_point_while_starting(site)
    await trio.sleep(point_leftovers.START_S)
    assert await site.kept() == {"older", "newest"}


async def test_they_give_way_first_if_the_disk_fills(site, history, autojump_clock):
    await delete_point_while_starting(site, 30)
    write(site.top / "other.bin", 47)
    await trio.sleep(2 * monitor.CHECK_S)
    assert await site.kept() == {"older", "newest"}


async def test_they_give_way_to_an_update(site, history, autojump_clock):
    await delete_point_while_starting(site, 30)
    await site.update()
    assert await site.kept() == {"older", "newest"}


async def test_an_attempt_that_ends_without_a_point_leaves_no_snapshot(
    site, history, autojump_clock
):
    site.volumes.room.leftovers.expect_point([site.rig.volume()], "given-up")
    await site.add_snapshot("given-up", 0)
    site.volumes.room.leftovers.expect_point([site.rig.volume()], "whole")
    await site.add_point("whole")
    await site.rig.restart()
    await trio.sleep(4 * monitor.CHECK_S)
    assert await site.kept() == {"whole"}


async def test_a_grant_finds_an_earlier_installations_snapshots(site, monkeypatch, autojump_clock):
    await site.add_snapshot("inherited", 0)
    site.volumes.state.snapshots.clear()
    monkeypatch.setattr(Folders, "snapshot_directories", lambda _: [str(site.rig.directory)])
    await trio.sleep(2 * monitor.CHECK_S)
    assert site.volumes.snapshots.names(site.rig.volume().claim_uid()) == ["inherited"]


async def test_a_busy_day_does_not_displace_last_week_unless_a_policy_says_so(
    site, history, autojump_clock
):
    def surplus():
        return [point.key.name for point in retention.surplus("default", site.snapshot)]

    for name, days in (("last-month", 20), ("last-week", 8)):
        await site.add_point(name)
        site.now += days * retention.DAY_S
    today = [f"today-{number}" for number in range(12)]
    for name in today:
        await site.add_point(name)
    assert surplus() == ["last-month", "today-1"]
    policy = yaml.safe_load(rollback_policy(data="Restore", keepSnapshots=2))
    policy["metadata"] = {"name": "few", "namespace": "default"}
    await site.commit(Create(ObjectKey("WorkloadPolicy", "default", "few"), policy))
    assert surplus() == ["last-month", "last-week", *today[:-2]]


@pytest.mark.parametrize(("disk", "grant_helps"), [("/mnt/ssd", True), ("/", False)])
async def test_a_grant_is_not_advised_for_snapshots_on_the_system_disk(site, disk, grant_helps):
    volume = site.rig.volume()

    async def inspect(_disks, path):
        point = disk if path == volume.path() else "/var"
        return SimpleNamespace(mount=SimpleNamespace(point=point, device=point, is_remote=False))

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(Disks, "inspect", inspect)
        note = await site.volumes.other_disk_note(volume)
    assert f"go to {site.rig.directory}" in note
    assert ("edgek host folder" in note) is grant_helps
