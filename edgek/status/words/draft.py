"""The parts of a message, before `translate.py` makes sentences of them."""

from __future__ import annotations

from edgek.util.classes import frozen


@frozen
class Draft:
    happened: str
    now: str = ""
    step: str = ""  # The one next step. Its command stands in backticks.
    choices: tuple[str, ...] = ()
    log: tuple[str, ...] = ()
    service: str = ""
    action: str = ""  # By default, it follows from the step's command.
