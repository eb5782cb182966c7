"""The CronJob controller, on the real store and cache. A bench starts at a full hour."""

import pytest

from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.job import Job
from edgek.cluster.store.api import PutStatus
from edgek.status.behaviours import registry as behaviours
from tests.support.benches.controllerkit import START, Bench
from tests.support.objects.jobkit import HOUR, YEAR, active, cron, cron_doc, end, runs, start


def scheduled(**spec):
    bench = Bench()
    start(bench, cron_doc(**spec))
    return bench


def jobs(bench):
    return bench.snapshot.list(Job)


def run_for(bench, hours, code=0):
    for _ in range(hours):
        bench.advance(HOUR)
        for pod in active(bench):
            end(bench, pod, code)


def unsettled(bench):
    return {key.kind for key, _ in behaviours.summary(bench.snapshot, bench.now).objects}


@pytest.mark.parametrize("suspend", [False, True])
@pytest.mark.parametrize("change", [{"schedule": "0 1 * * *"}, {"timeZone": "Etc/GMT-3"}])
def test_a_time_before_the_last_change_of_the_schedule_was_not_missed(change, suspend):
    hour = START // HOUR % 24
    change = {k: v.replace("0 1", f"0 {(hour + 1) % 24:.0f}") for k, v in change.items()}
    bench = scheduled(schedule=f"0 {(hour + 4) % 24:.0f} * * *", suspend=suspend)
    bench.advance(2 * HOUR)
    bench.edit(CronJob, "tick", lambda doc: doc["spec"].update(change))
    bench.advance(60)
    bench.edit(CronJob, "tick", lambda doc: doc["spec"].update(suspend=False))
    bench.advance(24 * HOUR)
    assert runs(bench) == [25]


def test_another_edit_keeps_a_missed_time():
    bench = scheduled(suspend=True)
    bench.advance(1.5 * HOUR)
    bench.edit(CronJob, "tick", lambda doc: doc["spec"].update(suspend=False, timeZone="UTC"))
    bench.advance(60)
    assert runs(bench) == [1]


def test_each_time_runs_once_and_nothing_is_written_in_between():
    bench = scheduled()
    run_for(bench, 5)
    assert (runs(bench), len(jobs(bench)), len(bench.pods())) == ([1, 2, 3, 4, 5], 3, 3)
    status = cron(bench).status
    assert status.last_schedule_time.timestamp() == START + 5 * HOUR
    assert (status.last_successful_time, status.active) == (status.last_schedule_time, ())
    revision = bench.store.revision()
    bench.advance(HOUR - 1)
    assert bench.store.revision() == revision


@pytest.mark.parametrize(
    "spec", [{"job": {"ttlSecondsAfterFinished": 0}}, {"successfulJobsHistoryLimit": 0}]
)
def test_a_removed_job_does_not_return_after_a_power_cut(spec):
    bench = scheduled(**spec)
    run_for(bench, 1)
    bench.commit(PutStatus(cron(bench).key, {}))
    bench.boot()
    bench.advance(60)
    assert (runs(bench), jobs(bench)) == ([1], ())
    assert cron(bench).status.last_successful_time is not None


@pytest.mark.parametrize(
    ("policy", "started", "running"),
    [("Allow", [1, 2, 3], 3), ("Forbid", [1], 1), ("Replace", [1, 2, 3], 1)],
)
def test_concurrency_policy(policy, started, running):
    bench = scheduled(concurrencyPolicy=policy)
    bench.advance(3.5 * HOUR)
    assert (runs(bench), len(active(bench))) == (started, running)
    assert [ref.uid for ref in cron(bench).status.active] == [j.metadata.uid for j in jobs(bench)]
    end(bench, active(bench)[0])
    assert runs(bench)[-1] == 3


@pytest.mark.parametrize(("deadline_s", "started"), [(None, [50]), (600, [50]), (599, [])])
def test_after_a_host_was_off_only_the_latest_time_runs_and_only_before_its_deadline(
    deadline_s, started
):
    bench = scheduled(startingDeadlineSeconds=deadline_s)
    bench.now += 50 * HOUR + 600
    bench.boot()
    bench.advance(HOUR)
    assert runs(bench) == [*started, 51]
    assert ("MissSchedule" in dict(bench.events())) == (not started)


def test_a_suspended_schedule_catches_up_once():
    bench = scheduled(suspend=True)
    bench.advance(3.5 * HOUR)
    assert runs(bench) == []
    bench.edit(CronJob, "tick", lambda doc: doc["spec"].update(suspend=False))
    bench.settle()
    assert runs(bench) == [3]


def test_a_clock_that_jumps_a_year_forward_and_is_corrected():
    bench = scheduled()
    run_for(bench, 1)
    bench.now += YEAR
    run_for(bench, 3)
    bench.now -= YEAR
    run_for(bench, 3)
    assert runs(bench) == [1, 8761, 8762, 8763, 8764, 5, 6, 7]
    assert [int(j.metadata.name[5:]) * 60 - START for j in jobs(bench)] == [
        5 * HOUR,
        6 * HOUR,
        7 * HOUR,
    ]
    assert cron(bench).status.last_successful_time.timestamp() == bench.now


@pytest.mark.parametrize("wrong", [60.0, START - YEAR])
def test_a_clock_in_the_past_neither_silences_the_schedule_nor_repeats_the_last_run(wrong):
    bench = scheduled(job={"ttlSecondsAfterFinished": 0})
    run_for(bench, 1)
    bench.now = wrong
    bench.boot()
    run_for(bench, 2)
    assert len(runs(bench)) == 3
    bench.now = START + 1.5 * HOUR
    run_for(bench, 1)
    assert runs(bench)[3:] == [2]


def test_a_small_step_back_repeats_nothing():
    bench = scheduled(successfulJobsHistoryLimit=0)
    run_for(bench, 3)
    bench.now -= 2 * HOUR
    run_for(bench, 3)
    assert runs(bench) == [1, 2, 3, 4]


@pytest.mark.parametrize(("ttl_s", "kinds"), [(None, {"CronJob", "Job"}), (0, {"CronJob"})])
def test_a_failed_run_is_unsettled_until_a_later_one_succeeds(ttl_s, kinds):
    bench = scheduled(job={"backoffLimit": 0, "ttlSecondsAfterFinished": ttl_s})
    assert (
        "next run at 2027-01-15 09:00 UTC"
        in behaviours.settled(cron(bench), bench.snapshot, bench.now).reason
    )
    run_for(bench, 2, code=1)
    assert unsettled(bench) == kinds
    run_for(bench, 1)
    assert unsettled(bench) == set()
