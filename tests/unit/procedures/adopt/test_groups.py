"""Projects that share a network move together, after all that needs no downtime."""

import errno
import re
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from edgek.cli.console import Terminal
from edgek.cli.host import adopt as command
from edgek.cli.host import install
from edgek.client import caller
from edgek.client.failure import Failure
from edgek.procedures.adopt import plan as overall_plan
from edgek.procedures.adopt import run as adopting
from edgek.procedures.adopt import shared_networks
from edgek.procedures.adopt import undo as returning
from edgek.procedures.adopt.checks import visitor
from edgek.procedures.adopt.choosing import AdoptOptions, choose_projects
from edgek.procedures.adopt.needs import firewall, trial
from edgek.procedures.adopt.steps import go_back, take_over
from edgek.procedures.docker import docker, record
from tests.unit.procedures.adopt.docker_project import site  # noqa: F401


def failed_in(run, plan):
    """Carry out a plan, and return the projects that its failure names."""
    try:
        run(plan, Terminal())
    except Failure as failure:
        return set(failure.message.rpartition(": ")[2].split(", "))
    return set()


class GroupedProjects:
    """The projects blog and proxy share a network, and solo has its own. It logs each step."""

    def __init__(self, site):  # noqa: F811
        self.site = site
        self.steps = []
        self.applied = set()
        self.problems = {}
        self.is_ready = True
        (site.folder / "compose.yaml").write_text("services: {web: {image: app}}")
        for project in ("blog", "proxy", "solo"):
            site.runs("web", project=project)
            doc = site.containers[-1].doc
            doc["State"]["StartedAt"] = "2026-01-01T00:00:00Z"
            if project != "solo":
                doc["NetworkSettings"]["Networks"]["door"] = {}

    def docker(self, verb, *words):
        for container in self.site.containers:
            if verb in ("stop", "start") and container.id in words:
                if container.is_running != (verb == "start"):
                    self.steps.append(f"{verb} {container.project}")
                container.doc["State"]["Running"] = verb == "start"

    def apply(self, docs, *files, **_):
        if files:
            self.steps.append(f"apply {docs[0]['metadata']['name']}")
            self.applied.add(docs[0]["metadata"]["annotations"][record.TOKEN])
        return {"lacks": []}

    def await_ready(self, *_):
        if not self.is_ready:
            raise Failure("Unsettled")
        return 0.0, []

    def adopt(self, *projects, alone=False):
        options = AdoptOptions(projects, alone=alone, timeout_s=1)
        plan = overall_plan.plan(self.site.containers, record.read_all(), options, Terminal())
        return failed_in(adopting.run, plan)

    def undo(self, *projects, alone=False, timeout_s=1):
        options = AdoptOptions(projects, alone=alone, timeout_s=timeout_s)
        plan = returning.plan(self.site.containers, record.read_all(), options, Terminal())
        return failed_in(returning.run, plan)

    def verbs(self):
        return " ".join(step.split()[0] for step in self.steps)

    def adopted(self):
        return {name for name, saved in record.read_all().items() if saved.state == record.ADOPTED}


@pytest.fixture
def host(site, monkeypatch, tmp_path):  # noqa: F811
    host = GroupedProjects(site)
    log = host.steps.append
    replaced = {
        (record, "FOLDER"): tmp_path,
        (overall_plan, "STATE"): tmp_path,
        (overall_plan.findings, "notes"): lambda _: [],
        (adopting.registries, "carry_over"): lambda *_, **__: None,
        (docker, "run"): host.docker,
        (docker, "of_project"): lambda name: [c for c in site.containers if c.project == name],
        (take_over.images, "copy"): lambda *_: log("image") or {},
        (take_over.cluster, "apply"): host.apply,
        (take_over.cluster, "was_applied"): lambda saved: saved.token in host.applied,
        (take_over, "await_ready"): host.await_ready,
        (trial, "run"): lambda *_: log("try") or host.problems,
        (go_back, "doubts"): lambda _: [],
        (go_back, "local_node"): lambda: "pi",
        (go_back, "START_S"): 0,
        (go_back, "release"): lambda *_: None,
        (go_back, "_close_firewall"): lambda *_: None,
        (go_back, "_stop_pods"): lambda namespace: log(f"delete {namespace}"),
    }
    for (module, name), value in replaced.items():
        monkeypatch.setattr(module, name, value)
    return host


def test_a_chain_of_networks_makes_one_group():
    tied = {"a": {"x"}, "b": {"y"}, "c": {"x", "y"}, "d": {"z"}}
    assert shared_networks.split("abcd", tied) == [["a", "b", "c"], ["d"]]
    assert shared_networks.choose("a", "bd", tied) == [["a"]]


def test_images_and_trials_come_first_and_a_group_stops_as_one(host):
    assert not host.adopt("blog", "proxy", "solo")
    assert host.verbs() == "image image image try stop stop apply apply stop apply"


def test_naming_one_project_moves_its_group_in_both_directions(host):
    host.adopt("blog")
    assert host.adopted() == {"blog", "proxy"}
    host.steps.clear()
    assert not host.undo("proxy")
    assert host.verbs() == "delete delete start start"
    assert not host.adopted()


def test_alone_moves_only_the_named_project_and_warns(host, capsys):
    host.adopt("blog", alone=True)
    assert host.adopted() == {"blog"}
    assert "Warning: proxy-web-1 will not move with blog" in capsys.readouterr().out
    host.adopt("proxy")
    host.undo("blog", alone=True)
    assert host.adopted() == {"proxy"}


def test_a_failed_trial_stops_nothing_of_its_group(host, capsys):
    host.problems = {"blog": [Failure("no write"), Failure("no name")]}
    assert host.adopt("blog", "solo") == {"blog", "proxy"}
    assert host.steps[4:] == ["stop solo", "apply solo"]
    said = capsys.readouterr().out
    assert "blog: no write\n  no name" in said
    assert "run: sudo edgek adopt --alone proxy" in said


def test_a_group_that_is_not_ready_goes_back_as_one(host):
    host.is_ready = False
    assert host.adopt("blog") == {"blog", "proxy"}
    assert host.verbs().endswith("stop stop apply apply delete delete start start")


def test_a_group_whose_route_does_not_answer_is_not_adopted(host, monkeypatch, capsys):
    check = visitor.Check(visitor.VisitedRoute("http", "127.0.0.1", 80, "blog.test"), 200)
    monkeypatch.setattr(visitor, "survey", lambda *_, **__: [check])
    monkeypatch.setattr(visitor, "PATIENCE_S", 0.01)
    monkeypatch.setattr(
        visitor, "ask", lambda _: 200 if host.site.containers[1].is_running else 404
    )
    assert host.adopt("blog") == {"blog", "proxy"}
    said = capsys.readouterr().out
    assert "http://blog.test answers 404, and answered 200 before" in said
    assert "Downtime, as a visitor saw it" in said.partition("it runs in Docker again")[2]


def test_the_way_back_ends_early_for_a_container_that_keeps_restarting(host, monkeypatch, capsys):
    host.adopt("solo")
    check = visitor.Check(visitor.VisitedRoute("http", "127.0.0.1", 80, "solo.test"), 200)
    monkeypatch.setattr(visitor, "survey", lambda *_, **__: [check])
    monkeypatch.setattr(visitor, "PATIENCE_S", 0.01)
    monkeypatch.setattr(visitor, "ask", lambda _: visitor.NONE)
    host.site.containers[2].doc["State"]["Restarting"] = True
    assert host.undo("solo", timeout_s=0) == {"solo"}
    assert "solo.test does not answer\n  solo-web-1 keeps restarting" in capsys.readouterr().out
    assert not host.adopted()


def test_the_way_back_keeps_to_a_short_timeout(host, monkeypatch, capsys):
    host.adopt("solo")
    check = visitor.Check(visitor.VisitedRoute("http", "127.0.0.1", 80, "solo.test"), 200)
    monkeypatch.setattr(visitor, "survey", lambda *_, **__: [check])
    monkeypatch.setattr(visitor, "PATIENCE_S", float("inf"))
    monkeypatch.setattr(visitor, "ask", lambda _: visitor.NONE)
    assert host.undo("solo", timeout_s=0.01) == {"solo"}
    assert "solo.test does not answer" in capsys.readouterr().out


def test_only_a_project_that_has_moved_keeps_its_new_ufw_grant(host, monkeypatch):
    revoked = []
    monkeypatch.setattr(firewall, "add_to", lambda plan: setattr(plan, "opens_ufw", True))
    monkeypatch.setattr(firewall, "take_back", lambda project, _: revoked.append(project))
    host.problems = {"blog": [Failure("no write")]}
    host.adopt("blog", "solo")
    assert revoked == ["blog", "proxy"]


def test_an_interrupted_way_back_leaves_the_arguments_that_finish_it(host, monkeypatch):
    def interrupt(*_):
        raise KeyboardInterrupt

    host.adopt("solo")
    with monkeypatch.context() as cut:
        cut.setattr(go_back, "release", interrupt)
        with pytest.raises(KeyboardInterrupt):
            host.undo("solo")
    assert host.site.moving == {"solo": "pi --undo solo"}
    assert not host.undo("solo")
    assert host.site.moving == {"solo": None}
    host.site.moving["solo"] = "pi --undo solo"  # The agent has missed the end.
    with pytest.raises(Failure, match="found no adopted project"):
        choose_projects(["solo"], [], record.read_all(), Terminal(), undo=True)
    assert host.site.moving == {"solo": None}


class PowerCut(BaseException):
    pass


@pytest.mark.parametrize("finish", ["adopt", "undo"])
@pytest.mark.parametrize("saves", range(3, 8))
def test_a_take_over_that_is_cut_at_any_record_is_finished_or_undone(
    host, monkeypatch, saves, finish
):
    state = SimpleNamespace(left=saves, save=record.AdoptionRecord.save)

    def save(saved, new):
        if not state.left:
            raise PowerCut
        state.left -= 1
        state.save(saved, new)

    with monkeypatch.context() as cut:
        cut.setattr(record.AdoptionRecord, "save", save)
        cut.setattr(adopting._Adoption, "_go_back", lambda *_: None)
        with pytest.raises(PowerCut):
            host.adopt("blog")
    for name, saved in record.read_all().items():
        assert host.site.moving.get(name) == (f"pi {name}" if saved.is_moving else None)
    assert not getattr(host, finish)("blog")
    assert not any(host.site.moving.values())
    assert host.adopted() == ({"blog", "proxy"} if finish == "adopt" else set())
    assert [c.is_running for c in host.site.containers[:2]] == [finish == "undo"] * 2


def test_a_move_goes_on_when_its_terminal_is_gone(host, monkeypatch):
    def gone(*_, **__):
        raise OSError(errno.EIO, "Input/output error")

    console = command._LosableTerminal()
    plan = overall_plan.plan(host.site.containers, {}, AdoptOptions(["blog"]), console)
    monkeypatch.setattr("click.echo", gone)
    adopting.run(plan, console)
    assert host.adopted() == {"blog", "proxy"}


@pytest.fixture
def adopt(host, monkeypatch):
    def adopt(*words, answer=""):
        return CliRunner().invoke(command.adopt, words, input=answer)

    monkeypatch.setattr(command.Client, "require_socket", lambda *_: None)
    monkeypatch.setattr(caller, "current", caller.Caller())
    monkeypatch.setattr(record, "locked", nullcontext)
    monkeypatch.setattr(command.signal, "signal", lambda *_: None)
    monkeypatch.setattr(docker, "check", lambda: None)
    monkeypatch.setattr(docker, "containers", lambda *_: host.site.containers)
    return adopt


def at_a_terminal(monkeypatch):
    monkeypatch.setattr(Terminal, "can_ask", True)
    monkeypatch.setattr(Terminal, "is_live", True)


def test_the_command_shows_the_plan_and_moves_only_after_a_yes(host, adopt, monkeypatch):
    assert "A pod resolves a name." in adopt("solo", "--dry-run").stdout
    assert "nothing was changed" in adopt("solo", answer="y\n").exception.message
    assert not host.steps
    at_a_terminal(monkeypatch)
    assert "Take over solo? [y/N]" in adopt("solo", answer="y\n").output
    assert adopt("--undo", "solo", "--dry-run").exit_code == 0
    assert host.adopted() == {"solo"}
    assert adopt("--undo", "solo", "--yes").exit_code == 0
    assert not host.adopted()


@pytest.mark.parametrize("doubts", [[], ["Its restore points are deleted."]])
def test_a_person_is_asked_once_before_a_project_goes_back(host, adopt, monkeypatch, doubts):
    host.adopt("solo")
    monkeypatch.setattr(go_back, "doubts", lambda _: doubts)
    at_a_terminal(monkeypatch)
    adopt("--undo", "solo", answer="n\n")
    assert host.adopted() == {"solo"}
    assert adopt("--undo", "solo", answer="y\n").output.count("[y/N]") == 1
    assert not host.adopted()


def printed_word(result):
    (word,) = re.findall(r"echo (\S+) \| ", result.output)
    return word


def test_only_the_printed_word_accepts_a_doubt_and_the_other_groups_go_on(host, adopt, monkeypatch):
    doubts = {"blog": ["Its restore points are deleted, among them one. They have 1 GiB."]}
    host.adopt("blog", "solo")
    monkeypatch.setattr(go_back, "doubts", lambda saved: doubts.get(saved.project, []))
    assert adopt("--undo", "--dry-run").exit_code == 1
    assert host.adopted() == {"blog", "proxy", "solo"}

    refused = adopt("--undo", "--yes", answer="y\ny\n")
    assert (refused.exit_code, host.adopted()) == (1, {"blog", "proxy"})

    doubts["proxy"] = ["The claim db is gone."]
    again = adopt("--undo", "--yes", answer=printed_word(refused))
    assert (again.exit_code, host.adopted()) == (1, {"blog", "proxy"})

    doubts["blog"] = [doubts["blog"][0].replace("1 GiB", "1.1 GiB")]
    assert adopt("--undo", "--yes", answer=printed_word(again)).exit_code == 0
    assert not host.adopted()


def test_yes_accepts_no_doubt_at_a_terminal_either(host, adopt, monkeypatch):
    (host.site.folder / "compose.yaml").write_text("services: {web: {image: app, user: other}}")
    at_a_terminal(monkeypatch)
    refused = adopt("solo", "--yes", answer="y\n")
    assert refused.exit_code == 1
    assert adopt("solo", answer="y\nn\n").exit_code == 1
    assert "image" not in host.steps
    assert adopt("solo", answer="y\ny\n").exit_code == 0
    assert host.adopted() == {"solo"}


def test_a_stopped_project_is_adopted_if_it_is_named_and_goes_back_stopped(host, adopt):
    host.site.containers[2].doc["State"]["Running"] = False
    adopt("--yes")
    assert host.adopted() == {"blog", "proxy"}
    host.steps.clear()
    assert adopt("solo", "--yes").exit_code == 0
    assert adopt("--undo", "solo", "--yes").exit_code == 0
    assert host.verbs() == "image try apply delete"


def test_a_purge_names_the_way_back_of_adopted_projects(host, adopt):
    host.adopt("solo")
    assert "give solo back to Docker, run `sudo edgek adopt --undo`" in install._way_back()
    assert adopt("--undo", "--yes").exit_code == 0
    assert not install._way_back()


def test_both_ways_are_marked_as_under_way_until_the_command_ends(host):
    assert not host.adopt("blog")
    assert not host.undo("blog")
    assert host.site.were_under_way == [True] * 4
    assert not any(host.site.until.values())
