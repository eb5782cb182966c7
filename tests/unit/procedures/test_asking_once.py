"""Several questions about one project are one question, which one command answers."""

import shlex
from types import SimpleNamespace

import pytest

from edgek.client import caller
from edgek.client.console import Choice, Question, Undecided
from edgek.procedures.up.asking import decide_all

UP = "edgek compose up"
EMPTY = Question(["Missing."], [Choice("", "start empty", f"mkdir -p 'a && b' && {UP} -d")])
RETRY, EARLIER = (
    Choice("r", "retry", f"{UP} --retry -d"),
    Choice("e", "stay", f"{UP} --no-retry -d"),
)
UNDONE = Question(["Undone."], [RETRY, EARLIER])


@pytest.fixture(autouse=True)
def typed(monkeypatch):
    monkeypatch.setattr(caller.current, "again", lambda *new: shlex.join([*UP.split(), *new, "-d"]))


def test_a_script_gets_one_command_for_each_combination():
    left = Question(["Left."], [Choice("", "leave", f"{UP} --switch-data a=b -d")])
    with pytest.raises(Undecided) as refused:
        decide_all(None, [EMPTY, left, UNDONE], yes=True, dry_run=False)
    commands = [line.strip() for line in str(refused.value).splitlines() if UP in line]
    start = f"mkdir -p 'a && b' && {UP} --switch-data a=b"
    assert commands == [f"{start} --retry -d", f"{start} --no-retry -d"]


def test_a_person_answers_once():
    answers = iter("e")
    person = SimpleNamespace(can_ask=True, is_live=True, note=print)
    person.prompt = lambda *_, **__: next(answers)
    chosen = decide_all(person, [EMPTY, UNDONE], yes=False, dry_run=False)
    assert list(chosen) == [*EMPTY.choices, EARLIER]


def test_a_question_without_a_choice_leaves_none():
    with pytest.raises(Undecided) as refused:
        decide_all(None, [UNDONE, Question(["Gone."], (), "put it back")], yes=True, dry_run=False)
    assert UP not in str(refused.value)
