"""`edgek convert`: turns files into manifests or an application in Python. It needs no agent."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any

import click

from edgek.cli import options, reading
from edgek.client.failure import Failure, printable
from edgek.procedures.manifests.reader import Reader
from edgek.util.safe_text import yaml_text

if TYPE_CHECKING:
    from edgek.procedures.manifests.loaded import Loaded

# Validation needs a namespace. This one is removed afterwards, so that `apply -n` still chooses it.
_NO_NAMESPACE = "no-namespace-stated"


@click.command(
    epilog=options.examples("""
edgek convert -f compose.yaml > shop.yaml
edgek convert -f manifests/ --to python > app.py
edgek convert -k prod/ --to python > prod.py
edgek get deployment web -o yaml | edgek convert -f - --to python > web.py
""")
)
@reading.files_option
@reading.compose_options
@click.option("--to", type=click.Choice(["yaml", "python"]), default="yaml", show_default=True)
def convert(reader: Reader, to: str) -> None:
    """Print a Compose project or manifests as YAML or Python. It needs no agent.

    A Python file renders to the same objects, and has an empty class Params for you to fill in.
    Comments are lost. So are status, the metadata that the server sets, and fields that edgek
    accepts but ignores.
    """
    from edgek.cli.manifests.python_source import application
    from edgek.procedures.manifests import files
    from edgek.procedures.manifests.loaded import placed

    found = files.load(reader, _NO_NAMESPACE)
    for it in found:
        if it.doc["metadata"].get("namespace") == _NO_NAMESPACE:
            del it.doc["metadata"]["namespace"]
        if it.project:
            _detach(it.doc)
    _refuse_duplicates(found)
    secrets = [it.doc["metadata"]["name"] for it in found if it.doc["kind"] == "Secret"]
    if secrets and any(it.project for it in found):
        sys.stderr.write(f"Warning: keep these Secrets out of git: {', '.join(secrets)}\n")
    if to == "yaml":
        sys.stdout.buffer.write("---\n".join(yaml_text(it.doc) for it in found).encode())
        return
    source = application([it.doc for it in found])
    for index, path in source.dropped:
        note = placed(found, f"items[{index}].{path}", "left out, as edgek ignores it")
        sys.stderr.write(printable(f"Warning: {note}\n"))
    sys.stdout.buffer.write(source.text.encode())  # Python reads UTF-8 whatever the locale is.


def _detach(doc: dict[str, Any]) -> None:
    """Remove what only an apply of the Compose file could keep up to date."""
    from edgek.api.podspec.options import COMPOSE_UNGRANTED
    from edgek.api.stored.restarts import CONFIG_HASH
    from edgek.projects.compose.draft import PROJECT, SERVICE

    meta, pod = doc["metadata"], doc.get("spec", {}).get("template", {}).get("metadata", {})
    if doc["kind"] == "Job":  # Its name ends in a hash.
        meta["name"] = meta["labels"][SERVICE]
    for holder, field, key in (
        (meta, "labels", PROJECT),
        (meta, "labels", SERVICE),
        (meta, "annotations", COMPOSE_UNGRANTED),
        (pod, "annotations", CONFIG_HASH),
    ):
        holder.get(field, {}).pop(key, None)
        if not holder.get(field):
            holder.pop(field, None)


def _refuse_duplicates(found: list[Loaded]) -> None:
    """Two files may define the same object, but one application may not."""
    first: dict[tuple[str, str, str], Loaded] = {}
    errors = []
    for it in found:
        kind, meta = it.doc["kind"], it.doc["metadata"]
        before = first.setdefault((kind, meta.get("namespace", "default"), meta["name"]), it)
        if before is not it:
            errors.append(f"{it.file}: {kind} {meta['name']} is also defined in {before.file}")
    if errors:
        raise Failure("\n".join(errors), "remove one of the two, or convert the files separately")
