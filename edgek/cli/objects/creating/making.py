"""What the verbs that create objects share: their options, and sending the objects."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.client import kinds
from edgek.client.http import Client

creation_options = options.stacked(
    options.namespace_option,
    click.option("--dry-run", is_flag=True, help="Create nothing. With -o yaml, print a manifest."),
    options.output_option,
)


def new_object(kind: str, name: str, **rest: Any) -> Doc:
    return {
        "apiVersion": kinds.find(kind).api_version,
        "kind": kind,
        "metadata": {"name": name},
        **rest,
    }


def make(
    docs: Iterable[Doc], *, namespace: str, dry_run: bool, form: str, done: str = "created"
) -> list[Doc]:
    """Create the objects in order and print each. Raises Failure at the first rejection."""
    printer = output.printer(form) if form else None
    client, made = Client(), []
    for doc in docs:
        kind = kinds.find(doc["kind"])
        where = doc["metadata"].get("namespace") or namespace
        if not dry_run or printer is None:
            path = kind.path(where) + ("?dryRun=All" if dry_run else "")
            doc = client.post(path, doc)
        elif kind.namespaced and where != "default":  # The manifest must keep its namespace.
            doc = {**doc, "metadata": {**doc["metadata"], "namespace": where}}
        made.append(doc)
        if printer is None:
            note = " (dry run)" if dry_run else ""
            output.write(f"{kind.resource}/{doc['metadata']['name']} {done}{note}\n")
    if printer is not None:
        output.write(printer(made, len(made) == 1))
    return made
