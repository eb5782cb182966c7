"""What `compose up` applies of a project, and when its wait ends."""

import json

import pytest

from edgek.cli.compose.context import ComposeContext
from edgek.cli.compose.waiting import StartWait
from edgek.client.failure import Failure
from edgek.procedures.up import selection
from edgek.projects.membership import SERVICE
from edgek.projects.start_report import Stage, Start, StartReport


@pytest.fixture(autouse=True)
def _agent_without_messages(monkeypatch):
    monkeypatch.setattr(StartWait, "_causes", lambda *_: [])


def doc(kind, name, service="", **spec):
    labels = {SERVICE: service} if service else {}
    return {"kind": kind, "metadata": {"name": name, "labels": labels}, "spec": spec}


def service(name):
    volumes = [{"persistentVolumeClaim": {"claimName": name}}]
    pod = {"containers": [{"name": name}], "volumes": volumes}
    return [
        doc("PersistentVolumeClaim", name),
        doc("VolumeReplica", name, claimName=name),
        doc("Secret", name, name),
        doc("Deployment", name, name, template={"spec": pod}),
    ]


def test_only_the_objects_of_the_chosen_services_are_applied():
    network = doc("NetworkPolicy", "default")
    docs = [network, *service("db"), *service("web"), *service("other")]
    expected = [network, *service("db"), *service("web")[:2]]  # A one-off has its own Secret.
    assert selection.needed_by(docs, ["db"], ["web"]) == set(map(selection.key_of, expected))


def reports(stage, **fields):
    report = StartReport("Deployment", "my-app", ["my-app"], Start(stage, "why"), **fields)
    return [StartReport.from_doc(json.loads(json.dumps(report.to_doc())) | {"newer": 1})]


def wait(**how):
    return StartWait(ComposeContext({"project_name": "shop"}), ["my_app"], **how)


def test_a_crash_after_the_start_fails_only_a_wait_for_health():
    assert wait().step(reports(Stage.UNHEALTHY))
    with pytest.raises(Failure, match="service my_app failed: why"):
        wait(healthy=["my_app"]).step(reports(Stage.UNHEALTHY))


def crash(code, **fields):
    start = Start(Stage.UNHEALTHY, f"it exited ({code})", pod="p", exit_code=code, **fields)
    return [StartReport("Deployment", "my-app", ["my-app"], start)]


def test_a_restart_fails_for_a_service_that_crashes_at_once(capsys, monkeypatch):
    monkeypatch.setattr(StartWait, "_lasted_s", lambda *_: 0.0)
    monkeypatch.setattr(StartWait, "_pod", lambda *_: {})
    waiting = wait(watches=True)
    assert not waiting.step(reports(Stage.HEALTHY))
    with pytest.raises(Failure, match=r"service my_app failed: it exited \(3\)"):
        waiting.step(crash(3, is_final=True))
    assert "Started" not in capsys.readouterr().err
    assert wait(watches=True).step(reports(Stage.EXITED))  # It has done its work.


@pytest.mark.parametrize("code", [0, 3])
def test_a_restart_lets_a_service_with_a_restart_policy_try_again(capsys, monkeypatch, code):
    monkeypatch.setattr(StartWait, "_lasted_s", lambda *_: 0.0)
    monkeypatch.setattr(StartWait, "_pod", lambda *_: {})
    again = [StartReport("Deployment", "my-app", ["my-app"], Start(Stage.HEALTHY, exit_code=code))]
    waiting = wait(watches=True)
    assert not waiting.step(crash(code))
    assert not waiting.step(again)
    monkeypatch.setattr(StartWait, "_lasted_s", lambda *_: 2.0)
    with pytest.raises(Failure, match="it exited"):
        waiting.step(crash(code))
    assert waiting.step(again)
    assert "my_app  Started" in capsys.readouterr().err


@pytest.mark.parametrize(("age_s", "is_named"), [(0, True), (3600, False)])
def test_only_a_point_of_this_command_is_called_taken(capsys, age_s, is_named):
    wait().step(reports(Stage.UPDATING, point="point-1", point_age_s=age_s))
    assert ("point-1  Taken" in capsys.readouterr().err) == is_named


@pytest.mark.parametrize(("age_s", "count"), [(0, 0), (3600, 1)])
def test_it_says_once_that_a_failure_returns_to_an_earlier_point(capsys, age_s, count):
    waiting = wait()
    for late_s in (0, 1):
        fields = {"point": "point-1", "point_age_s": age_s + late_s, "returns_to": "app:1"}
        waiting.step(reports(Stage.UPDATING, point_taken_at="2027-01-02T03:04:05Z", **fields))
    assert capsys.readouterr().err.count("A failure returns to app:1 and the data of ") == count


def test_an_undone_digest_fails_only_the_command_that_tried_it(capsys):
    undone = reports(Stage.HEALTHY, undone="it crashed")
    first = wait()
    assert not first.step(reports(Stage.UPDATING, way_back="undo"))
    assert first.step(undone)
    with pytest.raises(Failure, match="it crashed"):
        first.conclude()
    second = wait()
    assert not second.step(reports(Stage.UPDATING))  # Only another service gets a new version.
    assert second.step(undone)
    second.conclude()
    assert "Warning: my_app: it crashed" in capsys.readouterr().err


def test_a_failure_without_a_remedy_leads_to_the_log():
    with pytest.raises(Failure, match=r"Next: .* `edgek compose -p shop logs my_app`"):
        wait(healthy=["my_app"]).step(reports(Stage.EXITED))


def test_a_failed_update_has_one_step_also_if_its_cause_is_another_services(monkeypatch):
    message = {"happened": "It does not work.", "log": [], "now": "", "next": "go back."}
    cause = {"state": "Unsettled", "remedy": "db's", "message": message | {"choices": []}}
    monkeypatch.setattr(StartWait, "_causes", lambda *_: [cause])
    monkeypatch.setattr("edgek.cli.compose.waiting.CONFIRM_S", 0)
    start = Start(Stage.FAILED, "why", "one way, or another")
    with pytest.raises(Failure, match=r"^It does not work.\nNext: go back.$"):
        wait().step([StartReport("Deployment", "my-app", ["my-app"], start, phase="Probation")])


@pytest.mark.parametrize("way_back", ["", "undo"])
def test_an_up_after_a_rollback_names_one_step(monkeypatch, capsys, way_back):
    rewind = {"kind": "PersistentVolumeClaim", "message": {"action": "dismiss"}}
    monkeypatch.setattr("edgek.cli.compose.waiting.problems.of_project", lambda *_: [rewind])
    monkeypatch.setattr("edgek.cli.compose.waiting.message_lines", lambda _: ["Next: dismiss"])
    waiting = wait()
    for stage in (Stage.UPDATING, Stage.HEALTHY):
        waiting.step(reports(stage, way_back=way_back))
    waiting.conclude()
    waiting.show_rewind()
    said = capsys.readouterr().err
    assert ("To go back" in said, "Next:" in said) == (bool(way_back), not way_back)
