"""What a person is told before and during a project's snapshot, restore or rollback."""

from types import SimpleNamespace

import pytest

from edgek.api.core import Node
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.stored.group_record import REVERTING, STOPPING
from edgek.cli.output import status_page
from edgek.client import causes
from edgek.errors import Conflict
from edgek.procedures.restore import rewind
from edgek.projects.project import Project
from edgek.projects.updates.attempts import project_attempts
from edgek.projects.updates.points import restore_plan
from edgek.server.native import insight
from edgek.server.native.recovery import projects
from edgek.status.explain.updates import rewinds
from edgek.status.reports import project_reports
from edgek.status.reports.project_reports import activity
from tests.support.benches.controllerkit import NODE
from tests.support.benches.groupkit import member
from tests.support.benches.rollbackkit import PROBATION_S
from tests.support.objects.storagekit import manifest
from tests.unit.projects.updates.grouped import WithHistory


def question(bench, name, *, discards=False):
    point = bench.snapshot.get(RestorePoint, "default", name)
    plan = restore_plan.of(point, bench.snapshot)
    described = project_reports.described_plan(Project("default", bench.snapshot), point, plan)
    return "\n".join(rewind._plan_lines(described, discards=discards))


async def test_a_snapshot_is_refused_while_the_host_with_the_data_is_away(monkeypatch):
    bench = WithHistory()
    bench.see_away("other")
    assert project_attempts.data_host_wait("default", bench.snapshot) is None
    bench.see_away(NODE)
    monkeypatch.setattr(projects.project_rights, "require_snapshot", lambda *_: None)
    context = SimpleNamespace(config=bench.config, rights=None)
    with pytest.raises(Conflict, match=f"node {NODE} is unreachable") as refusal:
        await projects._snapshot(context, Project("default", bench.snapshot), None)
    assert refusal.value.hint.startswith("bring it back")


def test_the_first_remedy_for_an_absent_host_with_data_is_to_bring_it_back():
    bench = WithHistory()
    bench.see_away(NODE)
    remedy = bench.verdict(bench.snapshot.get(Node, "", NODE)).remedy
    assert remedy.index("bring it back") < remedy.index("failover") < remedy.index("node remove")


def test_a_crash_loop_is_not_to_be_dismissed_while_it_is_rolled_back():
    bench = WithHistory()
    bench.update()
    for restarts in range(1, 5):
        bench.start_again(bench.pod_of("web"), restarts)
        bench.now += 4
    bench.start_again(bench.pod_of("web"), 4, waiting="CrashLoopBackOff")
    assert bench.summary().causes[0].recurring
    bench.settle()
    first = bench.summary().causes[0]
    assert (first.remedy, first.recurring) == ("wait: its update is being rolled back", False)
    bench.fails_in = STOPPING
    bench.work()
    assert "--discard-present" in bench.summary().causes[0].remedy


def test_a_rewind_is_to_be_accepted_only_after_it_has_finished():
    bench = WithHistory()
    bench.fails_in = REVERTING
    bench.restore(bench.take())
    assert rewinds.steps("default", bench.snapshot)[0].text().startswith("let the restore finish")
    bench.fails_in = ""
    bench.work()
    assert rewinds.steps("default", bench.snapshot)[0].text().startswith("accept the rewind")


def test_the_age_of_a_rewind_does_not_pass_for_its_length():
    bench = WithHistory()
    bench.restore(bench.take())
    (reason,) = (cause.reason for cause in bench.summary().causes if "rewound" in cause.reason)
    assert causes.age({"reason": reason, "sinceSeconds": 30}) == " (reported 30s ago)"
    assert causes.age({"reason": "it crashes", "sinceSeconds": 30}) == " (30s)"


def test_the_status_names_a_project_for_as_long_as_it_is_on_probation():
    bench = WithHistory()

    def shown(*, may=True):
        context = SimpleNamespace(cache=bench.cache, may=lambda *_: may)
        report = {"node": NODE, "settled": {"state": "Settled"}, "unsettled": []}
        report |= {"unsettledCount": 0, "causes": []}
        return status_page.lines(report | insight._probation(context))[2:]

    assert shown() == []
    bench.update()
    assert shown() == ["Probation:   the update of default has not passed yet"]
    assert shown(may=False) == []
    bench.work(PROBATION_S + 1)
    assert shown() == []


def test_the_question_says_that_a_stuck_restore_has_already_saved_the_present():
    bench = WithHistory()
    first = bench.take()
    second = bench.take()
    assert "NOT saved" in question(bench, second, discards=True)
    bench.fails_in = REVERTING
    bench.restore(first)
    asked = question(bench, second, discards=True)
    assert f"has saved the present as {bench.points()[-1]}" in asked
    assert "--discard-present has no effect" in asked


def test_the_question_promises_no_undo_after_a_stuck_restore_has_discarded_the_present():
    lines = rewind._replacement_lines({"target": "monday", "undoPoint": ""}, discards=False)
    assert "you cannot undo this" in "\n".join(lines)


def test_the_question_names_the_values_that_a_full_quota_has_kept_out_of_the_point():
    bench = WithHistory()
    secret = manifest("Secret", "key", stringData={"a": "b"})
    bench.apply(secret, member("tool", volume={"secret": {"secretName": "key"}}))
    bench.work()
    whole = bench.take()
    bench.apply(manifest("ResourceQuota", "few", spec={"hard": {"secrets": "1"}}))
    assert "secret/key is not in the point, so deployment/tool" in question(bench, bench.take())
    assert "secret/key" not in question(bench, whole)


def test_a_stuck_rollback_fails_a_stop_only_once_it_replaces_the_data():
    bench = WithHistory()
    bench.update()
    bench.fails_in = STOPPING
    bench.crash("web")
    bench.work(600)
    assert "edgek stop" in bench.state().wait.remedy
    assert not activity(Project("default", bench.snapshot))["awaited"]
    bench.fails_in = REVERTING
    bench.work(600)
    assert activity(Project("default", bench.snapshot))["remedy"]
    bench.fails_in = ""
    bench.work(600)
    assert not activity(Project("default", bench.snapshot))["awaited"]
