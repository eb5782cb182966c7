"""`edgek protect`: shows its plan, asks, makes the first copies, and says what is protected."""

from __future__ import annotations

from contextlib import ExitStack
from functools import partial

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.backup import consent
from edgek.cli.console import Terminal
from edgek.cli.output import formats as output
from edgek.cli.output import reports
from edgek.cli.projects import common
from edgek.cli.protect import checking, report
from edgek.client.causes import message_lines
from edgek.client.console import say_lines
from edgek.client.failure import Failure, printable
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.procedures.protect import kit_again, kit_file, survey
from edgek.procedures.protect.proof import Proof


@click.command(
    epilog=options.examples("""
edgek protect                                          what is and is not protected
edgek protect --to /mnt/usb/edgek                      back up to a disk
edgek protect --to sftp:pi@nas:backups --replicas      to a server, and copy to the other host
edgek protect --to s3:https://s3.example.org/bucket
edgek protect --kit /media/stick/kit.txt               write the recovery kit again
edgek protect --check                                  read all copies back now
""")
)
@click.option(
    "--to",
    "address",
    metavar="REPOSITORY",
    help="Back up every night to /PATH, sftp:USER@HOST:PATH or s3:https://HOST/BUCKET.",
)
@click.option("--replicas", is_flag=True, help="Keep a recent copy of all data on another host.")
@click.option("--kit", metavar="FILE", help="Write the recovery kit here, and not into your home.")
@click.option(
    "--credentials",
    metavar="DIR",
    type=click.Path(exists=True, file_okay=False),
    help="A folder with a file for each key of the repository's Secret that you already have.",
)
@click.option("--check", is_flag=True, help="Check all restore points, replicas and backups now.")
@common.yes_option
@common.dry_run_option
@options.timeout_option("0")
@reports.form_option
def protect(
    *,
    address: str | None,
    replicas: bool,
    kit: str | None,
    credentials: str | None,
    check: bool,
    yes: bool,
    dry_run: bool,
    timeout_s: float,
    form: str,
) -> None:
    """Set up backups and replicas for every project, also for those that you add later.

    It asks for what it needs, tries the repository from every host, and makes the first copies.
    It writes a recovery kit, and proves it by reading from the backup. Keep the kit away from the
    hosts. You can run it again at any time; with the same --to, it makes another backup at once.
    It exits with 1 if one of the first copies has failed, or if --check finds a fault.
    """
    if check:
        if replicas or dry_run or (address, kit, credentials) != (None, None, None):
            others = "--to, --replicas, --kit, --credentials and --dry-run"
            raise click.UsageError(f"--check goes with none of {others}")
        checking.run(timeout_s, form)
        return
    if "" in (address, kit):
        raise click.UsageError(f"--{'to' if address == '' else 'kit'} needs a value")
    if not address and (credentials or (kit and replicas)):
        raise click.UsageError(f"--{'credentials' if credentials else 'kit'} needs --to")
    client, console = Client(), Terminal(is_document=form != "text")
    kit_path, proof, problems = None, Proof(), list[str]()
    if address or replicas:
        from edgek.procedures.protect import setup  # It is slow to import.

        agree = partial(consent.agree, console, yes=yes, dry_run=dry_run, form=form)
        wanted = setup.ProtectOptions(address, replicas, kit, credentials, timeout_s, yes)
        with ExitStack() as stack:
            plan = setup.plan(stack, client, wanted, console, agree)
            agree(plan.lines())
            kit_path, proof, problems = setup.run(client, plan, console)
    elif kit:
        again = kit_again.plan(client, kit)
        say_lines(console, again.lines())
        if dry_run:
            console.say(consent.DRY_RUN)
        else:
            kit_path, proof = again.path, kit_again.run(client, again, console)
    found = survey.gather(client)
    if form == "text":
        output.write(printable(report.text(found, has_backed_up=bool(address))))
    else:
        about_kit = {"kit": str(kit_path or ""), "kitProven": proof.has_passed}
        reports.show({**found, **about_kit, "problems": problems}, form)
    if kit_path:
        say_lines(console, [*kit_file.unused_beside(client, kit_path), proof.sentence()])
        say_lines(console, kit_file.reminder(kit_path))
    if problems and address and (told := _failed_backup(client, found, problems)):
        raise Failure(told)
    if problems:
        hint = "remove the cause; the agents try again by themselves, and `edgek status` follows it"
        if not any(each["savedAll"] for each in _backups_with(found, problems)):
            problems = ["it is set up, but not every copy was made", *problems]
        raise Failure("\n  ".join(problems), hint)
    if address and not proof.has_passed:
        hint = "remove the cause, and run this command again"
        raise Failure(f"the backup was made, but could not be read back: {proof.text}", hint)


def _backups_with(found: Doc, problems: list[str]) -> list[Doc]:
    """Return the schedules that have all these problems, from a run or a rehearsal."""

    def has_all(schedule: Doc) -> bool:
        rehearsals = (last for last in schedule["rehearsals"] if "problem" in last)
        own = (*schedule["problems"], *(last["problem"] for last in rehearsals))
        return all(problem.endswith(own) for problem in problems)

    return [*filter(has_all, found["backups"])]


def _failed_backup(client: Client, found: Doc, problems: list[str]) -> str:
    """Return the agent's message if one failed backup has all these problems, or else ""."""
    failed = {
        ("BackupSchedule", each["name"], "Unsettled") for each in _backups_with(found, problems)
    }
    for cause in cluster.get(client, "status")["causes"]:
        if (cause["kind"], cause["name"], cause["state"]) in failed and "message" in cause:
            return "\n".join(message_lines(cause))
    return ""
