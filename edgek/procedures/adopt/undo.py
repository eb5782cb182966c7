"""`edgek adopt --undo`: plans the way back of each group, and then takes it."""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping, Sequence

from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.host.install import units
from edgek.procedures.adopt import shared_networks
from edgek.procedures.adopt.checks import visitor
from edgek.procedures.adopt.checks.visitor import Visitor
from edgek.procedures.adopt.choosing import AdoptOptions
from edgek.procedures.adopt.common import cluster, messages
from edgek.procedures.adopt.steps import go_back
from edgek.procedures.adopt.traefik import replacement
from edgek.procedures.docker import docker
from edgek.procedures.docker.docker import Container
from edgek.procedures.docker.record import ADOPTED, IN_DOCKER, AdoptionRecord
from edgek.util.classes import frozen


@frozen
class UndoPlan:
    containers: Sequence[Container]
    records: Mapping[str, AdoptionRecord]
    timeout_s: float
    groups: Sequence[Sequence[str]]  # those that nothing refuses
    doubts: Mapping[str, Sequence[str]]  # by project
    refused: frozenset[str]

    def asks_about_each(self) -> bool:
        """Return whether every group has a doubt, so that none moves without an answer."""
        return all(any(self.doubts[project] for project in group) for group in self.groups)

    def question(self) -> str:
        return f"Give back {', '.join(project for group in self.groups for project in group)}?"


def plan(
    containers: Sequence[Container],
    records: Mapping[str, AdoptionRecord],
    options: AdoptOptions,
    console: Console,
) -> UndoPlan:
    """Work out what giving back the projects involves, and show each part once it is known."""
    tied = shared_networks.ties(containers)
    adopted = [name for name, saved in records.items() if saved.state != IN_DOCKER]
    movable = []
    doubts = {}
    refused = set[str]()
    for group in shared_networks.choose(options.projects, () if options.alone else adopted, tied):
        namespaces = {records[project].namespace for project in group}
        for project in group:
            with messages.reporting(console, refused, project):
                doubts[project] = _plan_project(records[project], containers, namespaces, console)
        if not messages.is_held_back(console, group, refused, "--undo"):
            movable.append(group)
            for line in shared_networks.describe(group, _staying(group, containers, records), tied):
                console.say(line)
    return UndoPlan(containers, records, options.timeout_s, movable, doubts, frozenset(refused))


def _plan_project(
    saved: AdoptionRecord,
    containers: Sequence[Container],
    namespaces: Collection[str],
    console: Console,
) -> list[str]:
    """Show one project's way back, and return its doubts. Its group has these namespaces."""
    doubts = [*go_back.doubts(saved), *replacement.doubts_about_undo(saved, containers, namespaces)]
    outcome = "Docker gets its data, and starts nothing."
    if saved.running:
        outcome = f"Docker will run {', '.join(saved.running)}."
    console.say(f"{saved.project} ({saved.folder}) is {saved.state}. {outcome}")
    console.say("".join(f"  In doubt: {doubt}\n" for doubt in doubts))
    return doubts


def _staying(
    group: Sequence[str], containers: Sequence[Container], records: Mapping[str, AdoptionRecord]
) -> list[Container]:
    """Return the containers of the adopted projects that share a network with the group."""
    adopted = {name for name, saved in records.items() if saved.state == ADOPTED}
    return [c for c in shared_networks.neighbours(group, containers) if c.project in adopted]


def run(plan: UndoPlan, console: Console, declined: Collection[str] = ()) -> None:
    """Give each group back to Docker, except for the projects whose doubts were `declined`.

    Raises Failure at the end if a project was refused or has failed."""
    failed = {*plan.refused, *declined}
    for group in plan.groups:
        if failed.isdisjoint(group):
            with messages.reporting(console, failed, *group):
                _move(plan, group, console)
    units.watch_docker()
    raise_failures(failed, plan.records)


def raise_failures(failed: Collection[str], records: Mapping[str, AdoptionRecord]) -> None:
    """Raise Failure with the names of the projects that have failed, if there are any."""
    if not failed:
        return
    names = ", ".join(sorted(failed))
    if all(records[project].state == IN_DOCKER for project in failed):
        raise Failure(f"given back, but not serving as before: {names}")
    raise Failure(f"not given back: {names}")


def _move(plan: UndoPlan, group: Sequence[str], console: Console) -> None:
    """Give a group back to Docker while a visitor asks its routes."""
    records = [plan.records[project] for project in group]
    files = [saved.answers_file for saved in records]
    checks = visitor.load(files)
    is_resumed = any(saved.is_moving for saved in records)
    if not is_resumed:
        moving = [each for each in plan.containers if each.project in group]
        known = (check.route for check in checks)
        checks = visitor.survey(moving, _staying(group, plan.containers, plan.records), known)
        checks = replacement.comparable(checks, moving)
        visitor.store(files, checks)
    watching = Visitor(checks, saw_start=not is_resumed)
    with watching.visiting(), cluster.under_way(records):
        give_back(records, watching, plan.timeout_s, console)


def give_back(
    records: Sequence[AdoptionRecord], watching: Visitor, timeout_s: float, console: Console
) -> None:
    """Give projects back to Docker, and wait until their routes answer. Print the outcome, or how
    to finish. Raises Failure."""
    try:
        go_back.carry_out(records, timeout_s, console)
    finally:  # Whatever ends it, also Ctrl-C, the person needs this command.
        unfinished = [saved.project for saved in records if saved.state != IN_DOCKER]
        for saved in records:
            if saved.state == IN_DOCKER:
                is_back = "Docker has its data again, and `docker compose up -d` starts it"
                outcome = "it runs in Docker again" if saved.running else is_back
                messages.say(console, saved.project, outcome)
                console.say(
                    f"  The grants of its folders and the namespace {saved.namespace} stay."
                )
        if unfinished:
            finish = messages.command("--undo", *unfinished)
            console.say(f"Not back in Docker yet. To finish that, run: {finish}")
    if unfinished:
        raise Failure("the way back is not finished, for the reason above")
    started_at = time.monotonic()
    try:
        warnings = _await_answers(records, watching, timeout_s, console)
    except Failure as failure:
        hint = "see `docker ps --all`, and `docker logs` of the container"
        raise Failure(f"Docker has started the containers, but:\n{failure}", hint) from None
    for warning in warnings:
        console.say(warning)
    if any(saved.running for saved in records):
        console.say(watching.report(started_at) + "\n")


def _await_answers(
    records: Sequence[AdoptionRecord], watching: Visitor, timeout_s: float, console: Console
) -> list[str]:
    """Wait until the routes answer, but not long for a container that keeps failing. Return the
    warnings. Raises Failure."""
    first_s = min(timeout_s or visitor.PATIENCE_S, visitor.PATIENCE_S)
    try:
        warnings = watching.await_answers(first_s, console)
    except Failure as failure:
        if failing := _failing(records):
            raise Failure("\n".join([failure.message, *failing])) from None
        if timeout_s == first_s:
            raise
        warnings = watching.await_answers(timeout_s and timeout_s - first_s, console)
    return [*warnings, *(f"Warning: {text}." for text in _failing(records))]


def _failing(records: Sequence[AdoptionRecord]) -> list[str]:
    """Name each of the projects' containers that Docker is about to restart."""
    containers = (each for saved in records for each in docker.of_project(saved.project))
    return [f"{each.name} keeps restarting" for each in containers if each.health == "restarting"]
