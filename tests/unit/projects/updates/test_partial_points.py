"""Updates for which no whole restore point can be taken, with the real controllers."""

import pytest

from edgek.api.apps import Deployment
from edgek.api.stored import digests
from edgek.api.stored.restarts import CONFIG_HASH
from edgek.api.stored.update_record import group_of
from edgek.controllers.runtime.writes import edit
from edgek.projects.updates.attempts import coverage, partial_points
from edgek.projects.updates.points import retention
from tests.support.benches.controllerkit import NODE
from tests.unit.projects.updates.versions import (
    DOCUMENTS,
    MOVED,
    NEW,
    OLD,
    ProjectWithHistory,
    VersionedProject,
    answers,
    db,
    service,
)


def test_an_edit_waits_for_an_answer_that_holds_for_this_change_alone():
    host = ProjectWithHistory(volume=DOCUMENTS)
    host.edit_tag()
    host.work(600)
    assert (host.running(), host.lacked()) == (OLD, [])
    (cause,) = host.summary().causes
    assert "would lack the folder /home/pi/Documents" in cause.reason
    assert "--leave-out /home/pi/Documents --once`" in host.state().wait.remedy
    host.leave_out_once("/home/pi/Documents")
    assert (host.running(), host.lacked()) == (NEW, [("/home/pi/Documents",)])
    host.fail()
    assert host.state().phase == "Probation"
    assert "nothing is rewound" in host.verdict(host.deployment("web")).reason
    host.up(service("web", 3, volume=DOCUMENTS))
    assert ("web:3" not in host.started, host.state().phase) == (True, "Waiting")


def test_the_answer_lasts_until_a_service_that_the_change_adds_has_its_point_too():
    class HoldingExtra(ProjectWithHistory):
        """Its node starts no pod of `extra`, as while that waits for a point."""

        holds = True

        def why_held(self, pod):
            is_held = self.holds and pod.metadata.labels["app"] == "extra"
            return "a point comes first" if is_held else super().why_held(pod)

    host = HoldingExtra(volume=DOCUMENTS)
    host.up(service("web", 2, volume=DOCUMENTS), service("extra"))
    host.leave_out_once("/home/pi/Documents")
    assert host.lacked() == [("/home/pi/Documents",)]
    assert not coverage.of("default", host.snapshot).unanswered()

    host.holds = False
    host.work()
    assert "extra:1" in host.started
    assert coverage.of("default", host.snapshot).unanswered()


def test_an_edit_of_a_project_without_claims_waits_for_an_answer_about_its_folder():
    host = VersionedProject(service("web", volume=DOCUMENTS))
    host.up(service("web", 2, volume=DOCUMENTS))
    assert (host.running(), host.state().phase) == ({"web:1"}, "Waiting")


@pytest.mark.parametrize(
    ("path", "unsaved"), [("/home/pi/Documents", ["/home/pi/Documents"]), ("/mnt/movies", [])]
)
def test_only_what_a_version_may_migrate_has_no_way_back(path, unsaved):
    host = ProjectWithHistory(volume={"hostPath": {"path": path}})
    host.apply(answers(leaveOut=[path]))
    host.edit_tag()
    group = group_of(host.deployment("web"))
    assert partial_points.unsaved("default", group, host.snapshot) == unsaved


def test_with_a_kept_answer_a_crash_rewinds():
    host = ProjectWithHistory(volume=DOCUMENTS)
    host.apply(answers(leaveOut=["/home/pi/Documents"]))
    host.edit_tag()
    host.advance(10)
    host.crash("web")
    assert host.state().phase == "Reverting"


@pytest.mark.parametrize("ruled", [False, True])
def test_any_other_update_waits_for_an_answer_while_edits_pass(ruled):
    host = ProjectWithHistory(volume=DOCUMENTS, ruled=ruled)
    old = host.deployment("web")
    host.commit(*edit(old, digests.taken(old, {"web:1": MOVED}, NODE)))
    host.work()
    host.up(db(value="b"), service("web", value="b", volume=DOCUMENTS))
    assert "`edgek data -n default --leave-out /home/pi/Documents`" in host.state().wait.remedy
    assert {pod.metadata.annotations[CONFIG_HASH] for pod in host.live()} == {"b"}
    host.apply(answers(leaveOut=["/home/pi"]))
    host.work()
    assert digests.STAMP not in host.pod_of("web").metadata.annotations
    host.apply(answers(leaveOut=["/home/pi/Documents"]))
    host.work()
    assert MOVED in host.pod_of("web").metadata.annotations[digests.STAMP]


@pytest.mark.parametrize("ruled", [False, True])
def test_a_media_folder_holds_no_update(ruled):
    host = ProjectWithHistory(volume={"hostPath": {"path": "/mnt/movies"}}, ruled=ruled)
    host.edit_tag()
    assert (host.running(), host.lacked()) == (NEW, [("/mnt/movies",)])


@pytest.mark.parametrize(
    ("failure", "flags"),
    [
        ({"lacks_room": False}, "tables --once"),
        ({"lacks_room": True, "fits_without": ["tables"]}, "tables --once"),
        ({"lacks_room": True, "fits_without": ["tables/library"]}, "tables/library"),
    ],
)
def test_an_edit_does_not_start_after_a_failed_snapshot(failure, flags):
    host = ProjectWithHistory()
    host.failure = failure
    host.edit_tag()
    assert (host.running(), host.lacked()) == (OLD, [])
    verdict = host.verdict(host.deployment("web"))
    assert f"`edgek data -n default --leave-out {flags}`" in f"{verdict.reason} {verdict.remedy}"


def test_the_last_whole_point_does_not_give_way_to_partial_ones():
    host = ProjectWithHistory()
    for number in (2, 3, 4):
        host.up(service("web", number))
        if host.failure:
            host.leave_out_once("tables")
        host.work(600)
        host.failure = {"lacks_room": True, "fits_without": ["tables"]}
    assert host.lacked() == [(), ("tables",), ("tables",)]
    expendable = retention.removable("default", host.snapshot)
    assert [point.spec.lacks for point in expendable] == [("tables",)]


def test_a_lack_of_room_needs_an_answer_each_time():
    host = ProjectWithHistory(ruled=True)
    host.failure = {"lacks_room": True, "fits_without": ["tables"]}
    host.edit_tag()
    assert (host.running(), host.why_held(host.pod_of("db"))) == (OLD, "")
    assert "--leave-out tables --once`" in host.state().wait.remedy
    host.leave_out_once("tables")
    host.work(600)
    assert (host.running(), host.state().phase) == (NEW, "Passed")
    host.up(service("web", 3))
    assert (host.running(), host.state().phase) == (NEW, "Waiting")


@pytest.mark.parametrize("trouble", ["stopped", "unhealthy", "no job"])
def test_an_edit_waits_for_no_other_service(trouble):
    host = ProjectWithHistory(needs="db=healthy")
    if trouble == "stopped":
        host.edit(Deployment, "db", lambda doc: doc["spec"].update(replicas=0))
    elif trouble == "unhealthy":
        host.run_pod(host.pod_of("db"), ready=False)
    else:
        host.web = {"needs": "migrate=completed"}
    host.edit_tag()
    assert (host.pod_of("web").spec.containers[0].image, host.lacked()) == ("web:2", [()])


def test_a_project_that_is_down_keeps_its_claims_and_lacks():
    host = ProjectWithHistory(volume=DOCUMENTS)
    host.down()
    covered = coverage.of("default", host.snapshot)
    assert [claim.name for claim in covered.claims] == ["tables"]
    assert covered.omitted_names() == ("/home/pi/Documents",)
