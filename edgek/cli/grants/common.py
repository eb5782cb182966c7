"""What the commands that give a grant share."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

import click

from edgek.api.grant import Grant
from edgek.host.install.grants import ledger
from edgek.procedures.hosts.install_errors import as_failure as as_failure


def give(grant: Grant, secrets: Mapping[Path, str] = {}) -> None:
    with as_failure():
        ledger.give(grant, secrets)
    click.echo(f"Granted: {grant} {options_text(grant)}".rstrip())
    if warning := ledger.type_of(grant).warning:
        click.echo(warning)


def options_text(grant: Grant) -> str:
    return " ".join(f"{key}={value}" for key, value in grant.options.items())
