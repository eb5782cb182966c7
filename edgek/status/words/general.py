"""Drafts the message of any cause from its verdict's text. The other writers improve on that."""

from __future__ import annotations

from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import SETTLING, Cause
from edgek.projects import wording
from edgek.status.words import defaults, steps, terms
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
    if is_titled and (title := defaults._title(cause, service, snapshot)):
        predicate = happened.removeprefix(f"service {service} ")
        happened = f"{title}: {happened}" if predicate == happened else f"{title} {predicate}"
    return Draft(happened, "; ".join(rest), "".join(ways[:1]), tuple(ways[1:]), service=service)
