"""Makes `told` and steps from finished text, for the verdicts that do not carry them yet."""

from __future__ import annotations

import re
import shlex

from edgek.api.steps import Command, Expanded, Step
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import Cause, Told
from edgek.status.words import general, terms
from edgek.util.classes import evolve


def retold(cause: Cause, projects: list[str], snapshot: Snapshot, now: float) -> Cause:
    if cause.told:
        return cause
    if cause.source.namespace:
        if cause.source.kind in ("Pod", "ReplicaSet", "Deployment", "Job"):
            return cause
        draft = general.draft(cause, snapshot)
    else:
        draft = general.in_terms(cause, terms.of_site(projects, snapshot), snapshot)
    names = {"edgek", *terms.own_names(projects, snapshot)}

    def sentence(text: str) -> str:
        first = text.partition(" ")[0].rstrip(",:")
        return text[0].upper() + text[1:] if first.isalpha() and first not in names else text

    told = Told(sentence(draft.happened), sentence(draft.now), draft.log, draft.service)
    is_typed = cause.steps[1:] or any(it.command for step in cause.steps for it in step.parts())
    if is_typed:
        return evolve(cause, told=told)
    choices = (evolve(_step(text), is_choice=True) for text in draft.choices)
    return evolve(cause, told=told, steps=(*map(_step, filter(None, [draft.step])), *choices))


def _step(text: str) -> Step:
    found = re.search(" ?`((?:edgek|sudo|findmnt) [^`]*)`", text)
    if found is None:
        return Step(text)
    words = Command(tuple(shlex.split(found[1])))
    command = words if str(words) == found[1] else Command((Expanded(found[1]),))
    return Step(text[: found.start()], command, text[found.end() :])
