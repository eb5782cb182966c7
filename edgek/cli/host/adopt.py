"""`edgek adopt`: chooses the projects, and asks before they move."""

from __future__ import annotations

import signal
import sys
from contextlib import suppress

import click

from edgek.cli import options
from edgek.cli.console import Terminal
from edgek.client.console import require_consent
from edgek.client.http import Client
from edgek.procedures.adopt import plan as overall_plan
from edgek.procedures.adopt import run
from edgek.procedures.adopt import undo as returning
from edgek.procedures.adopt.choosing import AdoptOptions, choose_projects, without_containers
from edgek.procedures.adopt.doubts import Answers
from edgek.procedures.adopt.needs import trial
from edgek.procedures.docker import docker, record


class _LosableTerminal(Terminal):
    """A move goes on when its terminal is gone."""

    def say(self, text: str) -> None:
        with suppress(OSError):
            super().say(text)

    def note(self, text: str) -> None:
        with suppress(OSError):
            super().note(text)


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
@click.option("-y", "--yes", is_flag=True, help="Agree to the plan, but accept no doubt.")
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
    """Take over the Compose projects that Docker runs on this host, or named ones that are down.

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
        folders = {} if undo else without_containers(wanted, containers, records)
        projects = choose_projects(
            wanted, containers, records, console, undo=undo, are_down=folders
        )
        if name and len(projects) != 1:
            raise click.UsageError("-p needs exactly one project.")
        chosen = AdoptOptions(projects, alone, without, name, yes, timeout_s, folders)
        answers = Answers(console, _piped_line, yes=yes, dry_run=dry_run)
        if undo:
            _give_back(returning.plan(containers, records, chosen, console), answers)
        else:
            _take_over(overall_plan.plan(containers, records, chosen, console), answers)


def _take_over(plan: overall_plan.AdoptionPlan, answers: Answers) -> None:
    console = answers.console
    goes_on = plan.groups and not answers.dry_run
    if goes_on:
        require_consent(console, plan.question(), yes=answers.yes)
    doubts = {project: made.doubts for project, made in plan.projects.items()}
    declined = answers.declined(plan.groups, doubts, "take over")
    if goes_on:
        run.run(plan, console, declined)
        return
    if planned := plan.projects_of(*plan.groups):
        console.say(trial.not_made(planned))
    run.raise_failures(plan.refused | declined, plan.records)


def _give_back(plan: returning.UndoPlan, answers: Answers) -> None:
    goes_on = plan.groups and not answers.dry_run
    if goes_on and not plan.asks_about_each():
        require_consent(answers.console, plan.question(), yes=answers.yes)
    declined = answers.declined(plan.groups, plan.doubts, "give back")
    if goes_on:
        returning.run(plan, answers.console, declined)
    else:
        returning.raise_failures(plan.refused | declined, plan.records)


def _piped_line() -> str:
    """Return the first line of standard input, unless that is closed or a terminal."""
    return sys.stdin.readline() if sys.stdin and not Terminal().can_ask else ""
