"""`edgek adopt`: chooses the projects, and asks before they move."""

from __future__ import annotations

import signal
import sys
from contextlib import suppress

import click

from edgek.cli import options
from edgek.cli.console import Terminal
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.procedures.adopt import plan as overall_plan
from edgek.procedures.adopt import run
from edgek.procedures.adopt import undo as returning
from edgek.procedures.adopt.choosing import Options, choose_projects
from edgek.procedures.adopt.needs import trial
from edgek.procedures.docker import docker, record


class _LosableTerminal(Terminal):
    """A move goes on when its terminal is gone. A question that nobody answers is declined."""

    def say(self, text: str) -> None:
        with suppress(OSError):
            super().say(text)

    def note(self, text: str) -> None:
        with suppress(OSError):
            super().note(text)

    def confirm(self, question: str, *, default: bool = False) -> bool:
        self.say(f"{question} [y/N]")
        return sys.stdin.readline().strip().lower() in ("y", "yes")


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
    console = _LosableTerminal()
    with record.locked():
        docker.check()
        signal.signal(signal.SIGHUP, signal.SIG_IGN)  # A lost SSH session leaves nothing stopped.
        containers = docker.containers("--all")
        records = record.read_all()
        projects = choose_projects(wanted, containers, records, console, undo=undo)
        if name and len(projects) != 1:
            raise click.UsageError("-p needs exactly one project.")
        chosen = Options(
            projects, alone=alone, without=without, name=name, yes=yes, timeout_s=timeout_s
        )
        if undo:
            way_back = returning.plan(containers, records, chosen, console)
            if way_back.groups and not dry_run:
                # A script's piped answers begin with the one to this question.
                if not (console.can_ask and way_back.asks_about_each()):
                    _require_consent(console, way_back.question(), yes=yes)
                returning.run(way_back, console)
            else:
                returning.raise_failures(way_back.refused, records)
            return
        plan = overall_plan.plan(containers, records, chosen, console)
        if plan.groups and not dry_run:
            _require_consent(console, plan.question(), yes=yes)
            run.run(plan, console)
            return
        if planned := plan.projects_of(*plan.groups):
            console.say(trial.not_made(planned))
        run.raise_failures(plan.refused, records)


def _require_consent(console: Console, question: str, *, yes: bool) -> None:
    """Raise Failure unless the person agrees. The answer may also come from a pipe."""
    if not yes and not console.confirm(question):
        raise Failure("Nothing was changed.", "without a terminal, add --yes")
