"""Shows the plan of `up`, asks about it, and prepares the host. The command then applies it."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import partial
from typing import NamedTuple

from edgek.client.console import refusal
from edgek.procedures import point_question
from edgek.procedures.manifests import projects
from edgek.procedures.manifests.loaded import Loaded
from edgek.procedures.up import asking, grants, links, selection, versions
from edgek.procedures.up.command import Command
from edgek.procedures.up.mount_question import MountPlan
from edgek.procedures.up.planning import Plan, Planner


class Agreed(NamedTuple):
    plan: Plan
    mounts: MountPlan
    shown_grants: Collection[str]  # their commands, so that none is printed twice
    kept_earlier: Sequence[str]  # the containers whose earlier image was chosen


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
    questions = [question] if question else []
    if questions and lacking.needed and not up.flags.yes:
        questions.append(grants.question())
    asking.decide_all(up.console, questions, yes=up.flags.yes, dry_run=up.dry_run)
    plan, kept_earlier = _agree_on_versions(up, planner, plan)
    if not up.dry_run:
        gives = bool(questions) or grants.agree(up, lacking, required=bool(for_links))
        if _prepare_host(up, mounts, lacking, gives=gives):
            plan = planner.plan(planner.translate(), retry=bool(plan.request.flags["retry"]))
    return Agreed(plan, mounts, {*lacking.needed, *lacking.optional}, kept_earlier)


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


def _agree_on_versions(up: Command, planner: Planner, plan: Plan) -> tuple[Plan, list[str]]:
    """Ask about undone images, a rewind and the restore point. Return the plan for the answers,
    and the containers that keep their earlier image."""
    console, flags = up.console, up.flags
    kept_earlier = []
    if not up.dry_run:
        asks = console.can_ask and console.is_live and not flags.yes
        undone = plan.preview.get("undoneImages", [])
        volumes = selection.named_volumes(plan.request.docs)
        is_empty = partial(versions.has_empty_data, up.client, up.namespace)
        empty = [it for it in undone if not planner.runs(it["container"]) and is_empty(it, volumes)]
        if versions.wants_retry(console, undone, empty, asks=asks and not planner.data_for):
            plan = planner.plan(plan.stated, retry=True)
        elif asks:
            kept_earlier = [it["container"] for it in undone]
        if not flags.yes:
            rewinds = plan.preview.get("rewinds", [])
            versions.confirm_rewinds(console, rewinds, asks=asks, retry=flags.retry)
    points = plan.preview.get("nextPoints", ())
    point_question.before_apply(up.client, points, console, dry_run=up.dry_run)
    return plan, kept_earlier
