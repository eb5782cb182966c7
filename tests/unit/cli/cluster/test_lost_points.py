"""`edgek join --import` and `node add --import` take no restore point along, so they ask."""

import io
import re
import shlex
import sys
from types import SimpleNamespace

import click
import pytest

from edgek.cli import options, root
from edgek.cli.console import Terminal
from edgek.client.console import Undecided
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.procedures.hosts import node_add

POINTS = {"items": [{"metadata": {"namespace": name}} for name in ("blog", "blog", "shop")]}
REACHED = "the host has asked to join"


@pytest.fixture
def edgek(monkeypatch, capsys):
    def post(*_):
        raise Failure(REACHED)

    def run(line, answer=None):
        monkeypatch.setattr(sys, "stdin", io.StringIO("secret"))
        monkeypatch.setattr(options, "on_terminal", lambda *_: answer is not None)
        monkeypatch.setattr(click, "confirm", lambda *_, **__: answer)
        assert root.run(shlex.split(line)[1:]) == 1
        return capsys.readouterr().err

    monkeypatch.delenv("SUDO_USER", raising=False)
    monkeypatch.setattr(Client, "require_socket", lambda *_: None)
    monkeypatch.setattr(cluster, "get", lambda *_: POINTS)
    monkeypatch.setattr(cluster, "post", post)
    return run


def test_a_script_is_refused_until_it_names_each_project(edgek):
    refusal = edgek("edgek join - --import --discard-points blog")

    assert "nothing was changed: The present data of shop is imported" in refusal
    assert REACHED in edgek(re.search(r"restore points:\n +(.*)", refusal)[1])


def test_a_person_decides(edgek):
    assert "nothing was changed" in edgek("edgek join secret --import", answer=False)
    assert REACHED in edgek("edgek join secret --import", answer=True)


def test_the_printed_command_lacks_the_token(edgek):
    refusal = edgek("edgek join secret --import")

    assert "edgek join TOKEN --discard-points blog --discard-points shop --import" in refusal
    assert "secret" not in refusal


def test_node_add_asks_here_and_gives_the_answer_to_the_join(monkeypatch):
    host, flags = SimpleNamespace(ask=lambda *_: POINTS), ["--import", "--discard-points=blog"]
    monkeypatch.setattr(root._CommandLine, "has_yes", lambda _: False)
    monkeypatch.setattr(options, "on_terminal", lambda *_: False)
    with pytest.raises(Undecided, match="--discard-points shop"):
        node_add.past_points(host, flags, Terminal())
    assert node_add.past_points(host, ["--discard"], Terminal()) == ["--discard"]

    monkeypatch.setattr(options, "on_terminal", lambda *_: True)
    monkeypatch.setattr(click, "confirm", lambda *_, **__: True)

    assert node_add.past_points(host, flags, Terminal()) == [*flags, "--discard-points=shop"]
