"""The snapshots and restores of a project, with a node that only marks its volumes."""

import pytest

from edgek.api.apps import Deployment
from edgek.api.cluster import Member
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.kinds.workloadpolicy import WorkloadPolicy
from edgek.api.meta import ObjectMeta
from edgek.api.stored.group_record import REVERTING, STOPPING
from edgek.api.stored.point_requests import DONE, REFUSED
from edgek.cluster.cache.node_liveness import Away, NodeLiveness
from edgek.controllers.runtime.writes import create
from edgek.projects.updates import history
from edgek.projects.updates.attempts import project_attempts
from edgek.projects.updates.points import new_points, point_requests, restore_plan
from tests.support.benches.controllerkit import NODE
from tests.support.benches.groupkit import group_policy, member
from tests.support.objects.storagekit import manifest
from tests.unit.projects.updates.grouped import NEW, OLD, WithHistory, web


@pytest.mark.parametrize(
    ("image", "later_s", "is_used"),
    [("web:2", 5, True), ("tool:1", 5, False), ("web:2", new_points.REUSE_S + 5, False)],
)
def test_an_update_goes_back_to_the_point_just_taken_for_its_image(image, later_s, is_used):
    bench = WithHistory()
    point = bench.take(image)
    bench.work(later_s)
    bench.update()
    bench.crash("web")
    bench.work()
    (target,) = bench.restored
    assert (target == point, bench.running()) == (is_used, OLD)


def test_plain_manifests_go_back_without_a_policy_and_an_added_workload_stays():
    bench = WithHistory(group_policy(ruled=False))
    bench.delete(WorkloadPolicy, "project")
    point = bench.take()
    bench.update()
    bench.apply(member("tool"))
    bench.work()
    (note,) = restore_plan.named("default", point, bench.snapshot).notes
    assert "tool was added since" in note
    assert bench.restore(point).request.outcome == DONE
    assert bench.running() == {*OLD, "tool:1"}
    bench.apply(web(3))
    bench.work()
    assert (bench.running(), len(bench.points())) == ({"db:1", "web:3", "tool:1"}, 2)


def test_a_project_without_workloads_is_saved_and_restored():
    bench = WithHistory()
    for name in ("web", "db"):
        bench.delete(Deployment, name)
    point = bench.take()
    assert (bench.restore(point).request.outcome, bench.restored) == (DONE, [point])


def test_a_restore_that_cannot_save_the_present_changes_nothing():
    bench = WithHistory()
    bench.update()
    (point,) = bench.points()
    bench.fails_in = STOPPING
    request = bench.restore(point).request
    assert request.outcome == REFUSED
    assert f"{point} --discard-present" in request.remedy
    assert (bench.running(), bench.restored, bench.losses()) == (NEW, [], [])


def test_a_rollback_goes_on_without_a_removed_folder_and_its_point_says_so():
    bench = WithHistory()
    bench.update()
    bench.is_removed = True
    bench.crash("web")
    bench.work()
    point, saved = bench.points()
    assert (bench.running(), bench.restored) == (OLD, [point])
    spec = bench.snapshot.get(RestorePoint, "default", saved).spec
    assert (spec.claims, spec.lacks) == ((), ("tables",))
    assert [loss.point for loss in bench.losses()] == [""]
    assert bench.restore(saved).request.outcome == DONE
    assert (bench.running(), bench.restored) == (NEW, [point])


def test_a_stuck_restore_of_a_removed_folder_can_be_undone():
    bench = WithHistory()
    bench.update()
    bench.is_removed = True
    bench.fails_in = REVERTING
    bench.restore(bench.points()[0])
    assert bench.restore(bench.points()[1]).request.outcome == DONE
    assert (bench.running(), bench.restored) == (NEW, [])


def test_a_rollback_that_cannot_save_the_present_waits_for_a_discard():
    bench = WithHistory()
    bench.update()
    (point,) = bench.points()
    bench.fails_in = STOPPING
    bench.crash("web")
    bench.work(600)
    assert f"{point} --discard-present" in bench.state().wait.remedy
    assert all(map(bench.why_held, bench.live()))
    assert bench.restore(point, discards=True).request.outcome == DONE
    assert (bench.running(), bench.points()) == (OLD, [point])
    assert [loss.point for loss in bench.losses()] == [""]


@pytest.mark.parametrize("is_rollback", [False, True])
def test_the_advice_to_keep_the_present_on_another_disk_ends_with_the_old_version(is_rollback):
    bench = WithHistory()
    bench.update()
    (point,) = bench.points()
    bench.fails_in = STOPPING
    if is_rollback:
        bench.crash("web")
        bench.work()
    refusal = bench.state().wait if is_rollback else bench.restore(point).request
    assert "`edgek volume cp -n default tables:/ tables`" in refusal.remedy
    for name in ("web", "db"):
        bench.scale(name, 0)
    bench.work()
    assert (list(bench.pods()), bench.restored) == ([], [])
    assert bench.restore(point, discards=True).request.outcome == DONE
    for name in ("db", "web"):
        bench.scale(name, 1)
    bench.work()
    assert (bench.running(), bench.restored) == (OLD, [point])


def test_a_restore_of_the_point_that_a_rollback_is_restoring_rewinds_once():
    bench = WithHistory()
    bench.update()
    (point,) = bench.points()
    bench.crash("web")
    saved = bench.restore(point).request.point
    assert (bench.restored, bench.points()) == ([point], [point, saved])


def test_a_restore_that_has_begun_to_rewind_is_not_cancelled_but_can_get_another_target():
    bench = WithHistory()
    first = bench.take()
    bench.update()
    second = bench.take()
    bench.fails_in = REVERTING
    stuck = bench.restore(first).request
    bench.commit(*point_requests.cancel(history.of("default", bench.snapshot), stuck.id))
    bench.work(600)
    assert bench.running() == set()
    bench.restore(second)
    bench.fails_in = ""
    bench.work()
    assert (bench.restored, bench.running()) == ([second], NEW)


def test_a_stuck_restore_goes_on_without_a_claim_that_is_left_out():
    bench = WithHistory()
    bench.update()
    bench.fails_in = REVERTING
    assert "--leave-out tables" in bench.restore(bench.points()[0]).wait.remedy
    bench.apply(group_policy(restorePoints={"leaveOut": ["tables"]}))
    bench.work()
    assert (bench.restored, bench.running()) == ([], OLD)


def test_writes_that_an_undo_has_regained_are_reported_when_they_are_lost_again():
    bench = WithHistory()
    start = bench.take()
    written_at = bench.now

    def is_reported():
        return any(loss.since < written_at < loss.until for loss in bench.losses())

    bench.work()
    with_write = bench.restore(start).request.point
    without_write = bench.take()
    assert is_reported()
    bench.restore(with_write)
    assert not is_reported()
    bench.restore(without_write)
    assert is_reported()


@pytest.mark.parametrize("lacking", ["tables", "tables/base"])
def test_another_target_must_have_all_that_a_stuck_restore_may_have_rewound(lacking):
    bench = WithHistory()
    whole = bench.take()
    bench.update()
    bench.apply(group_policy(restorePoints={"leaveOut": [lacking]}))
    partial = bench.take()
    bench.apply(group_policy())
    bench.fails_in = REVERTING
    bench.restore(whole)
    request = bench.restore(partial).request
    assert request.outcome == REFUSED
    assert f"may have rewound {lacking}," in request.problem


def test_the_plan_names_a_sub_folder_that_was_left_out_after_the_point():
    bench = WithHistory()
    point = bench.take()
    bench.apply(group_policy(restorePoints={"leaveOut": ["tables/base"]}))
    (note,) = restore_plan.named("default", point, bench.snapshot).notes
    assert note == "tables/base is left out, so earlier versions run on its present data"
    assert restore_plan.named("default", bench.take(), bench.snapshot).notes == ()


def start_alone(bench):
    """Make the node one of two members, which has not heard the other since it started."""
    for name in (NODE, "other"):
        if bench.snapshot.get(Member, "", name) is None:
            bench.commit(create(Member(metadata=ObjectMeta(name=name))))
    bench.cache.present(NodeLiveness({"other": Away(bench.now)}, unheard=True))
    bench.work()


def test_one_of_two_hosts_updates_and_restores_after_it_has_started_alone():
    bench = WithHistory()
    start_alone(bench)
    bench.update()
    assert (bench.restore(bench.points()[0]).request.outcome, bench.running()) == (DONE, OLD)


def test_a_host_that_has_started_without_its_replicas_host_says_what_it_waits_for():
    bench = WithHistory()
    point = bench.take()
    bench.apply(manifest("VolumeReplica", "spare", "edgek.dev/v1", spec={"claimName": "tables"}))
    start_alone(bench)
    bench.apply(web(2))
    request = bench.ask(point_requests.ask_snapshot)
    plan = restore_plan.named("default", point, bench.snapshot)
    for told in (request.wait, bench.state().wait, plan):
        assert "edgek node remove other" in told.remedy
    assert (bench.running(), bench.points()) == (OLD, [point])


@pytest.mark.parametrize("discards", [False, True])
def test_a_restore_says_that_it_saves_the_present_only_if_it_does(discards):
    bench = WithHistory()
    point = bench.take()
    record = history.of("default", bench.snapshot)
    bench.commit(*point_requests.ask_restore(record, "1", bench.now, point, discards=discards))
    bench.settle()
    attempt = project_attempts.under_way("default", bench.snapshot)
    (wait,) = project_attempts.waits(attempt, bench.snapshot)
    assert ("is being saved" in str(wait)) != discards
