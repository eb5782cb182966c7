"""Going back to Docker when the paths that it mounts have changed."""

import json
import time
from datetime import UTC, datetime
from pathlib import Path

import pytest

from edgek.cli.console import Terminal
from edgek.client.failure import Failure
from edgek.procedures.adopt import run, undo
from edgek.procedures.adopt.checks.visitor import Visitor
from edgek.procedures.adopt.choosing import AdoptOptions
from edgek.procedures.adopt.common import cluster
from edgek.procedures.adopt.plan import AdoptionPlan
from edgek.procedures.adopt.steps import go_back, take_over
from edgek.procedures.docker import docker, record
from tests.unit.procedures.adopt.docker_project import site  # noqa: F401

TICK_S = 0.03  # longer than a step of the clock that files get their times from


class Project:
    """It mounts its own folder, ./conf/site, and ./media, which is its owner's link to a disk."""

    def __init__(self, host, version):
        self.host, self.version, self.folder, self.commands = host, version, host.folder, []
        self.disk, self.secret = self.folder.with_name("disk"), self.folder.with_name("secret")
        for folder in (self.disk, self.secret, self.folder / "conf/site", self.folder / "old"):
            folder.mkdir(parents=True)
        (self.folder / "media").symlink_to("../disk")
        (self.folder / "old/site").symlink_to(self.secret)

    def adopt(self):
        mounts = {"./": "/app", "./conf/site": "/site", "./media": "/media"}
        self.host.runs("web", *(self.host.bind(*each) for each in mounts.items()))
        time.sleep(TICK_S)
        started = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%f}123Z"
        self.host.containers[0].doc["State"]["StartedAt"] = started
        volumes = [":".join(each) for each in mounts.items()]
        made = self.host.plan(f"services: {{web: {{image: app, volumes: {volumes}}}}}").record
        made.started = {"shopweb": started}
        made.save(record.ADOPTED)
        if self.version == 1:
            file = record.FOLDER / "shop.json"
            stored = json.loads(file.read_text()) | {"version": 1}
            del stored["links"]
            file.write_text(json.dumps(stored))
        time.sleep(TICK_S)

    def replace(self, name):
        path = self.folder / name
        path.rename(self.folder / "aside")
        path.symlink_to(self.secret)

    def go_back(self):
        saved = record.read_all()["shop"]
        undo.give_back([saved], Visitor([], saw_start=True), 1, Terminal())
        assert ("start", "shopweb") in self.commands

    def assert_is_refused(self):
        for _ in range(2):  # The second attempt resumes the first.
            with pytest.raises(Failure, match="not finished"):
                self.go_back()
            assert "is a link to" in self.capsys.readouterr().out
        assert set(self.commands) == {("update", "--restart=no", "shopweb"), ("stop", "shopweb")}


@pytest.fixture(params=[1, 2])
def project(site, request, monkeypatch, tmp_path, capsys):  # noqa: F811
    project = Project(site, request.param)
    project.capsys = capsys
    monkeypatch.setattr(go_back, "_close_firewall", lambda *_: None)
    monkeypatch.setattr(record, "FOLDER", tmp_path)
    monkeypatch.setattr(docker, "of_project", lambda _: site.containers)
    monkeypatch.setattr(docker, "run", lambda *words: project.commands.append(words))
    monkeypatch.setattr(go_back, "local_node", lambda: "pi")
    monkeypatch.setattr(go_back, "_stop_pods", lambda *_: None)
    project.adopt()
    return project


def test_the_owners_link_keeps_working(project):
    (project.folder / "new").touch()
    (project.disk / "new").touch()
    project.go_back()


@pytest.mark.parametrize("project", [2], indirect=True)
def test_a_recorded_link_may_be_made_again(project):
    (project.folder / "media").unlink()
    (project.folder / "media").symlink_to("../disk")
    project.go_back()


@pytest.mark.parametrize("name", ["conf/site", "conf", "media", "../disk"])
def test_a_link_that_a_pod_makes_as_it_stops_is_not_mounted(project, monkeypatch, name):
    monkeypatch.setattr(go_back, "_stop_pods", lambda *_: project.replace(name))
    project.assert_is_refused()
    (project.folder / name).unlink()
    (project.folder / name).mkdir()
    project.go_back()


def test_the_plan_refuses_before_anything_stops(project):
    project.replace("conf")
    with pytest.raises(Failure, match="is a link to"):
        list(go_back.doubts(record.read_all()["shop"]))


def test_an_old_link_that_was_moved_with_its_folder_is_not_mounted(project):
    (project.folder / "conf").rename(project.folder / "aside")
    (project.folder / "old").rename(project.folder / "conf")
    project.assert_is_refused()


def test_a_volume_that_stands_for_a_path_is_checked_too(project):
    host = project.host
    host.options = {"type": "none", "o": "bind", "device": str(project.folder / "old")}
    host.containers[0].doc["Mounts"] += (host.volume("shop_db", "/db"),)
    project.replace("old")
    project.assert_is_refused()


def test_a_link_of_the_system_need_not_be_recorded(project):
    assert Path("/var/run").is_symlink()
    project.host.containers[0].doc["Mounts"] += (project.host.bind("/var/run/dbus", "/bus"),)
    project.go_back()


def test_docker_gets_no_project_whose_disk_is_missing(project, monkeypatch):
    monkeypatch.setattr("edgek.host.mounts.seen_disks.SeenDisks.all", lambda _: {project.disk})
    with pytest.raises(Failure, match=f"needs the disk at {project.disk}, which is not mounted"):
        list(go_back.doubts(record.read_all()["shop"]))


@pytest.mark.parametrize("state", [record.ADOPTING, record.STARTING_DOCKER])
def test_docker_does_not_start_beside_pods_that_were_applied_by_hand(project, monkeypatch, state):
    saved = record.read_all()["shop"]
    saved.save(state)
    running = [{"metadata": {"name": "web"}}]
    monkeypatch.setattr(cluster, "workloads", lambda _: running)
    deleted = []
    monkeypatch.setattr(cluster, "delete", deleted.append)
    with pytest.raises(Failure, match="has started it in edgek, as web"):
        list(go_back.doubts(saved))
    with pytest.raises(Failure, match="not finished"):
        project.go_back()
    assert not deleted
    assert ("start", "shopweb") not in project.commands
    running.clear()
    project.go_back()


@pytest.mark.parametrize("doubts", [[], ["Its restore points are deleted."]])
def test_a_resumed_adoption_goes_back_unasked_only_without_doubts(project, monkeypatch, doubts):
    def never_ready(*_):
        raise Failure("Unsettled")

    saved = record.read_all()["shop"]
    saved.save(record.ADOPTING)
    monkeypatch.setattr(cluster, "was_applied", lambda _: True)
    monkeypatch.setattr(take_over, "await_ready", never_ready)
    monkeypatch.setattr(go_back, "doubts", lambda _: iter(doubts))
    options = AdoptOptions(["shop"], timeout_s=1)
    plan = AdoptionPlan(project.host.containers, {"shop": saved}, options, groups=[["shop"]])
    with pytest.raises(Failure) as failed:
        run.run(plan, Terminal())
    assert failed.value.message == "not adopted: shop"
    assert saved.state == (record.ADOPTING if doubts else record.IN_DOCKER)
    assert ("--undo shop" in failed.value.hint) == bool(doubts)
