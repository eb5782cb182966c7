"""What rewinds a Compose project by itself, and what a person decides."""

import pytest
from attrs import evolve

from edgek.api.codec import unstructure
from edgek.api.kinds.restorepoint import RestorePoint
from edgek.api.stored import digests
from edgek.api.stored.decisions import ACCEPT, ACCEPTED, EXTEND
from edgek.api.stored.update_record import update_of
from edgek.cluster.cache.node_liveness import NodeLiveness
from edgek.cluster.store.api import Replace
from edgek.controllers.access.authorizer import Rights
from edgek.controllers.access.principal import Principal
from edgek.controllers.admission import chain
from edgek.controllers.admission.request import AdmissionRequest
from edgek.controllers.runtime.writes import delete, edit, with_annotations
from edgek.errors import Forbidden
from edgek.projects.updates.attempts import project_attempts
from tests.support.benches.controllerkit import NODE, controllers, facts
from tests.support.benches.groupkit import database
from tests.support.benches.rollbackkit import DEADLINE_S, PROBATION_S, Rollouts
from tests.support.objects.storagekit import manifest
from tests.unit.projects.updates.versions import (
    CLOSED,
    DOCUMENTS,
    MOVED,
    Updated,
    VersionedProject,
    db,
    service,
    web,
)

RESTORE = "edgek project restore default --before-update"


def decide(bench, name, annotation, value="{}", rights=None):
    old = bench.deployment(name)
    new = with_annotations(old, {annotation: value.format(update_of(old).number)})
    request = AdmissionRequest(unstructure(new), unstructure(old), bench.snapshot, rights=rights)
    bench.commit(Replace(old.key, chain.run(request, chain.STEPS).doc, base=request.old))
    bench.settle()


def test_a_missing_port_after_an_edit_is_unsettled_until_it_opens():
    site = Updated()
    assert site.verdict(site.deployment("web")).state == "Settling"
    site.advance(30)
    (cause,) = site.summary().causes
    assert (cause.state, CLOSED in cause.reason, RESTORE in cause.remedy) == (
        "Unsettled",
        True,
        True,
    )
    site.advance(900)
    site.report("")
    site.advance(PROBATION_S - 5)
    assert (site.is_open(), site.summary().state) == (True, "Settled")
    site.advance(10)
    assert site.state().phase == "Passed"


def test_a_version_that_never_gets_ready_after_an_edit_names_the_restore():
    site = Updated(before=lambda site: site.sick.add("web:2"))
    site.advance(700)
    assert site.is_open()
    assert RESTORE in site.verdict(site.deployment("web")).remedy


def test_under_a_policy_a_missing_port_rewinds_at_the_extended_deadline():
    site = Updated(ruled=True)
    for name in ("web", "db", "db"):
        decide(site, name, EXTEND, "{} 100")
    site.advance(DEADLINE_S + 270)
    assert site.is_open()
    site.advance(40)
    assert site.is_rewinding()


@pytest.mark.parametrize("is_import", [True, False])
def test_the_deadline_rewinds_a_moved_tag_but_no_import(is_import):
    site = Updated()
    decide(site, "web", ACCEPT)
    old = site.deployment("web")
    record = digests.record_of(old)
    ids = {f"amd64 {MOVED}": MOVED.removeprefix("sha256:")} if is_import else {}
    known = digests.with_record(old, evolve(record, ids=record.ids | ids), NODE)
    site.commit(*edit(old, digests.taken(known, {"web:2": MOVED}, NODE)))
    site.work()
    site.report(CLOSED)
    site.advance(610)
    assert site.is_open() == is_import


@pytest.mark.parametrize("has_history", [False, True])
def test_status_names_the_undo_long_before_the_deadline_of_a_moved_tag(has_history):
    site = VersionedProject(database()[0], db(), web(1))
    if has_history:
        site.up(db())
    site.sick.add("web:1")
    old = site.deployment("web")
    site.commit(*edit(old, digests.taken(old, {"web:1": MOVED}, NODE)))
    site.work()

    def remedies():
        return " ".join(cause.remedy for cause in site.summary().causes)

    assert "undo" not in remedies()
    site.advance(31)
    assert "`edgek rollout undo deployment/web --with-data`" in remedies()
    assert site.summary().state == "Settling"
    site.run_pod(site.pod_of("web"))
    site.settle()
    assert "undo" not in remedies()


def test_exits_rewind_an_edit():
    site = Updated()
    site.end_run("db", exit_code=137, reason="OOMKilled")
    site.keep_crashing()
    assert site.is_rewinding()


def stop_and_start(site):
    site.scale("db", 0)
    site.work()
    site.scale("db", 1)


def reboot(site):
    site.cache.present(NodeLiveness(started=site.now))
    site.advance(5)
    assert "no failure rolls it back" not in site.why(site.deployment("web")), "only the agent did"
    site.run_pod(site.pod_of("db"))


def restart_agent(site):
    site.advance(5)
    site.cache.present(NodeLiveness(started=site.now))
    site.advance(5)
    site.end_run("web", exit_code=1)


def leave_for_days(site):
    site.move_to(site.mono + 3 * 86400)


def down_and_up(site):
    site.down()
    site.up(db(), web(2))


@pytest.mark.parametrize(
    ("interrupt", "words"),
    [
        (stop_and_start, "db was stopped"),
        (down_and_up, "was taken down"),
        (lambda site: site.commit(delete(site.pod_of("db"))), "db was stopped"),
        (lambda site: site.end_run("db", exit_code=137), "db was killed"),
        (lambda site: site.end_run("db", exit_code=0, reason="Stopped"), "db was stopped"),
        (reboot, "restarted during"),
        (restart_agent, "edgek on node"),
        (leave_for_days, "open for too long"),
    ],
)
def test_no_exit_rewinds_after_an_interruption_not_even_after_an_edit(interrupt, words):
    site = Updated()
    interrupt(site)
    site.work()
    site.up(web(2, "b"))
    assert site.started == ["web:2"]
    site.keep_crashing()
    verdict = site.verdict(site.deployment("web"))
    assert site.is_open()
    assert words in verdict.reason
    assert RESTORE in verdict.remedy


def test_an_image_after_a_stale_update_gets_its_own_point():
    site = Updated()
    leave_for_days(site)
    site.up(web(3))
    _, newer = sorted(site.snapshot.list(RestorePoint), key=lambda point: point.spec.taken_at)
    site.keep_crashing()
    assert project_attempts.under_way("default", site.snapshot).group.target == newer.key.name


def test_the_earlier_crashes_of_a_member_that_runs_on_are_no_fault():
    def crash_long_ago(site):
        site.start_again(site.pod_of("db"), 7)
        site.advance(700)

    site = Updated(before=crash_long_ago)
    assert site.pod_of("db").status.container_statuses[0].restart_count == 7


def rights_of(site, role):
    ref = {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": role}
    subjects = [{"kind": "User", "name": role}]
    version = "rbac.authorization.k8s.io/v1"
    site.apply(manifest("RoleBinding", role, version, roleRef=ref, subjects=subjects))
    return Rights(Principal(role), site.snapshot)


def test_an_editor_accepts_on_any_member_but_only_the_open_attempt():
    site = Updated()
    editor = rights_of(site, "edit")
    with pytest.raises(Forbidden, match="patch"):
        decide(site, "db", ACCEPT, rights=rights_of(site, "view"))
    with pytest.raises(Forbidden, match="another update"):
        decide(site, "db", ACCEPT, "1", editor)
    for seconds in ("", "0", "-5", "1e9", "9" * 7):
        with pytest.raises(Forbidden, match="between 1 and"):
            decide(site, "db", EXTEND, "{} " + seconds, editor)
    decide(site, "db", ACCEPTED, rights=editor)  # No client writes the record itself.
    assert site.is_open()
    decide(site, "db", ACCEPT, rights=editor)
    assert site.state().phase == "Passed"
    with pytest.raises(Forbidden, match="no update on probation"):
        decide(site, "db", ACCEPT)
    site.up(web(3))
    assert site.is_open()


@pytest.mark.parametrize(("annotation", "value"), [(ACCEPT, "{}"), (EXTEND, "{} 60")])
def test_an_editor_does_not_decide_for_a_member_that_reaches_the_host(annotation, value):
    tools = service("tools", volume=DOCUMENTS, readOnly=True)
    site = Updated(before=lambda site: site.up(tools))
    with pytest.raises(Forbidden, match=r"tools.*hostPath"):
        decide(site, "web", annotation, value, rights_of(site, "edit"))


def test_a_workload_outside_a_group_is_extended_and_accepted():
    bench = Rollouts()
    bench.run_pod(bench.start(2), ready=False)
    decide(bench, "web", EXTEND, "{} 100")
    bench.advance(DEADLINE_S + 50)
    assert bench.update.is_open
    decide(bench, "web", ACCEPT)
    assert bench.update.state == "Passed"


@pytest.mark.parametrize("is_full", [False, True])
def test_exits_on_a_full_disk_rewind_nothing_even_once_there_is_room(is_full):
    site = Updated()
    disk = {"full": is_full}
    site.controllers = controllers(site.config, facts(), site.board, is_full=lambda _: disk["full"])
    site.boot()
    site.keep_crashing()
    disk["full"] = False
    site.advance(30)
    assert site.is_open() == is_full
