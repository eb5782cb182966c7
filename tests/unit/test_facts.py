"""What a member writes is understood whatever its wording, and so is a release's text alone."""

import json

import pytest
import yaml
from attrs import evolve

from edgek.api import codec, parsed_texts
from edgek.api.kinds.backupschedule import BackupScheduleStatus
from edgek.api.kinds.node import NodeVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import Condition, ObjectKey, ObjectMeta
from edgek.api.pod import DEVICES_ACCESSIBLE, Pod, PodStatus
from edgek.api.podspec.devices import ClosedDevices, closed_facts, closed_in
from edgek.api.presentation import present
from edgek.api.stored import group_record, offers
from edgek.controllers.storage import losses
from edgek.errors import EdgekError, UnknownRoute
from edgek.host.mounts import staleness
from edgek.host.runtime import pull_advice
from edgek.network.addresses.external import Unannounced, unannounced_facts
from edgek.network.backends import Sockets, sockets_of
from edgek.server import statuses
from edgek.status.explain import remedies
from edgek.storage.offsite import layout
from tests.support.benches.controllerkit import deployment_yaml
from tests.support.objects import apikit

either_form = pytest.mark.parametrize("change", [{"message": "reworded"}, {"facts": {}}])


def pod_with(condition):
    return codec.unstructure(Pod(status=PodStatus(conditions=(condition,))))


def test_closed_ports_are_read():
    sockets = Sockets((80, 81), (), (81,))
    stored = pod_with(evolve(sockets.condition(), message="reworded"))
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
    assert parsed_texts.facts_of_status(status | {"message": ""}) == {"cause": "UnknownRoute"}


@pytest.mark.parametrize(
    ("cause", "reason", "is_rollback"),
    [("reworded", losses.ROLLBACK, True), (parsed_texts.ROLLED_BACK, "", True), ("x", "", False)],
)
def test_a_loss_by_a_rollback_is_known(cause, reason, is_rollback):
    marks = losses.marks(losses.Loss(cause, 5, 9, reason=reason))
    (loss,) = losses.of(PersistentVolumeClaim(metadata=ObjectMeta(annotations=marks)))
    assert loss.is_rollback() == is_rollback


def test_a_reason_overrules_the_text():
    stored = {"policy": "a", "fault": "a person undid the update with its data"}
    assert group_record.decode(stored).is_undone_by_hand
    assert not group_record.decode(stored | {"reason": group_record.FAILED}).is_undone_by_hand
    assert not group_record.decode(stored | {"fault": "it exited"}).is_undone_by_hand
    volume = NodeVolume(name="a", problem=f"/a {parsed_texts.FOLDER_MISSING}")
    assert volume.reason() == "FolderMissing"
    assert evolve(volume, problem_reason="Other").reason() == "Other"


def test_an_exceeded_quota_is_read():
    failure = Condition(type="ReplicaFailure", status="True", message="a", facts={"quota": "q"})
    assert remedies.exceeded_quota(failure) == "q"


def test_unannounced_addresses_are_told_by_address():
    problems = [Unannounced("::9", "no lb_pool", is_outside_pools=True), Unannounced("::8", "down")]
    assert unannounced_facts(problems) == {
        "::9": "::9 is not announced: no lb_pool",
        "::8": "::8 is not announced: down",
        "outsidePools": "::9",
    }


def test_a_failed_pull_is_classified_without_the_name_of_its_image():
    assert pull_advice.facts_of("r.test/a", "manifest unknown") == {"cause": "UnknownManifest"}
    assert pull_advice.facts_of("r.test/a", "toomanyrequests") == {"cause": "RateLimited"}
    assert not pull_advice.facts_of("r.test/toomanyrequests", "r.test/toomanyrequests: timeout")


def test_the_cause_of_a_failed_check_overrules_its_text():
    text = json.dumps({"serial": 1, "tags": {"a:1": {"problem": parsed_texts.NO_LOGIN}}})
    doc = yaml.safe_load(deployment_yaml())
    doc["metadata"]["annotations"] = {f"{offers.PREFIX}n1": text}
    doc["spec"]["template"]["spec"]["containers"][0]["image"] = "a:1"
    released = offers.known(codec.structure_lenient(doc))["a:1"]
    assert released.needs_login()
    assert not released.with_problem(EdgekError(released.problem)).needs_login()
    refused = released.with_problem(EdgekError("reworded").with_facts(cause=offers.LOGIN_NEEDED))
    assert refused.needs_login()
    assert refused.with_problem(None) == offers.Offer()


def test_the_warnings_of_a_backup_count_only_without_fields():
    status = BackupScheduleStatus(warnings=("path n1:/a has no files",))
    assert status.empty_paths() == ["n1:/a"]
    assert evolve(status, facts={"emptyPaths": ""}).empty_paths() == []
    about = {"volumeWarnings": ["volume a is left out", "volume b is left out"]}
    assert layout.other_notes(about, {"a"}) == ["volume b is left out"]
    assert layout.other_notes(about | {"warningsByVolume": {"a": "x", "b": "y"}}, {"a"}) == ["y"]


def test_stale_objects_are_read(tmp_path):
    container = {"name": "a", "envFrom": [{"secretRef": {"name": "db2"}}]}
    pod = codec.structure_lenient(apikit.pod() | {"spec": {"containers": [container]}})
    staleness.note(tmp_path, "a", {"Secret db2": "another digest"})
    written = staleness.condition(pod, pod.spec.containers, tmp_path, lambda _: None)
    older = evolve(written, message="reworded")
    assert staleness.is_stale(older, ObjectKey("Secret", "default", "db2"))
    assert not staleness.is_stale(older, ObjectKey("Secret", "default", "db"))
    assert staleness.is_stale(evolve(written, facts={}), ObjectKey("Secret", "default", "db"))
