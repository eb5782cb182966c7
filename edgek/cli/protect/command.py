"""`edgek protect`: shows its plan, asks, makes the first copies, and says what is protected."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

import click

from edgek.cli import options
from edgek.cli.backup import site
from edgek.cli.backup.kit import PASSWORD
from edgek.cli.client.watching import Deadline
from edgek.cli.cluster import common as cluster
from edgek.cli.failure import Failure, printable
from edgek.cli.output import formats as output
from edgek.cli.projects import common
from edgek.cli.protect import kit_file, progress, report

_DRY_RUN = "Nothing was changed (dry run)."


@click.command(
    epilog=options.examples("""
edgek protect                                          what is and is not protected
edgek protect --to /mnt/usb/edgek                      back up to a disk
edgek protect --to sftp:pi@nas:backups --replicas      to a server, and copy to the other host
edgek protect --to s3:https://s3.example.org/bucket
edgek protect --kit /media/stick/kit.txt               write the recovery kit again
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
@common.yes_option
@common.dry_run_option
@options.timeout_option("0")
@cluster.form_option
def protect(
    *,
    address: str | None,
    replicas: bool,
    kit: str | None,
    credentials: str | None,
    yes: bool,
    dry_run: bool,
    timeout_s: float,
    form: str,
) -> None:
    """Set up backups and replicas for every project, also for those that you add later.

    It asks for what it needs, tries the repository from every host, and makes the first copies.
    Keep the recovery kit that it writes away from the hosts. You can run it again at any time; with
    the same --to, it makes another backup at once.
    """
    if "" in (address, kit):
        raise click.UsageError(f"--{'to' if address == '' else 'kit'} needs a value")
    if not address and (credentials or (kit and replicas)):
        raise click.UsageError(f"--{'credentials' if credentials else 'kit'} needs --to")
    kit_path, problems = None, list[str]()
    if address or replicas:
        setup = _Setup(yes=yes, dry_run=dry_run, form=form)
        kit_path, schedule = setup.run(address, kit, credentials, replicas=replicas)
        try:
            problems = progress.follow(schedule, replicas=replicas, deadline=Deadline(timeout_s))
        except Failure:
            _name_kit(kit_path, form)
            raise
    elif kit:
        kit_path = _write_kit_again(kit, form, dry_run=dry_run)
    found = report.gather()
    if form == "text":
        output.write(printable(report.text(found)))
    else:
        cluster.show({**found, "kit": str(kit_path or ""), "problems": problems}, form)
    _name_kit(kit_path, form)
    if problems:
        hint = "remove the cause; the agents try again by themselves, and `edgek status` follows it"
        raise Failure("\n  ".join(["it is set up, but not every copy was made", *problems]), hint)


def _name_kit(path: Path | None, form: str) -> None:
    if path:
        keep = "Copy it to a safe place away from these hosts: no backup opens without it."
        common.say([f"The recovery kit is {path}.", keep], form)


class _Setup:
    def __init__(self, *, yes: bool, dry_run: bool, form: str) -> None:
        self._yes = yes
        self._dry_run = dry_run
        self._form = form

    def run(
        self, address: str | None, kit: str | None, credentials: str | None, *, replicas: bool
    ) -> tuple[Path | None, str]:
        """Check, ask, and make the objects. Return the kit and the name of the BackupSchedule."""
        from edgek.cli.protect import replicas as replica_plan  # These are slow to import.
        from edgek.cli.protect.backups import Backups

        places = site.native("data")["items"]
        lines = replica_plan.plan(places) if replicas else []
        backups = Backups(address, kit, credentials) if address else None
        if backups:
            backups.check(sum(place["sizeBytes"] or 0 for place in places), self._agree)
            lines += backups.lines()
        self._agree(lines)
        if backups:
            backups.set_up()
        if replicas:
            site.start_replicas()
        return (backups.kit_path, backups.slot.name) if backups else (None, "")

    def _agree(self, lines: Iterable[str]) -> None:
        """Show the next changes, and ask. A dry run ends here."""
        lines = list(lines)
        common.say(lines, self._form)
        if self._dry_run:
            common.say([_DRY_RUN], self._form)
            if self._form != "text":
                cluster.show({"plan": lines}, self._form)
            raise SystemExit(0)
        common.confirm(yes=self._yes)


def _write_kit_again(given: str, form: str, *, dry_run: bool) -> Path | None:
    """Write the kit of the only BackupSchedule. Raises Failure."""
    addresses = {each["spec"]["repository"] for each in site.every("BackupSchedule")}
    if len(addresses) != 1:
        count = "several repositories" if addresses else "no repository"
        raise Failure(f"the backups have {count}", "name one with --to")
    slot = site.slot(addresses.pop())
    if PASSWORD not in slot.secret:
        raise Failure(f"the Secret {slot.secret_name} in {site.SECRETS} has no {PASSWORD}")
    path, kit = kit_file.path_for(slot.name, given), kit_file.kit_of(slot, slot.secret)
    common.say((f"Warning: {warning}" for warning in kit_file.check(path, kit)), form)
    if dry_run:
        common.say([_DRY_RUN], form)
        return None
    kit_file.write(path, kit)
    return path
