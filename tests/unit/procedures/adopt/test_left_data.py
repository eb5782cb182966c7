"""No project starts on an empty volume unasked while Docker has that volume."""

import json
import os

import pytest

from edgek.api.stored import data_switch
from edgek.client import caller
from edgek.client.failure import Failure
from edgek.errors import Invalid
from edgek.host.facts import docker_volumes
from edgek.procedures.docker import docker, left_data
from edgek.projects.compose.host import Host
from edgek.sources import objects
from edgek.sources.tree import Tree
from tests.unit.procedures.adopt.containers import container

FILE = """
services:
  db: {image: app, volumes: ["db:/db", "named:/named", "old:/old", "new:/new", "share:/share"]}
volumes:
  db:
  named: {name: pictures}
  old: {external: true}
  new:
  share: {driver_opts: {type: nfs, o: addr=nas, device: ":/share"}}
  unused:
"""
ALL = ["docker:shop_db=db", "docker:pictures=pictures", "docker:old=old"]


class Machine:
    """Its Docker has no socket, as when it is stopped."""

    def __init__(self, top):
        self.folder, self.root = top / "shop", top / "docker"
        self.folder.mkdir()
        (self.folder / "compose.yaml").write_text(FILE)
        for name in ("shop_db", "pictures", "old", "new", "shop_share", "shop_unused"):
            (self.root / "volumes" / name / "_data").mkdir(parents=True)

    def translate(self, host, **how):
        options = objects.ComposeOptions(survey=lambda _: host, **how)
        project = objects.load([str(self.folder / "compose.yaml")], Tree(), options, "")
        objects.translated(project, Tree(), [], options)
        return project

    def question(self, stated=(), claims=(), **how):
        host = Host(claims=claims)
        project = self.translate(host, **how)
        return left_data.question(project, ["db"], lambda: host, stated, unattended=True)


@pytest.fixture
def machine(tmp_path, monkeypatch):
    machine = Machine(tmp_path)
    (tmp_path / "daemon.json").write_text(json.dumps({"data-root": str(machine.root)}))
    monkeypatch.setattr(docker_volumes, "SETTINGS", tmp_path / "daemon.json")
    monkeypatch.setattr(docker_volumes, "LIST", tmp_path / "volumes.json")
    monkeypatch.setattr(docker, "SOCKET", str(tmp_path / "no.sock"))
    monkeypatch.setattr(left_data, "PID_FILES", ())
    monkeypatch.setattr(left_data, "ROOTLESS_ROOT", str(tmp_path / "rootless"))
    monkeypatch.setattr(left_data.shutil, "which", str)
    monkeypatch.setattr(caller, "current", caller.Caller())
    monkeypatch.setenv("SUDO_USER", "pi")
    return machine


def test_default_named_and_external_volumes_are_asked_about_until_each_is_stated(machine):
    question = machine.question()
    keep, empty = question.choices
    assert "Docker has the volumes shop_db, pictures, old, and shop" in question.facts[0]
    adopt = f"sudo edgek adopt --yes {machine.folder}"
    assert keep.command.startswith(f"sudo systemctl start docker && {adopt} && ")
    assert empty.command.split(" --switch-data ")[1:] == ALL
    assert "the volume old," in machine.question(ALL[:2]).facts[0]
    assert machine.question(ALL) is None


def test_a_project_that_has_claims_is_asked_only_about_a_new_one(machine):
    assert machine.question(claims=["db", "pictures", "old"]) is None
    keep, _ = machine.question(claims=["db", "old"]).choices
    pack = f"sudo tar --numeric-owner -cC {machine.root}/volumes/pictures/_data ."
    assert keep.command.startswith(f"{pack} | sudo edgek volume import pictures - -n shop && ")


def test_adopt_is_told_the_name_and_the_variables_but_no_password(machine):
    text = FILE.replace("app,", "app, environment: {KEY: $SECRET},")
    (machine.folder / "compose.yaml").write_text(text)
    keep, _ = machine.question(name="store", profiles=["a"], variables={"SECRET": "77"}).choices
    settings = "COMPOSE_PROJECT_NAME=store COMPOSE_FILE=compose.yaml COMPOSE_PROFILES=a"
    assert f"sudo --preserve-env=SECRET {settings} edgek adopt" in keep.command


def test_a_user_who_cannot_read_dockers_directory_goes_by_roots_list(machine, monkeypatch):
    def closed():
        raise PermissionError

    docker_volumes.main()
    monkeypatch.setattr(docker_volumes, "read", closed)
    assert "Docker has the volumes shop_db, pictures, old," in machine.question().facts[0]
    docker_volumes.LIST.unlink()
    question = machine.question()
    assert "Docker may have the volumes shop_db, pictures, old, shop_new," in question.facts[0]
    assert "sudo edgek" in question.otherwise
    assert machine.question([*ALL, "docker:shop_new=new"]) is None


def test_a_socket_that_does_not_answer_hides_no_volume(machine, monkeypatch):
    def fail(*_, **__):
        raise Failure("Cannot connect to the Docker daemon")

    monkeypatch.setattr(docker, "may_ask", lambda: True)
    monkeypatch.setattr(docker, "run", fail)
    assert "shop_db" in machine.question().facts[0]


def test_the_anonymous_volume_of_a_container_counts_too(machine, monkeypatch):
    old = container()
    old.doc["Mounts"] = [{"Type": "volume", "Name": "ab12", "Destination": "/rows"}]
    monkeypatch.setattr(docker, "in_folder", lambda *_: [old])
    assert "the volume ab12," in machine.question(ALL).facts[0]
    assert machine.question([*ALL, "docker:ab12=none"]) is None


def test_a_rootless_docker_is_moved_by_hand(machine):
    os.rename(machine.root, left_data.ROOTLESS_ROOT)
    question = machine.question()
    assert [choice.key for choice in question.choices] == ["e"]
    assert "by hand" in question.otherwise


def test_a_source_waits_until_the_claims_exist(machine):
    in_docker = docker_volumes.read()
    with pytest.raises(Invalid) as refused:
        machine.translate(Host(), docker_volumes=in_docker)
    (error,) = refused.value.errors
    assert "without the data in Docker's shop_db, pictures, old" in error.message
    assert "edgek adopt ." in error.hint
    assert data_switch.is_in_docker(refused.value.errors)
    machine.translate(Host(claims=["db", "pictures", "old"]), docker_volumes=in_docker)
