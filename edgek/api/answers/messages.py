"""What the agent says about a cause in the words of a Compose project's owner."""

from typing import TypedDict


class Message(TypedDict):
    projects: list[str]  # There is at least one.
    service: str  # as in the Compose file, or ""
    happened: str
    log: list[str]  # what a container or another program has said
    now: str
    next: str  # the one next step, or "" if there is nothing to do
    command: str  # the command in that step, or ""
    action: str  # "logs", "start", "dismiss" or ""
    choices: list[str]  # the alternatives to that step


def lines(message: Message, *, with_choices: bool = False) -> list[str]:
    """Return the message as text. The lines can have control characters from a container."""
    out = [message["happened"], *(f"  | {line}" for line in message["log"]), message["now"]]
    if message["next"]:
        out.append(f"Next: {message['next']}")
        if message["choices"] and not with_choices:
            out[-1] += f" `edgek why {message['projects'][0]}` has the other choices."
    if message["choices"] and with_choices:
        out += ("Other choices:", *(f"  - {choice}" for choice in message["choices"]))
    return list(filter(None, out))
