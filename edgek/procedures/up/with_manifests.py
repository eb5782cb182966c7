"""Asks the questions of `up` about the Compose projects among the files of `edgek apply`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from edgek.api.document import Doc
from edgek.client.console import Undecided
from edgek.client.failure import one_line
from edgek.client.http import Client
from edgek.procedures import point_question
from edgek.procedures.manifests import compose, survey
from edgek.procedures.manifests.reader import Reader
from edgek.procedures.up import asking
from edgek.procedures.up.mount_question import MountPlan


class Answers(NamedTuple):
    agreed: Sequence[MountPlan]
    refusals: Mapping[str, Undecided]  # by the namespace of each project that must stay as it is

    def allows(self, doc: Doc) -> bool:
        """Return whether an object may be applied or pruned."""
        return _project_of(doc) not in self.refusals

    def note_left(self) -> None:
        """Call it after the apply."""
        for mounts in self.agreed:
            mounts.note_left()


def ask(client: Client, reader: Reader, docs: Sequence[Doc], preview: Doc) -> Answers:
    """Ask about each project, and then create the folders that a person has chosen to start empty.

    `plan` and `diff` only warn. Raises Undecided if nothing is left to apply."""
    options, console = reader.options, reader.console
    agreed, refusals = [], {}
    for name in reader.namespaces:
        own = [doc for doc in docs if _project_of(doc) == name]
        # An overlay may have put a project into another namespace than it was read for.
        host = reader.hosts.get(name) or survey.host(client, compose.local_node(), name, pulls=None)
        mounts = MountPlan(client, name, host, own, reader.projects.get(name))
        question = mounts.question(options.switch_data, follows_links=False)
        questions = [question] if question else []
        if options.verb != "apply":
            for fact in (fact for it in questions for fact in it.facts):
                console.note(f"Warning: {one_line(fact)}")
            continue
        try:
            asking.decide_all(console, questions, yes=False, dry_run=options.dry_run)
        except Undecided as refusal:
            refusals[name] = refusal
            reader.records.pop(name, None)
        else:
            agreed.append(mounts)
    answers = Answers(agreed, refusals)
    if len(refusals) == 1 and not any(map(answers.allows, docs)):
        raise next(iter(refusals.values()))
    points = [it for it in preview.get("nextPoints", ()) if it["project"] not in refusals]
    is_preview = options.dry_run or options.verb != "apply"
    point_question.before_apply(client, points, console, dry_run=is_preview)
    for mounts in agreed:
        mounts.prepare(console)
    return answers


def _project_of(doc: Doc) -> str:
    meta = doc["metadata"]
    return str(meta["name"] if doc["kind"] == "Namespace" else meta.get("namespace", ""))
