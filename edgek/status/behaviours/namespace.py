"""Namespaces."""

from __future__ import annotations

import shlex

from edgek.api.core import Namespace
from edgek.api.stored import project_record
from edgek.api.stored.project_record import MOVING, MOVING_UNTIL, RESTORING
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.settled import PATIENCE_S, SETTLING, UNSETTLED, Verdict, at_rest
from edgek.status.behaviours.base import Behaviour
from edgek.status.printers.describe import Reader
from edgek.status.printers.describe_pods import Page, conditions, labels
from edgek.status.printers.tables import AGE, NAME, Column


def _settled(namespace: Namespace, snapshot: Snapshot, now: float) -> Verdict:
    mark = namespace.metadata.annotations.get(RESTORING)
    if mark and namespace.key.name == project_record.NAMESPACE:
        node, _, arguments = mark.partition(" ")
        reason = "the restore from a recovery kit has not finished: projects or backups are missing"
        remedy = f"if it no longer runs on {node}, run there: sudo edgek restore {arguments}"
        return Verdict(UNSETTLED, reason, remedy=remedy)
    if not (words := namespace.metadata.annotations.get(MOVING, "").split()):
        return at_rest(namespace, snapshot, now)
    until = namespace.metadata.annotations.get(MOVING_UNTIL, "")
    if until.isdecimal() and 0 < (left_s := float(until) - now) < PATIENCE_S:
        reason = f"`edgek adopt` on {words[0]} is moving it between Docker and edgek"
        return Verdict(SETTLING, reason, changes_in_s=left_s)
    reason = "its project may be stopped: a move between Docker and edgek has not finished"
    finish = f"sudo edgek adopt {shlex.join(words[1:])}"
    remedy = f"if `edgek adopt` no longer runs on {words[0]}, run there: {finish}"
    return Verdict(UNSETTLED, reason, remedy=remedy)


def _describe(page: Page, doc: Document, _reader: Reader, _now: float) -> None:
    labels(page, doc["metadata"])
    page.field("Status", namespace_phase(doc))
    conditions(page, (doc.get("status") or {}).get("conditions"), ("Type", "Status", "Message"))


def namespace_phase(doc: Document) -> str:
    if doc["metadata"].get("deletionTimestamp"):
        return "Terminating"
    return str(doc.get("status", {}).get("phase") or "Active")


NAMESPACE = Behaviour(
    kind=Namespace,
    settled=_settled,
    describe=_describe,
    columns=(NAME, Column("Status", lambda d, _: namespace_phase(d)), AGE),
)
