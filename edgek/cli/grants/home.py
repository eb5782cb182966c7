"""`edgek host home`, which other commands run as root on the host that becomes a project's home."""

from __future__ import annotations

import sys
from contextlib import nullcontext

import click

from edgek.cli.grants import common
from edgek.cli.output import formats
from edgek.cli.output.documents import json_text
from edgek.procedures.homes import as_root


@click.command(hidden=True)
@click.argument("step", type=click.Choice(as_root.STEPS))
def home(step: str) -> None:
    """Look at a project's folder or write it, as the JSON on standard input describes it."""
    with common.locked() if step in as_root.GRANTING else nullcontext():
        formats.write(json_text(as_root.carry_out(step, as_root.decode(sys.stdin.read()))))
