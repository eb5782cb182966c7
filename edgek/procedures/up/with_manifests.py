"""Asks the questions of `up` about the Compose projects among the files of `edgek apply`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from edgek.api.document import Doc
from edgek.client.console import Choice, Undecided
from edgek.client.failure import one_line
from edgek.client.http import Client
from edgek.client.routes.projects import new_request_id
from edgek.procedures.docker import left_data
from edgek.procedures.manifests import compose, survey
from edgek.procedures.manifests.reader import Reader
from edgek.procedures.point_question import Pending
from edgek.procedures.up import asking, versions
from edgek.procedures.up.mount_question import MountPlan
from edgek.projects.compose.host import Host


class Answers(NamedTuple):
    agreed: Sequence[MountPlan]
    refusals: Mapping[str, Undecided]  # by the namespace of each project that must stay as it is
    measured: str  # the id under which the next restore points were measured, or ""

    def allows(self, doc: Doc) -> bool:
        """Return whether an object may be applied or pruned."""
        return _project_of(doc) not in self.refusals

    def note_left(self) -> None:
        """Call it after the apply."""
        for mounts in self.agreed:
            mounts.note_left()


def ask(client: Client, reader: Reader, docs: Sequence[Doc], preview: Doc) -> Answers:
    """Ask about each project, and then carry out the answers.

    `plan` and `diff` only warn. Raises Undecided if nothing is left to apply."""
    options, console = reader.options, reader.console
    agreed, refusals = [], {}
    measured = new_request_id() if preview.get("nextPoints") else ""
    pending = versions.questions(client, preview, console, measured)
    answered = list[tuple[Pending, Choice]]()
    for name in reader.namespaces:
        own = [doc for doc in docs if _project_of(doc) == name]
        # An overlay may have put a project into another namespace than it was read for.
        host = reader.hosts.get(name) or survey.host(client, compose.local_node(), name, pulls=None)
        mounts = MountPlan(client, name, host, own, reader.projects.get(name))
        question = mounts.question(options.switch_data, follows_links=False)
        of_project = [it for it in pending if it.project == name]
        questions = [it.question for it in of_project]
        if question:
            questions.append(question)
        if options.verb != "apply":
            for fact in (fact for it in questions for fact in it.facts):
                console.note(f"Warning: {one_line(fact)}")
            continue
        try:
            _ask_about_docker(reader, name, host)
            choices = asking.decide_all(console, questions, yes=False, dry_run=options.dry_run)
        except Undecided as refusal:
            refusals[name] = refusal
            reader.records.pop(name, None)
        else:
            agreed.append(mounts)
            answered += zip(of_project, choices, strict=False)
    answers = Answers(agreed, refusals, measured)
    if len(refusals) == 1 and not any(map(answers.allows, docs)):
        raise next(iter(refusals.values()))
    for mounts in agreed:
        mounts.prepare(console)
    for asked, choice in answered:
        asked.store(choice)
    return answers


def _ask_about_docker(reader: Reader, namespace: str, host: Host) -> None:
    if project := reader.projects.get(namespace):
        left_data.ask(
            project,
            project.doc["services"],
            lambda: host,
            reader.options.switch_data,
            reader.console,
            dry_run=reader.options.dry_run,
        )


def _project_of(doc: Doc) -> str:
    meta = doc["metadata"]
    return str(meta["name"] if doc["kind"] == "Namespace" else meta.get("namespace", ""))
