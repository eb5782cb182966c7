"""What a restore from the kit does with the record of an editor's files."""

import pytest
from attrs import evolve

from edgek.api.stored import project_record
from edgek.api.stored.project_record import ProjectRecord
from edgek.cli.console import Terminal
from edgek.client.http import Client
from edgek.host.install import project_home
from edgek.host.install.grants import folder as folder_grant
from edgek.procedures.backups import homes
from edgek.procedures.backups.archive import Backup
from edgek.procedures.homes import home
from tests.support.storage.offsitekit import writer

HERE = home.HomeHost("attic", None)
OWNERS = {"compose.yaml": b"services: {web: {image: blog}}\n"}
EDITORS = {"compose.yaml": b"services: {web: {image: toy}}\n", "compose.override.yaml": b"{}\n"}


@pytest.fixture(autouse=True)
def without_grants(monkeypatch):
    monkeypatch.setattr(project_home, "gives_grants", lambda: False)


def restore(top, folder, **changes):
    """Write the owner's `blog`, and the editor's `app` that was applied from `folder`."""
    blog = ProjectRecord("blog", f"{top}/apps/blog", OWNERS, {}, (), {}, {}, by_administrator=True)
    app = evolve(ProjectRecord("app", f"{top}/{folder}", EDITORS, {}, (), {}, {}, "ed"), **changes)
    proxy = {"template": {"spec": writer(f"{top}/sites")["spec"]}}
    objects = [
        *map(project_record.document, (blog, app)),
        {"kind": "Deployment", "metadata": {"name": "proxy", "namespace": "proxy"}, "spec": proxy},
    ]
    planned = homes.plan_all(HERE, Backup({}, {}, objects, [], [], []), [], ())
    homes.prepare_all(Client(), HERE, planned.plans, Terminal())
    return planned


def files_in(top):
    return {str(p.relative_to(top)): p.read_bytes() for p in top.rglob("*") if p.is_file()}


def test_a_folder_of_its_own_gets_them_after_they_are_shown(tmp_path):
    _, plan = restore(tmp_path, "apps/app").plans
    assert "  | services: {web: {image: toy}}" in plan.lines
    assert (files_in(tmp_path / "apps/app"), plan.command) == (EDITORS, "")


@pytest.mark.parametrize(
    "folder",
    ["apps/blog", "apps/blog/inner", "apps", "sites/more", "link/blog", "x/../apps/blog", "a\0"],
)
def test_they_never_go_where_another_project_is(tmp_path, folder):
    (tmp_path / "link").symlink_to("apps")
    assert "edgek project move app attic:PATH" in restore(tmp_path, folder).unwritten["app"]
    assert files_in(tmp_path) == {"apps/blog/compose.yaml": OWNERS["compose.yaml"]}


def test_a_disk_of_the_editors_machine_holds_nothing_up(tmp_path, monkeypatch):
    monkeypatch.setattr(project_home, "_FOR_DISKS", (tmp_path / "media",))
    monkeypatch.setattr(project_home, "_OF_THE_SYSTEM", (folder_grant.disk_of(tmp_path),))
    assert "No disk is mounted" in restore(tmp_path, "media/stick/app").unwritten["app"]
    assert files_in(tmp_path / "apps/blog") == OWNERS


@pytest.mark.parametrize("names", [["a", "a/b"], ["a\ud800"], ["x" * 300]])
def test_files_that_cannot_be_written_hold_nothing_up(tmp_path, capsys, names):
    planned = restore(tmp_path, "apps/app", files=dict.fromkeys(names, b""))
    assert "are not written" in planned.unwritten.get("app", capsys.readouterr().out)
    assert files_in(tmp_path / "apps/blog") == OWNERS
