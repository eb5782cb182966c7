"""Drafts the message of any cause from its verdict's text. The other writers improve on that."""

from __future__ import annotations

from edgek.api.kinds.backupschedule import BackupSchedule
from edgek.api.kinds.node import Node
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import SETTLING, Cause
from edgek.projects import wording
from edgek.status.words import steps, terms
from edgek.status.words.draft import Draft
from edgek.status.words.terms import Terms


def draft(cause: Cause, snapshot: Snapshot, *, is_titled: bool = True) -> Draft:
    """Draft a cause in a project. Without a title, the reason must say what it is about."""
    return in_terms(cause, terms.of_project(cause.key.namespace, snapshot), snapshot, is_titled)


def in_terms(cause: Cause, words: Terms, snapshot: Snapshot, is_titled: bool = True) -> Draft:
    happened, *rest = map(words.reworded, words.split(cause.reason, "; "))
    ways = [] if cause.state == SETTLING else steps.of(cause, words, snapshot)
    source = snapshot.find(cause.source)
    service = wording.service_of(source, snapshot) if source else ""
    if is_titled and (title := _title(cause, service, snapshot)):
        predicate = happened.removeprefix(f"service {service} ")
        happened = f"{title}: {happened}" if predicate == happened else f"{title} {predicate}"
    return Draft(happened, "; ".join(rest), "".join(ways[:1]), tuple(ways[1:]), service=service)


def _title(cause: Cause, service: str, snapshot: Snapshot) -> str:
    _, project, name = cause.source
    match snapshot.find(cause.source):
        case Node():
            return f"Host {name}"
        case BackupSchedule() as schedule:
            return f"The backup to {schedule.spec.repository}"
        case PersistentVolumeClaim():
            return f"{wording.claim_title(project, name, snapshot)} of {project}"
        case VolumeReplica() as replica:
            place = wording.claim_title(project, replica.spec.claim_name, snapshot)
            return f"The replica of {place} of {project}"
    if service:
        return f"Service {service} of {project}"
    return f"Project {project}" if project else ""
