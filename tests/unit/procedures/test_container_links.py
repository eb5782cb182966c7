"""Root's work by path, where a container may have made a link on the way."""

import os
import subprocess
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

from edgek.cli.grants import folder
from edgek.client.failure import Failure
from edgek.host.install import plain_volumes, project_home
from edgek.host.install.system import InstallError
from edgek.procedures.homes import as_root
from edgek.procedures.hosts import local_files, volume_export
from edgek.procedures.kit import probing
from edgek.storage.offsite import states

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="needs root")
HERE = SimpleNamespace(remote=None)
CONTAINER_ID = 231_072


def probe(path, state):
    return {"node": "n1", "uid": 990, "gid": 990, "state": state, "disk": {"nearest": str(path)}}


def plan_home(step, path):
    return as_root.carry_out(
        step, project_home.HomeRequest(str(path), {}, former_path="/absent/blog")
    )


PLANS = {
    "uninstall": lambda link: volume_export.choose(link / "new", None).target,
    "move": lambda link: plan_home("survey", link / "new")["path"],
    "rename": lambda link: plan_home("look", link / "new")["path"],
    "repository": lambda link: probing.directory_command(
        HERE, str(link / "new"), probe(link, states.NO_DIRECTORY)
    )[-1],
}


@pytest.fixture
def link(tmp_path, monkeypatch):
    monkeypatch.setattr(project_home, "gives_grants", lambda: False)
    monkeypatch.setattr(volume_export, "_local_volumes", lambda: {"blog_db": tmp_path})
    monkeypatch.setattr(local_files, "granted_folders", list)
    (tmp_path / "data").mkdir()
    (tmp_path / "outside").mkdir()
    (tmp_path / "data/link").symlink_to("../outside")
    return tmp_path / "data/link"


@pytest.mark.parametrize("command", PLANS)
@pytest.mark.parametrize("sign", ["owner", "grant"])
def test_only_a_persons_link_is_followed(link, tmp_path, monkeypatch, command, sign):
    assert str(PLANS[command](link)) == str(tmp_path / "outside/new")
    if sign == "owner":
        os.lchown(link, CONTAINER_ID, CONTAINER_ID)
    else:
        monkeypatch.setattr(local_files, "granted_folders", lambda: [str(link.parent)])
    with pytest.raises(Failure, match="which a container may have made"):
        PLANS[command](link)


def test_a_data_folder_behind_such_a_link_gets_no_grant(link):
    os.lchown(link, CONTAINER_ID, CONTAINER_ID)
    with pytest.raises(Failure, match="which a container may have made"):
        as_root.carry_out(
            "survey", project_home.HomeRequest(str(link.parent), {}, data=["link/db"])
        )


def test_such_a_link_is_not_granted(link, monkeypatch):
    os.lchown(link, CONTAINER_ID, CONTAINER_ID)
    monkeypatch.setattr(folder, "exclusive", nullcontext)
    monkeypatch.setattr(folder.ledger, "recorded", list)
    monkeypatch.setattr(folder.missing_data, "refuse_to_create", lambda *_: pytest.fail("followed"))
    with pytest.raises(Failure, match="which a container may have made"):
        folder._grant(link, True, "", (), False, None)


def test_a_missing_folder_does_not_hide_a_link(link):
    with pytest.raises(FileNotFoundError):
        local_files.real_path(link.parent / "absent/../link/new")


def test_volumes_are_not_written_through_a_link_that_came_after_the_plan(link, tmp_path):
    with pytest.raises(InstallError, match="replaced by a link"):
        plain_volumes.write(plain_volumes.Export(link / "new", {}), print)
    assert list((tmp_path / "outside").iterdir()) == []


def test_a_repository_changes_its_owner_without_what_its_links_lead_to(link, tmp_path):
    repository = link.parent
    (repository / "config").touch()
    (repository / "keys").mkdir()
    command = probing.directory_command(HERE, str(repository), probe(repository, states.CLOSED))
    subprocess.run(command, check=True)
    assert (repository / "keys").stat().st_uid == 990
    assert (tmp_path / "outside").stat().st_uid == 0
