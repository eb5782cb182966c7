"""What stops a restore just before it would replace data."""

from types import SimpleNamespace

import pytest

from edgek.client.failure import Failure
from edgek.procedures.restore import bring_back, one_file, rewind
from edgek.procedures.restore.options import RestoreOptions

POINT = {"name": "point-1"}
GONE = {"workload": "deployment/app", "image": "app:1", "running": True}


@pytest.fixture
def begun(monkeypatch):
    """The options of each restore that the agent was asked for."""
    asked = []
    monkeypatch.setattr(rewind.projects, "begin_restore", lambda *_, **how: asked.append(how))
    return asked


def begin(answer, **options):
    usual = {"project": "shop", "point": POINT, "claims": [], "replaces": None}
    plan = rewind.PlannedRewind(usual | answer, RestoreOptions("shop", yes=True, **options))
    rewind._begin(None, plan, None)


def test_a_running_service_is_stopped_for_a_missing_image_only_on_request(begun):
    with pytest.raises(Failure, match="app would not start again"):
        begin({"missingImages": [GONE]})
    assert not begun

    begin({"missingImages": [GONE]}, ignores_images=True)
    begin({"missingImages": [GONE | {"running": False}]})
    assert len(begun) == 2


def test_the_present_is_not_discarded_if_the_plan_has_promised_an_undo(begun):
    begin({})
    begin({}, discards=True)
    begin({"replaces": {"target": "point-0", "undoPoint": "point-2"}}, discards=True)
    assert [how["discard"] for how in begun] == [False, True, False]


def test_a_backup_does_not_replace_data_whose_host_has_returned(begun, monkeypatch):
    monkeypatch.setattr(bring_back.projects, "plan_restore", lambda *_, **__: {"doneRequest": ""})
    plan = bring_back.PlannedBringBack({"project": "shop", "point": POINT, "node": "attic"}, None)

    with pytest.raises(Failure, match="is within reach"):
        bring_back._replace_lost_data(None, plan, None)
    assert not begun


def test_a_database_is_not_put_back_without_its_journal():
    source = SimpleNamespace(title=lambda: "db:app.sqlite")
    with pytest.raises(Failure, match=r"has a part of it in app\.sqlite-wal"):
        one_file._plan_put_back(source, {"journal": "app.sqlite-wal", "size": 1})


def test_a_file_is_put_back_only_if_its_disk_has_the_room():
    one_file._require_room({"size": 9, "roomBytes": 5}, 5)
    with pytest.raises(Failure, match="nothing was changed"):
        one_file._require_room({"size": 9, "roomBytes": 6}, 5)
