"""Pods mount their claims, and never start on an empty directory by mistake."""

import json
import os
import shutil
import subprocess
import sys

import pytest
import trio

from edgek.api.kinds.persistentvolume import CREATED
from edgek.cluster.store.api import Create, key_in
from edgek.controllers import start_errors
from edgek.controllers.claims import folders
from edgek.errors import StoreUnavailable
from edgek.host.runtime.model import Image
from edgek.storage.layout import on_disk
from tests.support.pods.podman_rig import IMAGE, pod_document
from tests.support.pods.volume_rig import ROOT_MOUNT

as_root = pytest.mark.skipif(os.geteuid() != 0, reason="changes the owners of files")


async def test_an_unused_node_reports_the_built_in_classes_and_touches_nothing(
    node, autojump_clock
):
    async with node() as rig:
        await trio.sleep(3600)
        assert [s.storage_class for s in rig.board.storage] == ["local", "local-path"]
        assert rig.storage("local").free_bytes > 0
        assert rig.root.asked == []
        assert not rig.config.state_dir.exists()


async def test_the_first_mount_creates_the_directory_and_later_pods_find_the_data(
    node, autojump_clock
):
    async with node() as rig:
        path = rig.claim()
        await trio.sleep(5)
        assert not path.exists()
        mount = await rig.use()
        assert (mount["source"], "rw" in mount["options"]) == (str(path), True)
        assert path.stat().st_mode & 0o777 == 0o777
        assert path.parent.stat().st_mode & 0o777 == 0o700
        assert rig.volume().metadata.annotations[CREATED] == "true"
        (path / "rows").write_text("1")
        assert "ro" in (await rig.use(source={"readOnly": True}))["options"]
        assert os.listdir(path) == ["rows"]


async def test_no_container_is_created_until_the_volume_is_marked_as_created(
    node, autojump_clock, monkeypatch
):
    async with node() as rig:
        rig.claim()
        commit = rig.store.commit

        async def refuse(writes):
            if any(write.key.kind == "PersistentVolume" for write in writes):
                raise StoreUnavailable("the store is full")
            return await commit(writes)

        monkeypatch.setattr(rig.store, "commit", refuse)
        rig.user()
        await rig.until_waiting("the store is full")
        assert not any("mounts" in each for each in rig.runtime.payloads.values())
        monkeypatch.setattr(rig.store, "commit", commit)
        await rig.until_phase("web", "Running")


async def test_a_created_directory_is_never_created_again(node, autojump_clock, tmp_path):
    async with node() as rig:
        path = rig.claim()
        await rig.use()
        path.rename(tmp_path / "away")
        rig.user()
        await rig.until_waiting(f"the directory {path} is missing")
        await rig.until(lambda: "is missing" in (rig.report().problem or ""))
        assert not path.exists()
        (tmp_path / "away").rename(path)
        await rig.until_phase("web", "Running")
        await rig.until(lambda: rig.report().problem is None)


async def test_a_crashed_container_does_not_restart_on_a_disk_that_has_gone(
    node, autojump_clock, tmp_path
):
    async with node() as rig:
        (tmp_path / "usb").mkdir()
        rig.mount(tmp_path / "usb")
        rig.claim(local={"path": str(tmp_path / "usb")})
        rig.user()
        await rig.until_phase("web", "Running")
        rig.mounts.write_text(ROOT_MOUNT)
        rig.runtime.finish(rig.runtime.find("main").id, 1)
        await rig.until_waiting(f"mounted at {tmp_path}/usb, which is not mounted now")
        await rig.restart()
        await trio.sleep(120)
        assert "not mounted now" in rig.waiting()
        rig.mount(tmp_path / "usb")
        await rig.until(lambda: rig.status("web").container_statuses[0].state.running)


async def test_the_bare_mount_point_of_a_class_is_refused_after_a_restart(
    node, autojump_clock, tmp_path
):
    async with node() as rig:
        ssd = tmp_path / "ssd"
        rig.storage_class("ssd", ssd)
        rig.claim(directory=ssd)
        await rig.use()
        shutil.rmtree(ssd)
        ssd.mkdir()
        await rig.restart()
        rig.claim("fresh", directory=ssd)
        rig.user(claim="fresh")
        await rig.until_waiting("lacks its marker")
        await rig.until(lambda: "lacks its marker" in (rig.storage("ssd").problem or ""))
        assert os.listdir(ssd) == []
        (ssd / ".edgek").mkdir()
        await rig.until_phase("web", "Running")


@pytest.mark.parametrize("static", [False, True])
async def test_a_disk_in_fstab_must_be_mounted_even_at_first_use(
    node, autojump_clock, tmp_path, static
):
    async with node() as rig:
        ssd = tmp_path / "ssd"
        ssd.mkdir()
        (tmp_path / "link").symlink_to(ssd)
        rig.fstab.write_text(f"LABEL=ssd {ssd} ext4 nofail 0 2\n")
        place = tmp_path / "link" / "edgek"
        rig.claim(**({"hostPath": {"path": str(place)}} if static else {"directory": place}))
        rig.user()
        await rig.until_waiting(f"Run `sudo mount {ssd}`")
        assert os.listdir(ssd) == []
        rig.mount(ssd)
        await rig.until_phase("web", "Running")


async def test_a_static_directory_is_created_only_once(node, autojump_clock, tmp_path):
    async with node() as rig:
        rig.claim(hostPath={"path": str(tmp_path / "made"), "type": "DirectoryOrCreate"})
        assert "z" not in (await rig.use())["options"]
        (tmp_path / "made").rmdir()
        rig.user()
        await rig.until_waiting("is missing, although pods have used it")


@pytest.mark.parametrize("is_reported", [True, False])
async def test_a_folder_that_is_reported_gone_ends_the_wait_for_a_start(
    node, autojump_clock, tmp_path, monkeypatch, is_reported
):
    monkeypatch.setattr(folders, "is_out_of_reach", lambda *_: is_reported)
    async with node() as rig:
        rig.claim(hostPath={"path": str(tmp_path / "gone"), "type": "Directory"})
        rig.user()
        await rig.until_waiting(str(tmp_path / "gone"))
        waiting = rig.status("web").container_statuses[0].state.waiting
        assert start_errors.waits_for_a_person(waiting) == is_reported


async def test_a_shared_directory_is_not_created(node, autojump_clock, tmp_path):
    async with node() as rig:
        rig.storage_class("nas", tmp_path / "nas", shared="true")
        await rig.until(lambda: rig.storage("nas"))
        assert "does not exist" in rig.storage("nas").problem


async def test_a_pod_waits_for_data_on_another_node(node, autojump_clock):
    async with node() as rig:
        path = rig.claim(node="cellar")
        rig.user()
        await rig.until_waiting("is on node cellar")
        assert not path.exists()


async def test_an_ephemeral_volume_uses_only_a_claim_that_the_pod_owns(node, autojump_clock):
    async with node() as rig:
        rig.claim("web-v")
        spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
        volume = {"name": "v", "ephemeral": {"volumeClaimTemplate": {"spec": spec}}}
        rig.create(pod_document("web", volumes=[volume]))
        await rig.until_waiting("was not created for this pod")


async def test_a_second_volume_stops_nothing_and_lets_nothing_start(node, autojump_clock):
    async with node() as rig:
        rig.claim()
        rig.user()
        await rig.until_phase("web", "Running")
        rig.bind("pvc-other", "data", node="cellar")
        await trio.sleep(60)
        assert rig.status("web").container_statuses[0].state.running
        rig.runtime.finish(rig.runtime.find("main").id, 1)
        await rig.until_waiting("has several volumes (pvc-data, pvc-other)")
        rig.delete_volume("pvc-other")
        await rig.until(lambda: rig.status("web").container_statuses[0].state.running)


async def test_read_write_once_pod_admits_one_pod_at_a_time(node, autojump_clock):
    async with node() as rig:
        rig.claim(mode="ReadWriteOncePod")
        rig.user("a"), rig.user("b")
        await trio.sleep(60)
        first, second = sorted("ab", key=lambda name: rig.status(name).phase, reverse=True)
        assert f"ReadWriteOncePod, and pod {first} is using it" in rig.waiting(second)
        await rig.restart()
        await trio.sleep(60)
        assert rig.status(second).phase == "Pending"
        await rig.remove(first)
        await rig.until_phase(second, "Running")


async def test_a_force_deleted_pod_stops_before_its_successor_starts(
    node, autojump_clock, monkeypatch
):
    async with node() as rig:
        rig.create(pod_document("db-0"))
        await rig.until_phase("db-0", "Running")
        old = rig.runtime.find("main").id
        monkeypatch.setattr(rig.runtime, "signal", lambda *_: None)  # It is stuck in a disk write.
        rig.delete("db-0", 0)
        rig.create(pod_document("db-0"))
        await trio.sleep(30)
        assert "an earlier pod with this name" in rig.waiting("db-0")
        rig.runtime.finish(old, 137)
        await rig.until_phase("db-0", "Running")


@as_root
async def test_a_fresh_volume_belongs_to_the_first_user_who_fills_it(node, autojump_clock):
    async with node() as rig:
        path = rig.claim()
        await rig.use(securityContext={"runAsUser": 999})
        assert path.stat().st_uid == 999
        (path / "rows").touch()
        await rig.use(securityContext={"runAsUser": 1000})
        assert path.stat().st_uid == 999


@as_root
async def test_a_user_that_only_the_image_knows_gets_the_volume(node, autojump_clock):
    async with node() as rig:
        rig.runtime.local[IMAGE] = Image("sha256:busybox", user="postgres")
        rig.runtime.users["postgres"] = 70
        path = rig.claim()
        await rig.use()
        assert path.stat().st_uid == 70


@as_root
async def test_fs_group_walks_the_tree_only_when_needed(node, autojump_clock, tmp_path):
    async with node() as rig:
        path = rig.claim()
        await rig.use()
        (path / "old").touch(0o600)
        (tmp_path / "outside").touch(0o600)
        (path / "link").symlink_to(tmp_path / "outside")
        await rig.use(securityContext={"fsGroup": 50})
        assert ((path / "old").stat().st_gid, (path / "old").stat().st_mode & 0o777) == (50, 0o660)
        assert (path.stat().st_gid, path.stat().st_mode & 0o7777) == (50, 0o2777)
        assert (tmp_path / "outside").stat().st_gid == 0
        os.chown(path / "old", 0, 0)
        await rig.use(securityContext={"fsGroup": 50})
        assert (path / "old").stat().st_gid == 0
        await rig.use(securityContext={"fsGroup": 50, "fsGroupChangePolicy": "Always"})
        assert (path / "old").stat().st_gid == 50


async def test_nfs_is_found_among_the_hosts_mounts(node, autojump_clock, tmp_path):
    async with node() as rig:
        (tmp_path / "nas" / "films").mkdir(parents=True)
        rig.claim(nfs={"server": "nas", "path": "/export/films", "readOnly": True})
        rig.user()
        await rig.until_waiting("`sudo edgek host share nas:/export/films`")
        await rig.until(lambda: rig.report() and "host share" in rig.report().problem)
        rig.mount(tmp_path / "nas", "nas:/export", "nfs4")
        await rig.until_phase("web", "Running")
        mount = rig.data_mount()
        assert (mount["source"], "ro" in mount["options"]) == (f"{tmp_path}/nas/films", True)
        await rig.until(lambda: rig.report().problem is None and rig.report().shared)


async def test_a_dead_server_takes_one_helper_and_delays_no_other_pod(
    node, autojump_clock, tmp_path
):
    async with node() as rig:
        rig.mount(tmp_path / "nas", "nas:/export", "nfs4")
        rig.root.dead = str(tmp_path / "nas")
        for name in "abcdefghij":
            (tmp_path / "nas" / name).mkdir(parents=True)
            rig.claim(name, nfs={"server": "nas", "path": f"/export/{name}"})
            rig.user(name, name)
        await trio.sleep(1)
        assert rig.root.hanging == 1
        rig.claim()
        await rig.use()
        assert rig.waiting("a") == "", "the other pod came and went before the first timeout"
        await rig.until_waiting("does not respond. Check the file server nas:/export", "j")
        rig.root.dead = ""
        await rig.until_phase("j", "Running")


def test_a_mount_that_the_host_and_podman_do_not_share_is_noticed(tmp_path):
    (tmp_path / "my disk").mkdir()
    requests = [
        {"do": "inspect", "path": str(path), "holds_volumes": False}
        for path in (tmp_path / "my disk" / "edgek", tmp_path)
    ]
    script = 'mount -t tmpfs none "my disk" && exec "$0" -I -S "$1"'
    done = subprocess.run(
        ["unshare", "-rm", "sh", "-c", script, sys.executable, on_disk.__file__],
        input=json.dumps(requests), cwd=tmp_path, capture_output=True, text=True,
    )  # fmt: skip
    if done.stderr.startswith(("unshare", "mount")):
        pytest.skip("needs a mount namespace")
    assert [each["ok"]["propagated"] for each in json.loads(done.stdout)] == [False, True]


@pytest.mark.parametrize(
    ("claim", "volume", "of_class", "wanted"),
    [
        ("ReadWriteOnce", {"mountOptions": ["noatime"]}, [], {"rw"}),
        ("ReadWriteOnce", {"mountOptions": ["noatime,ro", "nodev"]}, [], {"ro", "nodev"}),
        ("ReadWriteOnce", {"mountOptions": ["nosuid"]}, ["noexec"], {"rw", "nosuid", "noexec"}),
        ("ReadWriteOnce", {}, ["ro"], {"ro"}),
        ("ReadWriteOnce", {"accessModes": ["ReadOnlyMany"]}, [], {"ro"}),
        ("ReadOnlyMany", {"accessModes": ["ReadOnlyMany", "ReadWriteOnce"]}, [], {"ro"}),
    ],
)
async def test_a_mount_has_the_restrictions_of_its_claim_its_volume_and_their_class(
    node, autojump_clock, tmp_path, claim, volume, of_class, wanted
):
    (folder := tmp_path / "films").mkdir()
    head = {"apiVersion": "storage.k8s.io/v1", "kind": "StorageClass", "metadata": {"name": "own"}}
    storage_class = head | {"provisioner": "kubernetes.io/no-provisioner", "mountOptions": of_class}
    async with node() as rig:
        rig.store.commit_now([Create(key_in(storage_class), storage_class)])
        rig.claim(mode=claim, hostPath={"path": str(folder)}, storageClassName="own", **volume)
        assert set((await rig.use())["options"]) == {"rbind", "rprivate", *wanted}
