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
        every, records = docker.containers("--all"), record.read_all()
        projects = _chosen(wanted, every, records, undo=undo)
        if name and len(projects) != 1:
            raise click.UsageError("-p needs exactly one project.")
        run = _Run(name or "", without, timeout_s)
        for project in projects:
            with run.reporting(project):
                (run.plan_undo if undo else run.plan_adoption)(project, every, records)
        for project, others in run.neighbours.items():
            if names := [other.name for other in others if other.project not in run.steps]:
                _write(
                    f"Warning: {project} shares a network with {', '.join(names)}, which will not "
                    "move. They will reach each other only at published ports, not by name.\n"
                )
        verb = "Give back" if undo else "Take over"
        if run.steps and not dry_run:
            if not yes and not _is_confirmed(f"{verb} {', '.join(run.steps)}?"):
                raise Failure("Nothing was changed.", "without a terminal, add --yes")
            for project, step in run.steps.items():
                with run.reporting(project):
                    step()
    if run.failed:
        raise Failure(f"not {'given back' if undo else 'adopted'}: {', '.join(run.failed)}")


def _chosen(
    wanted: Sequence[str], every: Sequence[Container], records: Mapping[str, Record], *, undo: bool
) -> list[str]:
    folders = {r.project: r.folder for r in records.values() if r.state != IN_DOCKER}
    if not undo:
        folders |= {each.project: each.folder for each in every if each.project and each.is_running}
    found, what = [], "adopted project" if undo else "Compose project that Docker runs"
    for word in wanted:
        same = [p for p in folders if os.path.realpath(folders[p]) == os.path.realpath(word)]
        found += same or [word] * (word in folders)
        if not same and word not in folders:
            _write(f"{word} is no {what}, and is skipped.")
    if not (found := list(dict.fromkeys(found if wanted else sorted(folders)))):
        known = f"there are: {', '.join(sorted(folders))}" if folders else ""
        raise Failure(f"found no {what}", known)
    if (
        not wanted
        and not undo
        and (rest := [c.name for c in every if c.is_running and not c.project])
    ):
        _write(f"These containers belong to no Compose project, and stay: {', '.join(rest)}")
    return found


def _write(text: str) -> None:
    with suppress(OSError):  # The terminal may be gone.
        click.echo(printable(text))


def _is_confirmed(question: str) -> bool:
    _write(f"{question} [y/N]")
    return sys.stdin.readline().strip().lower() in ("y", "yes")


def _indented(text: object) -> str:
    return str(text).replace("\n", "\n  ")


@define
class _Run:
    name: str
    without: Collection[str]
    timeout_s: float
    steps: dict[str, Callable[[], None]] = Factory(dict)
    neighbours: dict[str, list[Container]] = Factory(dict)
    failed: list[str] = Factory(list)

    @contextmanager
    def reporting(self, project: str) -> Iterator[None]:
        """One project's failure does not keep the others from their turn."""
        try:
            yield
        except (Failure, EdgekError, OSError) as error:
            failure = from_os_error(error) if isinstance(error, OSError) else error
            _write(f"{project}: {_indented(failure)}\n")
            self.failed.append(project)

    def plan_adoption(
        self, project: str, every: Sequence[Container], records: Mapping[str, Record]
    ) -> None:
        old = records.get(project)
        if old and old.state not in (IN_DOCKER, ADOPTING, ADOPTED):
            raise Failure("it is on its way back to Docker", f"to finish that: {_undo(old)}")
        if not old or not go_back.edgek_has_data(old):
            if not any(each.project == project for each in every):
                raise Failure("Docker no longer has its containers", "run `docker compose up -d`")
            made = self._made(project, every, records)
            _write("\n".join(_described(made)))
            self.steps[project] = partial(self._adopt, project)
            self.neighbours[project] = made.neighbours
        elif running := [each for each in every if each.project == project and each.is_running]:
            names = ", ".join(each.name for each in running)
            _write(f"{project} is adopted, but Docker runs {names} too. That can ruin its data.")
            _write("  They will be stopped. What they wrote to Docker's volumes stays there.\n")
            self.steps[project] = partial(self._resume, old, running)
        elif old.state == ADOPTING:
            _write(f"{project} was started in edgek, and is not known to be ready.\n")
            self.steps[project] = partial(self._resume, old, [])
        else:
            _write(f"{project} is already adopted.\n")

    def plan_undo(
        self, project: str, every: Sequence[Container], records: Mapping[str, Record]
    ) -> None:
        old = records[project]
        doubts = list(go_back.doubts(old))
        _write(
            f"{project} ({old.folder}) is {old.state}. Docker will run {', '.join(old.running)}."
        )
        _write("".join(f"  In doubt: {doubt}\n" for doubt in doubts))

        def step() -> None:
            for doubt in doubts:
                _accept(project, doubt)
            self._go_back(old)

        self.steps[project] = step
        networks = {name for each in every if each.project == project for name in each.networks}
        adopted = {name for name, each in records.items() if each.state == ADOPTED} - {project}
        others = (each for each in every if each.project in adopted)
        self.neighbours[project] = [each for each in others if networks & each.networks]

    def _made(
        self, project: str, every: Sequence[Container], records: Mapping[str, Record]
    ) -> plan.Plan:
        old = records.get(project)
        is_renamed = old and old.state != IN_DOCKER and old.namespace != dns_name(project)
        name = self.name or (old.namespace if old and is_renamed else project)
        return plan.make(every, project, name, self.without, records)

    def _adopt(self, project: str) -> None:
        """The plan is made again, because earlier projects and the question have taken time."""
        records, say = record.read_all(), partial(_say, project)
        made = self._made(project, docker.containers("--all"), records)
        for doubt in made.doubts:
            _accept(project, doubt)
        state = records[project].state if project in records else IN_DOCKER
        docs = take_over.prepare(made, state, say)
        began = time.monotonic()
        with self._or_going_back(made.record):
            take_over.switch(made, docs, say)
            ready_at, warnings = take_over.await_ready(made.record, self.timeout_s)
        say(f"adopted, after {ready_at - began:.1f} s of downtime")
        for line in (*warnings, f"After a change to its files, run: {made.source.command}"):
            _write(f"  {line}")
        _write("  Do not start it with `docker compose` or from a unit or cron job any more.")
        _write(f"  To go back: {_undo(made.record)}\n")

    def _resume(self, old: Record, running: Sequence[Container]) -> None:
        old.policies |= {each.id: each.policy for each in running if each.policy != "no"}
        old.save(old.state)
        docker.stop(running, old.needs)
        if old.state == ADOPTING and not running:
            with self._or_going_back(old):
                take_over.await_ready(old, self.timeout_s)
        elif old.state == ADOPTING:  # Whether to set Docker's newer data aside is for a person.
            take_over.await_ready(old, self.timeout_s)
        _say(old.project, "adopted")

    @contextmanager
    def _or_going_back(self, old: Record) -> Iterator[None]:
        try:
            yield
        except BaseException as error:  # Ctrl-C or a bug must not leave the project stopped.
            if old.state == ADOPTING:
                _say(old.project, _indented(str(error) or "interrupted"))
                self._go_back(old)
            if isinstance(error, Failure | OSError) and old.state == IN_DOCKER:
                raise Failure("it was not adopted, for the reason above") from None
            raise

    def _go_back(self, old: Record) -> None:
        try:
            go_back.carry_out(old, partial(_say, old.project), self.timeout_s)
        except BaseException:  # Whatever ends it, also Ctrl-C, the person needs this command.
            _say(old.project, f"it is not back in Docker yet. To finish that, run: {_undo(old)}")
            raise
        _say(old.project, "it runs in Docker again")
        _write(f"  Its grants and the namespace {old.namespace} stay.")


def _say(project: str, text: str) -> None:
    _write(f"{project}: {text}")


def _accept(project: str, doubt: str) -> None:
    if not _is_confirmed(f"{project}: {doubt}\nGo on?"):
        raise Failure("it stays as it is")


def _undo(old: Record) -> str:
    return f"sudo edgek adopt --undo {shlex.quote(old.project)}"


def _described(made: plan.Plan) -> Iterator[str]:
    its = made.record
    yield f"{its.project} ({its.folder}) becomes the namespace {its.namespace}."
    rows = [
        ("  Service", service, binary_size(image.size_bytes), image.written)
        for service, image in made.images.items()
    ]
    for path, size in made.folders.items():
        rows.append(
            ("  Folder", path, "?" if size is None else binary_size(size), "stays in place")
        )
    for claim, volume in made.volumes.items():
        copied = f"is copied into the claim {claim}"
        rows.append(("  Volume", volume.name[:40], binary_size(volume.size_bytes), copied))
    yield output.table(rows).rstrip()
    yield f"  Room needed: {binary_size(plan.room_needed(made))}"
    yield from (f"  Grant: {command}" for command in made.grants)
    yield from (f"  Note: {note}" for note in made.notes)
    yield from (f"  In doubt: {_indented(doubt)}" for doubt in made.doubts)
    yield ""
