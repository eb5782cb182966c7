"""What the agent says to a person about a cause: what happened, what is true now, what to do.

A cause in a Compose project has it as `message`, and any other as `advice`.
"""

from typing import TypedDict


class ShownStep(TypedDict):
    text: str
    command: list[str]  # its words, or none
    host: str  # where to take it, or "" if any member will do


class Message(TypedDict):
    projects: list[str]  # A `message` has at least one, and an `advice` has none.
    service: str  # as in the Compose file, or ""
    happened: str
    log: list[str]  # what a container or another program has said
    now: str
    next: str  # the one next step, or "" if there is nothing to do
    command: str  # the command in that step, or ""
    action: str  # "logs", "start", "dismiss" or ""
    choices: list[str]  # the alternatives to that step
    steps: list[ShownStep]  # the next step, if there is one, and then its alternatives


def lines(message: Message, *, with_choices: bool = False, subject: str = "") -> list[str]:
    """Return the message as text. The lines can have control characters from a container.

    `subject` is how `edgek why` names the cause's object, if that is in no project."""
    out = [message["happened"], *(f"  | {line}" for line in message["log"]), message["now"]]
    if message["next"]:
        out.append(f"Next: {message['next']}")
        if message["choices"] and not with_choices:
            out[-1] += f" `edgek why {subject or message['projects'][0]}` has the other choices."
    if message["choices"] and with_choices:
        out += ("Other choices:", *(f"  - {choice}" for choice in message["choices"]))
    return list(filter(None, out))
