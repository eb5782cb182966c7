"""`edgek project move` where a symbolic link is on the way to the old or the new data folder."""

import pytest

from edgek.api.stored.project_record import ProjectRecord
from edgek.client.failure import Failure
from edgek.client.routes import moves, projects
from edgek.host.install import project_home
from edgek.procedures.homes import home
from edgek.procedures.move import planning, report

OLD = "/home/owner/blog"
RECORD = ProjectRecord("blog", OLD, {}, {}, (), {}, {}, by_administrator=True)


@pytest.fixture
def plan(monkeypatch, tmp_path):
    """Return a function that plans the move to `tmp_path` of a claim with a source and a folder."""

    def planned(source, folder):
        marks = {"edgek.dev/folder": folder, "edgek.dev/compose-source": source}
        claim = {"kind": "PersistentVolumeClaim", "metadata": {"annotations": marks}, "spec": {}}
        new = home.relocated(folder, OLD, str(tmp_path))
        answer = {
            "project": "blog",
            "node": "attic",
            "state": "New",
            "path": str(tmp_path),
            "formerPath": OLD,
            "formerNodes": [],
            "folders": [new],
            "claims": [{"folder": new, "sizeBytes": 0, "returns": False}],
        }
        monkeypatch.setattr(moves, "call", lambda *_, **__: answer)
        monkeypatch.setattr(home, "objects", lambda *_: [claim])
        options = planning.MoveOptions("blog", "attic", str(tmp_path))
        return planning.plan_on(None, options, home.HomeHost("attic", None))

    monkeypatch.setattr(project_home, "gives_grants", lambda: False)
    monkeypatch.setattr(projects, "recorded_files", lambda *_: RECORD)
    monkeypatch.setattr(home, "disk_of", lambda *_: "")
    monkeypatch.setattr(report, "plan_lines", lambda _: ())
    return planned


@pytest.mark.parametrize("source", ["data", "data/db"])
def test_a_link_on_the_way_to_the_new_folder_is_refused(plan, tmp_path, source):
    (tmp_path / "disk").mkdir()
    assert not any("link" in line.split() for line in plan(source, f"{OLD}/{source}").lines())
    (tmp_path / "data").symlink_to("disk")
    with pytest.raises(
        Failure, match=f"nothing was changed: .*/{source} on attic leads to .*/disk"
    ):
        plan(source, f"{OLD}/{source}")


@pytest.mark.parametrize(("folder", "new"), [("/mnt/disk/blog-files",) * 2, (f"{OLD}/v2", "v2")])
def test_the_link_to_the_old_folder_is_named_with_the_command_that_makes_it(
    plan, tmp_path, folder, new
):
    command = f"ln -sT {tmp_path / new} {tmp_path}/data"
    assert any(line.endswith(command) for line in plan("data", folder).lines())
