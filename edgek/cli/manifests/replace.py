"""`edgek replace`: replaces existing objects. All are tried as a dry run before the first write."""

from __future__ import annotations

import json

import click

from edgek.cli import options, reading
from edgek.cli.output import formats as output
from edgek.client.http import Client
from edgek.procedures.inputs.declared import DeclaredInputs
from edgek.procedures.manifests import files
from edgek.procedures.manifests.reader import Reader
from edgek.procedures.manifests.selection import described


@click.command(epilog=options.examples("edgek get cm a -o yaml | sed s/x/y/ | edgek replace -f -"))
@reading.files_option
@options.namespace_option
@options.change_options
def replace(reader: Reader, namespace: str, dry_run: bool, form: str) -> None:
    """Replace existing objects with manifests.

    A manifest with a resourceVersion is refused if the object has changed since.
    """
    client, printer = Client(), output.printer(form) if form else None
    files.load(reader, namespace)  # It reports errors with their places.
    targets = described(reader, namespace)[::-1]
    inputs = DeclaredInputs(reader, files.stated(reader, namespace, versioned=True))
    inputs.refuse_changed_jobs(client)
    stated = zip(targets, inputs.loaded, strict=True)
    requests = [(target, json.dumps(it.doc).encode()) for target, it in stated]
    for is_trial in (True,) if dry_run else (True, False):
        query, written = "?fieldValidation=Strict" + ("&dryRun=All" if is_trial else ""), []
        if not is_trial:
            inputs.send(client)
        for target, body in requests:
            path = target.kind.path(target.namespace, target.name) + query
            written.append(client.request("PUT", path, body).json())
            if printer is None and is_trial == dry_run:
                output.write(f"{target} replaced{' (dry run)' if dry_run else ''}\n")
    if printer is not None:
        output.write(printer(written, len(written) == 1))
