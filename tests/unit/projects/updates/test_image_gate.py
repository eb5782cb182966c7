"""Which images may start on a project's data, and which wait for a restore point."""

import pytest
from attrs import evolve

from edgek.api.kinds.pod_state import AWAITS_POINT, IMAGE_UNDONE, NO_POINT
from edgek.api.kinds.restorepoint import ImageVersion
from edgek.api.podspec.options import COMPOSE_PROJECT
from edgek.api.stored.point_requests import DONE, REFUSED, open_requests
from edgek.controllers.runtime.writes import edit
from edgek.projects.updates import history
from edgek.projects.updates.points import point_requests
from edgek.projects.updates.records import versions
from edgek.projects.updates.triggers import image_gate
from tests.support.benches.controllerkit import Bench
from tests.support.benches.groupkit import member
from tests.support.objects.storagekit import claim_yaml, pod, pod_yaml

OLD = ImageVersion(image="app:1", ids=("old",))
NEW = ImageVersion(image="app:1", ids=("new",))
ADDED = ImageVersion(image="tool:1", ids=("tool",))


class Gate(Bench):
    """A project on which OLD has run. No controller serves its requests."""

    def __init__(self, claims=("data",), labels=(COMPOSE_PROJECT,), **mount):
        super().__init__()
        meta = {"labels": dict.fromkeys(labels, "default")}
        mounts = [{"name": name, "mountPath": "/data", **mount} for name in claims]
        containers = [{"name": "main", "image": "app:1", "volumeMounts": mounts}]
        self.apply(*(claim_yaml(name, meta) for name in claims))
        self.apply(*(pod_yaml(name, claims, containers=containers) for name in ("app", "other")))
        self.settle()
        self.commit(*versions.create_history("default", self.snapshot, first=["app:1"]))
        assert not self.decide(OLD).reason

    @property
    def project(self):
        return history.of("default", self.snapshot)

    def decide(self, image, name="app", later_s=0):
        now = self.now + later_s
        decision = image_gate.decide(pod(self, name), image, self.project, self.snapshot, now)
        if decision.writes:
            self.commit(*decision.writes)
        return decision

    def answer(self, outcome, **more):
        (request,) = open_requests(self.project)
        self.commit(
            *point_requests.record_outcome(self.project, evolve(request, outcome=outcome, **more))
        )


def test_an_image_that_has_run_starts_with_no_write():
    assert Gate().decide(OLD) == image_gate.Decision()


def test_a_project_without_data_needs_no_point():
    assert not Gate(claims=()).decide(NEW).reason


def test_pods_wait_for_one_request_and_the_image_is_recorded_after_it():
    gate = Gate()
    assert [gate.decide(NEW, name).reason for name in ("app", "other")] == [AWAITS_POINT] * 2
    assert not history.has_run(gate.project, NEW)
    gate.answer(DONE)
    assert not gate.decide(NEW).reason
    assert gate.decide(NEW, "other") == image_gate.Decision()


def test_a_moved_tag_waits_out_a_refusal_and_asks_again():
    gate = Gate()
    gate.decide(NEW)
    gate.answer(REFUSED, problem="no room", remedy="free some")
    held = gate.decide(NEW)
    assert (held.reason, held.remedy, held.writes) == (NO_POINT, "free some", ())
    gate.decide(NEW, later_s=image_gate.ASK_AGAIN_S)
    assert open_requests(gate.project)


def test_a_newly_named_image_waits_after_a_refusal_too():
    gate = Gate()
    assert gate.decide(ADDED).reason == AWAITS_POINT
    gate.answer(REFUSED, problem="no room")
    assert gate.decide(ADDED).reason == NO_POINT


@pytest.mark.parametrize(("path", "reason"), [("/srv/db", NO_POINT), ("/mnt/movies", AWAITS_POINT)])
def test_a_new_image_waits_while_its_point_would_lack_data(path, reason):
    gate = Gate()
    gate.apply(member("web", volume={"hostPath": {"path": path}}))
    decision = gate.decide(ADDED)
    assert decision.reason == reason
    assert (f"--leave-out {path} --once" in decision.remedy) == (reason == NO_POINT)


def test_an_undone_image_starts_under_no_name_until_it_is_retried():
    gate = Gate()
    gate.commit(*edit(gate.project, history.with_undone(gate.project, [NEW])))
    assert gate.decide(NEW).reason == IMAGE_UNDONE
    assert image_gate.substitute_for(NEW, gate.project, is_job=False) == OLD
    assert gate.decide(evolve(NEW, image="app:2")).reason == IMAGE_UNDONE
    retried = history.without_images(gate.project, history.UNDONE, [ImageVersion(image="app:2")])
    assert not history.undone(retried)


@pytest.mark.parametrize(
    ("how", "is_guarded"), [({}, True), ({"readOnly": True}, False), ({"labels": ()}, False)]
)
def test_only_a_writer_of_a_compose_claim_is_checked(how, is_guarded):
    gate = Gate(**how)
    assert bool(image_gate.history_to_check(pod(gate), "main", gate.snapshot)) == is_guarded
