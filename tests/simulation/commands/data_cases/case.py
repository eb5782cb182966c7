"""What a case says, and the table in which the files of this folder enter theirs."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from tests.simulation.commands.site import Site


@dataclass(frozen=True)
class Situation:
    """A command that meets a question about the data as it now is."""

    command: str  # without --yes
    outcomes: Mapping[str, Callable[[], None]]  # each checks the data after the choice of its name
    on: str = ""  # the host on which it is typed
    change_at_source: Callable[[], None] | None = None  # has a source make the command's change


@dataclass(frozen=True)
class Case:
    prepare: Callable[[Site], Situation]
    verb: str  # as in `test_every_command.py`
    choices: tuple[str, ...]  # for each choice, words that only its text has
    has_source: bool
    host_of_other: str


CASES: dict[str, Case] = {}


def case(verb: str, *choices: str, has_source: bool = False, host_of_other: str = "n2"):
    """Enter a function that brings the data into a state."""

    def enter(prepare):
        CASES[prepare.__name__] = Case(prepare, verb, choices, has_source, host_of_other)
        return prepare

    return enter
