"""`edgek host folder`."""

from __future__ import annotations

from pathlib import Path

import click
from attrs import evolve

from edgek.cli import options
from edgek.cli.grants import common
from edgek.install.grants import ledger
from edgek.install.grants.folder import UID_MAX, describe, share_files
from edgek.install.system import exclusive


@click.command(
    epilog=options.examples("""
sudo edgek host folder /home/pi/media       share it with containers that have pi's uid
sudo edgek host folder ~/www --uid 33       and with those that have uid 33
""")
)
@click.argument("path", type=click.Path(path_type=Path, readable=False))
@click.option(
    "--user", default="", metavar="LOGIN",
    help="Who shares it. The default is its owner or, if that is root, whoever ran sudo.",
)  # fmt: skip
@click.option(
    "--uid", "uids", multiple=True, type=click.IntRange(0, UID_MAX), metavar="UID",
    help="A further uid of containers that acts as the owner. Can be repeated.",
)  # fmt: skip
@click.option(
    "--trust-edgek", is_flag=True,
    help="Share it even if a program that runs as edgek on the host could then act as the login.",
)  # fmt: skip
def folder(path: Path, user: str, uids: tuple[int, ...], trust_edgek: bool) -> None:
    """Share a folder between a login and the pods that mount it.

    Both can change each other's files, and no file gets another owner. A missing folder is created.
    Containers get the folder when they next start. `edgek help folders` has more.
    """
    with common.as_failure(), exclusive():
        granted = [entry.grant for entry in ledger.recorded() if not entry.pending]
        wanted = describe(path, user, uids, granted)
    common.give(evolve(wanted, trusts_edgek=wanted.trusts_edgek or trust_edgek).grant())
    if any(Path(grant.name) == wanted.path for grant in granted):
        with common.as_failure(), exclusive():
            share_files(wanted)
