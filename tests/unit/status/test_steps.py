"""The CLI's own parser accepts every command that the source builds for a step."""

import ast
import shlex

import click
import pytest

from edgek.api.meta import ObjectKey
from edgek.api.remedies import advice
from edgek.api.remedies.steps import Command, Expanded, Step, edgek, remedy_of, steps_of
from tests.support.command_lines import parse
from tests.support.paths import ROOT

KEY = ObjectKey("Deployment", "shop", "web")
BUILDERS = {
    "edgek.api.remedies.steps.edgek": lambda *words: words,
    "edgek.api.remedies.steps.sudo_edgek": lambda *words: words,
    "edgek.api.remedies.advice.command": lambda verb, _, *more: advice.command(
        verb, KEY, *more
    ).words[1:],
    "edgek.projects.wording.compose_command": lambda verb, *_: ("compose", verb, "web"),
}
UNKNOWN = "x"  # in place of a word that is computed


def word(node):
    match node:
        case ast.Constant(str(text)):
            return text
        case ast.JoinedStr(parts):
            return "".join(map(word, parts))
    return UNKNOWN


def calls(path):
    """Yield the line and the words of each command that the module builds."""
    source = path.read_text()
    if not any(name in source for name in ("api.remedies", "advice", "wording")):
        return
    module = ".".join(path.relative_to(ROOT).with_suffix("").parts)
    nodes = list(ast.walk(ast.parse(source)))
    imports = (node for node in nodes if isinstance(node, ast.ImportFrom))
    names = {it.name: f"{node.module}.{it.name}" for node in imports for it in node.names}

    def words_of(node):
        if not isinstance(node, ast.Call):
            return None
        arguments = list(map(word, node.args))
        if isinstance(node.func, ast.Attribute) and node.func.attr == "plus":
            before = words_of(node.func.value)
            return before and (*before, *arguments)
        first, dot, rest = ast.unparse(node.func).partition(".")
        build = BUILDERS.get(names.get(first, f"{module}.{first}") + dot + rest)
        return build and tuple(build(*arguments))

    continued = {
        id(it.value) for it in nodes if isinstance(it, ast.Attribute) and it.attr == "plus"
    }
    for node in nodes:
        if id(node) not in continued and (words := words_of(node)):
            yield node.lineno, words


def has_verb(words):
    """A builder takes the verb from its callers, whose commands are parsed."""
    rest = words[3:] if words[:2] == ("compose", "-p") else words[words[0] == "compose" :]
    return rest[:1] != (UNKNOWN,)


def fault(words):
    """A computed part may be several words, or none."""
    attempts = (
        words,
        [it for it in words if it != UNKNOWN],
        words[:-1] if UNKNOWN in words else (),
    )
    errors = []
    for attempt in attempts:
        try:
            return parse(attempt)
        except click.UsageError as error:
            errors.append(error.format_message())
    return errors[0]


def test_every_command_in_the_source_is_accepted():
    found = {
        f"{path.relative_to(ROOT)}:{line}": words
        for path in sorted((ROOT / "edgek").rglob("*.py"))
        for line, words in calls(path)
    }
    assert len(found) > 80
    faults = {place: (words, fault(words)) for place, words in found.items() if has_verb(words)}
    assert {place: it for place, it in faults.items() if it[1]} == {}


@pytest.mark.parametrize(
    "line",
    ["projekt list", "project dismis a", "project", "status --al", "node failover", "version a"],
)
def test_a_wrong_command_is_refused(line):
    assert fault(line.split())


def test_a_name_stays_one_word_in_the_printed_line():
    command = edgek("volume", "rm", "data:/a b; rm -r $HOME 'x'")
    assert shlex.split(str(command)) == list(command.words) == command.argv()


def test_only_a_pipeline_needs_a_shell():
    assert Command((Expanded("ps | head"),)).argv() == ["sh", "-c", "ps | head"]


def test_an_empty_hint_is_no_step():
    assert steps_of([Step("wait"), Step("")]) == steps_of("wait") == (Step("wait"),)
    assert steps_of("") == ()


def test_the_remedy_has_every_way():
    steps = (
        Step("start it", then=Step("look:", edgek("status"))),
        Step("edit it:", edgek("edit", "pod/a")),
        Step("run", edgek("doctor"), " there", condition="if it is gone", host="attic"),
    )
    assert steps[0].text() == "start it; then look: `edgek status`"
    assert remedy_of(steps) == (
        "start it; then look: edgek status, or edit it: edgek edit pod/a; "
        "if it is gone, on host attic, run `edgek doctor` there"
    )
