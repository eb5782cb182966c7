"""One run of `edgek adopt --undo`: plans the way back of each group, and then takes it."""

from __future__ import annotations

import time
from collections.abc import Collection, Mapping, Sequence

from attrs import Factory, define

from edgek.cli.adopt import console, go_back, groups
from edgek.cli.adopt.checks import visitor
from edgek.cli.adopt.checks.visitor import Visitor
from edgek.cli.adopt.traefik import replacement
from edgek.client.failure import Failure
from edgek.procedures.docker import docker
from edgek.procedures.docker.docker import Container
from edgek.procedures.docker.record import ADOPTED, IN_DOCKER, Record


@define
class Return:
    containers: Sequence[Container]
    records: Mapping[str, Record]
    timeout_s: float
    movable: list[list[str]] = Factory(list)  # the groups that nothing refuses
    doubts: dict[str, list[str]] = Factory(dict)  # by project
    failed: set[str] = Factory(set)

    def plan_all(self, projects: Sequence[str], *, alone: bool) -> None:
        """Print what giving back the projects involves, and keep the groups that can go back."""
        tied = groups.ties(self.containers)
        adopted = [name for name, saved in self.records.items() if saved.state != IN_DOCKER]
        for group in groups.choose(projects, () if alone else adopted, tied):
            namespaces = {self.records[project].namespace for project in group}
            for project in group:
                with console.reporting(self.failed, project):
                    self._plan(self.records[project], namespaces)
            if not console.is_held_back(group, self.failed, "--undo"):
                self.movable.append(group)
                for line in groups.describe(group, self._staying(group), tied):
                    console.write(line)

    def _plan(self, saved: Record, namespaces: Collection[str]) -> None:
        """Print one project's way back, and keep its doubts. Its group has these namespaces."""
        doubts = self.doubts[saved.project] = list(go_back.doubts(saved))
        doubts += replacement.doubts_about_undo(saved, self.containers, namespaces)
        console.write(
            f"{saved.project} ({saved.folder}) is {saved.state}. "
            f"Docker will run {', '.join(saved.running)}."
        )
        console.write("".join(f"  In doubt: {doubt}\n" for doubt in doubts))

    def _staying(self, group: Sequence[str]) -> list[Container]:
        """Return the containers of the adopted projects that share a network with the group."""
        adopted = {name for name, saved in self.records.items() if saved.state == ADOPTED}
        return [c for c in groups.neighbours(group, self.containers) if c.project in adopted]

    def carry_out(self) -> None:
        """Have the user accept each doubt, and then give each group back to Docker."""
        for project in (project for group in self.movable for project in group):
            with console.reporting(self.failed, project):
                console.accept(project, self.doubts[project])
        for group in self.movable:
            if not console.is_held_back(group, self.failed, "--undo"):
                with console.reporting(self.failed, *group):
                    self._move(group)

    def _move(self, group: Sequence[str]) -> None:
        """Give a group back to Docker while a visitor asks its routes."""
        records = [self.records[project] for project in group]
        files = [saved.answers_file for saved in records]
        checks = visitor.load(files)
        is_resumed = any(saved.is_moving for saved in records)
        if not is_resumed:
            moving = [each for each in self.containers if each.project in group]
            known = (check.route for check in checks)
            checks = visitor.survey(moving, self._staying(group), known)
            checks = replacement.comparable(checks, moving)
            visitor.store(files, checks)
        watching = Visitor(checks, saw_start=not is_resumed)
        with watching.visiting():
            give_back(records, watching, self.timeout_s)


def give_back(records: Sequence[Record], watching: Visitor, timeout_s: float) -> None:
    """Give projects back to Docker, and wait until their routes answer. Print the outcome, or how
    to finish. Raises Failure."""
    try:
        go_back.carry_out(records, timeout_s)
    finally:  # Whatever ends it, also Ctrl-C, the person needs this command.
        unfinished = [saved.project for saved in records if saved.state != IN_DOCKER]
        for saved in records:
            if saved.state == IN_DOCKER:
                console.say(saved.project, "it runs in Docker again")
                console.write(
                    f"  The grants of its folders and the namespace {saved.namespace} stay."
                )
        if unfinished:
            finish = console.command("--undo", *unfinished)
            console.write(f"Not back in Docker yet. To finish that, run: {finish}")
    if unfinished:
        raise Failure("the way back is not finished, for the reason above")
    started_at = time.monotonic()
    try:
        warnings = _await_answers(records, watching, timeout_s)
    except Failure as failure:
        hint = "see `docker ps --all`, and `docker logs` of the container"
        raise Failure(f"Docker has started the containers, but:\n{failure}", hint) from None
    for warning in warnings:
        console.write(warning)
    console.write(watching.report(started_at) + "\n")


def _await_answers(records: Sequence[Record], watching: Visitor, timeout_s: float) -> list[str]:
    """Wait until the routes answer, but not long for a container that keeps failing. Return the
    warnings. Raises Failure."""
    try:
        warnings = watching.await_answers(visitor.PATIENCE_S)
    except Failure as failure:
        if failing := _failing(records):
            raise Failure("\n".join([failure.message, *failing])) from None
        if 0 < timeout_s <= visitor.PATIENCE_S:
            raise
        warnings = watching.await_answers(timeout_s and timeout_s - visitor.PATIENCE_S)
    return [*warnings, *(f"Warning: {text}." for text in _failing(records))]


def _failing(records: Sequence[Record]) -> list[str]:
    """Name each of the projects' containers that Docker is about to restart."""
    containers = (each for saved in records for each in docker.of_project(saved.project))
    return [f"{each.name} keeps restarting" for each in containers if each.health == "restarting"]
