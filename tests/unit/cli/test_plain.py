"""The lines that stand in for Docker's other verbs."""

import re
import shlex

import click
import pytest
import yaml

from edgek.cli.compose.context import ComposeContext
from edgek.cli.plain import elsewhere
from edgek.cli.root import edgek, run
from edgek.projects.compose.reading import model
from tests.unit.projects.compose import loaded

HINTS = " ".join([*elsewhere.LINES.values(), elsewhere.RUN, elsewhere.RUN_WITH_VOLUME])


@pytest.mark.parametrize("line", sorted(set(re.findall("`edgek (.*?)`", HINTS))))
def test_each_line_is_a_command(line):
    words = shlex.split(line.replace("compose -p PROJECT", "compose"))
    command = edgek
    while isinstance(command, click.Group):
        command = command.get_command(click.Context(command), words.pop(0))
    command.make_context(command.name, words, obj=ComposeContext({}))


@pytest.mark.parametrize(
    ("line", "remedy"),
    [
        ("network create proxy", "edgek compose up -d"),
        ("image prune -f", "edgek image rm"),
        ("run --rm -v rows:/v busybox tar c /v", "edgek volume export"),
        ("run --rm -it busybox", "--image IMAGE"),
        ("container exec db ls", "edgek exec db ls"),
        ("inspect", "labels and settings `edgek compose config SERVICE`"),
    ],
)
def test_a_verb_of_docker_fails_and_names_its_line(line, remedy, capsys):
    assert run(line.split()) == 2
    assert remedy in capsys.readouterr().err


def printed(line, capsys):
    """Return the words and the Compose file with which Docker's `run` is answered."""
    assert run(["run", *(shlex.split(line) if isinstance(line, str) else line)]) == 2
    words, _, text = capsys.readouterr().err.partition("\n\n")
    return words, text


def test_dockers_run_is_printed_as_a_service_that_edgek_accepts(tmp_path, capsys):
    words, text = printed(
        "-dp 80:80 -p=22:22 --name x --restart=no -v rows:/v -v /tmp:/t:ro -eA=b --init "
        "-m 64m --cpus 1.5 -u 1000 --cap-add NET_ADMIN nginx:1 serve -p 9 --name y",
        capsys,
    )
    assert "leave out" not in words
    assert yaml.safe_load(text) == {
        "services": {
            "x": {
                "image": "nginx:1", "container_name": "x", "ports": ["80:80", "22:22"],
                "restart": "no", "volumes": ["rows:/v", "/tmp:/t:ro"], "environment": ["A=b"],
                "init": True, "mem_limit": "64m", "cpus": "1.5", "user": "1000",
                "cap_add": ["NET_ADMIN"], "command": ["serve", "-p", "9", "--name", "y"],
            }
        },
        "volumes": {"rows": {}},
    }  # fmt: skip
    assert {"Deployment/x", "PersistentVolumeClaim/rows"} <= loaded.read(tmp_path, text).keys()


@pytest.mark.parametrize(
    "value",
    ["", "no", "010", "a: b #c", "'\"\\", "$HOME ${A:?} $$", " a\n\nb\n\n", "\x1b[2J\t", "*é", "-"],
)
def test_the_reader_gets_each_value_as_it_was_typed(value, capsys):
    _, text = printed(["-d", "-e", f"A={value}", "reg:5000/a/web:1", "echo", value], capsys)
    service = model.of(loaded.project(text), (), is_interpolated=True)["services"]["web"]
    typed = value.replace("$", "$$")  # The model is a Compose file again.
    assert (service["environment"], service["command"]) == ({"A": typed}, ["echo", typed])


def test_flags_that_are_left_out_are_named_and_their_values_are_not_the_image(capsys):
    words, text = printed("-d --rm --log-opt a=b --log-opt c=d --network lan -P web", capsys)
    assert "leave out --rm, --log-opt, --network, -P;" in words
    assert yaml.safe_load(text) == {"services": {"web": {"image": "web"}}}


@pytest.mark.parametrize("line", ["web", "-d", "-d -p", "-dZ web"])
def test_a_line_that_is_no_service_gets_the_line_for_a_pod(line, capsys):
    assert elsewhere.RUN in printed(line, capsys)[0]
