"""`edgek adopt`: chooses the projects, shows the plans, asks, and reports."""

from __future__ import annotations

import os
import shlex
import signal
import sys
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from functools import partial

import click
from attrs import Factory, define

from edgek.cli import options
from edgek.cli.adopt import docker, go_back, plan, record, take_over
from edgek.cli.adopt.docker import Container
from edgek.cli.adopt.record import ADOPTED, ADOPTING, IN_DOCKER, Record
from edgek.cli.client.http import Client
from edgek.cli.failure import Failure, from_os_error, printable
from edgek.cli.output import formats as output
from edgek.compose.draft import dns_name
from edgek.errors import EdgekError
from edgek.util.humanize import binary_size


@click.command(
    epilog=options.examples("""
sudo edgek adopt --dry-run                    the plan for every project that Docker runs
sudo edgek adopt ~/apps/blog
sudo edgek adopt ~/apps/* --without watchtower
sudo edgek adopt --undo ~/apps/blog           back to Docker, with the data written since
""")
)
@click.argument("wanted", metavar="[FOLDER|PROJECT]...", nargs=-1)
@click.option("--undo", is_flag=True, help="Give adopted projects back to Docker.")
@click.option("--without", metavar="SERVICE", multiple=True, help="Stop it, and leave it out.")
@click.option("-p", "--project-name", "name", metavar="NAME", help="Its name in edgek.")
@click.option("--dry-run", is_flag=True, help="Only show the plan.")
@click.option("-y", "--yes", is_flag=True, help="Ask only where something is in doubt.")
@options.timeout_option("5m")
def adopt(
    wanted: tuple[str, ...],
    undo: bool,
    without: tuple[str, ...],
    name: str | None,
    dry_run: bool,
    yes: bool,
    timeout_s: float,
) -> None:
    """Take over the Compose projects that Docker runs on this host.

    It shows a plan and asks. Each project then keeps its images and its data, and runs in Docker
    again if it does not become ready. Nothing of Docker's is removed. After an interruption, run
    the command again. `edgek help adopt` has more.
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
        run = _Run(name or "", without, timeout_s)
        plan_project = run.plan_undo if undo else run.plan_adoption
        for project in projects:
            with run.reporting(project):
                plan_project(project, containers, records)
        run.warn_of_neighbours()
        verb = "Give back" if undo else "Take over"
        if run.steps and not dry_run:
            if not yes and not _is_confirmed(f"{verb} {', '.join(run.steps)}?"):
                raise Failure("Nothing was changed.", "without a terminal, add --yes")
            for project, step in run.steps.items():
                with run.reporting(project):
                    step()
    if run.failed:
        raise Failure(f"not {'given back' if undo else 'adopted'}: {', '.join(run.failed)}")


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
            _write(f"{word} is no {what}, and is skipped.")
    if not projects:
        known = f"there are: {', '.join(sorted(folders))}" if folders else ""
        raise Failure(f"found no {what}", known)
    if not wanted and not undo:
        rest = [c.name for c in containers if c.is_running and not c.project]
        if rest:
            _write(f"These containers belong to no Compose project, and stay: {', '.join(rest)}")
    return list(dict.fromkeys(projects))


def _write(text: str) -> None:
    """Print a line without control characters, and ignore a failure to print it."""
    with suppress(OSError):  # The terminal may be gone.
        click.echo(printable(text))


def _is_confirmed(question: str) -> bool:
    """Ask a question on the terminal, and return whether the answer is yes."""
    _write(f"{question} [y/N]")
    return sys.stdin.readline().strip().lower() in ("y", "yes")


def _indented(text: object) -> str:
    """Return the text with every line but the first indented."""
    return str(text).replace("\n", "\n  ")


@define
class _Run:
    """One run of the command: its options, the step planned for each project, and what failed."""

    name: str
    without: Collection[str]
    timeout_s: float
    steps: dict[str, Callable[[], None]] = Factory(dict)
    neighbours: dict[str, list[Container]] = Factory(dict)
    failed: list[str] = Factory(list)

    @contextmanager
    def reporting(self, project: str) -> Iterator[None]:
        """Print and record a project's failure in the block, so that the other projects go on."""
        try:
            yield
        except (Failure, EdgekError, OSError) as error:
            failure = from_os_error(error) if isinstance(error, OSError) else error
            _write(f"{project}: {_indented(failure)}\n")
            self.failed.append(project)

    def plan_adoption(
        self, project: str, containers: Sequence[Container], records: Mapping[str, Record]
    ) -> None:
        """Print what adopting a project takes in its present state, and queue that step."""
        saved = records.get(project)
        if saved and saved.state not in (IN_DOCKER, ADOPTING, ADOPTED):
            raise Failure(
                "it is on its way back to Docker", f"to finish that: {_undo_command(saved)}"
            )
        if not saved or not go_back.edgek_has_data(saved):
            if not any(container.project == project for container in containers):
                raise Failure("Docker no longer has its containers", "run `docker compose up -d`")
            adoption = self._make_plan(project, containers, records)
            _write("\n".join(_plan_lines(adoption)))
            self.steps[project] = partial(self._adopt, project)
            self.neighbours[project] = adoption.neighbours
            return
        running = [c for c in containers if c.project == project and c.is_running]
        if running:
            names = ", ".join(container.name for container in running)
            _write(f"{project} is adopted, but Docker runs {names} too. That can ruin its data.")
            _write("  They will be stopped. What they wrote to Docker's volumes stays there.\n")
            self.steps[project] = partial(self._resume, saved, running)
        elif saved.state == ADOPTING:
            _write(f"{project} was started in edgek, and is not known to be ready.\n")
            self.steps[project] = partial(self._resume, saved, [])
        else:
            _write(f"{project} is already adopted.\n")

    def plan_undo(
        self, project: str, containers: Sequence[Container], records: Mapping[str, Record]
    ) -> None:
        """Print what giving a project back to Docker involves, and queue that step."""
        saved = records[project]
        doubts = list(go_back.doubts(saved))
        _write(
            f"{project} ({saved.folder}) is {saved.state}. "
            f"Docker will run {', '.join(saved.running)}."
        )
        _write("".join(f"  In doubt: {doubt}\n" for doubt in doubts))

        def step() -> None:
            """Have the user accept each doubt, and then give the project back to Docker."""
            for doubt in doubts:
                _accept(project, doubt)
            self._go_back(saved)

        self.steps[project] = step
        networks = {name for c in containers if c.project == project for name in c.networks}
        adopted = {name for name, other in records.items() if other.state == ADOPTED} - {project}
        others = (container for container in containers if container.project in adopted)
        self.neighbours[project] = [other for other in others if networks & other.networks]

    def warn_of_neighbours(self) -> None:
        """Warn of containers that share a network with a planned project and do not move."""
        for project, others in self.neighbours.items():
            names = [other.name for other in others if other.project not in self.steps]
            if names:
                _write(
                    f"Warning: {project} shares a network with {', '.join(names)}, which will not "
                    "move. They will reach each other only at published ports, not by name.\n"
                )

    def _make_plan(
        self, project: str, containers: Sequence[Container], records: Mapping[str, Record]
    ) -> plan.Plan:
        """Return the plan to adopt a project. A repeated attempt keeps the name chosen before."""
        saved = records.get(project)
        if self.name:
            name = self.name
        elif saved and saved.state != IN_DOCKER and saved.namespace != dns_name(project):
            name = saved.namespace
        else:
            name = project
        return plan.make(containers, project, name, self.without, records)

    def _adopt(self, project: str) -> None:
        """Move a project from Docker to edgek, and back again if it does not become ready.

        The plan is made again, because earlier projects and the question have taken time."""
        records = record.read_all()
        say = partial(_say, project)
        adoption = self._make_plan(project, docker.containers("--all"), records)
        for doubt in adoption.doubts:
            _accept(project, doubt)
        state = records[project].state if project in records else IN_DOCKER
        docs = take_over.prepare(adoption, state, say)
        began = time.monotonic()
        with self._going_back_on_failure(adoption.record):
            take_over.switch(adoption, docs, say)
            ready_at, warnings = take_over.await_ready(adoption.record, self.timeout_s)
        say(f"adopted, after {ready_at - began:.1f} s of downtime")
        for line in (*warnings, f"After a change to its files, run: {adoption.source.command}"):
            _write(f"  {line}")
        _write("  Do not start it with `docker compose` or from a unit or cron job any more.")
        _write(f"  To go back: {_undo_command(adoption.record)}\n")

    def _resume(self, saved: Record, running: Sequence[Container]) -> None:
        """Finish an earlier adoption: stop what Docker still runs, and wait for the project unless
        it is known to have become ready."""
        saved.policies |= {
            container.id: container.policy for container in running if container.policy != "no"
        }
        saved.save(saved.state)
        docker.stop(running, saved.needs)
        if saved.state == ADOPTING and not running:
            with self._going_back_on_failure(saved):
                take_over.await_ready(saved, self.timeout_s)
        elif saved.state == ADOPTING:  # Whether to set Docker's newer data aside is for a person.
            take_over.await_ready(saved, self.timeout_s)
        _say(saved.project, "adopted")

    @contextmanager
    def _going_back_on_failure(self, saved: Record) -> Iterator[None]:
        """Give a project that is being adopted back to Docker if the block raises."""
        try:
            yield
        except BaseException as error:  # Ctrl-C or a bug must not leave the project stopped.
            if saved.state == ADOPTING:
                _say(saved.project, _indented(str(error) or "interrupted"))
                self._go_back(saved)
            if isinstance(error, Failure | OSError) and saved.state == IN_DOCKER:
                raise Failure("it was not adopted, for the reason above") from None
            raise

    def _go_back(self, saved: Record) -> None:
        """Give a project back to Docker, and print the outcome or how to finish."""
        try:
            go_back.carry_out(saved, partial(_say, saved.project), self.timeout_s)
        except BaseException:  # Whatever ends it, also Ctrl-C, the person needs this command.
            command = _undo_command(saved)
            _say(saved.project, f"it is not back in Docker yet. To finish that, run: {command}")
            raise
        _say(saved.project, "it runs in Docker again")
        _write(f"  Its grants and the namespace {saved.namespace} stay.")


def _say(project: str, text: str) -> None:
    """Print a line that begins with the project's name."""
    _write(f"{project}: {text}")


def _accept(project: str, doubt: str) -> None:
    """Ask whether to go on despite a doubt. Raises Failure unless the user agrees."""
    if not _is_confirmed(f"{project}: {doubt}\nGo on?"):
        raise Failure("it stays as it is")


def _undo_command(saved: Record) -> str:
    """Return the command line that gives the project back to Docker."""
    return f"sudo edgek adopt --undo {shlex.quote(saved.project)}"


def _plan_lines(adoption: plan.Plan) -> Iterator[str]:
    """Yield the lines that show a plan to the user."""
    planned = adoption.record
    yield f"{planned.project} ({planned.folder}) becomes the namespace {planned.namespace}."
    rows = [
        ("  Service", service, binary_size(image.size_bytes), image.written)
        for service, image in adoption.images.items()
    ]
    for path, size in adoption.folders.items():
        shown_size = "?" if size is None else binary_size(size)
        rows.append(("  Folder", path, shown_size, "stays in place"))
    for claim, volume in adoption.volumes.items():
        copied = f"is copied into the claim {claim}"
        rows.append(("  Volume", volume.name[:40], binary_size(volume.size_bytes), copied))
    yield output.table(rows).rstrip()
    yield f"  Room needed: {binary_size(plan.room_needed(adoption))}"
    yield from (f"  Grant: {command}" for command in adoption.grants)
    yield from (f"  Note: {note}" for note in adoption.notes)
    yield from (f"  In doubt: {_indented(doubt)}" for doubt in adoption.doubts)
    yield ""
