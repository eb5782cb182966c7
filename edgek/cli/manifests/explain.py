"""`edgek explain`: prints the documentation of kinds, fields and parameters, without an agent."""

from __future__ import annotations

import sys

import click

from edgek.cli import complete, options
from edgek.cli.output import formats as output
from edgek.client import kinds
from edgek.client.failure import Failure


@click.command(
    epilog=options.examples("""
edgek explain                           list all kinds
edgek explain deploy
edgek explain pod.spec.containers.livenessProbe
edgek explain svc.spec --recursive      all nested fields with their types
edgek explain -f app.py                 the parameters of an application
""")
)
@click.argument("path", metavar="[KIND[.FIELD...]]", required=False, shell_complete=complete.fields)
@click.option("--recursive", is_flag=True, help="Show all nested fields as a tree.")
@click.option(
    "-f",
    "--filename",
    "application",
    metavar="FILE.py",
    help="Run this application and list its parameters.",
)
def explain(path: str | None, recursive: bool, application: str | None) -> None:
    """Show the documentation of a kind or a field: its type, choices, default and purpose."""
    if application is not None:
        from edgek.cli import reading
        from edgek.procedures.manifests import applications

        if path is not None:
            raise click.UsageError("give either a kind or -f, not both")
        sys.stdout.write(applications.describe(reading.plain_reader("explain"), application))
        return
    if path is None:
        sys.stdout.write(output.table([kinds.HEADS, *(k.columns for k in kinds.compiled_in())]))
        return
    from edgek.api.schema.explain import explain as explained
    from edgek.errors import NotFound

    try:
        sys.stdout.write(explained(path, recursive=recursive))
    except NotFound as error:
        raise Failure(error.message, error.hint) from error
