"""The names of Docker's containers on the way to edgek and back, and the watch over them."""

import json
from pathlib import Path

import pytest

import edgek
from edgek.cli.console import Terminal
from edgek.client.failure import Failure
from edgek.host.facts.old_containers import FILE_NAME
from edgek.procedures.adopt import plan as overall_plan
from edgek.procedures.adopt import run as adopting
from edgek.procedures.adopt.choosing import AdoptOptions
from edgek.procedures.adopt.common import cluster
from edgek.procedures.adopt.steps import go_back
from edgek.procedures.docker import docker, record, watch
from tests.unit.procedures.adopt.containers import container

NAMES = ["shop-db-1", "shop-web-1"]
RENAMED = [f"{name}-before-edgek" for name in NAMES]


class Killed(BaseException):
    """The command has died."""


class Docker:
    """It has the stopped containers of a project that 2026.12.4 adopted."""

    def __init__(self):
        self.docs = {f"shop{name}": container(service=name).doc for name in ("db", "web")}
        for doc in self.docs.values():
            doc["State"] = {"Running": False, "StartedAt": "0001"}
            doc["HostConfig"]["RestartPolicy"] = {"Name": "no", "MaximumRetryCount": 0}
            doc["NetworkSettings"] = {"Networks": {}}
        self.calls_left, self.others = -1, []

    def names(self):
        return sorted(doc["Name"][1:] for doc in self.docs.values())

    def containers(self, _project="shop"):
        return [docker.Container(json.loads(json.dumps(doc))) for doc in self.docs.values()]

    def run(self, verb, *words):
        self.calls_left -= 1
        if self.calls_left == 0:
            raise Killed
        if verb == "rename":
            assert words[1] not in (*self.names(), *self.others)
            self.docs[words[0]]["Name"] = f"/{words[1]}"
        for id in words if verb in ("start", "stop") else ():
            assert verb == "stop" or self.names() == NAMES
            self.docs[id]["State"]["Running"] = verb == "start"
        return "\n".join((*self.names(), *self.others))

    def adopt(self):
        options = AdoptOptions(["shop"], alone=True, timeout_s=1)
        plan = overall_plan.plan(self.containers(), record.read_all(), options, Terminal())
        adopting.run(plan, Terminal())

    def undo(self):
        if (saved := record.read_all()["shop"]).state != record.IN_DOCKER:
            go_back.carry_out([saved], 1, Terminal())


@pytest.fixture
def host(tmp_path, monkeypatch):
    host = Docker()
    monkeypatch.setattr(record, "FOLDER", tmp_path)
    monkeypatch.setattr(docker, "run", host.run)
    monkeypatch.setattr(docker, "of_project", host.containers)
    monkeypatch.setattr(cluster, "show_state", lambda *_: None)
    for step in ("_stop_pods", "_writers", "_bring_data", "release", "_close_firewall"):
        monkeypatch.setattr(go_back, step, lambda *_: None)
    record.AdoptionRecord("shop", "shop", "/srv/shop", running=["db", "web"]).save(record.ADOPTED)
    return host


def killed_at(host, call, command):
    host.calls_left = call
    with pytest.raises(Killed):
        command()


@pytest.mark.parametrize("call", range(1, 5))
def test_renaming_is_finished_after_a_kill(host, call):
    killed_at(host, call, host.adopt)
    host.adopt()
    assert host.names() == RENAMED


@pytest.mark.parametrize("call", range(1, 5))
def test_renaming_is_undone_after_a_kill(host, call):
    killed_at(host, call, host.adopt)
    host.undo()
    assert (host.names(), record.read_all()["shop"].state) == (NAMES, record.IN_DOCKER)


@pytest.mark.parametrize("call", range(1, 8))
def test_the_way_back_is_finished_after_a_kill(host, call):
    host.adopt()
    killed_at(host, call, host.undo)
    host.undo()
    assert host.names() == NAMES
    assert all(each.is_running for each in host.containers())


def test_a_taken_name_is_refused_in_the_plan(host):
    host.adopt()
    host.others = ["shop-web-1"]
    with pytest.raises(Failure, match="has taken the name shop-web-1"):
        list(go_back.doubts(record.read_all()["shop"]))


@pytest.mark.parametrize(
    ("state", "started", "is_told"),
    [
        (record.ADOPTED, {}, True),
        (record.ADOPTING, {"shopdb": "2026"}, True),
        (record.ADOPTING, {}, False),
        (record.STARTING_DOCKER, {"shopdb": "2026"}, False),
    ],
)
def test_the_agent_is_told_only_while_edgek_has_the_data(
    host, tmp_path, monkeypatch, state, started, is_told
):
    rows = [["shop", "False", "db"], ["shop", "True", "run"], ["blog", "False", "web"]]
    monkeypatch.setattr(docker, "run", lambda *_: "\n".join(map(json.dumps, rows)))
    record.AdoptionRecord("shop", "shop", "/srv/shop", started=started).save(state)
    file = tmp_path / "run" / FILE_NAME
    file.parent.mkdir()
    assert watch.look(file.parent)
    assert file.exists() == is_told
    assert not is_told or json.loads(file.read_text()) == {"shop": ["db"]}


def test_the_unit_names_the_watch_in_its_condition_and_in_its_command():
    unit = (Path(edgek.__file__).parents[1] / "systemd/edgek-adopted.service").read_text()
    assert watch.__name__ == "edgek.procedures.docker.watch"  # Hosts have stored it.
    assert f" -m {watch.__name__}\n" in unit
    assert f"/site-packages/{watch.__name__.replace('.', '/')}.py\n" in unit
