"""What follows a `compose run` with a service's next image, with the real controllers."""

import pytest
from attrs import evolve

from edgek.api.apps import Deployment
from edgek.api.kinds.pod_state import AWAITS_POINT, OVERTAKEN
from edgek.api.kinds.restorepoint import ImageVersion, RestorePoint
from edgek.api.podspec.options import COMPOSE_RUN
from edgek.projects.updates import history
from edgek.projects.updates.points import new_points, retention, timeline
from edgek.projects.updates.triggers import image_gate, on_apply
from edgek.status.behaviours.registry import settled
from tests.support.benches.controllerkit import Bench
from tests.support.benches.groupkit import database, group_policy
from tests.support.objects.storagekit import claim_yaml
from tests.unit.projects.updates.grouped import WithPoints
from tests.unit.projects.updates.versions import (
    CONFIG,
    LABELS,
    OLD,
    VersionedProject,
    as_writes,
    service,
)


def image(name):
    return ImageVersion(image=name, digests=("sha256:" + name.encode().hex(),), ids=(f"id-{name}",))


EDITED = image("web:2")
BUILT = ImageVersion(image="web:1", ids=("built",))


class Migrated(VersionedProject, WithPoints):
    """A project in which a one-off container has run a new image, after the point `before`."""

    def __init__(self, new=EDITED, name="web"):
        volume = {"persistentVolumeClaim": {"claimName": "tables"}}
        super().__init__(database()[0], service("db", volume=volume), service("web"))
        self.up(service("web"))
        self.run_once(new, name)
        (self.before,) = self.points()

    @property
    def own(self):
        return history.of("default", self.snapshot)

    def ask_gate(self, pod, version):
        decision = image_gate.decide(pod, version, self.own, self.snapshot, self.now)
        if decision.writes:
            self.commit(*decision.writes)
        return decision.reason

    def run_once(self, new, name="web"):
        pod = self.pod_of("web")
        meta = evolve(pod.metadata, uid=str(self.now), labels={COMPOSE_RUN: name})
        pod = evolve(pod, metadata=meta)
        assert self.ask_gate(pod, new) == AWAITS_POINT
        self.work()
        assert not self.ask_gate(pod, new)
        self.work()

    def holds_old(self):
        return self.ask_gate(self.pod_of("web"), image("web:1")) == OVERTAKEN

    def remedies(self):
        return [it.remedy for it in settled(self.own, self.snapshot, self.now).warnings]


@pytest.mark.parametrize(("new", "name"), [(EDITED, "web"), (BUILT, "web"), (BUILT, "migrate")])
def test_the_old_image_is_held_and_status_says_so_until_the_printed_restore(new, name):
    site = Migrated(new, name)
    (remedy,) = site.remedies()
    assert "`edgek compose up -d`" in remedy
    assert f"`edgek project restore default {site.before}`" in remedy
    assert site.holds_old()
    assert not site.ask_gate(site.pod_of("db"), image("db:1"))
    site.restore(site.before)
    assert (site.holds_old(), site.remedies()) == (False, [])


def test_a_tool_with_its_own_image_holds_nothing():
    assert not Migrated(image("tool:1"), "tool").holds_old()


def test_an_update_that_has_passed_leaves_no_mark():
    site = Migrated()
    site.up(service("web", 2))
    assert site.remedies() == []
    site.work(700)
    assert (history.overtaken(site.own), site.points()) == ([], [site.before])


def test_a_rollback_goes_to_before_the_first_run_whatever_image_up_takes():
    site = Migrated()
    site.run_once(image("web:3"))
    site.take()
    site.up(service("web", 4))
    site.fail()
    assert (site.restored, site.running(), site.holds_old()) == ([site.before], OLD, False)


def test_a_late_update_saves_the_present_and_only_a_person_rewinds_it():
    site = Migrated()
    site.work(new_points.REUSE_S + 60)
    site.up(service("web", 2))
    site.fail()
    assert (site.restored, site.state().phase) == ([], "Probation")
    first, _late = (site.snapshot.get(RestorePoint, "default", name) for name in site.points())
    assert timeline.before_update("default", site.snapshot) == first
    assert first not in retention.removable("default", site.snapshot)


def test_migrated_data_that_is_restored_holds_the_old_image_again():
    site = Migrated(BUILT)
    migrated = site.take()
    site.restore(site.before)
    site.restore(migrated)
    assert site.holds_old()
    assert not history.is_undone(site.own, BUILT)


@pytest.mark.parametrize("has_data", [False, True])
def test_a_first_run_needs_a_point_only_if_the_project_has_data(has_data):
    bench = Bench()
    claim = claim_yaml("data", {"labels": LABELS, "namespace": "default"})
    if has_data:
        bench.apply(claim)
    how = {"by_hand": True, "first_images": ["web:1"]}
    bench.commit(*on_apply.writes(as_writes(claim), bench.snapshot, CONFIG, **how))
    assert history.has_run(history.of("default", bench.snapshot), BUILT) != has_data


class JustStarted(Migrated):
    """As `Migrated`, with a rollback rule, and before the first probation could have ended."""

    def __init__(self):
        rule = {"probation": "5m", "deadline": "10m", "data": "Restore"}
        policy = group_policy(ruled=False, rollback=rule, images={"follow": "Pin"})
        self.started = []
        WithPoints.__init__(self, database()[0], policy=policy)
        volume = {"persistentVolumeClaim": {"claimName": "tables"}}
        self.up(service("db", volume=volume), service("web"))
        self.run_once(EDITED)
        (self.before,) = self.points()


def test_a_first_version_under_a_rule_is_held_and_is_what_a_rollback_returns_to():
    site = JustStarted()
    assert site.holds_old()
    site.edit(Deployment, "web", lambda doc: doc["spec"].update(replicas=0))
    site.work()
    site.up(service("web", 2).replace("\nspec:\n", "\nspec:\n  replicas: 1\n"))
    assert site.started == ["web:2"]
    site.fail()
    assert (site.restored, site.running(), site.holds_old()) == ([site.before], OLD, False)
