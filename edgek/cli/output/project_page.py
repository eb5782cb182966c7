"""Formats projects and what needs doing about them, for `edgek status` and `edgek why`."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import TYPE_CHECKING

from edgek.client.causes import SHOWN_MAX, Entry, message_lines
from edgek.util.humanize import counted, table

if TYPE_CHECKING:
    from edgek.api.answers.projects import Overview

_HEAD = ("PROJECT", "STATE", "HOST", "ADDRESSES")
_LABELS = {"Warning": "Warning: ", "Settling": "In progress: "}


def of_all(projects: Sequence[Overview], causes: Sequence[Entry], *, every: bool) -> list[str]:
    out = _table(projects)
    for _, group in groupby(causes, lambda cause: cause["state"]):
        same = _distinct(group)
        shown = same if every else same[:SHOWN_MAX]
        out += (line for cause in shown for line in _paragraph(cause))
        if len(same) > len(shown):
            out += ["", f"... and {len(same) - len(shown)} more: edgek status --all"]
    return out


def of_one(project: Overview, report: Entry, *, with_choices: bool = False) -> list[str]:
    """Return the part of the agent's status document that concerns this project."""
    name = project["name"]
    out = _table([project])
    own = _distinct(cause for cause in report["causes"] if concerns(cause, name))
    out += (line for cause in own for line in _paragraph(cause, with_choices=with_choices))
    notes = []
    if name in report.get("probation", ()):
        notes.append(f"The update of {name} has not passed yet.")
    waiting = (
        it for it in report.get("partTime", {}).get("waiting", ()) if it["namespace"] == name
    )
    for host in sorted({host for it in waiting for host in it["hosts"]}):
        notes.append(f"{name} waits for the part-time host {host}, which is off.")
    if not own and not notes:
        notes.append(f"Nothing needs doing for {name}.")
    others = [cause for cause in report["causes"] if not concerns(cause, name)]
    if count := sum(cause["state"] == "Unsettled" for cause in others):
        notes.append(f"`edgek status` shows {counted(count, 'problem')} elsewhere.")
    return [*out, "", *notes] if notes else out


def _distinct(causes: Iterable[Entry]) -> list[Entry]:
    """Several services, or a service and its container, can have the same message."""
    return list({tuple(_paragraph(it, with_choices=True)): it for it in causes}.values())


def concerns(cause: Entry, project: str) -> bool:
    if project in cause.get("message", {}).get("projects", ()):
        return True
    return any(key["namespace"] == project for key in (cause, *cause["affects"]))


def _table(projects: Sequence[Overview]) -> list[str]:
    rows = [
        (it["name"], _state(it), ",".join(it["nodes"]) or "-", ",".join(it["addresses"]) or "-")
        for it in projects
    ]
    return table([_HEAD, *rows]).splitlines()


def _state(project: Overview) -> str:
    state, stopped = project["state"], ", ".join(project["stoppedServices"])
    return f"{state} ({stopped} stopped)" if stopped and state != "Stopped" else state


def _paragraph(cause: Entry, *, with_choices: bool = False) -> list[str]:
    first, *rest = message_lines(cause, with_choices=with_choices)
    label = _LABELS.get(cause["state"], "") if "message" in cause else ""
    return ["", label + first, *rest]
