"""`edgek validate`: reports all errors in manifests with their positions. It needs no agent."""

from __future__ import annotations

import sys

import click

from edgek.cli import options, reading
from edgek.client.failure import printable
from edgek.procedures.manifests.reader import Reader, shown
from edgek.util.humanize import counted


@click.command(
    epilog=options.examples("""
edgek validate web.yaml api.yaml
edgek validate manifests/
edgek validate -k prod/
edgek validate app.py --values site.yaml
cat web.yaml | edgek validate -
""")
)
@click.argument("paths", metavar="[FILE|DIR|-]...", nargs=-1, type=click.Path())
@click.option(
    "-f",
    "--filename",
    "-k",
    "--kustomize",
    "files",
    metavar="FILE|DIR|-",
    multiple=True,
    type=click.Path(),
    help="The same as a FILE argument. May be repeated.",
)
@reading.recursive_option
@options.trust_option()
@reading.values_options
@reading.compose_options
@click.option("-q", "--quiet", is_flag=True, help="Print only errors.")
@click.option("--strict", is_flag=True, help="Treat a key that is written twice as an error.")
@reading.pass_reader
def validate(reader: Reader, quiet: bool, strict: bool) -> None:
    """Check files as an apply would, without an agent.

    Every error of every file is shown as file:line:column, with the path of the field, what was
    expected and the nearest valid name. Exit code 1 if there is one.
    """
    from edgek.api.manifest import check_honoured
    from edgek.errors import FieldError, Invalid
    from edgek.procedures.manifests import files, finding

    if not reader.files:
        raise click.UsageError("Missing argument: name a file, a folder, or - for standard input.")
    wrong = False
    warnings: list[FieldError] = []
    for file in finding.expand(reader):
        try:
            found = files.load_one(reader, file, warnings=None if strict else warnings)
            check_honoured(((each.doc, each.place) for each in found), shown(file))
        except Invalid as invalid:
            wrong = True
            for error in invalid.errors:
                sys.stderr.write(printable(f"{error}\n"))
            continue
        if not quiet:
            many = counted(len(found), "object")
            sys.stdout.write(f"{shown(file)}: {many}, valid\n")
    if not wrong:
        files.check_values_used(reader)
    if not quiet:
        reader.warn(warnings)
    sys.exit(1 if wrong else 0)
