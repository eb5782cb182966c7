"""The lines of a Job's `each`, and the file of `--each`."""

import random
import shlex

import pytest

from edgek.api import arguments
from edgek.cli.objects.creating.each_file import lines_of
from edgek.client.failure import Failure


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("""a 'b c'\t"d e" f\\ g ''""", ["a", "b c", "d e", "f g", ""]),
        ("a#b '#c' d\\ #e # it's a comment", ["a#b", "#c", "d #e"]),
        ("$HOME $(id) * > x; y", ["$HOME", "$(id)", "*", ">", "x;", "y"]),
    ],
)
def test_a_line_is_split_as_by_a_shell_and_not_expanded(line, words):
    assert (arguments.problem(line), arguments.split(line)) == (None, words)


def test_a_line_has_a_problem_exactly_if_it_cannot_be_split():
    rng = random.Random(0)
    for _ in range(3000):
        line = "x" + "".join(rng.choices("a \t'\"\\$\x0b\xa0", k=rng.randrange(9)))
        try:
            words = shlex.split(line)
        except ValueError:
            words = None
        assert (None if arguments.problem(line) else arguments.split(line)) == words, line


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_a_file_is_read_as_people_save_it(encoding, end):
    text = end.join(["# rates", "-r 1 Zürich", "", " \t", "  # more", "-r 2"])
    assert lines_of(text.encode(encoding), "p.txt") == ["-r 1 Zürich", "-r 2"]


@pytest.mark.parametrize(
    ("data", "said"),
    [
        (b"# a\n\nit's\n", "p.txt, line 3: expected a closing '"),
        (b"a \\\nb\n", "p.txt, line 1: expected no backslash"),
        (b"a\n\xfc\n", "line 2 is not UTF-8"),
        (b"# a\n", "has no line with arguments"),
        (b"a\n" * 10_001, "more than 10000 lines"),
        (b"a" * 16_385, "line 1: expected at most 16384 bytes"),
    ],
    ids=range(6),
)
def test_a_bad_file_is_refused_with_its_line(data, said):
    with pytest.raises(Failure, match=said):
        lines_of(data, "p.txt")
