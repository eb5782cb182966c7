"""The one rule for questions about data."""

import pytest

from edgek.client.console import Choice, Question, Undecided, decide

NEWEST = Choice("1", "take the newest copy", "edgek project restore shop new")
GOOD = Choice("2", "take the last good copy", "edgek project restore shop old")
WHICH = Question(["The newest copy of shop is in doubt.", "It has no files."], [NEWEST, GOOD])
EMPTY = Question(["./data is missing."], [Choice("", "start empty", "mkdir data")], "put it back")


class Person:
    def __init__(self, answer, *, can_ask=True, is_live=True):
        self.answer, self.can_ask, self.is_live, self.seen = answer, can_ask, is_live, []

    def note(self, text):
        self.seen.append(text)

    def confirm(self, question, *, default):
        self.seen.append(question)
        return self.answer == "y" if self.answer else default

    def prompt(self, question, *, default, choices):
        self.seen.append(question)
        assert (self.answer or default) in choices
        return self.answer or default


def test_a_person_sees_the_facts_and_chooses():
    person = Person("2")
    assert decide(person, WHICH, yes=False, dry_run=False) == GOOD
    assert person.seen == [
        *WHICH.facts,
        "  1  take the newest copy",
        "  2  take the last good copy",
        "  n  change nothing",
        "Which?",
    ]


def test_one_choice_is_a_question_for_yes_or_no():
    person = Person("y")
    assert decide(person, EMPTY, yes=False, dry_run=False).text == "start empty"
    assert person.seen == ["./data is missing.", "Start empty?"]


@pytest.mark.parametrize("question", [WHICH, EMPTY])
@pytest.mark.parametrize("answer", ["n", ""])
def test_no_and_enter_change_nothing(question, answer):
    with pytest.raises(Undecided, match="nothing was changed"):
        decide(Person(answer), question, yes=False, dry_run=False)


@pytest.mark.parametrize("question", [WHICH, EMPTY])
def test_enter_takes_a_default(question):
    last = question.choices[-1]
    assert decide(Person(""), question._replace(default=last), yes=False, dry_run=False) == last


@pytest.mark.parametrize(
    ("console", "yes", "dry_run"),
    [
        ({"can_ask": False}, False, False),
        ({"can_ask": False}, True, False),
        ({"is_live": False}, False, False),
        ({}, True, False),
        ({}, False, True),
    ],
)
def test_all_others_are_refused_with_a_command_for_each_choice(console, yes, dry_run):
    person = Person("1", **console)
    with pytest.raises(Undecided) as refused:
        decide(person, WHICH._replace(default=GOOD), yes=yes, dry_run=dry_run)
    assert not person.seen
    assert refused.value.code == 1
    assert str(refused.value).splitlines() == [
        "nothing was changed: The newest copy of shop is in doubt.",
        "  It has no files.",
        "  To take the newest copy:",
        "    edgek project restore shop new",
        "  To take the last good copy:",
        "    edgek project restore shop old",
    ]


def test_a_name_with_a_line_break_cannot_pass_for_a_command():
    question = EMPTY._replace(facts=["./a\n    rm -rf / is missing."])
    with pytest.raises(Undecided) as refused:
        decide(Person("", can_ask=False), question, yes=False, dry_run=False)
    commands = [line for line in str(refused.value).splitlines() if line.startswith("    ")]
    assert commands == ["    mkdir data"]


def test_a_line_that_acts_does_not_look_like_a_dry_run():
    choices = [
        Choice("1", "start empty", "mkdir -p data && edgek compose --dry-run up -d"),
        Choice("2", "retry", "edgek compose --dry-run up --retry"),
    ]
    with pytest.raises(Undecided) as refused:
        decide(Person(""), Question(["Why."], choices), yes=False, dry_run=True)
    assert str(refused.value).splitlines()[1:] == [
        "  To start empty, which is no dry run:",
        "    mkdir -p data && edgek compose up -d",
        "  To retry:",
        "    edgek compose --dry-run up --retry",
    ]
