"""`edgek protect`: shows its plan, asks, makes the first copies, and says what is protected."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.cli.output import reports as cluster
from edgek.cli.projects import common
from edgek.cli.protect import report
from edgek.client.failure import Failure, printable
from edgek.client.watching import Deadline
from edgek.procedures.kit import kits, site
from edgek.procedures.kit.kits import PASSWORD, Kit
from edgek.procedures.protect import kit_file, progress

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
    It writes a recovery kit, and proves it by reading from the backup. Keep the kit away from the
    hosts. You can run it again at any time; with the same --to, it makes another backup at once.
    """
    if "" in (address, kit):
        raise click.UsageError(f"--{'to' if address == '' else 'kit'} needs a value")
    if not address and (credentials or (kit and replicas)):
        raise click.UsageError(f"--{'credentials' if credentials else 'kit'} needs --to")
    kit_path, problems, proof = None, list[str](), _Proof()
    if address or replicas:
        places = site.native("data")["items"]  # It lists every repository, which may take long.
        setup = _Setup(places, yes=yes, dry_run=dry_run, form=form)
        kit_path, schedule = setup.run(address, kit, credentials, replicas=replicas)
        try:
            deadline = Deadline(timeout_s)
            problems = progress.follow(schedule, places, replicas=replicas, deadline=deadline)
        except Failure:
            _name_kit(kit_path, form)
            raise
        if kit_path:
            proof = _prove(kit_path)
    elif kit:
        kit_path, proof = _write_kit_again(kit, form, dry_run=dry_run)
    found = report.gather()
    if form == "text":
        output.write(printable(report.text(found)))
    else:
        about_kit = {"kit": str(kit_path or ""), "kitProven": proof.has_passed}
        cluster.show({**found, **about_kit, "problems": problems}, form)
    if kit_path:
        common.say([*kit_file.unused_beside(kit_path), proof.sentence()], form)
    _name_kit(kit_path, form)
    if problems:
        hint = "remove the cause; the agents try again by themselves, and `edgek status` follows it"
        raise Failure("\n  ".join(["it is set up, but not every copy was made", *problems]), hint)
    if address and not proof.has_passed:
        hint = "remove the cause, and run this command again"
        raise Failure(f"the backup was made, but could not be read back: {proof.text}", hint)


class _Proof(NamedTuple):
    has_passed: bool = False
    text: str = ""  # what was read back, or why nothing was

    def sentence(self) -> str:
        return self.text if self.has_passed else f"Warning: the kit is not proven: {self.text}"


def _prove(kit: Path | Kit) -> _Proof:
    from edgek.procedures.protect import proof  # It is slow to import.

    try:
        return _Proof(True, proof.read_back(kits.read(kit) if isinstance(kit, Path) else kit))
    except Failure as failure:
        return _Proof(False, failure.message)


def _name_kit(path: Path | None, form: str) -> None:
    if path:
        keep = "Copy it to a safe place away from these hosts: no backup opens without it."
        common.say([f"The recovery kit is {path}.", keep], form)


class _Setup:
    def __init__(self, places: list[Doc], *, yes: bool, dry_run: bool, form: str) -> None:
        self._places = places
        self._yes = yes
        self._dry_run = dry_run
        self._form = form

    def run(
        self, address: str | None, kit: str | None, credentials: str | None, *, replicas: bool
    ) -> tuple[Path | None, str]:
        """Check, ask, and make the objects. Return the kit and the name of the BackupSchedule."""
        from edgek.procedures.protect import replicas as replica_plan  # These are slow to import.
        from edgek.procedures.protect.backups import Backups

        lines = replica_plan.plan(self._places) if replicas else []
        backups = Backups(address, kit, credentials) if address else None
        if backups:
            backups.check(sum(place["sizeBytes"] or 0 for place in self._places), self._agree)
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


def _write_kit_again(given: str, form: str, *, dry_run: bool) -> tuple[Path | None, _Proof]:
    """Write the kit of the only BackupSchedule. Raises Failure.

    A new file is written even while the repository is away, since it may be the only copy of the
    password. A kit with other keys is replaced only by one that is proven."""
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
        return None, _Proof()
    if kit_file.kit_at(path) in (None, kit):
        kit_file.write(path, kit)
        site.note_kit(slot)
        return path, _prove(path)
    proof = _prove(kit)
    if not proof.has_passed:
        message = f"{path} is unchanged, since the new kit could not be proven: {proof.text}"
        raise Failure(message, "to write it all the same, name another file with --kit")
    kit_file.write(path, kit)
    site.note_kit(slot)
    return path, proof
