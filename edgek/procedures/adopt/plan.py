"""The plan of `edgek adopt`: which groups of projects can move, and what each project needs."""

from __future__ import annotations

import shutil
from collections.abc import Mapping, Sequence

from attrs import Factory

from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.host.install import packages
from edgek.host.install.system import STATE
from edgek.procedures.adopt.checks import findings, mentions
from edgek.procedures.adopt.choosing import AdoptOptions
from edgek.procedures.adopt.common import messages
from edgek.procedures.adopt.project import portainer
from edgek.procedures.adopt.project.plan import ProjectPlan, lines, room_needed
from edgek.procedures.adopt.shared_networks import choose, describe, neighbours, ties
from edgek.procedures.adopt.steps import go_back, planning
from edgek.procedures.docker.docker import Container
from edgek.procedures.docker.record import ADOPTED, ADOPTING, IN_DOCKER, AdoptionRecord
from edgek.projects.compose.draft import dns_name
from edgek.util.classes import frozen
from edgek.util.humanize import binary_size


@frozen
class AdoptionPlan:
    containers: Sequence[Container]  # all of Docker's, as the command found them
    records: Mapping[str, AdoptionRecord]  # as the command found them
    options: AdoptOptions
    jobs: Sequence[mentions.Job] = ()  # the host's cron lines and units that use Docker
    groups: list[list[str]] = Factory(list)  # those that nothing refuses
    projects: dict[str, ProjectPlan] = Factory(dict)  # those whose data is still Docker's
    twice: set[str] = Factory(set)  # the adopted projects that Docker runs too
    unretired: dict[str, list[Container]] = Factory(dict)  # of adopted projects, in Docker
    refused: set[str] = Factory(set)

    def question(self) -> str:
        """Return what a person is asked before the plan is carried out."""
        moving = [project for group in self.groups for project in group]
        is_move = self.projects or any(self.records[each].state != ADOPTED for each in moving)
        action = "Take over" if is_move else "Stop and rename Docker's containers of"
        return f"{action} {', '.join(moving)}?"

    def projects_of(self, *of_groups: Sequence[str]) -> list[ProjectPlan]:
        return [self.projects[p] for group in of_groups for p in group if p in self.projects]

    def containers_of(self, project: str) -> list[Container]:
        return [each for each in self.containers if each.project == project]

    def job_notes(self, project: str) -> list[str]:
        """Return a note on the cron lines and units that drive a project through Docker, if any."""
        return mentions.notes(self.containers_of(project), self.jobs)

    def staying(self, group: Sequence[str]) -> list[Container]:
        """Return the containers that Docker goes on running in the networks of a group."""
        moving = [project for project in group if project not in self.unretired]
        near = neighbours(moving, self.containers)
        return [each for each in near if each.is_running and each.project not in group]


def plan(
    containers: Sequence[Container],
    records: Mapping[str, AdoptionRecord],
    options: AdoptOptions,
    console: Console,
) -> AdoptionPlan:
    """Work out the plan of every project and every refusal, without changing anything.

    Each is shown once it is known, because measuring a project's data can take long."""
    whole = AdoptionPlan(containers, records, options, mentions.jobs())
    tied = ties(containers)
    for chosen in choose(options.projects, _may_move_along(whole), tied):
        group = []
        for project in chosen:
            with messages.reporting(console, whole.refused, project):
                if not _add_project(whole, project, chosen, console):
                    continue
            group.append(project)
        if group and not messages.is_held_back(console, group, whole.refused, *options.flags()):
            whole.groups.append(group)
            for line in describe(group, whole.staying(group), tied):
                console.say(line)
    plans = whole.projects_of(*whole.groups)
    for note in dict.fromkeys(note for each in plans for note in each.host_notes):
        console.say(f"Note: {note}\n")
    if plans and packages.locate(packages.CRUN) is None:
        install = packages.install_command([packages.CRUN])
        console.say(f"Note: {packages.CRUN_REASON} Run: {install}\n")
    return whole


def _may_move_along(whole: AdoptionPlan) -> set[str]:
    """Return the projects that move with a named one if they are tied to it."""
    if whole.options.alone:
        return set()
    states = {name: saved.state for name, saved in whole.records.items()}
    unfinished = {name for name in states if states[name] == ADOPTING}
    if all(states.get(project) == ADOPTED for project in whole.options.projects):
        return unfinished  # To stop what Docker runs of these, no neighbour has to move.
    running = {each.project for each in whole.containers if each.project and each.is_running}
    return (running - portainer.managing_projects(whole.containers)) | unfinished


def _add_project(whole: AdoptionPlan, project: str, group: Sequence[str], console: Console) -> bool:
    """Add and show what adopting a project takes in its present state. Return whether that is
    anything."""
    saved = whole.records.get(project)
    if saved and saved.state not in (IN_DOCKER, ADOPTING, ADOPTED):
        hint = f"to finish that: {messages.command('--undo', project)}"
        raise Failure("it is on its way back to Docker", hint)
    if not saved or not go_back.edgek_has_data(saved):
        whole.projects[project] = _make_plan(whole, project, group, console)
        console.say("\n".join(lines(whole.projects[project])))
        return True
    if unretired := [each for each in whole.containers_of(project) if not each.is_retired]:
        whole.unretired[project] = unretired
    if running := [each for each in unretired if each.is_running]:
        names = ", ".join(container.listed_name for container in running)
        console.say(
            f"{project} is adopted, but Docker runs {names} too. That can ruin its data.\n"
            "  They will be stopped. What they wrote to Docker's volumes stays there.\n"
        )
        whole.twice.add(project)
    elif saved.state == ADOPTING:
        console.say(f"{project} was started in edgek, and is not known to be ready.\n")
    elif unretired:
        console.say(
            f"{project} is already adopted, but Docker's containers have their old names.\n"
            "  They will be renamed, so that no job starts them by those.\n"
        )
    else:
        console.say(f"{project} is already adopted.\n")
    for note in whole.job_notes(project):
        console.say(f"  Note: {messages.indented(note)}\n")
    return bool(unretired) or saved.state == ADOPTING


def _make_plan(
    whole: AdoptionPlan, project: str, group: Sequence[str], console: Console
) -> ProjectPlan:
    """Return the plan to adopt a project. A repeated attempt keeps the name chosen before."""
    folder = whole.options.folders.get(project, "")
    if not (folder or whole.containers_of(project)):
        raise Failure("Docker no longer has its containers", "run `docker compose up -d`")
    saved = whole.records.get(project)
    given = whole.options.name if project in whole.options.projects else None
    name = given or project
    is_renamed = saved and saved.state != IN_DOCKER and saved.namespace != dns_name(project)
    if saved and is_renamed and not given:
        name = saved.namespace
    planned = {other: its.record for other, its in whole.projects.items()}
    records = {**whole.records, **planned}
    made = planning.make(
        whole.containers, project, name, whole.options.without, records, group, console, folder
    )
    made.notes += findings.notes(made.source.containers) + whole.job_notes(project)
    need = room_needed(made, *whole.projects.values())
    free = shutil.disk_usage(STATE).free
    if need > free:
        subject = "With the projects above, it" if whole.projects else "It"
        sizes = f"{binary_size(need)}, but {STATE} has {binary_size(free)}"
        made.doubts.append(f"{subject} needs {sizes}.")
    return made
