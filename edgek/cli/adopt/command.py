"""`edgek adopt`: chooses the projects, and asks before they move."""

from __future__ import annotations

import os
import signal
from collections.abc import Mapping, Sequence

import click

from edgek.cli import options
from edgek.cli.adopt import cluster, console, portainer
from edgek.cli.adopt.adopting import Adoption
from edgek.cli.adopt.returning import Return
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.host.install import units
from edgek.procedures.docker import docker, record
from edgek.procedures.docker.docker import Container
from edgek.procedures.docker.record import IN_DOCKER, Record


@click.command(
    epilog=options.examples("""
sudo edgek adopt --dry-run                    the plan for every project that Docker runs
sudo edgek adopt ~/apps/blog                  with the projects that share its networks
sudo edgek adopt ~/apps/* --without watchtower
sudo edgek adopt --undo ~/apps/blog           back to Docker, with the data written since
""")
)
@click.argument("wanted", metavar="[FOLDER|PROJECT]...", nargs=-1)
@click.option("--undo", is_flag=True, help="Give adopted projects back to Docker.")
@click.option("--alone", is_flag=True, help="Move no other project that shares their networks.")
@click.option("--without", metavar="SERVICE", multiple=True, help="Stop it, and leave it out.")
@click.option("-p", "--project-name", "name", metavar="NAME", help="Its name in edgek.")
@click.option("--dry-run", is_flag=True, help="Only show the plan.")
@click.option("-y", "--yes", is_flag=True, help="Ask only where something is in doubt.")
@options.timeout_option("5m")
def adopt(
    wanted: tuple[str, ...],
    undo: bool,
    alone: bool,
    without: tuple[str, ...],
    name: str | None,
    dry_run: bool,
    yes: bool,
    timeout_s: float,
) -> None:
    """Take over the Compose projects that Docker runs on this host.

    It shows a plan and asks. Each project keeps its images and its data. Those that share a network
    move together, and run in Docker again unless their ports and routes answer as before. Nothing
    of Docker's is removed: its containers are stopped and renamed. After an interruption, run the
    command again. `edgek help adopt` has more.
    """
    Client().require_socket("adopt", "run it on the host that has Docker")
    with record.locked():
        docker.check()
        signal.signal(signal.SIGHUP, signal.SIG_IGN)  # A lost SSH session leaves nothing stopped.
        containers = docker.containers("--all")
        records = record.read_all()
        projects = _choose_projects(wanted, containers, records, undo=undo)
        if name and len(projects) != 1:
            raise click.UsageError("-p needs exactly one project.")
        run: Adoption | Return
        if undo:
            run = Return(containers, records, timeout_s)
        else:
            names = {projects[0]: name} if name else {}
            run = Adoption(containers, records, timeout_s, names, without, asks=not yes)
        run.plan_all(projects, alone=alone)
        moving = [project for group in run.movable for project in group]
        if moving and dry_run and isinstance(run, Adoption):
            run.name_trials()
        elif moving and not dry_run:
            question = f"Give back {', '.join(moving)}?"
            if isinstance(run, Adoption):
                question = run.question(moving)
            if not yes and not console.is_confirmed(question):
                raise Failure("Nothing was changed.", "without a terminal, add --yes")
            run.carry_out()
            units.watch_docker()
    if run.failed:
        failed = ", ".join(sorted(run.failed))
        if isinstance(run, Adoption):
            raise Failure(f"not adopted: {failed}", run.remedy())
        if all(records[project].state == IN_DOCKER for project in run.failed):
            raise Failure(f"given back, but not serving as before: {failed}")
        raise Failure(f"not given back: {failed}")


def _choose_projects(
    wanted: Sequence[str],
    containers: Sequence[Container],
    records: Mapping[str, Record],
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
            console.write(f"{word} is no {what}, and is skipped.")
            if undo and word in records:  # Its way back may have been cut at the very last step.
                cluster.show_state(records[word])
    if not projects:
        known = f"there are: {', '.join(sorted(folders))}" if folders else ""
        raise Failure(f"found no {what}", known)
    for project in sorted(portainer.managing_projects(containers) & {*projects}):
        console.write(f"{project} manages Docker, so it stays there. Start no adopted stack in it.")
        projects = [other for other in projects if other != project]
    if not wanted and not undo:
        rest = ", ".join(c.name for c in containers if c.is_running and not c.project)
        if rest:
            console.write(f"These containers belong to no Compose project, and stay: {rest}")
    return list(dict.fromkeys(projects))
