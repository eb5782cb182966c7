"""`edgek render`: prints the objects that files stand for as YAML. It needs no agent."""

from __future__ import annotations

import sys

import click

from edgek.cli import options, reading
from edgek.procedures.manifests.reader import Reader
from edgek.util.safe_text import yaml_text


@click.command(
    epilog=options.examples("""
edgek render -f app.py --set replicas=3 --values site.yaml
edgek render -f app.py | kubectl apply -f -
edgek render -k prod/               a kustomization or an overlay, with its patches applied
edgek render -f compose.yaml
""")
)
@click.argument("paths", metavar="[FILE|DIR]...", nargs=-1, type=click.Path())
@reading.files_option
@reading.values_options
@reading.compose_options
@click.option("-n", "--namespace", metavar="NAME", help="For objects that name no namespace.")
def render(reader: Reader, namespace: str | None) -> None:
    """Print the objects of an application, overlay or Compose project as YAML.

    The objects are checked first, and nothing is printed if one is wrong. No defaults are added.
    The output has the values of Secrets, and so a Compose project's passwords.
    """
    from edgek.procedures.manifests import files

    loaded = files.load(reader, namespace or "default")
    for it in loaded:
        written = it.place.keys["metadata"][1].keys
        if not namespace and "namespace" not in written:  # Whoever applies the output chooses it.
            it.doc["metadata"].pop("namespace", None)
    sys.stdout.write("---\n".join(yaml_text(it.doc) for it in loaded))
