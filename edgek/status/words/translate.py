"""Turns a cause into the message that a person reads: what happened, what is true now, and one
next step.

A message has nothing that its reader could not get from the cause, its object or the projects' own
objects.
"""

from __future__ import annotations

from edgek.api.answers.messages import Message, ShownStep
from edgek.api.remedies.steps import Command, Step
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import SETTLING, Cause, Explanation
from edgek.status.explain import owners
from edgek.status.words import concerns, defaults, upgrades
from edgek.status.words.concerns import May
from edgek.util.classes import evolve


def message_of(
    cause: Cause,
    snapshot: Snapshot,
    now: float,
    may: May = lambda _verb, _key: True,
    *,
    quotes_faults: bool = True,
) -> Message | None:
    """Return None if the reader may not see enough. A message for manifests has no projects.

    With `quotes_faults`, it can have the fault of a rollback that is under way."""
    if cause.source.kind and not may("get", cause.source):
        return None
    concerned = concerns.projects_of(cause, snapshot, may)
    projects = [name for name in concerned if concerns.may_read(name, may)]
    if not projects:
        has_advice = cause.source.kind and not concerned and cause.state != SETTLING
        return _finished(cause, defaults.for_manifests(cause, snapshot), []) if has_advice else None
    if cause.told and not all(concerns.may_read(name, may) for name in cause.told.projects):
        cause = evolve(cause, told=None)  # It may name that project's services and folders.
    if cause.source.namespace and not cause.key.namespace:
        cause = evolve(cause, key=cause.source)
    cause = upgrades.retold(cause, snapshot, quotes_faults=quotes_faults)
    cause = owners.completed(cause, snapshot, now)
    told = cause.told or defaults.for_project(cause, snapshot)
    if not cause.source.namespace:
        told = _with_affected(told, cause, projects)
    return _finished(cause, told, projects)


def _with_affected(told: Explanation, cause: Cause, projects: list[str]) -> Explanation:
    namespaces = {key.namespace for key in cause.affects} - {""}
    names = sorted(namespaces.intersection(projects).difference(told.projects))
    if namespaces.difference(projects):
        names.append("and other workloads" if names else "workloads outside Compose")
    if not names:
        return told
    verb = "also affects" if told.projects else "affects"
    affects = f"This {verb} {', '.join(names)}."
    return evolve(told, now=f"{_with_period(told.now)} {affects}".lstrip())


def _finished(cause: Cause, told: Explanation, projects: list[str]) -> Message:
    steps = () if cause.state == SETTLING else cause.steps
    first = steps[0] if steps and not steps[0].is_choice else Step("")
    choices = [_with_period(step.text()) for step in steps if step is not first]
    command = _acting(first).command
    # The plain remedy of a manifest may end in a command, which a period would spoil.
    is_as_written = not (projects or command or choices)
    return {
        "projects": projects,
        "service": told.service,
        "happened": _with_period(told.happened),
        "log": list(told.log),
        "now": _with_period(told.now),
        "next": first.text() if is_as_written else _with_period(first.text()),
        "command": str(command),
        "action": _action(command),
        "choices": [text[0].upper() + text[1:] for text in choices],
        "steps": list(map(_shown, steps)),
    }


def _acting(step: Step) -> Step:
    """Return the first part of the step that has a command, or else the step."""
    return next((part for part in step.parts() if part.command), step)


def _shown(step: Step) -> ShownStep:
    acting = _acting(step)
    return {"text": step.text(), "command": acting.command.argv(), "host": acting.host}


def _with_period(text: str) -> str:
    return f"{text}." if text and not text.endswith(".") else text


def _action(command: Command) -> str:
    """Return the dashboard's button for a command."""
    match command.words:
        case ("edgek", "compose", "-p", _, "logs" | "start" as verb, _):
            return verb
        case ("edgek", "logs" | "dismiss" as verb, *_):
            return verb
        case ("edgek", "project", "dismiss", _):
            return "dismiss"
    return ""
