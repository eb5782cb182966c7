"""The options that `edgek backup` and `edgek restore` share."""

from __future__ import annotations

import click

from edgek.cli import options
from edgek.client.failure import Failure
from edgek.client.routes.backups import RepositoryAccess
from edgek.procedures.backups import age
from edgek.procedures.backups.repository import address_of, given_credentials

PARTIAL = 3  # the exit code after a backup or a restore that lacks something


passphrase_option = click.option(
    "--passphrase-file", metavar="FILE", help="The file with the passphrase of the backup's FILE."
)
bandwidth_option = click.option(
    "--bandwidth",
    "bytes_per_s",
    default="0",
    metavar="RATE",
    callback=options.bytes_per_s,
    help="Transfer at most this many bytes a second, for example 10M.",
)


def passphrase(path: str | None) -> bytes:
    if path is None:
        raise click.UsageError("Missing option '--passphrase-file'.")
    return age.read_passphrase(path)


source_options = options.stacked(
    click.option("--schedule", metavar="NAME", help="Read this BackupSchedule's repository."),
    click.option(
        "--repository",
        metavar="ADDRESS",
        help="Read this restic repository. A /PATH is on the agent's host.",
    ),
    click.option(
        "--credentials",
        metavar="DIR",
        type=click.Path(exists=True, file_okay=False),
        help="A folder with a file for each key of the repository's Secret.",
    ),
)


def access(
    schedule: str | None, repository: str | None, credentials: str | None, bytes_per_s: int
) -> RepositoryAccess:
    """Return the repository that the `source_options` name."""
    if bool(schedule) == bool(repository) or (schedule and credentials):
        raise click.UsageError("expected either --schedule, or --repository with --credentials")
    if not repository:
        return RepositoryAccess(schedule or "", bytes_per_s=bytes_per_s)
    secret = given_credentials(credentials)
    if "RESTIC_PASSWORD" not in secret:
        hint = "give --credentials a folder with the file RESTIC_PASSWORD, or set that variable"
        raise Failure("the repository's password is missing", hint)
    return RepositoryAccess(address=address_of(repository), secret=secret, bytes_per_s=bytes_per_s)
