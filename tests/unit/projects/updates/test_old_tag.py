"""What edgek does and says when the owner of a Compose project goes back from a new tag."""

import pytest

from edgek.api.apps import Deployment
from edgek.api.codec import unstructure
from edgek.api.kinds.restorepoint import ImageVersion, RestorePoint
from edgek.api.stored import digests
from edgek.api.stored.group_record import REVERTING
from edgek.api.stored.update_record import FAULT_PREFIX, update_of
from edgek.cli.projects import listing
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.procedures.up import planning
from edgek.projects.project import Project
from edgek.projects.updates import history, probation
from edgek.projects.updates.points import restore_plan
from edgek.projects.updates.triggers import pins
from edgek.status.reports import project_reports, starts
from edgek.util.classes import evolve
from tests.support.benches.controllerkit import NODE
from tests.support.benches.historykit import HistoryBench
from tests.unit.projects.updates.grouped import WithPoints
from tests.unit.projects.updates.versions import MOVED, NEW, OLD, ProjectWithHistory, db, service


class Gated(ProjectWithHistory, WithPoints):
    """A Compose project whose node records what it starts, and cannot pull web:99."""

    def why_held(self, pod):
        return pod.spec.containers[0].image == "web:99" or super().why_held(pod)

    def run_pod(self, pod, **how):
        if own := history.of("default", self.snapshot):
            image = ImageVersion(image=pod.spec.containers[0].image)
            self.commit(*history.record_start(own, image))
        super().run_pod(pod, **how)

    def stop(self):
        self.scale("web", 0)
        self.work()

    def remove_web(self):
        self.delete(Deployment, "web")
        self.work()

    def remove_web_until_db_passes(self):
        self.remove_web()
        self.work(60)
        assert self.state("db").phase == "Passed"

    def bring_up_only_db(self):
        self.down()
        self.up(db())
        self.work(200)
        self.work(200)

    def mistype(self, db_version=1):
        self.down()
        self.up(db(db_version), service("web", 99))
        assert (self.running(), self.state().phase) == ({f"db:{db_version}"}, "Probation")


class OnProbation(Gated):
    """A Compose project that has just got web:2."""

    def __init__(self, **web):
        super().__init__(**web)
        self.edit_tag()
        assert (self.running(), self.state().phase) == (NEW, "Probation")
        (self.point,) = self.points()

    def listed_state(self):
        item = project_reports.overview(Project("default", self.snapshot), self.now)
        return listing._project_row(item | listing._last_copies([]))[1]


USES_DB = {"needs": "db=started"}
HAS_DATA = {"volume": {"persistentVolumeClaim": {"claimName": "tables"}}}


def withdrawn(value="a", web=USES_DB, meanwhile=ProjectWithHistory.work):
    """Return a project in which web:1 is back in the file during the probation of web:2."""
    site = OnProbation(**web)
    meanwhile(site)
    site.up(db(), service("web", 1, value, **web))
    return site


@pytest.mark.parametrize("web", [USES_DB, HAS_DATA])
@pytest.mark.parametrize(
    ("value", "meanwhile"), [("a", ProjectWithHistory.restart), ("b", ProjectWithHistory.work)]
)
def test_the_old_tag_waits_for_a_choice_however_long_that_takes(value, meanwhile, web):
    site = withdrawn(value, web, meanwhile)
    site.work(200)
    site.work(86400)
    assert (site.restored, site.running(), site.points()) == ([], NEW, [site.point])
    (cause,) = site.summary().causes
    assert "may have changed the data" in cause.reason
    assert f"`edgek project restore default {site.point}`" in site.state().wait.remedy


def test_the_old_tag_gets_the_present_data_after_a_point_once_the_update_is_accepted():
    site = withdrawn("b")
    site.accept()
    site.work(200)
    assert (site.restored, site.running(), site.value(), len(site.points())) == ([], OLD, "b", 2)


def test_the_old_tag_gets_its_data_back_by_a_restore():
    site = withdrawn("b")
    site.restore(site.point)
    site.work(200)
    assert (site.restored, site.running()) == ([site.point], OLD)
    assert site.state().is_over


def test_a_failure_is_rolled_back_while_the_old_tag_waits():
    site = withdrawn()
    site.fail()
    assert (site.restored, site.running()) == ([site.point], OLD)


def test_the_probation_goes_on_once_the_new_tag_is_back():
    site = withdrawn()
    site.edit_tag()
    site.work(200)
    assert (site.restored, site.running(), site.state().phase) == ([], NEW, "Passed")


def test_the_old_tag_of_a_service_without_data_needs_no_choice():
    site = withdrawn(web={})
    site.work(200)
    assert (site.restored, site.running(), site.summary().causes) == ([], OLD, ())


def test_the_old_tag_of_a_service_without_data_leaves_the_others_on_probation():
    site = Gated()
    site.up(db(2), service("web", 2))
    site.up(db(2), service("web", 1))
    assert (site.restored, site.running()) == ([], {"web:1", "db:2"})
    site.advance(10)
    site.crash("db")
    site.work()
    assert (site.restored, site.running()) == (site.points()[:1], OLD)


@pytest.mark.parametrize(
    "meanwhile",
    [
        Gated.down,
        Gated.stop,
        Gated.remove_web,
        Gated.remove_web_until_db_passes,
        Gated.bring_up_only_db,
    ],
)
def test_after_a_stop_the_old_tag_gets_the_data_as_it_is(meanwhile):
    site = withdrawn(meanwhile=meanwhile)
    site.scale("web", 1)
    site.work(200)
    assert (site.restored, site.running(), len(site.points())) == ([], OLD, 2)
    assert "web:2" not in site.started
    assert f"run `edgek project restore default {site.point}`" in site.warnings
    assert "rewound" not in site.warnings


@pytest.mark.parametrize("db_version", [1, 2])
@pytest.mark.parametrize("meanwhile", [Gated.work, Gated.down])
def test_correcting_a_tag_that_never_started_rewinds_nothing(meanwhile, db_version):
    site = Gated()
    site.mistype(db_version)
    meanwhile(site)
    site.up(db(db_version), service("web", 1))
    site.work(200)
    assert (site.restored, site.running()) == ([], {"web:1", f"db:{db_version}"})
    assert (site.warnings, site.summary().causes) == ("", ())


@pytest.mark.parametrize(("edited", "value"), [("a", "a"), ("b", "b"), ("b", "c")])
def test_up_recreates_nothing_for_the_tag_that_runs_after_an_undo(edited, value):
    site = OnProbation()
    site.work(200)
    site.restore(site.point)
    site.up(service("web", 2, edited))
    pod = site.pod_of("web")
    before = unstructure(site.deployment("web"))
    site.up(service("web", 1, value))
    after = {**before, "spec": unstructure(site.deployment("web"))["spec"]}
    preview = {"kind": "Deployment", "outcome": "configured", "before": before, "after": after}
    is_replaced = site.pod_of("web").key != pod.key
    assert planning._recreates(preview) == is_replaced == (value != edited)


def test_the_failure_of_a_tag_that_never_started_takes_back_only_the_tag():
    site = Gated(ruled=True)
    site.mistype()
    web = site.deployment("web")
    fault = {f"{FAULT_PREFIX}other": f"{update_of(web).number} it missed its deadline"}
    site.commit(*edit(web, with_annotations(web, fault)))
    site.work()
    assert (site.restored, site.running(), site.state().phase) == ([], OLD, "RolledBack")


def test_a_mistyped_tag_does_not_hide_the_version_that_ran_before_it():
    site = OnProbation(**USES_DB)
    site.run_pod(site.pod_of("web"), ready=False)
    site.up(service("web", 99, **USES_DB))
    site.up(service("web", 1, **USES_DB))
    assert (site.restored, site.started) == ([], [])
    assert "may have changed the data" in site.state().wait.awaited


def test_a_mistyped_tag_does_not_hide_the_version_that_passed_before_it():
    site = OnProbation()
    site.up(service("web", 99))
    site.up(service("web", 1))
    assert "web:1 is an earlier version, and may not understand the data of web:2" in site.warnings
    assert site.point in site.warnings


def test_advice_to_restore_an_empty_claim_says_so():
    site = OnProbation()
    point = site.snapshot.get(RestorePoint, "default", site.point)
    claims = tuple(evolve(claim, size_bytes=0) for claim in point.spec.claims)
    site.commit(*edit(point, evolve(point, spec=evolve(point.spec, claims=claims))))
    assert "empties" in restore_plan.named("default", site.point, site.snapshot).notes[0]
    site.down()
    site.up(db(), service("web", 1))
    assert "that empties tables" in site.warnings


def test_status_names_a_stuck_update_and_its_remedy_works():
    site = OnProbation()
    web = site.deployment("web")
    ahead = evolve(update_of(web), number=update_of(web).number + 1, since=site.now)
    site.commit(*probation.record(web, ahead, NODE).writes)
    site.up(service("web", 1))
    site.work(200)
    assert "is stuck" in site.summary().causes[0].reason
    assert "is stuck" in starts.start_of(site.deployment("web"), site.snapshot, site.now).reason
    site.down()
    site.up(db(), service("web", 1))
    site.work(200)
    assert (site.restored, site.running(), site.summary().causes) == ([], OLD, ())


def test_after_the_probation_the_old_tag_only_warns():
    site = OnProbation()
    site.work(200)
    site.up(service("web", 1))
    assert (site.restored, site.running()) == ([], OLD)
    assert "web:1 is an earlier version" in site.warnings


def test_a_point_during_the_probation_does_not_make_the_new_version_an_earlier_one():
    site = OnProbation()
    assert site.take()
    site.edit_tag()
    assert site.warnings == ""


def test_no_version_is_said_to_run_while_a_restore_is_stuck():
    site = OnProbation()
    site.fails_in = REVERTING
    site.restore(site.point)
    verdict = site.verdict(site.deployment("web"))
    assert "the disk is full" in verdict.reason
    assert "so it runs" not in verdict.reason


def test_a_rewind_hides_neither_a_failing_service_nor_a_dead_host_in_the_list():
    site = OnProbation()
    site.restore(site.point)
    site.work(200)
    assert site.listed_state() == "Running,Rewound"
    site.fail()
    assert site.listed_state() == "Failing,Rewound,Unsettled"
    site.see_away(NODE)
    assert site.listed_state().startswith("Unreachable,")


class AlwaysPulling(Gated):
    """A Compose project whose node pulls `latest` for a pod without a recorded digest."""

    latest = "sha256:" + "a" * 64

    def run_pod(self, pod, **how):
        if pod.metadata.labels["app"] == "web":
            old = self.deployment("web")
            digest = digests.run_by(pod, digests.record_of(old)).get("web:1", [self.latest])[0]
            ran = {"web:1": (f"id-{digest}", [digest])}
            self.commit(
                *edit(old, pins.with_pod_digests(old, pod, ran, self.snapshot, NODE, "amd64"))
            )
        HistoryBench.run_pod(self, pod, **how)


def test_a_retry_brings_back_the_image_that_a_restart_had_pulled_before_a_restore():
    site = AlwaysPulling()
    site.up(service("web").replace("image:", "imagePullPolicy: Always\n        image:"))
    site.work(100)
    first = site.digest()
    point = site.take()
    site.latest = MOVED
    site.restart()
    site.work(100)
    assert site.digest() == MOVED
    site.restore(point)
    assert site.digest() == first
    site.retry()
    site.work()
    assert site.digest() == MOVED
