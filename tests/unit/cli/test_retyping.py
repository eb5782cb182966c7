"""The command that a refusal prints is the typed one, with a choice added."""

import shlex

import click
import pytest

from edgek.cli import root
from edgek.client import caller

HIDDEN = '"${VALUE:?type it again}"'


@pytest.mark.parametrize(
    ("typed", "without", "expected"),
    [
        ("project restore shop --yes", [], "project restore --x 'a b' shop --yes"),
        ("project restore shop --at now -y", ["--at"], "project restore --x 'a b' shop -y"),
        ("project restore --at=now shop -y", ["--at", "--yes"], "project restore --x 'a b' shop"),
        (
            "project restore shop -y --at now",
            [caller.ARGUMENTS],
            "project restore --x 'a b' -y --at now",
        ),
        ("join --import -- secret", [caller.ARGUMENTS], "join --x 'a b' --import"),
        ("-n lab volume recover db", [], "-n lab volume recover --x 'a b' db"),
        ("compose -p up up -d", [], "compose -p up up --x 'a b' -d"),
        (
            "compose run -e A=secret -eB=secret --env=C=secret -e D app ls -e",
            [],
            f"compose run --x 'a b' -e A={HIDDEN} -e B={HIDDEN} --env C={HIDDEN} -e D app ls -e",
        ),
    ],
)
def test_again(monkeypatch, typed, without, expected):
    lines = printed(monkeypatch, lambda: caller.current.again("--x", "a b", without=without))
    assert root.run(shlex.split(typed)) == 0
    assert lines == [f"edgek {expected}"]
    monkeypatch.setenv("SUDO_USER", "owner")
    root.run(shlex.split(typed))
    assert lines[1] == f"sudo edgek {expected}"


def test_another_verb_of_compose_is_for_the_same_project(monkeypatch):
    lines = printed(monkeypatch, lambda: caller.current.sibling("up", "-d"))
    assert root.run(shlex.split("compose -p run -f prod.yaml run --rm app ls")) == 0
    assert lines == ["edgek compose -p run -f prod.yaml up -d"]


def printed(monkeypatch, line):
    """Return a list that gets this line in place of each verb's work."""
    lines = []
    invoke = click.Command.invoke

    def record(command, ctx):
        if isinstance(command, click.Group):
            return invoke(command, ctx)
        return lines.append(line())

    monkeypatch.delenv("SUDO_USER", raising=False)
    monkeypatch.setattr(click.Command, "invoke", record)
    return lines
