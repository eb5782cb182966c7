"""When the backups of a BackupSchedule are rehearsed, and what a failed rehearsal changes."""

import pytest
import trio
from attrs import evolve

from edgek.api.kinds.backupschedule import REHEARSE
from edgek.cluster.store.api import Replace
from edgek.status.behaviours.backupschedule import BACKUP_SCHEDULE
from edgek.storage.backup import schedules
from edgek.storage.backup.rehearsals import SAMPLE_BYTES
from tests.support.storage.offsitekit import bound
from tests.support.storage.schedule_world import DAY, KEY, ScheduleLeader

SAMPLES = [("blog/a", SAMPLE_BYTES // 2), ("blog/b", SAMPLE_BYTES // 2), ("shop/c", SAMPLE_BYTES)]


@pytest.fixture
async def it(monkeypatch):
    monkeypatch.setattr(schedules, "RECHECK_S", 3600)
    async with ScheduleLeader().agent() as world:
        world.repository.volumes = dict.fromkeys("abc", "n")
        world.repository.docs = [*bound("a", "b", namespace="blog"), *bound("c", namespace="shop")]
        yield world


def status(it):
    return it.cache.snapshot.find(KEY).status


def why(it):
    snapshot = it.cache.snapshot
    return "\n".join(BACKUP_SCHEDULE.why(snapshot.find(KEY), snapshot, it.wall()))


async def ask(it, value, wait_s=20):
    doc = it.store.get(KEY)
    meta = doc["metadata"] | {"annotations": doc["metadata"]["annotations"] | {REHEARSE: value}}
    await it.store.commit([Replace(KEY, doc | {"metadata": meta})])
    await trio.sleep(wait_s)


async def test_a_sample_is_rehearsed_after_the_first_run_and_with_each_weekly_check(it):
    await it.apply()
    assert it.repository.rehearsed == SAMPLES
    assert {"uid-a", "uid-b", "uid-c"} == set(status(it).saved())
    await trio.sleep(6 * DAY)
    assert it.repository.rehearsed == SAMPLES
    assert "rehearsal of blog: 6d ago, restored and compared 6 of 14 files" in why(it)
    await trio.sleep(2 * DAY)
    assert it.repository.rehearsed == SAMPLES * 2


async def test_a_failure_is_told_until_a_requested_rehearsal_passes_and_backups_go_on(it):
    it.repository.unrestorable["shop/c"] = "Damaged"
    await it.apply()
    verdict = it.verdict()
    assert (verdict.state, "protect --check" in verdict.remedy) == ("Unsettled", True)
    assert "backup of shop" in verdict.reason
    assert "./a.jpg" in verdict.reason
    it.repository.unrestorable.clear()
    await trio.sleep(8 * DAY)
    assert it.wall() - status(it).last_success_time.timestamp() < DAY
    assert it.verdict().state == "Unsettled", "a sample could miss the damaged file"
    points = it.repository.points()
    await ask(it, "1")
    assert (status(it).rehearsed, it.verdict().state) == ("1", "Settled")
    assert [(last.project, last.files) for last in status(it).rehearsals] == [
        ("blog", 14),
        ("shop", 7),
    ]
    assert it.repository.points() == points


@pytest.mark.parametrize("reason", ["Unreachable", "NoRoom"])
async def test_one_that_cannot_run_changes_no_verdict_and_follows_the_next_run(it, reason):
    it.repository.unrestorable["shop/c"] = reason
    await it.apply()
    assert it.verdict().state == "Settled"
    assert "rehearsal of shop: the latest could not run" in why(it)
    it.repository.unrestorable.clear()
    await trio.sleep(DAY)
    assert (status(it).rehearsals[1].files, status(it).rehearsals[1].not_run) == (3, None)


async def test_a_request_is_answered_when_the_repository_is_not(it):
    await it.apply()
    before = status(it).rehearsals
    it.repository.failing["snapshots"] = "it is off"
    await ask(it, "1")
    assert status(it).rehearsed == "1"
    assert status(it).rehearsals == tuple(evolve(last, not_run="it is off") for last in before)


async def test_a_long_rehearsal_gives_way_to_each_run_and_goes_on_after_it(it):
    it.offset -= it.wall() % 3600
    await it.apply(schedule="0 * * * *")
    it.repository.rehearsal_s = 1500
    await ask(it, "1", wait_s=3 * 3600)
    assert (status(it).rehearsed, status(it).progress) == ("1", None)
    assert it.repository.rehearsed.count(("blog/a", "all")) == 1
    assert it.repository.rehearsed.count(("shop/c", "all")) == 2
