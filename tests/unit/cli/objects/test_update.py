"""`edgek update` against an agent whose workloads go through given states."""

import io
from types import SimpleNamespace
from urllib.parse import parse_qs

import orjson
import pytest

from edgek.cli.objects.versions import probation_wait, update
from edgek.cli.root import run
from edgek.client.console import Undecided
from edgek.client.failure import Failure


class Agent:
    """Each namespace has a workload web, which takes its next state at each request once taken."""

    def __init__(self, **states):
        self.states, self.taken, self.problem = states, [], ""

    def request(self, _method, target):
        path, _, text = target.partition("?")
        if path.endswith("/versions"):
            raise Failure("the agent is restarting")  # That must change no exit code.
        query = parse_qs(text)
        names = query.get("namespace", self.states)
        if path.endswith("/take") and "dryRun" not in query:
            assert not any(states[0] == "Updating" for states in self.states.values())
            self.taken += names
        for states in (self.states[name] for name in self.taken):
            del states[: len(states) > 1]
        return SimpleNamespace(json=lambda: {"items": [self.item(name) for name in names]})

    def get(self, _path):
        """Return a workload that is not on probation, so that no log is asked for."""
        return {"kind": "Deployment", "metadata": {"name": "web"}}

    def item(self, namespace):
        image = {"image": "web", "running": "1", "offered": "2", "age": "3d", "size": ""}
        return {
            "namespace": namespace, "kind": "Deployment", "name": "web", "checked": True,
            "state": self.states[namespace][0], "message": "", "notes": [],
            "images": [image | {"problem": self.problem}],
        }  # fmt: skip


@pytest.fixture
def agent(monkeypatch):
    made = Agent(
        blog=["Offered", "Updating", "Updating", "RolledBack"],
        shop=["Offered", "Updating", "Current"],
    )
    monkeypatch.setattr(update, "Client", lambda: made)
    monkeypatch.setattr(probation_wait, "POLL_S", 0)
    monkeypatch.setattr(update.point_question, "before_update", lambda *_, dry_run: None)
    return made


@pytest.mark.parametrize("words", [[], ["--all", "--dry-run"], ["-n", "blog", "--dry-run"]])
def test_listing_takes_nothing(agent, words, capsys, monkeypatch):
    monkeypatch.setenv("EDGEK_NAMESPACE", "blog")
    assert (run(["update", *words]), agent.taken) == (0, [])
    said = capsys.readouterr().out
    assert "deployment/web" in said
    assert "shop" not in said


def test_projects_update_in_turn_and_a_rollback_fails_the_command(agent, capsys):
    assert (run(["update", "--all", "-o", "json"]), agent.taken) == (1, ["blog", "shop"])
    out, err = capsys.readouterr()
    assert [item["state"] for item in orjson.loads(out)["items"]] == ["RolledBack", "Current"]
    assert "deployment/web -n blog was rolled back" in err


@pytest.mark.parametrize("flags", [[], ["--dry-run"]])
def test_a_refusal_holds_for_one_project(agent, monkeypatch, capsys, flags):
    def refuse_blog(_client, project, *_, dry_run):
        if project == "blog":
            raise Undecided("nothing was changed: it lacks room", "To go on: a command")

    monkeypatch.setattr(update.point_question, "before_update", refuse_blog)
    assert (run(["update", "--all", *flags]), agent.taken) == (1, [] if flags else ["shop"])
    out, err = capsys.readouterr()
    assert "blog: nothing was changed: it lacks room" in err
    assert "To go on: a command" in err
    assert ("would update deployment/web -n shop" in out) == bool(flags)


def test_a_namespace_is_updated_alone(agent):
    assert (run(["update", "-n", "shop"]), agent.taken) == (0, ["shop"])


def test_a_bare_name_is_that_of_a_project(agent, monkeypatch):
    monkeypatch.setattr("edgek.client.routes.projects.listed", lambda _: [{"name": "shop"}])
    agent.states["shop"] = ["Offered", "Current"]
    assert (run(["update", "shop"]), agent.taken) == (0, ["shop"])


def test_an_update_that_needs_a_person_is_not_waited_for(agent):
    agent.states["shop"] = ["Offered", "Waiting"]
    assert run(["update", "-n", "shop"]) == 1


def test_a_failed_check_fails_an_update(agent):
    agent.states["shop"], agent.problem = ["Current"], "the registry limits requests"
    assert run(["update", "-n", "shop"]) == 1


@pytest.mark.parametrize(
    ("words", "typed", "taken"),
    [
        ([], "\n", []),
        ([], "y\n", ["shop"]),
        (["--all"], "", ["shop"]),
        (["deploy/web"], "", ["shop"]),
    ],
)
def test_a_terminal_is_asked_if_only_a_project_is_named(agent, monkeypatch, words, typed, taken):
    monkeypatch.setattr(update.Terminal, "can_ask", True)
    monkeypatch.setattr("sys.stdin", io.StringIO(typed))
    agent.states["shop"] = ["Offered", "Current"]
    assert (run(["update", "-n", "shop", *words]), agent.taken) == (0 if taken else 1, taken)


def test_a_bare_name_of_another_projects_workload_updates_nothing(agent, monkeypatch, capsys):
    monkeypatch.setattr("edgek.client.routes.projects.listed", lambda _: [{"name": "web"}])
    agent.states["web"] = ["Offered", "Current"]
    assert (run(["update", "web"]), agent.taken) == (1, [])
    assert "write -n blog deployment/web," in capsys.readouterr().err
