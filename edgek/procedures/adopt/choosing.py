"""What a person asks of `edgek adopt`: its options, and the projects that its arguments name."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence

from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.procedures.adopt.common import cluster, messages
from edgek.procedures.adopt.project import down, portainer
from edgek.procedures.docker.docker import Container
from edgek.procedures.docker.record import IN_DOCKER, AdoptionRecord
from edgek.util.classes import Factory, frozen


@frozen
class AdoptOptions:
    projects: Sequence[str]  # by Docker's names
    alone: bool = False  # The projects that share their networks do not move with them.
    without: Sequence[str] = ()  # the services to leave out
    name: str | None = None  # of the only project, in edgek
    yes: bool = False  # Registry logins are copied unasked.
    timeout_s: float = 0
    folders: Mapping[str, str] = Factory(dict)  # of the projects without containers

    def flags(self) -> list[str]:
        """Return the options that another command needs to adopt the projects in the same way."""
        return [word for service in self.without for word in ("--without", service)]


def without_containers(
    wanted: Sequence[str], containers: Sequence[Container], records: Mapping[str, AdoptionRecord]
) -> dict[str, str]:
    """Return the folders of the named or interrupted projects that have no containers, by project.

    Raises Failure."""
    moved = {name: saved for name, saved in records.items() if saved.state != IN_DOCKER}
    known = {name: saved.folder for name, saved in moved.items()}
    known |= {each.project: each.folder for each in containers if each.project}
    folders = {r.project: r.folder for r in moved.values() if r.volumes is not None}
    for word in wanted:
        if word in known or os.path.realpath(word) in map(os.path.realpath, known.values()):
            continue
        if project := down.project_in(os.path.abspath(word)):
            if project in known:
                hint = f"to adopt that one, run: {messages.command(project)}"
                raise Failure(f"the project {project} is in {known[project]}, not in {word}", hint)
            folders[project] = os.path.abspath(word)
    has_containers = {each.project for each in containers}
    return {name: folders[name] for name in folders if name not in has_containers}


def choose_projects(
    wanted: Sequence[str],
    containers: Sequence[Container],
    records: Mapping[str, AdoptionRecord],
    console: Console,
    *,
    undo: bool,
    are_down: Mapping[str, str] = {},
) -> list[str]:
    """Return the projects that the arguments name, by folder or by name, or else all that run.

    `are_down` is the result of `without_containers`. Raises Failure if there are none."""
    folders = {r.project: r.folder for r in records.values() if r.state != IN_DOCKER}
    if not undo:
        folders |= {
            container.project: container.folder
            for container in containers
            if container.project and (wanted or container.is_running)
        }
        folders |= are_down
    what = "adopted project" if undo else "Compose project in Docker"
    projects = [] if wanted else sorted(folders)
    for word in wanted:
        in_folder = [p for p in folders if os.path.realpath(folders[p]) == os.path.realpath(word)]
        if in_folder:
            projects += in_folder
        elif word in folders:
            projects.append(word)
        else:
            console.say(f"{word} is no {what}, and is skipped.")
            if undo and word in records:  # Its way back may have been cut at the very last step.
                cluster.show_state(records[word], console)
    if not projects:
        known = f"there are: {', '.join(sorted(folders))}" if folders else ""
        if not (known or undo):
            known = "for a project that is down, run `sudo edgek adopt .` in its folder"
        raise Failure(f"found no {what}", known)
    for project in sorted(portainer.managing_projects(containers) & {*projects}):
        console.say(f"{project} manages Docker, so it stays there. Start no adopted stack in it.")
        projects = [other for other in projects if other != project]
    if not wanted and not undo:
        rest = ", ".join(c.name for c in containers if c.is_running and not c.project)
        if rest:
            console.say(f"These containers belong to no Compose project, and stay: {rest}")
    return list(dict.fromkeys(projects))
