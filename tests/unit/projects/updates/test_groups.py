"""Workloads that update as one, with the real controllers and verdicts."""

import json

import pytest
from attrs import evolve

from edgek.api.apps import Deployment
from edgek.api.kinds.job import Job
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.pod_state import COMPLETED
from edgek.api.meta import Condition
from edgek.api.policies import WorkloadPolicy
from edgek.api.stored.update_record import PREFIX, RETRY, merged, update_of
from edgek.controllers.runtime.writes import put_status
from edgek.controllers.storage.move_checks import why_immovable
from edgek.projects.updates.triggers import start_update
from tests.support.benches.groupkit import Project, database, group_policy, member
from tests.support.benches.rollbackkit import DEADLINE_S, PROBATION_S
from tests.support.paths import FIXTURES
from tests.unit.projects.updates.grouped import OLD, on_probation, take, taken, undo, web


def fail(bench, name="web"):
    bench.advance(10)
    bench.crash(name)
    bench.work()


def test_the_members_stop_for_one_snapshot_and_pass_together():
    bench = Project(*database(), web(1))
    bench.apply(web(2))
    bench.settle()
    assert (bench.state().phase, bench.running()) == ("Fetching", OLD)
    bench.work()
    assert (bench.steps, bench.running()) == (["Stopping"], {"web:2", "db:1"})
    assert "must stay" in why_immovable(bench.snapshot.list(PersistentVolume), bench.snapshot)
    assert bench.verdict(bench.deployment("db")).state == "Settling"
    bench.work(PROBATION_S + 1)
    assert (bench.state().phase, bench.summary().causes) == ("Passed", ())
    bench.log.clear()
    bench.boot()
    bench.advance(3600)
    assert bench.log == []


def test_one_fault_rolls_back_all_and_is_one_cause():
    bench = on_probation(*database(2))
    fail(bench)
    assert (bench.steps, bench.running()) == (["Stopping", "Reverting"], OLD)
    (cause,) = bench.summary().causes
    assert (cause.key.name, [key.name for key in cause.affects]) == ("web", ["db"])
    assert "container web exited soon after a restart" in cause.reason
    assert [reason for reason, _ in bench.events()].count("RolledBack") == 1


def test_an_unchanged_member_that_fails_rolls_back_the_changed_one():
    bench = on_probation()
    fail(bench, "db")
    (cause,) = bench.summary().causes
    assert bench.running() == OLD
    assert "Deployment db failed: " in cause.reason
    assert "rollout retry deployment/web" in cause.remedy


def test_a_member_that_crashes_because_another_is_broken_is_not_the_cause():
    bench = Project(*database(), web(1, needs="db=started"))
    bench.sick = {"db:2"}
    bench.apply(*database(2))
    bench.work()
    fail(bench)
    assert bench.state().phase == "Probation"
    bench.work(DEADLINE_S)
    assert (bench.state().cause.name, bench.running()) == ("db", OLD)


def test_crashes_while_the_database_starts_are_no_fault():
    bench = on_probation(needs="")
    bench.crash("web")
    bench.work()
    bench.run_pod(bench.pod_of("web"))
    bench.work(PROBATION_S + 1)
    assert bench.state().phase == "Passed"


def test_a_retry_of_any_member_tries_all_again():
    bench = on_probation(*database(2))
    fail(bench)
    asked = {RETRY: str(update_of(bench.deployment("db")).number)}
    bench.edit(Deployment, "db", lambda doc: doc["metadata"]["annotations"].update(asked))
    bench.work()
    assert (bench.steps[2:], bench.running()) == (["Stopping"], {"web:2", "db:2"})


def test_a_corrected_template_goes_back_to_the_first_snapshot():
    bench = on_probation()
    bench.run_pod(bench.pod_of("web"), ready=False)
    bench.apply(web(3))
    bench.work()
    assert bench.running() == {"web:3", "db:1"}
    fail(bench)
    assert (bench.steps, bench.running()) == (["Stopping", "Reverting"], OLD)


def test_an_image_after_a_working_one_gets_its_own_snapshot():
    bench = on_probation()
    bench.apply(web(3))
    bench.work()
    fail(bench)
    assert (bench.steps.count("Stopping"), bench.running()) == (2, {"web:2", "db:1"})


def withdrawn():
    bench = on_probation()
    bench.apply(web(1))
    bench.work()
    bench.work(600)
    assert (bench.steps, bench.running()) == (["Stopping"], {"web:2", "db:1"})
    return bench


def test_the_good_template_gets_the_present_data_once_the_update_is_accepted():
    bench = withdrawn()
    assert "`edgek rollout accept deployment/web`" in bench.state().wait.remedy
    bench.accept()
    bench.work()
    assert (bench.steps, bench.running()) == (["Stopping", "Stopping"], OLD)


def test_the_good_template_gets_its_data_back_by_an_undo():
    bench = withdrawn()
    assert "`edgek rollout undo deployment/web --with-data`" in bench.state().wait.remedy
    assert undo(bench) == ""
    assert (bench.steps, bench.running()) == (["Stopping", "Reverting"], OLD)


def test_the_good_templates_settle_a_rollback_without_a_restart():
    bench = on_probation(*database(2))
    fail(bench)
    pods = bench.live()
    for good in (web(1), database()[1]):
        bench.apply(good)
        bench.work()
    assert (bench.summary().causes, bench.live()) == ((), pods)


def test_an_attempt_outlasts_its_policy():
    bench = on_probation()
    bench.delete(WorkloadPolicy, "project")
    fail(bench)
    assert (bench.steps, bench.running()) == (["Stopping", "Reverting"], OLD)


def test_the_others_pass_without_a_deleted_member():
    bench = on_probation(*database(2))
    bench.delete(Deployment, "web")
    bench.work(PROBATION_S + 1)
    assert (bench.state("db").phase, bench.running()) == ("Passed", {"db:2"})


def test_without_a_rule_only_a_taken_digest_involves_the_others():
    bench = Project(*database(), web(1), policy=group_policy(ruled=False))
    take(bench, "web", "a")
    bench.work(61)
    assert (bench.steps, bench.state().phase) == (["Stopping"], "Passed")
    db = bench.pod_of("db")
    bench.apply(web(2))
    bench.work()
    assert (bench.steps, bench.pod_of("db"), bench.running()) == (
        ["Stopping"],
        db,
        {"web:2", "db:1"},
    )


def test_another_members_new_image_does_not_try_a_failed_digest_again():
    bench = Project(*database(), web(1), policy=group_policy(ruled=False))
    take(bench, "web", "a")
    fail(bench)
    take(bench, "db", "b")
    bench.work(61)
    assert (bench.state().phase, taken(bench, "web"), taken(bench, "db")) == ("Passed", " ", "b")
    assert "exited soon after a restart" in bench.verdict(bench.deployment("web")).reason
    take(bench, "web", "c")
    assert taken(bench, "web") == "c"


@pytest.mark.parametrize("ruled", [False, True])
@pytest.mark.parametrize("edited", ["web", "db"])
def test_an_edit_does_not_try_a_failed_digest_again(edited, ruled):
    def add_argument(doc):
        doc["spec"]["template"]["spec"]["containers"][0]["args"] = ["new"]

    bench = Project(*database(), web(1), policy=group_policy(ruled=ruled))
    take(bench, "web", "a")
    fail(bench)
    bench.edit(type(bench.deployment(edited)), edited, add_argument)
    bench.work()
    assert taken(bench, "web") == " "
    bench.work(PROBATION_S + 61)
    assert (taken(bench, "web"), bench.pod_of(edited).spec.containers[0].args) == (" ", ("new",))


def test_a_group_without_claims_restarts_only_what_has_changed():
    bench = Project(member("db"), member("api"), web(1))
    db = bench.pod_of("db")
    bench.apply(web(2), member("api", 2))
    bench.work()
    assert bench.running() == {"web:2", "api:2", "db:1"}
    fail(bench, "api")
    assert (bench.running(), bench.pod_of("db")) == ({"api:1", *OLD}, db)


@pytest.mark.parametrize(
    ("path", "mount", "waits"),
    [
        ("/media/disk/postgres", {}, True),
        ("/srv/state", {"readOnly": True}, False),
        ("/mnt/media", {}, False),
        ("/mnt/disk2", {"at": "/movies"}, False),
    ],
)
def test_a_place_that_cannot_be_restored_needs_a_waiver(path, mount, waits):
    how = {"volume": {"hostPath": {"path": path}}, **mount}
    bench = Project(*database(), web(1, **how))
    bench.apply(web(2, **how))
    bench.work()
    if waits:
        (cause,) = bench.summary().causes
        assert (bench.state().phase, bench.running()) == ("Waiting", OLD)
        assert f"edgek data -n default --waive {path}" in cause.remedy
        bench.apply(group_policy(unprotected=[path]))
        bench.work()
    assert bench.running() == {"web:2", "db:1"}


@pytest.mark.parametrize("number", [1, 2])
def test_a_folder_becomes_a_claim_without_a_waiver_unless_an_image_changes_too(number):
    bench = Project(member("db", volume={"hostPath": {"path": "/srv/data"}}), web(1))
    bench.apply(*database(), web(number))
    bench.work()
    if number == 2:
        assert "with the images that run now first" in bench.state().wait.remedy
        bench.apply(web(1))
        bench.work()
    assert (bench.steps, bench.pod_of("db").spec.volumes[0].host_path) == ([], None)
    bench.apply(web(2))  # This comes during the probation, and must get its snapshot.
    bench.work()
    assert (bench.steps, bench.running()) == (["Stopping"], {"web:2", "db:1"})


def test_it_waits_for_a_stopped_member_only_if_another_needs_it():
    bench = Project(*database(), member("tools"), web(1))
    bench.scale("tools", 0)
    bench.scale("db", 0)
    bench.apply(web(2))
    bench.work()
    assert "edgek start deployment/db" in bench.state().wait.remedy
    bench.scale("db", 1)
    bench.work()
    bench.work(PROBATION_S + 1)
    assert (bench.state().phase, bench.running()) == ("Passed", {"web:2", "db:1"})


def test_a_changed_member_that_is_stopped_does_not_pass():
    bench = on_probation()
    bench.scale("web", 0)
    bench.work(3600)
    assert bench.state().phase == "Probation"
    assert "edgek start deployment/web" in bench.verdict(bench.deployment("db")).remedy


def test_a_member_that_has_completed_counts_as_ready():
    def complete():
        pod = bench.pod_of("setup")
        ended = Condition(type="Ready", status="False", reason=COMPLETED)
        bench.commit(*put_status(pod, evolve(pod.status, conditions=(ended,))))

    bench = Project(*database(), member("setup"), web(1))
    complete()
    bench.apply(web(2))
    bench.work()
    complete()
    bench.work(PROBATION_S + 1)
    assert bench.state().phase == "Passed"


def test_a_stored_record_is_written_again_with_all_its_values():
    text = (FIXTURES / "groups/v1.json").read_text()
    update = merged({f"{PREFIX}n1": text})
    assert (update.group.phase, update.group.claims) == ("Probation", ("tables",))
    assert [t.spec.containers[0].image for t in update.templates()] == ["web:1", "web:2"]
    written, stored = json.loads(update.text()), json.loads(text)
    added = {name: written["group"].pop(name) for name in written["group"].keys() - stored["group"]}
    assert written == stored
    assert not any(added.values())


def test_a_member_that_was_broken_before_is_not_judged():
    bench = Project(*database(), member("tools"), web(1))
    bench.sick = {"tools:1"}
    bench.run_pod(bench.pod_of("tools"), ready=False)
    bench.apply(web(2))
    bench.work(61)
    bench.work(DEADLINE_S + 1)
    assert bench.state().phase == "Passed"


def test_a_migration_runs_after_the_snapshot_and_its_failure_is_rolled_back():
    needs = "migrate=completed"
    bench = Project(*database(), member("migrate", kind="Job"), web(1, needs=needs))
    bench._status(bench.pod_of("migrate"), ready=False, phase="Succeeded")
    bench.work(PROBATION_S + 1)
    bench.work(PROBATION_S + 1)
    bench.delete(Job, "migrate-1")
    bench.apply(member("migrate", 2, kind="Job"), web(2, needs=needs))
    bench.settle()
    assert "after the snapshots" in bench.why_held(bench.pod_of("migrate"))
    bench.work()
    assert (bench.steps, bench.running()) == (["Stopping"], {"migrate:2", "db:1"})
    bench.fail_pod(bench.pod_of("migrate"))
    bench.work()
    assert "Job migrate-2" in bench.state().fault
    assert (bench.running(), bench.snapshot.list(Job)) == (OLD, ())
    bench.apply(web(3, needs=needs))
    bench.work()
    assert bench.state().wait.remedy == "apply the project again"


@pytest.mark.parametrize(("image", "is_skipped"), [("web:1", True), ("migrate:1", False)])
def test_a_new_image_is_not_taken_if_its_migration_would_not_run(image, is_skipped):
    job = member("migrate", kind="Job").replace("migrate:1", image)
    bench = Project(*database(), job, web(1, needs="migrate=completed"))
    bench.delete(WorkloadPolicy, "project")
    why = start_update.why_unsafe(bench.deployment("web"), bench.snapshot)
    assert ("would not run again" in why) == is_skipped


def test_the_pods_that_updates_replace_are_no_churn():
    bench = Project(*database(), web(1))
    for digit in "1234":
        take(bench, "web", digit)
        if digit in "23":
            fail(bench)
        bench.work(PROBATION_S + 1)
    assert taken(bench, "web") == "4"
    assert [bench.verdict(bench.deployment(name)).findings for name in ("web", "db")] == [(), ()]
