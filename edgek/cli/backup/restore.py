"""`edgek restore`: reads a backup from a file, a repository or a recovery kit."""

from __future__ import annotations

import functools
import os
from contextlib import ExitStack
from pathlib import Path
from typing import TYPE_CHECKING

import click

from edgek.cli import options
from edgek.cli.backup import consent
from edgek.cli.backup import options as shared
from edgek.cli.console import Terminal
from edgek.client.console import require_consent, say_lines
from edgek.client.http import Client
from edgek.client.routes.backups import RepositoryAccess
from edgek.procedures import chooser
from edgek.procedures.backups import archive
from edgek.procedures.backups import restore as restoring
from edgek.procedures.backups.archive import BackupFile

if TYPE_CHECKING:
    from edgek.procedures.kit.restore import KitRestoreOptions


def _moves(_context: click.Context, _option: click.Parameter, words: list[str]) -> dict[str, str]:
    pairs = [word.partition("=/") for word in words]
    if not all(old.startswith("/") and sign for old, sign, _ in pairs):
        raise click.BadParameter("expected OLD=NEW with two absolute paths")
    return {os.path.normpath(old): os.path.normpath(f"/{new}") for old, _, new in pairs}


def _points(
    context: click.Context, option: click.Parameter, words: list[str]
) -> tuple[str | None, dict[str, str]]:
    """Return the point of all projects, or else those of single ones."""
    if len(words) == 1 and "=" not in words[0]:
        return words[0], {}
    return None, options.points_by_project(context, option, words)


@click.command(
    epilog=options.examples("""
sudo edgek restore --kit edgek-kit-offsite.txt                        start again on a bare host
edgek restore shelf.age --passphrase-file pass.txt                    on a freshly installed host
edgek restore shelf.age --passphrase-file pass.txt --namespace shop   into a running cluster
edgek restore --repository s3:https://HOST/BUCKET --credentials keys/ from an off-site backup
edgek restore --schedule nightly --point 4be1d07a -n shop --claim db  one claim of that point
""")
)
@click.argument("path", metavar="[FILE]", required=False)
@click.option("--kit", metavar="FILE", help="Start again with the kit that `edgek protect` wrote.")
@click.option(
    "--surviving",
    type=click.Choice(["keep", "replace"]),
    help="With --kit: go on with the folders that are still on this host, or set them aside. "
    "The default is to keep them if they are newer than the backup.",
)
@click.option(
    "--cluster",
    metavar="ID",
    default="",
    help="With --kit: the cluster to go on from, if two of the site have run at the same time.",
)
@click.option("-y", "--yes", is_flag=True, help="Do not ask.")
@shared.passphrase_option
@shared.source_options
@click.option(
    "--point",
    "named",
    metavar="[PROJECT=]ID",
    multiple=True,
    callback=_points,
    help="The repository's point in time, if not the newest. Repeat it for single projects.",
)
@click.option("-n", "--namespace", metavar="NAME", help="Restore only this namespace.")
@click.option("--claim", metavar="NAME", help="Restore only this claim of the namespace.")
@click.option(
    "--folder",
    "moves",
    metavar="OLD=NEW",
    multiple=True,
    callback=_moves,
    help="Put the folders that were at or below OLD at NEW. It can be repeated.",
)
@click.option(
    "--partial",
    is_flag=True,
    help="Go on without a volume or image that the repository cannot give, and exit with 3.",
)
@click.option("--dry-run", is_flag=True, help="Show what would be restored, and change nothing.")
@shared.bandwidth_option
def restore(
    *,
    path: str | None,
    kit: str | None,
    surviving: str | None,
    cluster: str,
    yes: bool,
    passphrase_file: str | None,
    named: tuple[str | None, dict[str, str]],
    namespace: str | None,
    claim: str | None,
    moves: dict[str, str],
    partial: bool,
    dry_run: bool,
    bytes_per_s: int,
    **source: str | None,
) -> None:
    """Rebuild a cluster on this empty host from a recovery kit, a backup file or a repository.

    The restored volumes are on this host, and other hosts then join it. With --namespace, that
    namespace's missing objects and volumes are added to a running cluster, and nothing is replaced.
    """
    point, points = named
    if points and (path is not None or namespace is not None):
        raise click.UsageError("--point PROJECT=ID is for the restore of a whole repository")
    if cluster and (kit is None or point):
        raise click.UsageError("--cluster needs --kit, and does not go with --point ID")
    if kit is not None:
        from edgek.procedures.kit import kits  # These are slow to import.
        from edgek.procedures.kit import restore as from_kit

        if (path, passphrase_file, namespace, claim, source["schedule"]) != (None,) * 5:
            raise click.UsageError("--kit restores the whole site, and names the repository")
        given = kit, kits.read(Path(kit)), source["repository"], source["credentials"]
        whole_site = from_kit.KitRestoreOptions(
            *given, point, moves, surviving, partial, bytes_per_s, points, cluster
        )
        _from_kit(whole_site, yes=yes, dry_run=dry_run)
        return
    if surviving:
        raise click.UsageError("--surviving needs --kit")
    if "" in (namespace, claim):
        raise click.UsageError(f"--{'claim' if namespace else 'namespace'} needs a name")
    if claim and not namespace:
        raise click.UsageError("--claim needs --namespace")
    if namespace is None:
        Client().require_socket("restore", "run it on the empty host, or add --namespace")
    is_off_site = partial or any(value is not None for value in (point, *source.values()))
    if is_off_site == (path is not None) or (is_off_site and passphrase_file):
        raise click.UsageError("expected either FILE, or a --schedule or --repository")
    client = Client()
    with ExitStack() as stack:
        origin: RepositoryAccess | BackupFile
        if path is None:
            origin = shared.access(bytes_per_s=bytes_per_s, **source)
        else:
            passphrase = shared.passphrase(passphrase_file)
            file = stack.enter_context(archive.opened(path))
            origin = BackupFile(file, path, passphrase, bytes_per_s)
        wanted = restoring.BackupRestoreOptions(
            origin, point, namespace, claim, moves, partial, points=points
        )
        _from_backup(client, wanted, yes=yes, dry_run=dry_run)


def _from_backup(
    client: Client, wanted: restoring.BackupRestoreOptions, *, yes: bool, dry_run: bool
) -> None:
    console = Terminal()
    plan = restoring.plan(client, wanted, console, yes=yes, dry_run=dry_run)
    with chooser.refusing(plan.refusals):
        if dry_run:
            restoring.show(plan, console)
            return
        unread = restoring.run(client, plan, console)
    if unread:
        raise SystemExit(shared.PARTIAL)


def _from_kit(wanted: KitRestoreOptions, *, yes: bool, dry_run: bool) -> None:
    from edgek.procedures.kit import restore as from_kit

    client, console = Client(), Terminal()
    agree = functools.partial(consent.agree, console, yes=yes, dry_run=dry_run)
    from_kit.require_access(client, wanted, console, agree)
    plan = from_kit.plan(client, wanted, console, yes=yes, dry_run=dry_run)
    with chooser.refusing(plan.refusals):
        say_lines(console, plan.lines())
        if dry_run:
            console.say(consent.DRY_RUN)
            return
        require_consent(console, yes=yes)
        unread = from_kit.run(client, plan, console)
    if unread:
        raise SystemExit(shared.PARTIAL)
