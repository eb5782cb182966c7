"""`edgek host folder`."""

from __future__ import annotations

import shlex
import sys
from functools import partial
from pathlib import Path

import click
from attrs import evolve

from edgek.api.grant import Grant
from edgek.cli import options
from edgek.cli.grants import common
from edgek.client.failure import Failure
from edgek.host.install import manager
from edgek.host.install.grants import bindfs, ledger
from edgek.host.install.grants import folder as grants
from edgek.host.install.system import InstallError, exclusive
from edgek.host.mounts.folders import Folder, Folders, command
from edgek.procedures.homes import missing_data
from edgek.procedures.hosts import local_files


@click.command(
    epilog=options.examples("""
sudo edgek host folder ~/blog --keep-owners   let every image use it as under Docker
sudo edgek host folder /home/pi/media         share it with containers that have pi's uid
sudo edgek host folder ~/www --uid 33         and with those that have uid 33
""")
)
@click.argument("path", type=click.Path(path_type=Path, readable=False))
@click.option(
    "--keep-owners",
    is_flag=True,
    help="Containers see and set the owners that the files have on the host, as under Docker.",
)
@click.option(
    "--user",
    default="",
    metavar="LOGIN",
    help="Who shares it. The default is its owner or, if that is root or edgek, whoever ran sudo, "
    "or else the first --uid.",
)
@click.option(
    "--uid",
    "uids",
    multiple=True,
    type=click.IntRange(0, grants.UID_MAX),
    metavar="UID",
    help="A further uid of containers that acts as the owner. Can be repeated.",
)
@click.option(
    "--trust-edgek",
    is_flag=True,
    help="Accept that a program that escapes from a container could act as root or the login. "
    "With --keep-owners, hard links to and from the folder then work on the host.",
)
def folder(
    path: Path, keep_owners: bool, user: str, uids: tuple[int, ...], trust_edgek: bool
) -> None:
    """Share a folder with the pods that mount it.

    No file gets another owner, and a missing folder is created. Without --keep-owners, containers
    act as the login that owns it. The grant replaces those of the folders inside. Containers get
    the folder when they next start. For mergerfs, NFS and SMB it installs bindfs.
    `edgek help folders` has more.
    """
    if keep_owners and (user or uids):
        raise click.UsageError("--keep-owners serves every user, so leave out --user and --uid.")
    common.locked_between_questions(partial(_grant, path, keep_owners, user, uids, trust_edgek))


def _grant(
    path: Path,
    keep_owners: bool,
    user: str,
    uids: tuple[int, ...],
    trust_edgek: bool,
    confirm: common.Confirm,
) -> None:
    with common.as_failure(), exclusive():
        granted = [entry.grant for entry in ledger.recorded() if not entry.pending]
        real = local_files.real_path(path)
        # A hostPath need not say that it names a file, so edgek may have printed the file's path.
        path = real.parent if real.is_file() else path
        missing_data.refuse_to_create(real, [it.path for it in Folders(granted)])
        if keep_owners:
            wanted = grants.describe_keeping(path, granted)
        else:
            wanted = grants.describe(path, user, uids, granted)
        inside = [Folder.of(each) for each in grants.TYPE.replaces(wanted.grant(), granted)]
        uids = (*wanted.uids, *(uid for each in inside for uid in each.uids))
        wanted = wanted if wanted.keeps_owners else evolve(wanted, uids=tuple(dict.fromkeys(uids)))
        if real.is_file() and not Folders(granted).holding(real):
            grants.refuse_home(path)
            again = command(path, uids[-1] if uids else None, keep_owners=keep_owners)
            remedy = f"to grant its folder: {again}"
            _ask(confirm, f"{real} is a file.", f"Grant all of {path}?", remedy)
        elif wanted.path in real.parents and inside:
            held = f"{real} is in {wanted.path}, whose containers act as a login."
            _ask(confirm, held, "Keep the owners in all of it instead?", f"run: {wanted.command()}")
        wanted = _guarded(_trusting(wanted) if trust_edgek else wanted, granted, confirm)
        _install_bindfs(wanted)
        if Folders(granted).holding(wanted.path) and not wanted.path.exists():
            grants.share_files(wanted, create=True)  # It was removed after its grant.
        try:
            wanted = evolve(wanted, snapshots=grants.prepare_snapshots(wanted))
            note = f"Its snapshots are kept in {wanted.snapshots}." if wanted.snapshots else ""
        except InstallError as reason:
            wanted = evolve(wanted, snapshots="")
            note = f"Its snapshots are kept with edgek's volumes, not on its own disk: {reason}."
    common.give(wanted.grant())
    if note:
        click.echo(note)
    for each in inside:
        click.echo(f"It replaces the earlier grant of {each.path}. Restart the pods that mount it.")
    for disk in grants.uncovered(wanted):
        click.echo(f"It does not cover what is mounted at {disk}: see `edgek help folders`.")
    if not inside and Folders(granted).holding(wanted.path):
        with common.as_failure(), exclusive():
            grants.share_files(wanted)


def _guarded(wanted: Folder, granted: list[Grant], confirm: common.Confirm) -> Folder:
    """Return the grant once its setuid files are out of edgek's reach, or that risk is accepted."""
    try:
        grants.TYPE.check(wanted.grant(), granted)
    except grants.Exposed as exposed:
        risk, remedy = str(exposed), "to accept that, add --trust-edgek to `edgek host folder`"
        if wanted.keeps_owners:
            risk += " So could a user of this host, with a container's help."
        if above := exposed.closable:
            close = f"sudo chmod o= {shlex.quote(str(above))}"
            remedy = f"to prevent that, run `{close}` first; {remedy}"
            offer = (
                f"{risk}\nTo prevent that, {above} can be closed to all but its owner and group. "
                f"Pods then need a grant for anything in it.\nClose it (chmod o=)?"
            )
            if sys.stdin.isatty() and confirm(offer, True):
                grants.close(wanted, above)
                return wanted
        fact = "" if above and sys.stdin.isatty() else risk
        _ask(confirm, fact, "Accept the risk?", remedy, default=None)
        return _trusting(wanted)
    return wanted


def _trusting(wanted: Folder) -> Folder:
    return evolve(wanted, trusts_edgek=True, trusts_logins=wanted.keeps_owners)


def _install_bindfs(wanted: Folder) -> None:
    places = ", ".join(map(str, grants.needing_bindfs(wanted)))
    if not places:
        return
    click.echo(f"The kernel cannot map the ids in {places}, so bindfs does that.")
    if not bindfs.is_installed():
        manager.install([bindfs.PACKAGE], click.echo)


def _ask(
    confirm: common.Confirm, fact: str, question: str, remedy: str, *, default: bool | None = False
) -> None:
    if not sys.stdin.isatty():
        raise Failure(f"{fact} Nothing was changed.", remedy)
    if not confirm(f"{fact}\n{question}".lstrip(), default):
        raise Failure("Nothing was changed.")
