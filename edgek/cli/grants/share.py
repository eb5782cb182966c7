"""`edgek host share`."""

from __future__ import annotations

import sys

import click

from edgek.api.grant import Grant
from edgek.api.share import TYPE, point
from edgek.cli import options
from edgek.cli.console import Terminal
from edgek.cli.grants import common
from edgek.host.install.grants import ledger
from edgek.host.install.grants import share as shares
from edgek.host.install.system import exclusive


@click.command(
    TYPE,
    epilog=options.examples("""
sudo edgek host share nas.lan:/export
sudo edgek host share //nas.lan/media --user anna --name media
"""),
)
@click.argument("source")
@click.option("--name", default="", help="Name the mount point. The default is made of SOURCE.")
@click.option("--user", default="", help="Log in to SMB. The password is asked for, or piped in.")
@click.option("-o", "--option", multiple=True, help="Add mount options, such as ro or vers=3.")
@click.option("--no-check", is_flag=True, help="Do not try it first, because the server is off.")
def share(source: str, name: str, user: str, option: tuple[str, ...], no_check: bool) -> None:
    """Mount an NFS export or an SMB share for pods.

    An export is written SERVER:/PATH, and a share //SERVER/SHARE.
    """
    with common.locked(), common.as_failure():
        grant = shares.grant_of(source, name, option, user)
        with exclusive():
            _check(grant)  # A refusal comes before the question.
    with common.as_failure():
        login = shares.secrets(grant, _password()) if user else {}
    with common.locked():
        with common.as_failure(), exclusive():
            _check(grant)
            if not no_check:
                shares.try_out(grant, login)
        common.give(grant, login)
        shares.mount_again(grant)
    click.echo(f"Pods find it at the hostPath {point(grant.name)}.")


def _check(grant: Grant) -> None:
    shares.check(grant, [entry.grant for entry in ledger.recorded()])


def _password() -> str:
    if sys.stdin.isatty():
        return Terminal(asks_on_stdout=True).prompt("Password", hidden=True)
    return sys.stdin.readline().rstrip("\r\n")
