"""Plans a failover and carries it out. After an interruption, both can be repeated."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import ExitStack
from typing import NamedTuple

from edgek.api.answers.failovers import Failover, ProjectFailover
from edgek.api.answers.moves import AddressChange
from edgek.api.answers.projects import History, PointSummary
from edgek.client import caller
from edgek.client.console import Choice, Console, Question, Undecided, decide, require_consent
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import failovers, projects
from edgek.client.watching import Deadline
from edgek.procedures import chooser
from edgek.procedures.failover import homes, report, switching
from edgek.procedures.failover.homes import Home
from edgek.procedures.points import STANDINGS


class FailoverPlan(NamedTuple):
    """What `run` will do. A person must have seen `lines`, and said that the host is off."""

    document: Failover
    homes: dict[str, Home]  # by project
    refusals: dict[str, Undecided]  # of the projects whose replica nobody has chosen
    keep: list[str]  # their claims, as NAMESPACE/NAME
    request_id: str  # The replicas that have passed the plan's check are not checked again.

    def lines(self) -> Iterator[str]:
        return report.plan_lines(self.document)


class FailoverOptions(NamedTuple):
    node: str
    points: Mapping[str, str] = {}  # the doubtful replicas to take, by project
    yes: bool = False
    dry_run: bool = False


def plan(
    stack: ExitStack, client: Client, options: FailoverOptions, console: Console
) -> FailoverPlan:
    """Log in to the projects' new hosts until `stack` ends. Raises Failure, and changes nothing."""
    request_id = projects.new_request_id()
    document = failovers.plan(client, options.node, request_id=request_id)
    items = document["projects"]
    chooser.require_known(options.points, (i["project"] for i in items), f"on {options.node}")
    due = [item for item in items if item["state"] == "Planned" or "damage" in item]
    refusals, keep = {}, list[str]()
    for item in due:
        try:
            _require_chosen(client, item, options, console)
            failovers.past_damage(client, options.node, item, console, dry_run=options.dry_run)
        except Undecided as refusal:
            refusals[item["project"]] = refusal
            keep += (f"{item['project']}/{claim['name']}" for claim in item["claims"])
    if keep or any("damage" in item for item in due):
        document = _marked(failovers.plan(client, options.node, keep, request_id), refusals)
    planned = homes.plan(stack, client, document, console)
    for item in document["projects"]:
        if home := planned.get(item["project"]):
            item["lines"] += home.lines()
            item["home"] = home.root.document() if home.root else None
    return FailoverPlan(document, planned, refusals, keep, request_id)


def _require_chosen(
    client: Client, item: ProjectFailover, options: FailoverOptions, console: Console
) -> None:
    """Raise Undecided if the project's replica is doubtful, unless a person chooses it."""
    project = item["project"]
    history = projects.history(client, project, "replica")
    replica = replica_copy(item, history)
    stated = options.points.get(project)
    if stated not in (None, replica["name"]):
        message = f"nothing was changed: {project} can fail over only to {replica['name']}"
        raise Failure(message, f"for another copy, then run: edgek project restore {project} POINT")
    if stated or replica.get("standing") != "Doubtful":
        return
    why = f"The replica of {project} is in doubt: {STANDINGS['Doubtful'].meaning}."
    command = chooser.with_point(project, replica["name"])
    take = Choice("1", f"take the replica, {chooser.described(replica)}", command)
    otherwise = f"restore a good backup that `edgek project history {project}` lists"
    if good := list(filter(chooser.is_good, history["otherItems"])):  # It was set aside.
        restore = caller.current.other("project", "restore", project, chooser.best(good)["name"])
        otherwise = f"take the replica, and then go back to its last good data with `{restore}`"
    decide(console, Question([why], [take], otherwise), yes=options.yes, dry_run=options.dry_run)


def replica_copy(item: ProjectFailover, history: History) -> PointSummary:
    """Return a failover's replica, with the name and the standing that it has in the history."""
    name, claims = f"replica-{item['node']}", [claim["name"] for claim in item["claims"]]
    assert item["takenAt"] is not None
    copy = PointSummary(
        name=name,
        store="replica",
        takenAt=item["takenAt"],
        claims=claims,
        sizeBytes=None,
        foreign=False,
        partial=False,
        problem="",
    )
    for point in history["otherItems"]:
        if point["name"] == name:
            copy |= {"sizeBytes": point["sizeBytes"], "standing": point.get("standing", "Good")}
    return copy


def _marked(document: Failover, refused: Collection[str]) -> Failover:
    """Let the refusals alone say why their projects stay, and how those go on."""
    for item in document["projects"]:
        if item["project"] in refused:
            item.update({"lines": ["nobody has chosen its copy"], "command": ""})
    return document


def require_switched_off(node: str, console: Console, *, yes: bool) -> None:
    """Have the person say that the host is off. Raises Failure otherwise."""
    if not yes:
        console.note(f"If {node} is only cut off, it goes on running whatever it has.")
    require_consent(console, f"Is {node} switched off?", yes=yes)


def run(client: Client, plan: FailoverPlan, console: Console, deadline: Deadline) -> Failover:
    """Raises Failure if it stops waiting. `report.require_done` judges the result."""
    prepared = homes.prepare(client, plan.homes)
    node = plan.document["node"]
    result = switching.switch(
        client,
        node,
        console,
        deadline,
        keep=plan.keep,
        homes=tuple(prepared),
        request_id=plan.request_id,
    )
    result = _marked(result, plan.refusals)
    for item in result["projects"]:
        if item["project"] in prepared and item["state"] != "Stays" and not item["command"]:
            item["home"], item["notes"] = prepared[item["project"]]
    homes.move_in(client, plan.homes, result["projects"], console, deadline)
    result["addresses"] = _changed_addresses(plan.document, result)
    return result


def _changed_addresses(planned: Failover, result: Failover) -> list[AddressChange]:
    """Only the plan knows the former host of a service that the failover has pinned anew."""
    stayed = {item["project"] for item in result["projects"] if item["state"] == "Stays"}
    foreseen = (each for each in planned["addresses"] if each["project"] not in stayed)
    every = (*foreseen, *result["addresses"])
    return list({(each["project"], each["service"]): each for each in every}.values())
