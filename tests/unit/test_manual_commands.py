"""Every `edgek` command line in the README and the manual has a real verb and real options.

So has each that a simulation types, since only a long run reaches the rare ones.
"""

import ast
import re

import click
import pytest

from edgek.cli.plain.reading import _GRAMMARS as DOCKERS_PARAMETERS
from edgek.cli.root import edgek
from tests.support.paths import ROOT

PAGES = [ROOT / "README.md", *sorted((ROOT / "edgek" / "docs").rglob("*.md"))]
BLOCK = re.compile(r"^ *```(\w*)\n(.*?)^ *```", re.M | re.S)
WORD = r"""(?:"[^"]*"|'[^']*'|[^\s|;&<>()#"'])+"""
BEFORE = r"(?:^|[|;&(]|\bsudo |\bssh \S+ ['\"]?) *(?:[A-Z_]+=\S+ )*(?:\S*bin/)?"
COMMAND = re.compile(rf"{BEFORE}edgek((?: +{WORD})+)")


def command_lines(page):
    """Yield the words after each `edgek` in inline code and in sh and console blocks."""
    lines = [" ".join(code.split()) for code in re.findall(r"`([^`]+)`", BLOCK.sub("", page))]
    for language, block in BLOCK.findall(page.replace("\\\n", " ")):
        if language == "sh":
            lines += re.sub(r"(?m)(^| )#.*", "", block).splitlines()
        elif language == "console":
            lines += re.findall(r"^ *\S*\$ (.*)", block, re.M)
    for line in lines:
        for arguments in COMMAND.findall(line):
            yield re.findall(WORD, arguments)


def options_of(command, path):
    """Map each option's name to whether it takes a value."""
    known = {"-h": False, "--help": False}
    if isinstance(command, click.Group):
        known |= {"-n": True, "--namespace": True}  # They may stand before the verb.
    for option in [*DOCKERS_PARAMETERS.get(" ".join(path), []), *command.params]:
        if isinstance(option, click.Option):
            takes_value = not (option.is_flag or option.count)
            known |= dict.fromkeys([*option.opts, *option.secondary_opts], takes_value)
    return known


def unknown_word(words):
    """Return the first verb or option that does not exist, or None."""
    command, path, rest = edgek, [], [word.strip("[]") for word in words]
    while rest and rest[0] != "--":
        word = rest.pop(0)
        if re.match(r"--?[A-Za-z]", word):
            known = options_of(command, path)
            name = word.partition("=")[0] if word.startswith("--") else word[:2]
            if name not in known:
                return name
            if known[name] and name == word and rest and not rest[0].startswith("--"):
                rest.pop(0)
            elif not known[name] and word[len(name) :].isalpha():  # as in -it
                rest.insert(0, f"-{word[2:]}")
        elif isinstance(command, click.Group):
            if word.isupper() or word in ("...", "…"):
                return None
            path.append(word)
            command = command.get_command(click.Context(command), word)
            if command is None:
                return word
        elif not command.allow_interspersed_args or (path == ["exec"] and "--" not in rest):
            return None  # The rest belongs to the program.
    return None


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.name)
def test_a_page_names_only_commands_and_options_that_exist(page):
    found = {" ".join(words): unknown_word(words) for words in command_lines(page.read_text())}
    assert {line: word for line, word in found.items() if word} == {}


@pytest.mark.parametrize(
    ("page", "expected"),
    [
        ("Run `edgek volume\nundo data`.", ["undo"]),
        ("`edgek VERB --help`, `edgek -n shop get pods -oyaml`", [None, None]),
        ("`edgek exec -it web ls -Z`, `edgek exec -iZ web -- ls`", [None, "-Z"]),
        ("`edgek compose -p blog run web ls -Z`, `edgek compose up -p blog`", [None, "-p"]),
        ("```sh\nedgek get cm | sudo edgek apply \\\n  --fast  # edgek is\n```", [None, "--fast"]),
        ('```sh\nT="$(edgek token make)"\nsystemctl stop edgek now\n```', ["make"]),
        ("```console\n$ A=b edgek stat\nedgek is running\n```", ["stat"]),
    ],
)
def test_mistakes_are_found(page, expected):
    assert [unknown_word(words) for words in command_lines(page)] == expected


def typed_lines(source):
    """Yield the words after `edgek` in each string that starts with it. X stands for a value."""
    for node in ast.walk(ast.parse(source)):
        parts = node.values if isinstance(node, ast.JoinedStr) else [node]
        text = "".join(str(part.value) if isinstance(part, ast.Constant) else "X" for part in parts)
        if text.startswith("edgek "):
            yield re.findall(WORD, text)[1:]


def test_the_simulations_type_only_commands_and_options_that_exist():
    sources = [path.read_text() for path in (ROOT / "tests" / "simulation").rglob("*.py")]
    lines = [words for source in sources if '"edgek ' in source for words in typed_lines(source)]
    assert lines
    wrong_on_purpose = "volume recover --all"  # in storage/test_recovery.py
    assert {" ".join(words) for words in lines if unknown_word(words)} == {wrong_on_purpose}
