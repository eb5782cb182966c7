"""Turns a cause into the message that the owner of a Compose project reads.

Verdicts keep the words of their objects, which scripts and older members read. A message has
nothing that its reader could not get from the cause, its object or the projects' own objects.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection

from edgek.api.answers.messages import Message
from edgek.api.core import Namespace, Node
from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.meta import Object, ObjectKey
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import Cause
from edgek.projects.wording import has_compose, is_of_compose
from edgek.status.words import backups, data, general, hosts, renames, services, terms, upgrades
from edgek.status.words.draft import Draft
from edgek.status.words.hosts import May
from edgek.util.classes import evolve

# For a cause in a project, the first that returns a draft counts.
_WRITERS: tuple[Callable[[Cause, Snapshot, float], Draft | None], ...] = (
    renames.draft,
    upgrades.draft,
    services.draft,
    data.draft,
)
_KEPT_BY_EDGEK = ("ProjectHistory", "RestorePoint", "VolumeReplica")
# The writers read these kinds, so a message needs the right to list them all.
_READ_KINDS = ("Deployment", "Job", "Pod", "Service", "PersistentVolumeClaim", *_KEPT_BY_EDGEK)


def message_of(
    cause: Cause, snapshot: Snapshot, now: float, may: May = lambda _verb, _key: True
) -> Message | None:
    """Return None unless the cause is about a Compose project that the reader may see."""
    if cause.source.kind and not may("get", cause.source):
        return None
    projects = [
        name
        for name in sorted(_namespaces(cause, snapshot, may))
        if name and has_compose(snapshot, name)
        if all(may("list", ObjectKey(kind, name, "")) for kind in _READ_KINDS)
    ]
    if not projects:
        return None
    if cause.source.namespace:
        cause = cause if cause.key.namespace else evolve(cause, key=cause.source)
        drafts = (write(cause, snapshot, now) for write in _WRITERS)
        draft = next(filter(None, drafts), None) or general.draft(cause, snapshot)
    else:
        draft = _of_site(cause, projects, snapshot)
    return _finished(draft, projects, {"edgek", *terms.own_names(projects, snapshot)})


def _namespaces(cause: Cause, snapshot: Snapshot, may: May) -> set[str]:
    """Return those that the cause is about. A plain manifest beside a project is no part of it."""

    def is_part(key: ObjectKey) -> bool:
        obj = snapshot.find(key)
        return key.kind in _KEPT_BY_EDGEK or bool(obj and is_of_compose(obj))

    if cause.source.namespace:
        return {key.namespace for key in (cause.key, cause.source) if is_part(key)}
    affected = {key.namespace for key in cause.affects if is_part(key)}
    match _source(cause, snapshot):
        case Node() as node:
            affected.update(hosts.concerned(cause, node, snapshot, may))
        case BackupSchedule() as schedule:
            every = (namespace.key.name for namespace in snapshot.list(Namespace))
            affected.update(schedule.spec.namespaces or every)
    return affected


def _source(cause: Cause, snapshot: Snapshot) -> Object | None:
    """A cause that is hidden from the reader has none."""
    return snapshot.find(cause.source) if cause.source.kind else None


def _of_site(cause: Cause, projects: list[str], snapshot: Snapshot) -> Draft:
    match _source(cause, snapshot):
        case Node() as node:
            draft = hosts.draft(cause, node, projects, snapshot)
        case BackupSchedule() as schedule:
            draft = backups.draft(cause, schedule, projects, snapshot)
        case _:
            draft = general.in_terms(cause, terms.of_site(projects, snapshot), snapshot)
    namespaces = {key.namespace for key in cause.affects} - {""}
    names = sorted(namespaces.intersection(projects))
    if namespaces.difference(projects):
        names.append("and other workloads" if names else "workloads outside Compose")
    affected = ", ".join(names)
    if not affected or affected in draft.now:
        return draft
    return evolve(draft, now=f"{_with_period(draft.now)} This affects {affected}.".lstrip())


def _finished(draft: Draft, projects: list[str], names: Collection[str]) -> Message:
    def sentence(text: str) -> str:
        first = text.partition(" ")[0].rstrip(",:")
        is_word = first.isalpha() and first not in names
        return _with_period(text[0].upper() + text[1:] if is_word else text)

    quoted = re.findall("`([^`]*)`", draft.step)
    command = next((it for it in quoted if it.startswith(("edgek ", "sudo ", "findmnt "))), "")
    return {
        "projects": projects,
        "service": draft.service,
        "happened": sentence(draft.happened),
        "log": list(draft.log),
        "now": sentence(draft.now),
        "next": _with_period(draft.step),
        "command": command,
        "action": draft.action or _action(command),
        "choices": list(map(sentence, draft.choices)),
    }


def _with_period(text: str) -> str:
    return f"{text}." if text and not text.endswith(".") else text


def _action(command: str) -> str:
    match command.split():
        case ["edgek", "compose", "-p", _, "logs" | "start" as verb, _]:
            return verb
        case ["edgek", "project", "dismiss", _]:
            return "dismiss"
    return ""
