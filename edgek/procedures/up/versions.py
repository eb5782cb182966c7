"""Asks before `up` runs another image than the file names, and before it rewinds data."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import TYPE_CHECKING

from edgek.client import projects
from edgek.client.failure import Failure

if TYPE_CHECKING:
    from edgek.api.answers.projects import UndoneImage
    from edgek.client.console import Console
    from edgek.client.http import Client


def has_empty_data(
    client: Client, project: str, undone: UndoneImage, volumes: Collection[str]
) -> bool:
    """Return whether the service has places for data, and all are known to be empty.

    `volumes` are the project's named volumes, each of which is empty until it has a node."""
    for name, node in undone["data"].items():
        try:
            empty = (
                projects.point_size(client, project, node, [name]).get("empty") if node else volumes
            )
        except Failure:
            return False
        if name not in (empty or ()):
            return False
    return bool(undone["data"])


def wants_retry(
    console: Console, undone: Sequence[UndoneImage], empty: Sequence[UndoneImage], *, asks: bool
) -> bool:
    """Return whether the person wants the undone images again. Raises Failure to change nothing.

    The services in `empty` would start on empty data, which needs a person's word."""
    refused = [it for it in undone if it in empty or not it["instead"]]
    if not asks:
        if refused:
            problems = "; ".join(_problem(it, is_empty=it in empty) for it in refused)
            hint = "to run what the file names: edgek compose up -d --retry"
            raise Failure(f"nothing was started: {problems}", hint)
        return False
    if not refused and all(it["image"] == it["instead"] for it in undone):
        return False  # The file's tags run, and the agent warns that they have newer images.
    for it in undone:
        console.note(_problem(it, is_empty=it in empty))
    answers = {"r": "retry what the file names, after a restore point"}
    if all(it["instead"] for it in undone):
        answers["e"] = "go on with the earlier version"
    answers["n"] = "change nothing"
    for letter, text in answers.items():
        console.note(f"  {letter}  {text}")
    answer = console.prompt("Which?", default="n", choices=list(answers))
    if answer == "n":
        raise Failure("nothing was changed")
    return answer == "r"


def confirm_rewinds(console: Console, rewinds: Sequence[str], *, asks: bool, retry: bool) -> None:
    """Raise Failure unless the data may be rewound. A script's plain `up` only gets a warning."""
    if rewinds and asks:
        for text in rewinds:
            console.note(text)
        if not console.confirm("Rewind the data?"):
            raise Failure("nothing was changed", "to keep the newer version, put its tag back")
    elif rewinds and retry:
        message = "nothing was changed: the file has an old tag back, which would rewind the data"
        raise Failure(message, "to agree, add --yes")


def _problem(undone: UndoneImage, *, is_empty: bool) -> str:
    """Say which image was undone, and what the service would run."""
    image = undone["image"]
    instead = undone["instead"]
    if image == instead:
        image = f"the newest image of {image}"
        instead = "the earlier one"
    outcome = f"would start {instead} on empty data" if is_empty else f"would run {instead}"
    if not instead:
        outcome = "would not start"
    return f"{image} was undone, so service {undone['container']} {outcome}"
