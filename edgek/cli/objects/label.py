"""`edgek label` and `edgek annotate`: KEY=VALUE adds, KEY- removes, and --overwrite changes.

All objects are checked before the first write, so an existing value stops the whole command.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import Any

import click

from edgek.api.document import Doc
from edgek.cli import options, reading
from edgek.cli.objects.updating import update
from edgek.cli.output import formats as output
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.procedures.manifests.reader import Reader
from edgek.procedures.manifests.selection import chosen


class Change:
    """The requested change of the labels or annotations (`field`) of each object."""

    def __init__(self, field: str, args: Sequence[str], *, overwrite: bool) -> None:
        self.field = field
        self.overwrite = overwrite
        self.values: dict[str, str | None] = {}  # None: remove
        for word in args:
            key, equals, value = word.partition("=")
            if not equals and not key.endswith("-"):
                raise Failure(f"expected KEY=VALUE or KEY-, got {word}")
            name = key if equals else key[:-1]
            if not name or name in self.values:
                raise Failure(
                    f"{word}: {'the key is given twice' if name else 'the key is missing'}"
                )
            self.values[name] = value if equals else None

    def patch(self, about: str, doc: Doc) -> Doc:
        """The entries that differ from what the object has. Raises Failure for a value that would
        be changed without --overwrite."""
        now = doc["metadata"].get(self.field) or {}
        new = {k: v for k, v in self.values.items() if now.get(k) != v}
        for key, value in new.items():
            if value is not None and key in now and not self.overwrite:
                raise Failure(
                    f"{about}: '{key}' already has a value ({now[key]}), and --overwrite is false"
                )
        return {"metadata": {self.field: new}} if new else {}


def split(args: Sequence[str]) -> tuple[Sequence[str], Sequence[str]]:
    """Split the arguments into the objects and the changes that follow them."""
    first = (n for n, word in enumerate(args) if "=" in word or word.endswith("-"))
    at = next(first, len(args))
    return args[:at], args[at:]


_options = options.stacked(
    options.objects_argument("KIND [NAME...] | KIND/NAME... KEY=VALUE... KEY-..."),
    reading.files_option,
    options.namespace_option,
    options.all_namespaces_option,
    options.selector_option,
    click.option("--all", "everything", is_flag=True, help="All objects of the kind."),
    click.option("--overwrite", is_flag=True, help="Allow changing existing values."),
    click.option("--list", "listed", is_flag=True, help="Print all entries afterwards."),
    options.change_options,
)


@click.command(
    epilog=options.examples("""
edgek label pod web tier=front            add
edgek label deploy/web svc/web tier=back --overwrite
edgek label pods --all old-               remove
edgek label nodes attic disk=ssd
""")
)
@_options
def label(args: tuple[str, ...], **opts: Any) -> None:
    """Set, change or remove labels."""
    _change("labels", "labeled", args, **opts)


@click.command(
    epilog=options.examples("""
edgek annotate deploy web kubernetes.io/change-cause="new logo"
edgek annotate pods -l app=web note-      remove
""")
)
@_options
def annotate(args: tuple[str, ...], **opts: Any) -> None:
    """Set, change or remove annotations."""
    _change("annotations", "annotated", args, **opts)


def _change(
    field: str,
    done: str,
    args: Sequence[str],
    *,
    reader: Reader,
    namespace: str,
    everywhere: bool,
    selector: str,
    everything: bool,
    overwrite: bool,
    listed: bool,
    dry_run: bool,
    form: str,
) -> None:
    named, changes = split(args)
    if not changes and not listed:
        raise Failure(f"specify which {field}", "KEY=VALUE sets one, and KEY- removes one")
    client, change = Client(), Change(field, changes, overwrite=overwrite)
    printer = output.printer(form) if form else None
    found = chosen(
        client,
        named,
        reader,
        namespace,
        selector=selector,
        everything=everything,
        everywhere=everywhere,
    )
    docs = [client.get(target.kind.path(where, target.name)) for target, where in found]
    for (target, _), doc in zip(found, docs, strict=True):
        change.patch(str(target), doc)
    written = []
    for it, doc in zip(found, docs, strict=True):
        new, patch = update(client, it, doc, partial(change.patch, str(it[0])), dry_run=dry_run)
        entries = patch["metadata"][field] if patch else {}
        written.append(new)
        if listed:
            output.write(_listed(new["metadata"].get(field) or {}))
        elif printer is None:
            note = " (dry run)" if dry_run else ""
            output.write(f"{it[0]} {_outcome(entries, done)}{note}\n")
    if printer is not None:
        output.write(printer(written, len(written) == 1))


def _outcome(entries: dict[str, str | None], done: str) -> str:
    """The result in kubectl's wording, which is more detailed for labels."""
    if done == "annotated":
        return done
    if not entries:
        return f"not {done}"
    return done if any(v is not None for v in entries.values()) else f"un{done}"


def _listed(entries: dict[str, str]) -> str:
    return "".join(f"{key}={value}\n" for key, value in sorted(entries.items()))
