"""What a member writes is understood whatever its wording, and so is a release's text alone."""

import pytest
from attrs import evolve

from edgek import released_texts
from edgek.api import codec, groups
from edgek.api.kinds.node import NodeVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import Condition, ObjectMeta
from edgek.api.pod import DEVICES_ACCESSIBLE, Pod, PodStatus
from edgek.api.podspec.devices import ClosedDevices, closed_facts, closed_in
from edgek.api.presentation import present
from edgek.controllers.networking.backends import Sockets, sockets_of
from edgek.controllers.storage import losses
from edgek.errors import UnknownRoute
from edgek.server import statuses

either_form = pytest.mark.parametrize("change", [{"message": "reworded"}, {"facts": {}}])


def pod_with(condition):
    return codec.unstructure(Pod(status=PodStatus(conditions=(condition,))))


@either_form
def test_closed_ports_are_read(change):
    sockets = Sockets((80, 81), (), (81,))
    stored = pod_with(evolve(sockets.condition(), **change))
    assert sockets_of(codec.structure_lenient(stored)) == sockets


@either_form
def test_closed_devices_are_read(change):
    text = "container a cannot open the device /dev/a, which belongs to 0:0 with mode 600"
    facts = closed_facts({"a": ClosedDevices("reworded", {"/dev/a": True})})
    condition = Condition(type=DEVICES_ACCESSIBLE, status="False", message=text, facts=facts)
    assert closed_in(evolve(condition, **change)) == {"/dev/a": True}


def test_clients_get_no_facts():
    stored = pod_with(Sockets((80,)).condition())
    assert "facts" not in present(stored)["status"]["conditions"][0]
    assert "facts" in stored["status"]["conditions"][0]


def test_an_unknown_route_is_told_to_newer_and_older_clients():
    status = statuses.of_error(UnknownRoute())
    assert (status["reason"], status["message"]) == ("NotFound", "find path: no such path")
    assert released_texts.facts_of_status(status | {"message": ""}) == {"cause": "UnknownRoute"}


@pytest.mark.parametrize(
    ("cause", "reason", "is_rollback"),
    [("reworded", losses.ROLLBACK, True), (released_texts.ROLLED_BACK, "", True), ("x", "", False)],
)
def test_a_loss_by_a_rollback_is_known(cause, reason, is_rollback):
    marks = losses.marks(losses.Loss(cause, 5, 9, reason=reason))
    (loss,) = losses.of(PersistentVolumeClaim(metadata=ObjectMeta(annotations=marks)))
    assert loss.is_rollback() == is_rollback


def test_a_reason_overrules_the_text():
    group = groups.Group(policy="a", fault=groups.UNDONE)
    assert group.is_undone_by_hand
    assert not evolve(group, reason=groups.FAILED).is_undone_by_hand
    volume = NodeVolume(name="a", problem=f"/a {released_texts.FOLDER_MISSING}")
    assert volume.reason() == "FolderMissing"
    assert evolve(volume, problem_reason="Other").reason() == "Other"
