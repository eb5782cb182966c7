"""`edgek schema`: prints the JSON Schema of manifests or of a values file. It needs no agent."""

from __future__ import annotations

import os
import sys
from typing import Any

import click

from edgek.cli import complete, options
from edgek.cli.output import formats as output
from edgek.cli.output.documents import json_text
from edgek.client import kinds
from edgek.client.failure import Failure


@click.command(
    epilog=options.examples("""
edgek schema --save ~/.config/edgek.schema.json   also prints the line for your editor
edgek schema deploy                               only one kind
edgek schema -f app.py --save values.schema.json  the values file of an application
""")
)
@click.argument("kind", metavar="[KIND]", default="", shell_complete=complete.objects)
@click.option("--save", "file", metavar="FILE", default="", help="Write the schema to this file.")
@click.option(
    "-f",
    "--filename",
    "application",
    metavar="FILE.py",
    help="Run this application and print the schema of its values file.",
)
def schema(kind: str, file: str, application: str | None) -> None:
    """Print the JSON Schema of manifests, for completion and checks in your editor.

    Editors with a YAML language server (VS Code, Neovim, Helix, Emacs) find the schema through a
    comment on the first line of a manifest. --save prints that comment.
    """
    from edgek.procedures.hosts import local_files

    if application is None:
        text = json_text(_of_manifests(kind))
    elif kind:
        raise click.UsageError("give either a kind or -f, not both")
    else:
        from edgek.cli import reading
        from edgek.procedures.manifests import applications

        text = json_text(applications.schema(reading.plain_reader("schema"), application))
    if not file:
        sys.stdout.write(text)
        return
    try:
        with local_files.overwrite(file) as opened:
            opened.write(text.encode())
    except OSError as error:
        raise Failure(f"write {file}: {error.strerror}") from error
    output.write(f"# yaml-language-server: $schema={os.path.abspath(file)}\n")


def _of_manifests(kind: str) -> dict[str, Any]:
    from edgek.api.registry import KINDS
    from edgek.api.schema.jsonschema import manifest_schema

    found = KINDS.find(kind)
    if kind and found is None:
        raise kinds.unknown(kind, kinds.compiled_in())
    return manifest_schema(found)
