"""Reports each step of a verb on standard error, as in ` Service web  Started`."""

from __future__ import annotations

import click

from edgek.cli.compose.context import ComposeContext


def report(context: ComposeContext, name: str, state: str, kind: str = "Service") -> None:
    """Print that a service, or something of another `kind`, has reached a state."""
    if context.is_quiet:
        return
    note = " (dry run)" if context.dry_run else ""
    click.echo(f" {kind} {name}  {state}{note}", err=not context.is_on("COMPOSE_STATUS_STDOUT"))
