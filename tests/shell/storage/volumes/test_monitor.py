"""What a node reports about its volumes, and how rarely it walks trees and changes its status."""

import os
import time

import pytest
import trio

from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.restorepoint import HISTORY
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.cluster.store.api import Create
from edgek.controllers.nodes.node import reconcile_node
from edgek.host.facts.facts import read_facts
from edgek.pods.host import lost_folders
from edgek.pods.reporting.status_writer import GATHER_S
from edgek.status.behaviours.registry import settled
from edgek.storage.volumes.monitor import CHECK_S
from edgek.util.mountinfo import parse
from tests.support.pods.podman_rig import pod_document


async def test_a_volume_reports_its_path_features_and_size(node, autojump_clock):
    async with node() as rig:
        path = rig.claim()
        rig.user()
        await rig.until_phase("web", "Running")
        (path / "rows").write_bytes(b"1" * (8 << 20))
        rig.root.free -= 8 << 20
        await trio.sleep(120)
        report = rig.report()
        assert (report.path, report.atomic_rename, report.locks) == (str(path), True, True)
        assert (report.size_enforced, report.shared, report.problem) == (False, False, None)
        assert report.reflinks is not None
        assert 8 << 20 <= report.used_bytes < 9 << 20
        facts = read_facts(pods_max=9, memory_reserved=0)
        result = reconcile_node(rig.cache.snapshot, rig.config, facts, rig.board, ("", ""), 0, None)
        assert result.writes[-1].status["volumes"][0]["usedBytes"] == report.used_bytes


async def test_a_larger_deletion_elsewhere_does_not_hide_a_volumes_growth(node, autojump_clock):
    async with node() as rig:
        path = rig.claim()
        rig.user()
        await rig.until_phase("web", "Running")
        await trio.sleep(70)
        (path / "rows").write_bytes(b"1" * (8 << 20))
        rig.root.free += 100 << 20
        await trio.sleep(70)
        assert rig.report().used_bytes >= 8 << 20


async def test_small_changes_are_not_reported_and_idle_volumes_are_not_walked(node, autojump_clock):
    async with node() as rig:
        path = rig.claim()
        rig.root.free = 100 << 30
        rig.user()
        await rig.until_phase("web", "Running")
        await trio.sleep(600)
        changes, walks = [], len(rig.root.commands)
        rig.board.listen(lambda: changes.append(1))
        await trio.sleep(3600)
        assert len(rig.root.commands) == walks, "the disk's usage has not changed"
        (path / "rows").write_bytes(b"1" * 100_000)
        rig.root.free += 100_000
        await trio.sleep(600)
        assert (len(rig.root.commands), changes) == (walks + 1, [])
        await rig.remove()
        for _ in range(10):
            rig.root.free += 1 << 20
            await trio.sleep(600)
        assert len(rig.root.commands) <= walks + 2, "no pod uses it"


async def test_a_projects_volume_is_not_walked_while_its_pod_waits(node, autojump_clock):
    async with node() as rig:
        path = rig.claim()
        await rig.use()
        await trio.sleep(70)
        history = {
            "apiVersion": "edgek.dev/v1",
            "kind": "ProjectHistory",
            "metadata": {"name": HISTORY, "namespace": "default"},
        }
        waiting = pod_document(
            "web", volumes=[{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]
        )
        rig.store.commit_now(
            [
                Create(ObjectKey("ProjectHistory", "default", HISTORY), history),
                Create(ObjectKey("Pod", "default", "web"), waiting),
            ]
        )
        await trio.sleep(1)
        (path / "rows").write_bytes(b"1" * (8 << 20))
        rig.pods.storage.volumes.get().note_shrunk(rig.volume())
        await trio.sleep(70)
        assert rig.report().used_bytes < 8 << 20
        rig.user("other")
        await rig.until_phase("other", "Running")
        await trio.sleep(70)
        assert rig.report().used_bytes >= 8 << 20


async def test_a_full_disk_is_reported_but_lets_pods_start(node, autojump_clock):
    async with node() as rig:
        rig.claim()
        await rig.use()
        rig.root.free = 0
        await rig.until(lambda: "is full" in (rig.report().problem or ""))
        assert "is full" in rig.storage("local").problem
        await rig.use()
        rig.claim("fresh")
        rig.user(claim="fresh")
        await rig.until_waiting("is full")


async def test_a_deleted_volume_leaves_the_status(node, autojump_clock):
    async with node() as rig:
        rig.claim()
        await rig.until(rig.report)
        rig.delete_volume()
        await rig.until(lambda: rig.board.volumes == ())


async def test_a_problem_keeps_the_time_at_which_it_began(node, autojump_clock, monkeypatch):
    async with node() as rig:
        path = rig.claim()
        await rig.use()
        path.rename(path.with_name("aside"))
        await trio.sleep(65)
        since = rig.report().problem_since
        assert since is not None
        monkeypatch.setattr("time.time", lambda: since.timestamp() + 600)
        await trio.sleep(65)
        assert rig.report().problem_since == since
        path.with_name("aside").rename(path)
        await trio.sleep(65)
        assert rig.report().problem_since is None


async def test_a_removed_folder_is_reported_within_a_minute(node, autojump_clock, tmp_path):
    (folder := tmp_path / "data").mkdir()
    async with node() as rig:
        rig.claim(hostPath={"path": str(folder)})
        rig.user()
        await rig.until_phase("web", "Running")
        await trio.sleep(600)
        folder.rmdir()
        await trio.sleep(61)
        assert rig.report().reason() == "FolderMissing"


@pytest.mark.parametrize("type_", ["ext4", "fuse.mergerfs"])
async def test_a_container_that_writes_into_a_moved_or_removed_folder_is_reported(
    node, autojump_clock, tmp_path, monkeypatch, type_
):
    shown_s = CHECK_S + GATHER_S + 1  # The pod's status is written a moment after the check.
    (folder := tmp_path / "data").mkdir()
    monkeypatch.setattr(PersistentVolumeClaim, "folder", lambda _: str(folder))

    def mount(root):
        table = parse(f"9 1 8:1 {root} /data rw - {type_} /dev/sda1 rw\n")
        monkeypatch.setattr(lost_folders, "entries", lambda pid="self": table)

    def verdict():
        snapshot = rig.cache.snapshot
        return settled(snapshot.get(Pod, "default", "web"), snapshot, time.time())

    mount(f"{folder}/deleted")
    async with node() as rig:
        rig.claim(hostPath={"path": str(folder)})
        rig.user()
        await rig.until_phase("web", "Running")
        mount(f"{folder}.old")
        await trio.sleep(shown_s)
        assert (f"moved away from {folder}," in verdict().reason) == (type_ == "ext4")
        mount(f"{folder}/deleted")
        await trio.sleep(600)
        assert "still uses" not in verdict().reason
        mount(f"{folder}//deleted")  # A person has removed the folder and made it again.
        await trio.sleep(shown_s)
        is_reported = f"still uses the removed folder {folder}," in verdict().reason
        assert is_reported == ("edgek project history default" in verdict().remedy)
        assert is_reported == (type_ == "ext4")

        mount(folder)
        rig.runtime.finish(rig.runtime.find("main").id, 1)
        await trio.sleep(shown_s)
        assert "still uses" not in verdict().reason


async def test_a_pod_does_not_wait_for_the_checks_of_other_folders(node, autojump_clock, tmp_path):
    async with node() as rig:
        for name in ("slow-1", "slow-2", "slow-3", "data"):
            (tmp_path / name).mkdir()
            rig.claim(name, hostPath={"path": str(tmp_path / name)})
        await rig.until(lambda: len(rig.board.volumes) == 4)
        rig.root.dead = str(tmp_path / "slow")
        await rig.until(lambda: rig.root.hanging)
        rig.user()
        await rig.until_phase("web", "Running")
        assert not any(report.problem for report in rig.board.volumes), "a check timed out first"


async def test_the_folders_of_a_disk_are_checked_by_one_helper(node, autojump_clock, tmp_path):
    async def helpers_of_a_round(rig):
        await trio.sleep(CHECK_S)
        before = rig.root.helpers
        await trio.sleep(CHECK_S)
        return rig.root.helpers - before

    async with node() as rig:
        counts = []
        for names in (["a"], ["b", "c", "d"]):
            for name in names:
                (tmp_path / name).mkdir()
                rig.claim(name, hostPath={"path": str(tmp_path / name), "type": "Directory"})
            counts.append(await helpers_of_a_round(rig))
        assert counts[0] == counts[1] > 0

        (tmp_path / "c").rmdir()
        await rig.until(lambda: any(report.problem for report in rig.board.volumes))
        assert [r.path for r in rig.board.volumes if r.problem] == [str(tmp_path / "c")]


async def test_features_follow_the_disk_and_are_never_tried_out_among_data(node, autojump_clock):
    async with node() as rig:
        folder = rig.mounts.with_name("folder")
        folder.mkdir()
        os.utime(folder, (1, 1))
        rig.mounts.write_text("1 0 0:51 / / rw - nfs4 nas:/a rw\n")
        rig.claim("static", hostPath={"path": str(folder)})
        await rig.use(claim="static")
        await trio.sleep(70)
        assert rig.report("pvc-static").hard_links is None, "edgek has no directory there"

        rig.claim()
        await rig.use()
        await rig.restart()
        rig.root.asked.clear()
        await trio.sleep(70)
        assert rig.report("pvc-static").hard_links is rig.report().hard_links is True
        assert {request["do"] for request in rig.root.asked} == {"inspect"}
        assert folder.stat().st_mtime == 1

        rig.mounts.write_text("1 0 0:51 / / rw - nfs other:/b rw,nolock\n")
        await trio.sleep(70)
        assert (rig.report().hard_links, rig.report().locks) == (None, False)
