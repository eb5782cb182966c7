"""Shows the plan of `up`, asks about it, and prepares the host. The command then applies it."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import partial
from typing import NamedTuple

from edgek.client.console import Choice, Question, refusal
from edgek.client.routes.projects import new_request_id
from edgek.procedures.docker import left_data
from edgek.procedures.manifests import compose, projects, survey
from edgek.procedures.manifests.loaded import Loaded
from edgek.procedures.point_question import Pending
from edgek.procedures.up import asking, grants, links, selection, versions
from edgek.procedures.up.command import Command
from edgek.procedures.up.mount_question import MountPlan
from edgek.procedures.up.planning import Planner, UpPlan


class Agreed(NamedTuple):
    plan: UpPlan
    mounts: MountPlan
    shown_grants: Collection[str]  # their commands, so that none is printed twice
    kept_earlier: Sequence[str]  # the containers whose earlier image was chosen
    measured: str  # the id under which the next restore point was measured, or ""


class _Answers(NamedTuple):
    plan: UpPlan  # for the chosen images
    was_asked: bool  # A person has answered, and so has agreed to the needed grants too.
    to_store: Sequence[tuple[Pending, Choice]]
    kept_earlier: Sequence[str]


def ask_about_docker(up: Command, planner: Planner) -> None:
    """Ask before the services start without data that Docker has. Raises Undecided.

    It comes before the images, since `edgek adopt` brings Docker's, and no build may take their
    names."""
    left_data.ask(
        planner.project,
        [*planner.names, *planner.data_for],
        lambda: survey.host(up.client, compose.local_node(), up.namespace, pulls=None),
        up.flags.switch_data,
        up.console,
        yes=up.flags.yes,
        dry_run=up.dry_run,
    )


def agree(up: Command, planner: Planner, stated: Sequence[Loaded]) -> Agreed:
    """Return the plan that was agreed to, on a host that is ready for it. Raises Failure.

    No folder is made, no grant given and no link followed until all is answered."""
    docs = [it.doc for it in stated]
    starting = planner.starting(stated)
    mounts = MountPlan(up.client, up.namespace, up.host, docs, planner.project, starting)
    question = mounts.question(up.flags.switch_data, follows_links=True)
    if question and not question.choices:
        raise refusal(question)
    plan = planner.plan(stated, retry=up.flags.retry)
    projects.warn_of_other_sources(up.client, up.console, up.namespace, plan.preview["items"])
    for_links = links.check(up, mounts)
    lacking = grants.show(up, [it.doc for it in planner.choose(stated)], for_links)
    others = [question] if question else []
    request_id = new_request_id()
    answers = _ask(up, planner, plan, others, request_id, lacks_grants=bool(lacking.needed))
    plan = answers.plan
    if not up.dry_run:
        gives = answers.was_asked or grants.agree(up, lacking, required=bool(for_links))
        is_outdated = _prepare_host(up, mounts, lacking, gives=gives)
        for pending, choice in answers.to_store:
            pending.store(choice)
        if is_outdated or answers.to_store:
            plan = planner.plan(planner.translate(), retry=bool(plan.request.flags["retry"]))
    measured = request_id if plan.preview.get("nextPoints") else ""
    shown = {*lacking.needed, *lacking.optional}
    return Agreed(plan, mounts, shown, answers.kept_earlier, measured)


def _ask(
    up: Command,
    planner: Planner,
    plan: UpPlan,
    others: Sequence[Question],
    request_id: str,
    *,
    lacks_grants: bool,
) -> _Answers:
    """Ask about the versions together with the `others`. It changes nothing. Raises Undecided.

    Only what depends on the answer about undone images is left to a second question."""
    ask = partial(asking.decide_all, up.console, yes=up.flags.yes, dry_run=up.dry_run)
    undone = _undone_question(up, planner, plan)
    pending = [] if undone else versions.questions(up.client, plan.preview, up.console, request_id)
    questions = [undone] if undone else [it.question for it in pending]
    questions += others
    if questions and lacks_grants and not up.flags.yes:
        questions.append(grants.question())
    choices = ask(questions)
    kept_earlier = []
    if undone and choices[0].key == versions.RETRY:
        plan = planner.plan(plan.stated, retry=True)
    elif undone or up.flags.no_retry:
        kept_earlier = [it["container"] for it in plan.preview.get("undoneImages", [])]
    if undone:
        pending = versions.questions(up.client, plan.preview, up.console, request_id)
        choices = ask([it.question for it in pending])
    return _Answers(plan, bool(questions), list(zip(pending, choices, strict=False)), kept_earlier)


def _prepare_host(up: Command, mounts: MountPlan, lacking: grants.Lacking, *, gives: bool) -> bool:
    """Make folders, give grants and follow links. Return whether the project must be read again."""
    has_run = up.host.runs
    mounts.prepare(up.console)
    has_given = grants.provide(up, lacking, agreed=gives)
    if has_given and has_run:
        up.console.note(
            "A service that keeps running gets the grants with `edgek compose restart`."
        )
    if mounts.linked:
        links.follow(up, mounts)
        up.reader.forget_host()
    return has_given or bool(mounts.linked)


def _undone_question(up: Command, planner: Planner, plan: UpPlan) -> Question | None:
    return versions.undone_question(
        up.client,
        up.namespace,
        plan.preview,
        volumes=selection.named_volumes(plan.request.docs),
        running=list(filter(planner.runs, planner.before)),
        no_retry=up.flags.no_retry,
        is_run=bool(planner.data_for),
    )
