"""A pod with a hostPath waits for its disk, and none gets a view that shows other files."""

import os
from pathlib import Path
from types import SimpleNamespace

import pytest

from edgek.errors import Unavailable
from edgek.host.install.grants.text import unit_name
from edgek.host.mounts.folders import REFRESH, Folder
from edgek.host.mounts.seen_disks import SeenDisks
from edgek.storage.local import disks
from edgek.storage.local.host_disks import HostDisks
from tests.support.pods.podman_rig import pod_document
from tests.support.pods.volume_rig import ROOT_MOUNT


def create_pod(rig, path):
    volumes = [{"name": "v", "hostPath": {"path": str(path)}}]
    container = {"volumeMounts": [{"name": "v", "mountPath": "/data", "readOnly": True}]}
    rig.create(pod_document("web", volumes=volumes, container=container))


async def test_a_pod_waits_for_the_disk_of_a_mount_unit(
    node, autojump_clock, tmp_path, monkeypatch
):
    usb, wants = tmp_path / "usb", tmp_path / "units/multi-user.target.wants"
    wants.mkdir(parents=True)
    (wants / unit_name(usb, "mount")).touch()
    monkeypatch.setattr(disks, "UNITS", wants.parent)
    async with node() as rig:
        create_pod(rig, usb / "music")
        await rig.until_waiting(f"Run `sudo systemctl start {usb}`")
        assert not usb.exists()
        assert rig.status("web").container_statuses[0].state.waiting.fact("cause") == "Disk"
        rig.mount(usb)
        await rig.until_phase("web", "Running")


async def test_a_disk_that_a_pod_has_used_is_awaited_until_it_is_forgotten(
    node, autojump_clock, tmp_path
):
    async with node() as rig:
        rig.mount(usb := tmp_path / "usb")
        create_pod(rig, usb)
        await rig.until_phase("web", "Running")
        rig.mounts.write_text(ROOT_MOUNT)
        rig.runtime.finish(rig.runtime.find("main").id, 1)
        await rig.until_waiting(f"sudo edgek host forget-disk {usb}")
        SeenDisks(rig.config.state_dir).forget(usb)
        await rig.until(lambda: rig.status("web").container_statuses[0].state.running)


@pytest.mark.parametrize(
    ("point", "message"), [("/srv", "host revoke folder"), ("/srv/app/data", "not yet mounted")]
)
async def test_no_pod_gets_a_folder_that_a_later_disk_hides(
    tmp_path, monkeypatch, autojump_clock, point, message
):
    folder = Folder(Path("/srv/app"), 0, (0,), (0,), "/", keeps_owners=True)
    config = SimpleNamespace(state_dir=tmp_path, run_dir=tmp_path)
    context = SimpleNamespace(config=config, grants=SimpleNamespace(all=[folder.grant()]))
    host_disks, table = HostDisks(context, None), tmp_path / "mountinfo"
    monkeypatch.setattr(disks, "HOST_MOUNTS", table)
    monkeypatch.setattr(disks, "named_mounts", list)
    lines = f"{ROOT_MOUNT}2 1 8:1 /srv/app {folder.view(0)} rw - ext4 /dev/sda1 rw\n"
    table.write_text(lines)
    await host_disks.check(folder.path)

    table.write_text(f"{lines}3 1 8:17 / {point} rw - ext4 /dev/sdb1 rw\n")
    with pytest.raises(Unavailable, match=message):
        await host_disks.check(folder.path)
    host_disks.refresh_views()
    (tmp_path / REFRESH).unlink()
    host_disks.refresh_views()  # Root has failed, and is not asked again at once.
    assert not (tmp_path / REFRESH).exists()


@pytest.mark.parametrize("line", ["/srv /srv none bind,shared", "UUID=1 /srv btrfs subvol=srv"])
async def test_a_directory_that_is_mounted_on_itself_is_no_missing_disk(
    tmp_path, monkeypatch, line
):
    folder = Folder(Path("/srv/app"), 0, (0,), (0,), "/srv", keeps_owners=True)
    config = SimpleNamespace(state_dir=tmp_path, run_dir=tmp_path)
    context = SimpleNamespace(config=config, grants=SimpleNamespace(all=[folder.grant()]))
    kind = "btrfs" if "btrfs" in line else "ext4"
    rows = ("1 0 8:1 / /", "2 1 8:1 /srv /srv", f"3 1 8:1 /srv/app {folder.view(0)}")
    (tmp_path / "table").write_text("".join(f"{row} rw - {kind} /dev/sda1 rw\n" for row in rows))
    (tmp_path / "fstab").write_text(line)
    monkeypatch.setattr(disks, "HOST_MOUNTS", tmp_path / "table")
    monkeypatch.setattr(disks, "FSTAB", tmp_path / "fstab")
    await HostDisks(context, None).check(folder.path)
    assert not folder.is_hidden(disks.host_table())


async def test_no_copy_is_made_of_a_folder_whose_inner_disk_is_missing(
    node, autojump_clock, tmp_path
):
    (inner := tmp_path / "app/media").mkdir(parents=True)
    async with node() as rig:
        SeenDisks(rig.config.state_dir).add(inner)
        rig.claim()
        rig.bind("pvc-data", "data", hostPath={"path": str(inner.parent)})
        await rig.use()
        volumes = rig.pods.storage.volumes.get()
        with pytest.raises(Unavailable, match=f"needs the disk at {inner}"):
            await volumes.source_of(rig.volume())
        rig.mount(inner)
        assert await volumes.source_of(rig.volume()) == str(inner.parent)


@pytest.mark.parametrize("disk_came_later", [False, True])
async def test_a_folder_whose_disk_is_missing_does_not_pass_for_removed(
    node, autojump_clock, tmp_path, disk_came_later
):
    usb = tmp_path / "usb"
    (folder := usb / "data").mkdir(parents=True)
    async with node() as rig:
        if not disk_came_later:
            rig.mount(usb)
        rig.claim(hostPath={"path": str(folder)})
        await rig.use()
        SeenDisks(rig.config.state_dir).add(usb)
        restore = rig.pods.storage.volumes.get().folder_restore
        rig.mounts.write_text(ROOT_MOUNT)
        folder.rmdir()
        with pytest.raises(Unavailable, match=f"at {usb}"):
            await restore.checks.is_removed(rig.volume(), must_return=False)
        rig.mount(usb)
        assert await restore.checks.is_removed(rig.volume(), must_return=True)
        folder.mkdir()
        assert not await restore.checks.is_removed(rig.volume(), must_return=True)


async def test_a_removed_folder_that_edgek_may_not_create_names_the_grant(
    node, autojump_clock, tmp_path, monkeypatch
):
    (folder := tmp_path / "app/data").mkdir(parents=True)
    async with node() as rig:
        rig.claim(hostPath={"path": str(folder)})
        await rig.use()
        restore = rig.pods.storage.volumes.get().folder_restore
        folder.rmdir()
        monkeypatch.setattr(os, "access", lambda path, _: Path(path) != folder.parent)
        assert await restore.checks.is_removed(rig.volume(), must_return=False)
        with pytest.raises(Unavailable, match="is missing, and edgek may not create it") as caught:
            await restore.checks.is_removed(rig.volume(), must_return=True)
        assert "edgek host folder" in caught.value.hint


class Pool:
    """A pool at /mnt/pool, with a part of it at /srv/films. test_mounts.py has real ones."""

    def __init__(self, place, monkeypatch):
        self.fstab, self.table, self.joined = place / "fstab", place / "table", []
        monkeypatch.setattr(disks, "FSTAB", self.fstab)
        monkeypatch.setattr(disks, "HOST_MOUNTS", self.table)
        config = SimpleNamespace(state_dir=place, run_dir=place)
        self.check = HostDisks(SimpleNamespace(config=config, grants=None), lambda: self).check

    async def branches(self, pool):
        assert pool == Path("/mnt/pool")
        return self.joined

    def set(self, *, mounted, joined):
        self.joined = [Path(f"/mnt/disk{name}/media") for name in joined]
        rows = [f"1{name} 1 8:1{name} / /mnt/disk{name} rw - ext4 /dev/sdb rw" for name in mounted]
        rows.append("3 1 0:50 / /mnt/pool rw - fuse.mergerfs 1:2 rw")
        rows.append("4 1 0:50 /films /srv/films rw - fuse.mergerfs 1:2 rw")
        self.table.write_text(ROOT_MOUNT + "".join(f"{row}\n" for row in rows))


async def test_a_new_pool_needs_the_disks_that_fstab_names_for_its_branches(tmp_path, monkeypatch):
    pool = Pool(tmp_path, monkeypatch)
    pool.fstab.write_text("".join(f"LABEL={n} /mnt/disk{n} ext4 nofail\n" for n in "123"))
    pool.set(mounted="1", joined="12")
    with pytest.raises(Unavailable, match="needs the disk at /mnt/disk2"):
        await pool.check(Path("/mnt/pool/films"))
    await pool.check(Path("/mnt/disk1/films"))
    pool.set(mounted="12", joined="12")
    await pool.check(Path("/mnt/pool/films"))


@pytest.mark.parametrize("source", ["/mnt/disk[12]/media", "/mnt/disk1=RW:/mnt/disk2/media=NC"])
async def test_a_pool_that_cannot_be_asked_needs_the_disks_of_its_line_in_fstab(
    tmp_path, monkeypatch, source
):
    pool = Pool(tmp_path, monkeypatch)
    lines = [f"LABEL={n} /mnt/disk{n} ext4 nofail" for n in "123"]
    pool.fstab.write_text("\n".join([*lines, f"{source} /mnt/pool fuse.mergerfs xattr=nosys"]))
    pool.set(mounted="1", joined="")
    with pytest.raises(Unavailable, match="needs the disk at /mnt/disk2"):
        await pool.check(Path("/mnt/pool/films"))
    pool.set(mounted="12", joined="")
    await pool.check(Path("/mnt/pool/films"))


@pytest.mark.parametrize(("path", "whole"), [("/mnt/pool/a", False), ("/srv", True)])
@pytest.mark.parametrize(
    ("mounted", "joined", "message"),
    [
        ("1", "12", "needs the disk at /mnt/disk2"),
        ("1", "1", "needs the disk at /mnt/disk2"),
        ("1", "", "needs the disk at /mnt/disk2"),
        ("12", "1", "no longer has the disk at /mnt/disk2"),
    ],
)
async def test_a_pool_needs_each_disk_that_it_has_had_until_that_is_forgotten(
    tmp_path, monkeypatch, path, whole, mounted, joined, message
):
    pool = Pool(tmp_path, monkeypatch)
    pool.set(mounted="12", joined="12")
    await pool.check(Path(path), whole=whole)
    pool.set(mounted=mounted, joined=joined)
    with pytest.raises(Unavailable, match=message):
        await pool.check(Path(path), whole=whole)
    SeenDisks(tmp_path).forget(Path("/mnt/disk2"))
    await pool.check(Path(path), whole=whole)
