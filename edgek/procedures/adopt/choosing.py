"""What a person asks of `edgek adopt`: its options, and the projects that its arguments name."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence

from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.procedures.adopt.common import cluster
from edgek.procedures.adopt.project import portainer
from edgek.procedures.docker.docker import Container
from edgek.procedures.docker.record import IN_DOCKER, Record
from edgek.util.classes import frozen


@frozen
class Options:
    projects: Sequence[str]  # by Docker's names
    alone: bool = False  # The projects that share their networks do not move with them.
    without: Sequence[str] = ()  # the services to leave out
    name: str | None = None  # of the only project, in edgek
    yes: bool = False  # Registry logins are copied unasked.
    timeout_s: float = 0

    def flags(self) -> list[str]:
        """Return the options that another command needs to adopt the projects in the same way."""
        return [word for service in self.without for word in ("--without", service)]


def choose_projects(
    wanted: Sequence[str],
    containers: Sequence[Container],
    records: Mapping[str, Record],
    console: Console,
    *,
    undo: bool,
) -> list[str]:
    """Return the projects that the arguments name, by folder or by name, or else all projects.
    Raises Failure if there are none."""
    folders = {r.project: r.folder for r in records.values() if r.state != IN_DOCKER}
    if not undo:
        folders |= {
            container.project: container.folder
            for container in containers
            if container.project and container.is_running
        }
    what = "adopted project" if undo else "Compose project that Docker runs"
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
        raise Failure(f"found no {what}", known)
    for project in sorted(portainer.managing_projects(containers) & {*projects}):
        console.say(f"{project} manages Docker, so it stays there. Start no adopted stack in it.")
        projects = [other for other in projects if other != project]
    if not wanted and not undo:
        rest = ", ".join(c.name for c in containers if c.is_running and not c.project)
        if rest:
            console.say(f"These containers belong to no Compose project, and stay: {rest}")
    return list(dict.fromkeys(projects))
