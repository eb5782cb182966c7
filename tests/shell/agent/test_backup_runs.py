"""One repository, host or project never holds up another in the runs of a BackupSchedule."""

import json
import re
from unittest.mock import Mock

import pytest
import trio

from edgek.api.kinds.backupschedule import AWAITED, BackupSchedule, BackupScheduleStatus
from edgek.api.kinds.node import PART_TIME
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.node_liveness import EVERYBODY, Away, NodeLiveness
from edgek.cluster.store.api import Apply, PutStatus
from edgek.controllers.storage import losses
from edgek.projects.updates.points import restore_plan
from edgek.sources.filedrop import records
from edgek.sources.filedrop.core import Applied
from edgek.storage.backup import schedules
from edgek.storage.offsite import layout
from tests.support.storage.offsitekit import ONLY_ONE, bound
from tests.support.storage.schedule_world import DAY, KEY, ScheduleLeader

HOUR = 3600
PROJECTS = "abcde"


@pytest.fixture
async def it(monkeypatch):
    """Five projects, each with one claim of its own name."""
    monkeypatch.setattr(schedules, "RECHECK_S", HOUR)  # Weeks then pass quickly.
    async with ScheduleLeader().agent() as world:
        world.repository.volumes = dict.fromkeys(PROJECTS, "n")
        for name in PROJECTS:
            claim, volume = bound(name, namespace=name)
            world.repository.docs += [claim, volume]
            stored = claim | {"metadata": {"name": name, "namespace": name}}
            await world.store.commit([Apply(ObjectKey(claim["kind"], name, name), stored)])
        yield world


def whole(it, project):
    """Return the points that have the project whole."""
    points = layout.project_points(it.repository.saved, project)
    return [each.point for each in points if each.is_whole]


def status(it):
    return it.cache.snapshot.find(KEY).status


async def until_sending(it, volume):
    """Wait for the next scheduled run, until it has begun to send the volume."""
    it.repository.takes_s[volume] = 120
    it.repository.calls.clear()
    await trio.sleep(it.cache.snapshot.find(KEY).next_run(it.wall()) - it.wall() + 30)
    assert it.repository.calls[-1] == volume


async def test_a_stall_is_told_within_minutes_and_is_waited_for_only_once(it):
    await it.apply(wait_s=60)
    await until_sending(it, "pvc-a")
    it.repository.is_stalled = True
    await trio.sleep(300)
    assert (it.verdict().state, "has not answered" in it.verdict().reason) == ("Unsettled", True)
    await trio.sleep(HOUR)
    assert [call for call in it.repository.calls if call.startswith("pvc-")] == ["pvc-a"]
    it.repository.is_stalled = False
    await trio.sleep(HOUR)
    assert (it.verdict().state, it.complete()) == ("Settled", [True, True])


async def test_a_silent_member_costs_one_wait_and_the_other_hosts_are_saved(it):
    it.repository.volumes |= dict.fromkeys("abcd", "far")
    await it.apply(wait_s=60)
    await until_sending(it, "pvc-a")
    it.repository.silent = {"far"}
    await trio.sleep(320)
    assert "node far: it is silent" in it.verdict().reason
    assert [len(whole(it, project)) for project in "ae"] == [1, 2]


async def test_a_failure_is_told_while_a_later_project_is_still_being_sent(it):
    it.repository.failing["pvc-a"] = "its disk is gone"
    it.repository.takes_s["pvc-b"] = 1800
    await it.apply(wait_s=60)
    assert (it.verdict().state, "its disk is gone" in it.verdict().reason) == ("Unsettled", True)


async def test_an_upload_of_days_lets_the_other_projects_go_first_and_is_not_pruned(it):
    it.repository.takes_s["pvc-a"] = 3.5 * DAY
    await it.apply(keep=ONLY_ONE, wait_s=2 * HOUR)
    assert [len(whole(it, project)) for project in "ab"] == [0, 1]
    assert it.verdict().state == "Settling"
    await trio.sleep(3 * DAY)
    assert it.wall() - whole(it, "b")[-1].time < DAY
    assert "forget" in it.repository.calls
    assert "prune" not in it.repository.calls
    await trio.sleep(DAY)
    assert (it.verdict().state, it.complete(), it.repository.unpruned) == ("Settled", [True], 0)


async def test_a_missing_disk_costs_its_project_no_backup_and_the_others_still_expire(it):
    await it.apply(keep=ONLY_ONE | {"daily": 3}, wait_s=5 * DAY)
    before = whole(it, "a")
    it.repository.failing["pvc-a"] = "its disk is gone"
    await trio.sleep(10 * DAY)
    assert (len(before), whole(it, "a")) == (3, before)
    assert it.complete() == [True] * 3 + [False] * 3
    assert it.repository.unpruned == 0


async def test_nothing_is_removed_after_a_partial_run_unless_the_check_passes(it):
    await it.apply(keep=ONLY_ONE, wait_s=60)
    it.repository.failing = {"pvc-a": "its disk is gone", "check": "it is damaged"}
    await trio.sleep(4 * DAY)
    assert "forget" not in it.repository.calls
    assert any("it is damaged" in problem for problem in status(it).problems)


async def test_backups_of_many_files_expire_in_batches_or_with_the_check_or_for_room(it):
    it.repository.has_many_files = True
    counts = []
    for run in range(10):
        await it.apply(keep=ONLY_ONE, run=str(run), wait_s=60)
        counts.append(len(it.complete()))
    assert counts == [1, 2, 3, 4, 5, 6, 7, 1, 2, 3]
    assert [it.repository.calls.count(each) for each in ("check", "prune")] == [2, 1]
    it.repository.capacity = it.repository.parts()
    await it.apply(keep=ONLY_ONE, run="full", wait_s=120)
    assert (it.verdict().state, it.complete()) == ("Settled", [True])
    await it.apply(keep=ONLY_ONE, checkInterval="1m", wait_s=60)
    assert (it.complete(), it.repository.unpruned) == ([True], 0)


async def fill(it, lacks_room_for=()):
    """Make four backups, and have the repository lack the room for a fifth."""
    keep = ONLY_ONE | {"last": 4}
    for run in "1234":
        await it.apply(keep=keep, run=run, wait_s=60)
    it.repository.capacity = it.repository.parts()
    it.repository.lacks_room_for = set(lacks_room_for)
    before = it.repository.points()
    await it.apply(keep=keep, run="5", wait_s=2 * DAY)
    assert set(before) <= set(it.repository.points()), "lack of room removes nothing"
    return json.loads(re.search(r"{.*}", it.verdict().remedy)[0])["spec"]["keep"]


@pytest.mark.parametrize("lacks_room_for", [(), ("check", "forget", "prune")])
async def test_the_lower_keep_that_is_advised_frees_a_full_repository(it, lacks_room_for):
    keep = await fill(it, lacks_room_for)
    assert keep == ONLY_ONE | {"last": 2}
    assert "is full" in it.verdict().reason
    assert "free about 1000" in it.verdict().remedy
    await it.apply(keep=keep, run="5", wait_s=60)
    assert (it.verdict().state, it.complete()) == ("Settled", [True, True])


async def test_the_keep_of_a_schedule_from_a_file_is_lowered_in_that_file(it):
    record = records.document("n2", Applied("site.yaml", "hash", "1", {KEY: "uid"}), "/etc/edgek")
    await it.store.commit([Apply(records.key_of("n2", "site.yaml"), record)])
    assert await fill(it) == ONLY_ONE | {"last": 2}
    assert "on host n2, lower the schedule's keep in /etc/edgek/site.yaml" in it.verdict().remedy
    assert "edgek patch" not in it.verdict().remedy


async def test_an_index_that_was_not_written_is_rebuilt_before_anything_is_sent(it):
    keep = await fill(it, ["prune"])
    it.repository.failing["prune in place"] = "the connection is lost"
    await it.apply(keep=keep, run="5", wait_s=25)
    assert it.repository.calls[-1] == "prune in place"
    it.repository.calls.clear()
    it.repository.failing.clear()
    await trio.sleep(120)
    assert it.repository.calls[:2] == ["snapshots", "rebuild-index"]
    assert it.verdict().state == "Settled"


async def test_a_full_repository_with_one_backup_is_not_promised_room(it):
    await it.apply(wait_s=60)
    it.repository.capacity = it.repository.parts()
    await it.apply(run="2", wait_s=120)
    prunes = it.repository.calls.count("prune")
    await trio.sleep(HOUR)
    assert it.verdict().steps[-1].text().startswith("no lower `keep` would free room")
    assert it.repository.calls.count("prune") == prunes, "retries do not prune again"


async def roll_back(it):
    claim = it.cache.snapshot.get(PersistentVolumeClaim, "a", "a")
    loss = losses.Loss("it was restored", it.wall() - DAY, it.wall(), reason=losses.ROLLBACK)
    await it.store.commit(losses.report(claim, loss))


async def test_each_rollback_starts_a_run_that_pushes_out_no_backup(it):
    await it.apply(keep=ONLY_ONE, wait_s=60)
    for count in (2, 3):
        await roll_back(it)
        rolled_back_at = it.wall()
        await trio.sleep(HOUR)
        assert it.complete() == [True] * count
        assert 0 < whole(it, "a")[-1].time - rolled_back_at < 60
    await trio.sleep(DAY)
    assert it.complete() == [True]


async def test_a_rollback_during_a_run_is_followed_by_another(it):
    await it.apply(wait_s=60)
    await until_sending(it, "pvc-b")
    await roll_back(it)
    await trio.sleep(HOUR)
    assert it.repository.calls.count("pvc-a") == 2


async def test_a_rollback_of_a_project_that_is_not_saved_starts_no_run(it):
    it.repository.docs.append({"kind": "Namespace", "metadata": {"name": "b"}})
    await it.apply(namespaces=["b"], wait_s=60)
    await roll_back(it)
    await trio.sleep(HOUR)
    assert it.complete() == [True]


async def switch_off_bench(it, part_time="true"):
    """Put the project "a" and an image on a host that is off."""
    key, meta = ObjectKey("Node", "", "far"), {"name": "far", "labels": {PART_TIME: part_time}}
    await it.store.commit([Apply(key, {"apiVersion": "v1", "kind": "Node", "metadata": meta})])
    uid = it.store.get(key)["metadata"]["uid"]
    await it.store.commit([PutStatus(key, {"images": [{"names": ["localhost/app:1"]}]}, uid)])
    it.repository.volumes["a"] = "far"
    it.repository.silent = {"far"}
    it.repository.missing = {"image app: out of reach": {"image": "localhost/app:1"}}
    it.cache.present(NodeLiveness(away={"far": Away(it.wall())}))


async def test_a_complete_run_awaits_no_host_that_an_earlier_release_left_in_its_status(it):
    stored = BackupSchedule(status=BackupScheduleStatus(phase="Succeeded", facts={AWAITED: "far"}))
    leader = schedules._Leader(Mock(schedule=stored, cache=it.cache), Mock())
    assert not leader._has_host_returned()  # It would interrupt each rehearsal.


async def test_a_part_time_host_keeps_its_last_backup_and_is_saved_when_it_returns(it):
    await it.apply(keep=ONLY_ONE, wait_s=60)
    before, success = whole(it, "a"), status(it).last_success_time
    await switch_off_bench(it)
    await trio.sleep(3 * DAY)
    assert (it.verdict().state, it.verdict().warnings) == ("Settled", ())
    assert it.verdict().reason == "the last backup lacks what is on the part-time host far"
    assert (status(it).phase, status(it).last_success_time) == ("Partial", success)
    lack = "claim a/a on node far: that part-time host was off"
    assert f"the last backup lacks {lack}" in status(it).warnings
    assert lack in it.repository.files[status(it).point][0]["missing"]

    await trio.sleep(5 * DAY)
    assert (whole(it, "a"), it.complete()) == (before, [True, False])
    assert whole(it, "b")[-1].time > it.wall() - DAY
    assert it.verdict().warnings[0].remedy.startswith("switch host far on")

    it.repository.silent, it.repository.missing, it.repository.calls = set(), {}, []
    it.cache.present(EVERYBODY)
    await trio.sleep(60)
    assert [call for call in it.repository.calls if call.startswith("pvc-")] == ["pvc-a"]
    assert (status(it).phase, status(it).warnings, it.complete()) == ("Succeeded", (), [True])
    assert (it.verdict().reason, it.verdict().warnings) == ("", ())


async def test_only_the_absence_of_a_part_time_host_is_excused(it):
    await it.apply(wait_s=60)
    await switch_off_bench(it)
    it.repository.failing["pvc-b"] = "its disk is gone"
    await it.apply(run="1", wait_s=60)
    assert it.verdict().reason == "the backup failed: claim b/b on node n: its disk is gone"
    it.repository.failing.clear()
    await trio.sleep(600)
    assert it.verdict().state == "Settled"
    await switch_off_bench(it, part_time="false")
    await trio.sleep(600)
    assert it.verdict().state == "Unsettled"


async def test_a_lock_fails_no_complete_backup_and_its_end_is_noticed_within_minutes(it):
    it.repository.failing["check"] = "the repository /r is locked by another restic; wait"
    await it.apply(wait_s=2.5 * HOUR)
    assert it.verdict().reason.startswith("the backup was made, but the check and cleanup")
    it.repository.failing.clear()
    await trio.sleep(330)
    assert (it.verdict().state, it.complete()) == ("Settled", [True])


async def test_the_runs_after_restores_hide_no_failed_check_and_cost_no_other_backup(it):
    it.repository.failing["check"] = "it is damaged"
    await it.apply(keep=ONLY_ONE, wait_s=60)
    (good,) = whole(it, "b")
    for _ in range(3):
        await roll_back(it)
        await trio.sleep(60)
        assert "it is damaged" in it.verdict().reason
    it.repository.failing.clear()
    await trio.sleep(HOUR)
    assert (it.verdict().state, whole(it, "b")[0], len(whole(it, "b"))) == ("Settled", good, 4)


async def test_a_restore_announces_a_backup_of_other_projects(it):
    await it.apply(wait_s=1)
    assert "a backup of every project" in restore_plan.backup_notes("a", it.cache.snapshot)[0]
    for spec in ({"namespaces": ["a"]}, {"namespaces": ["b"]}, {"suspend": True}):
        await it.apply(wait_s=1, **spec)
        assert restore_plan.backup_notes("a", it.cache.snapshot) == []
