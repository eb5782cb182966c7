"""The table of Compose commands is recorded, covers every verb, and agrees with the manual."""

from __future__ import annotations

import re

from edgek.cli.compose.group import VERBS
from edgek.cli.root import run
from tests.docker.sequences import SEQUENCES, read_recording
from tests.docker.table import FIXTURES

GUIDE = (FIXTURES.parents[1] / "edgek/docs/compose.md").read_text()
LINES = "\n".join(line for sequence in SEQUENCES.values() for line in sequence.lines)


def test_every_line_has_been_recorded():
    recorded = {name: [r.line for r in results] for name, results in read_recording().items()}
    stated = {name: sequence.lines for name, sequence in SEQUENCES.items()}
    assert recorded == stated, "run scripts/reference --compose NAME"


def test_every_difference_is_real_and_in_the_manual_or_the_help(capsys):
    for command in ("help compose", "help compose-keys", "compose --help", "compose exec --help"):
        assert run(command.split()) == 0
    told = " ".join(capsys.readouterr().out.split())
    recording = read_recording()
    for sequence in SEQUENCES.values():
        for difference in sequence.differences:
            assert sequence.lines.count(difference.result.line) == 1
            assert difference.result not in recording[sequence.name]
            assert difference.manual in told


def test_every_verb_is_in_the_table_and_in_the_guide():
    assert VERBS.keys() <= set(re.findall(r"docker compose (\w+)", LINES))
    assert VERBS.keys() <= set(re.findall(r"`(\w+)`", GUIDE))


def test_the_examples_of_the_guide_are_in_the_table():
    examples = re.findall(r"^edgek compose .*", GUIDE, re.MULTILINE)
    assert examples
    for example in examples:
        assert example.replace("edgek", "docker") in LINES
