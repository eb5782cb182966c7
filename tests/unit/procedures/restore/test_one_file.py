"""A Compose file of a point goes back into the project's folder, or into another."""

from types import SimpleNamespace

import pytest

from edgek.api.stored import project_record
from edgek.cli.console import Terminal
from edgek.client.failure import Failure
from edgek.client.routes import projects
from edgek.procedures.restore import one_file
from edgek.procedures.restore.options import RestoreOptions


@pytest.fixture
def plan(monkeypatch, tmp_path):
    """Return a function that plans the restore of the .env of a project in `tmp_path`."""
    files = {".env": b"old"}
    record = project_record.ProjectRecord("blog", str(tmp_path), files, {}, (), {}, {})
    contents = {
        "takenAt": "2026-06-01T12:00:00Z",
        "isHome": True,
        "folder": str(tmp_path),
        "record": project_record.encode(record),
    }
    monkeypatch.setattr(projects, "point_contents", lambda *_: contents)

    def planned(to=None):
        options = RestoreOptions("blog", "backup-1", to=to, yes=True)
        return one_file.plan(SimpleNamespace(remote=None), ".env", options, Terminal())

    return planned


def texts(folder):
    return {str(path): path.read_text() for path in folder.iterdir()}


def test_the_present_file_is_kept_beside_the_restored_one(plan, tmp_path):
    (tmp_path / ".env").write_text("new")
    result = one_file.run(plan(), Terminal())
    assert texts(tmp_path) == {result["written"]: "old", result["kept"]: "new"}


def test_a_file_that_appears_during_the_question_is_not_replaced(plan, tmp_path):
    planned = plan()
    (tmp_path / ".env").write_text("new")
    with pytest.raises(Failure, match="has just changed"):
        one_file.run(planned, Terminal())
    assert texts(tmp_path) == {str(tmp_path / ".env"): "new"}


def test_only_the_run_creates_the_folder_of_a_copy(plan, tmp_path):
    planned = plan(str(tmp_path / "copy"))
    assert not texts(tmp_path)
    one_file.run(planned, Terminal())
    assert texts(tmp_path / "copy") == {str(tmp_path / "copy/.env"): "old"}
