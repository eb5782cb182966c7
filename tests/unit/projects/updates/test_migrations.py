"""A Job that has the image tag of the application that waits for it."""

import pytest
from attrs import evolve

from edgek.api.apps import Deployment
from edgek.api.kinds.job import Job
from edgek.api.stored import digests
from edgek.api.stored.update_record import RETRY, as_run, update_of
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.pods.options import gate
from edgek.projects.updates.attempts import migrations
from edgek.projects.updates.leaders import group_pods
from edgek.projects.updates.triggers import start_update
from edgek.status.reports import newer_images
from tests.support.benches.controllerkit import NODE
from tests.support.benches.groupkit import Project, database, member
from tests.support.benches.rollbackkit import PROBATION_S
from tests.unit.projects.updates.grouped import undo

JOB = member("migrate", kind="Job").replace("migrate:1", "web:1")
WEB = member("web", needs="migrate=completed")


class Wiki(Project):
    def __init__(self, *others):
        self.starts = []  # like "migrate a": the container and its digest, or "-" for the first
        super().__init__(*others, JOB, WEB)
        self.finish()
        self.starts.clear()

    def run_pod(self, pod, **how):
        name, template = pod.metadata.labels["app"], pod
        if name == "migrate":
            template = as_run(
                migrations.digest_source(self.job(), "web:1", self.snapshot)
            ).template()
        if name != "db":
            self.starts.append(
                f"{name} {template.metadata.annotations.get(digests.STAMP, '-')[-1]}"
            )
        super().run_pod(pod, **how)

    def job(self):
        return self.snapshot.get(Job, "default", "migrate-1")

    def finish(self):
        self._status(self.pod_of("migrate"), ready=False, phase="Succeeded")
        self.work()

    def take(self, digit):
        self.work(PROBATION_S + 1)
        old = self.deployment("web")
        assert start_update.why_unsafe(old, self.snapshot) == ""
        self.commit(*edit(old, digests.taken(old, {"web:1": "sha256:" + digit * 64}, NODE)))
        self.work()


@pytest.mark.parametrize("others", [database(), ()], ids=["claims", "none"])
def test_it_runs_with_the_new_digest_before_the_application(others):
    bench = Wiki(*others)
    bench.take("a")
    assert (bench.steps, bench.starts) == (["Stopping"] * bool(others), ["migrate a"])
    bench.finish()
    bench.work(PROBATION_S + 1)
    bench.apply(JOB, WEB)
    bench.work()
    assert (bench.state().phase, bench.starts) == ("Passed", ["migrate a", "web a"])
    assert bench.summary().causes == ()


@pytest.mark.parametrize("culprit", ["migrate", "web"])
@pytest.mark.parametrize("then", ["a", "b"], ids=["retry", "moved tag"])
def test_a_failure_is_undone_and_the_next_attempt_needs_no_apply(culprit, then):
    bench = Wiki(*database())
    bench.take("a")
    if culprit == "web":
        bench.finish()
        bench.advance(10)
        bench.crash("web")
    else:
        bench.fail_pod(bench.pod_of("migrate"))
    bench.starts.clear()
    bench.work()
    assert (bench.steps, bench.starts) == (["Stopping", "Reverting"], ["migrate -"])
    bench.finish()
    assert bench.starts == ["migrate -", "web -"]
    bench.starts.clear()
    if then == "a":
        asked = {RETRY: str(update_of(bench.deployment("web")).number)}
        bench.edit(Deployment, "web", lambda doc: doc["metadata"]["annotations"].update(asked))
        bench.work()
    else:
        bench.take(then)
    bench.finish()
    bench.work(PROBATION_S + 1)
    assert (bench.state().phase, bench.starts) == ("Passed", [f"migrate {then}", f"web {then}"])


def test_an_undo_with_data_runs_the_earlier_migration():
    bench = Wiki(*database())
    bench.take("a")
    bench.finish()
    bench.work(PROBATION_S + 1)
    assert undo(bench) == ""
    assert (bench.steps[-1], bench.starts[2:]) == ("Reverting", ["migrate -"])
    bench.finish()
    assert bench.starts[3:] == ["web -"]


def test_a_rerun_that_fails_does_not_block_the_good_template():
    bench = Wiki(*database())
    bench.take("a")
    for starts in (["migrate a", "migrate -"], ["migrate a", "migrate -", "web -"]):
        bench.fail_pod(bench.pod_of("migrate"))
        bench.work()
        assert bench.starts == starts


def test_the_application_waits_for_a_first_migration_that_an_update_holds():
    bench = Project(*database())
    bench.apply(JOB, WEB, member("proxy", needs="web=healthy"))
    bench.settle()
    bench.apply(*database(2))
    bench.settle()
    assert "after the snapshots" in bench.why_held(bench.pod_of("migrate"))
    assert gate.unmet(bench.pod_of("web"), bench.snapshot)
    bench.work(PROBATION_S + 5)
    assert bench.running() == {"db:2", "web:1"}  # the Job's image
    assert bench.pod_of("web").status.phase == "Pending"


def test_an_update_of_another_member_does_not_run_it():
    bench = Wiki(*database())
    bench.work(PROBATION_S + 1)
    bench.apply(*database(2))
    bench.work()
    assert (bench.steps, bench.starts) == (["Stopping"], ["web -"])


@pytest.mark.parametrize(("job", "is_said"), [(JOB, False), (member("migrate", kind="Job"), True)])
def test_the_list_names_a_job_that_does_not_run_again(job, is_said):
    bench = Project(job, WEB)
    said = " ".join(newer_images._cautions(bench.deployment("web"), bench.snapshot))
    assert ("migrate-1 has another image" in said) == is_said


def test_the_good_template_does_not_wait_for_a_job_that_a_rollback_deleted():
    bench = Project(*database(), JOB, WEB)
    bench._status(bench.pod_of("migrate"), ready=False, phase="Succeeded")
    bench.work(PROBATION_S + 1)
    bench.work(PROBATION_S + 1)
    bench.delete(Job, "migrate-1")
    changed = member("migrate", 2, kind="Job").replace("migrate:2", "web:1")
    bench.apply(changed, member("web", 2, needs="migrate=completed"))
    bench.work()
    bench.fail_pod(bench.pod_of("migrate"))
    bench.work()
    bench.apply(WEB)
    bench.work()
    assert update_of(bench.deployment("web")).group.phase == "Passed"
    assert bench.snapshot.list(Job) == ()
    assert not gate.unmet(bench.pod_of("web"), bench.snapshot)


def test_a_node_that_has_heard_of_half_a_commit_starts_nothing():
    bench = Wiki(*database())
    bench.take("a")
    job, pod = bench.job(), bench.pod_of("migrate")
    number = update_of(bench.deployment("web")).number
    of_rollback = with_annotations(job, {migrations.MADE_IN: f"{number} Reverting"})
    assert not group_pods.why_held(pod, job, bench.snapshot)[0]
    assert group_pods.why_held(pod, of_rollback, bench.snapshot)[0]

    bench.finish()
    web = bench.deployment("web")
    update = update_of(web)
    later = evolve(update, group=evolve(update.group, replaced=(job.metadata.uid,)))
    assert not gate.unmet(bench.pod_of("web"), bench.snapshot)
    bench.commit(*edit(web, with_annotations(web, {"record.edgek.dev/update-zz": later.text()})))
    assert gate.unmet(bench.pod_of("web"), bench.snapshot)
