"""`edgek patch`: changes single fields of objects."""

from __future__ import annotations

import contextlib
import json
from typing import Any

import click

from edgek.cli import options, reading
from edgek.cli.output import formats as output
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.procedures.manifests.reader import Reader
from edgek.procedures.manifests.selection import chosen

TYPES = {
    "strategic": "application/strategic-merge-patch+json",
    "merge": "application/merge-patch+json",
    "json": "application/json-patch+json",
}


@click.command(
    epilog=options.examples("""
edgek patch deploy web -p '{"spec": {"replicas": 3}}'
edgek patch deploy/web -p 'spec: {template: {spec: {containers: [{name: c, image: "x:2"}]}}}'
edgek patch cm settings --type merge -p '{"data": {"old": null}}'
edgek patch cm settings --type json -p '[{"op": "remove", "path": "/data/old"}]'
""")
)
@options.objects_argument("KIND NAME... | KIND/NAME...")
@click.option(
    "-p", "--patch", "text", metavar="PATCH", default="", help="The patch, as JSON or YAML."
)
@click.option("--patch-file", metavar="FILE", default="", help="Read the patch from a file.")
@click.option(
    "--type",
    "kind",
    type=click.Choice(list(TYPES)),
    default="strategic",
    show_default=True,
    help="strategic merges lists by name, merge replaces them, and json is a list of operations.",
)
@reading.files_option
@options.namespace_option
@options.change_options
def patch(
    args: tuple[str, ...],
    text: str,
    patch_file: str,
    kind: str,
    reader: Reader,
    namespace: str,
    dry_run: bool,
    form: str,
) -> None:
    """Change fields of an object."""
    if bool(text) == bool(patch_file):
        raise Failure("specify the patch", "give either -p PATCH or --patch-file FILE")
    change = read(reader, text, patch_file)
    client, printer = Client(), output.printer(form) if form else None
    docs = []
    for target, where in chosen(client, args, reader, namespace):
        path = target.kind.path(where, target.name) + ("?dryRun=All" if dry_run else "")
        docs.append(client.patch(path, change, TYPES[kind]))
        if printer is None:
            output.write(f"{target} patched{' (dry run)' if dry_run else ''}\n")
    if printer is not None:
        output.write(printer(docs, len(docs) == 1))


def read(reader: Reader, text: str, file: str) -> Any:
    """The patch as a document. Raises Failure."""
    if text[:1] in ("{", "["):  # most are JSON, and the reader of YAML takes long to import
        # The YAML reader gives better errors.
        with contextlib.suppress(ValueError, RecursionError):
            return json.loads(text, object_pairs_hook=_each_once)
    from edgek.api.files.documents import read_one
    from edgek.errors import Invalid

    try:
        return read_one(reader.read(file) if file else text.encode())[0]
    except Invalid as invalid:
        why = "; ".join(map(str, invalid.errors))
        raise Failure(f"read {file or 'patch'}: {why}") from invalid


def _each_once(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    if len(found) < len(pairs):
        raise ValueError("a key comes twice")
    return found
