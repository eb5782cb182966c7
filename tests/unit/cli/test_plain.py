"""The lines that stand in for Docker's other verbs."""

import re
import shlex

import click
import pytest

from edgek.cli.compose.context import Context
from edgek.cli.plain import elsewhere
from edgek.cli.root import edgek, run

HINTS = " ".join([*elsewhere.LINES.values(), elsewhere.RUN, elsewhere.RUN_WITH_VOLUME])


@pytest.mark.parametrize("line", sorted(set(re.findall("`edgek (.*?)`", HINTS))))
def test_each_line_is_a_command(line):
    words = shlex.split(line.replace("compose -p PROJECT", "compose"))
    command = edgek
    while isinstance(command, click.Group):
        command = command.get_command(click.Context(command), words.pop(0))
    command.make_context(command.name, words, obj=Context({}))


@pytest.mark.parametrize(
    ("line", "remedy"),
    [
        ("network create proxy", "edgek compose up -d"),
        ("image prune -f", "edgek image rm"),
        ("run --rm -v rows:/v busybox tar c /v", "edgek volume export"),
        ("run --rm -it busybox", "--image IMAGE"),
        ("container exec db ls", "edgek exec db ls"),
    ],
)
def test_a_verb_of_docker_fails_and_names_its_line(line, remedy, capsys):
    assert run(line.split()) == 2
    assert remedy in capsys.readouterr().err
