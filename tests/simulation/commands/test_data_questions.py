"""One table for every question about data: each case of `data_cases`, in each way to meet it.

A script, --yes, a dry run and a person's no change nothing. A person's choice and the command that
a refusal prints for it give the same data. A source's change waits for such a command.
A command that only needs consent to its plan refuses a script without --yes.
"""

import json
import re
import shlex
from pathlib import Path

import pytest

from edgek.cli.root import edgek
from edgek.client import console
from tests.simulation.commands.data_cases import (  # noqa: F401
    copies,
    mounts,
    results,
    stopping,
    versions,
)
from tests.simulation.commands.data_cases.case import CASES
from tests.simulation.commands.data_commands import SIMULATED
from tests.simulation.commands.new_machine import installed_machine
from tests.simulation.commands.site import COMPOSE_FILE
from tests.simulation.storage import drive

CHOICES = [(name, words) for name, case in CASES.items() for words in case.choices]
WITH_SOURCE = [name for name, case in CASES.items() if case.has_source]

# The commands of SIMULATED that have no case, by the reason why they meet no question about data.
NO_QUESTION = {
    "It names what it removes or changes.": """
        node remove, project delete-point, project dismiss,
        volume chown, volume cp, volume delete-snapshot, volume purge, volume rm""",
    "It takes the present data along, and keeps what it leaves.": """
        drain, project move, volume move""",
    "It names the only copy that it may take.": "rollout undo, volume adopt, volume import",
    "It only adds results.": "create job, retry",
}
# The commands that ask a terminal whether to go on. Those of a dead host are typed once n1 is off.
NEED_CONSENT = {
    "node add": "edgek node add pi@{new} --replace n1",
    "node failover": "edgek node failover n1",
    "node remove": "edgek node remove n1",
    "project delete-point": "edgek project delete-point shop {point}",
    "project move": "edgek project move shop n3",
    "project remove": "edgek project remove shop",
    "project restore": "edgek project restore shop {point}",
    "rollout undo": "edgek rollout undo deploy/app --with-data -n shop",
    "volume purge": "edgek volume purge {entry}",
    "volume recover": "edgek volume recover db --from monday -n shop",
}


@pytest.fixture
def host_of_other(name):
    return CASES[name].host_of_other if name in CASES else "n2"


class Person:
    """Makes one choice when asked about data, and agrees to the plan."""

    def __init__(self, monkeypatch, words):
        self.was_asked = False
        self._question = None
        self._words = words
        ask = console._ask

        def noting(terminal, question):
            self._question, self.was_asked = question, True
            return ask(terminal, question)

        monkeypatch.setattr(console, "_ask", noting)

    def __call__(self):
        question, self._question = self._question, None
        if question is None:
            return "y"
        if not self._words:
            return "n"
        (choice,) = [each for each in question.choices if self._words in each.text]
        return choice.key if len(question.choices) > 1 else "y"


def flags_of(verb):
    command = edgek
    for word in verb.split():
        command = command.get_command(None, word)
    return {name for param in command.params for name in param.opts}


def with_flag(command, verb, flag):
    if flag not in flags_of(verb):
        return command
    last = verb.split()[-1]
    return re.sub(rf" {last}(?= |$)", f" {last} {flag}", command, count=1)


def printed_choices(refusal):
    return dict(re.findall(r"^  To (.*):\n    (.*)$", refusal, re.MULTILINE))


def type_in(site, line, on):
    """Run a printed line, whose steps are edgek's or make a folder."""
    for step in line.split(" && "):
        words = shlex.split(step.removeprefix("sudo "))
        if words[:2] == ["mkdir", "-p"]:
            for path in words[2:]:
                machine = site.world.machines[on] if on else site.world.agents[0].machine
                Path(path.replace(drive.ROOT, machine.drive.home)).mkdir(parents=True)
        else:
            site.run(shlex.join(words), on)


@pytest.mark.parametrize("name", CASES)
def test_nothing_changes_without_a_choice(site, name, monkeypatch):
    case = CASES[name]
    situation = case.prepare(site)
    plain, on = situation.command, situation.on
    with_yes = with_flag(plain, case.verb, "--yes")
    dry_run = with_flag(plain, case.verb, "--dry-run")
    person = Person(monkeypatch, "")
    before = site.shop.state()

    for command in dict.fromkeys([with_yes, plain, dry_run]):
        for answer in (None,) if command == plain else (None, person):
            failure = site.attempt(command, on, answer).failure
            assert "nothing was changed" in failure, command
            assert len(printed_choices(failure)) == len(case.choices), failure
            site.shop.expect_as(before, f"after the refusal of `{command}`")
    assert not person.was_asked

    site.refuses(plain, "nothing was changed", on, person)
    assert person.was_asked


@pytest.mark.parametrize(("name", "words"), CHOICES)
def test_a_person_gets_the_chosen_data(site, name, words, monkeypatch):
    situation = CASES[name].prepare(site)
    person = Person(monkeypatch, words)

    site.run(situation.command, situation.on, person)

    assert person.was_asked
    situation.outcomes[words]()


@pytest.mark.parametrize(("name", "words"), CHOICES)
def test_a_script_gets_the_chosen_data_with_the_printed_command(site, name, words):
    case = CASES[name]
    situation = case.prepare(site)
    refusal = site.attempt(with_flag(situation.command, case.verb, "--yes"), situation.on).failure
    (line,) = [line for text, line in printed_choices(refusal).items() if words in text]

    type_in(site, line, situation.on)

    situation.outcomes[words]()


@pytest.mark.parametrize("name", WITH_SOURCE)
def test_the_change_of_a_source_waits_for_the_step_that_status_names(site, name):
    case = CASES[name]
    situation = case.prepare(site)
    running, data = site.shop.containers(), site.shop.data()

    situation.change_at_source()
    site.world.net.run(70.0)

    status = json.loads(site.attempt("edgek status -o json").output)
    assert site.shop.containers() == running
    assert data <= site.shop.data()  # The containers go on writing.
    assert status["settled"]["state"] == "Unsettled"
    (cause,) = status["causes"]
    steps = (cause.get("message") or cause["advice"])["steps"]
    command = next(step["command"] for step in steps if step["command"])
    type_in(site, shlex.join(command), situation.on)
    situation.outcomes[case.choices[0]]()


def test_each_command_that_replaces_data_has_a_case_or_a_reason():
    listed = {name.strip() for names in NO_QUESTION.values() for name in names.split(",")}
    with_case = {case.verb for case in CASES.values()}

    assert listed == SIMULATED.keys() - with_case


@pytest.mark.parametrize("name", NEED_CONSENT)
def test_a_plan_needs_a_persons_consent_or_yes(site, name, monkeypatch):
    (entry,) = (e for e in site.read("edgek volume trash")["items"] if e["namespace"] == "shop")
    new = installed_machine(site, monkeypatch)
    command = NEED_CONSENT[name].format(new=new.place, point=site.point, entry=entry["name"])
    if name.startswith("node "):
        site.switch_off("n1")
    elif name == "rollout undo":
        site.up(COMPOSE_FILE.replace("sound:1", "sound:2"), "--wait")

    site.refuses(command, "--yes")
    site.refuses(command, "nothing was", answer=lambda: "n")
    before = site.shop.state()
    site.run(f"{command} --yes")

    with pytest.raises(AssertionError):
        site.shop.expect_as(before, "with --yes")
