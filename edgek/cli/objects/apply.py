"""`edgek apply`: creates or updates all objects in manifests, or none of them."""

from __future__ import annotations

import sys

import click

from edgek.cli import options, reading
from edgek.cli.console import Terminal
from edgek.cli.output import formats as output
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.procedures.manifests.reader import Reader


@click.command(
    epilog=options.examples("""
edgek apply -f web.yaml             create or update the objects in the file
edgek apply -f manifests/           every .yaml, .yml and .json in a directory
edgek apply -R -f site/             also those in its subdirectories
edgek apply -f compose.yaml         run a Compose project
edgek apply -k prod/ --prune        a kustomization; delete what it no longer has
edgek apply -f web.yaml --dry-run   check everything, change nothing
edgek apply -f web.yaml --wait      also wait until the objects have settled
edgek apply -f app.py --set replicas=3 --values site.yaml --prune
""")
)
@reading.files_option
@reading.values_options
@reading.compose_options
@reading.prune_option
@options.switch_data_option
@options.namespace_option
@click.option("--dry-run", is_flag=True, help="Show what would change, but change nothing.")
@options.output_option
@click.option("--wait", is_flag=True, help="Wait until the applied objects have settled.")
@options.timeout_option("5m")
def apply(
    reader: Reader,
    namespace: str,
    dry_run: bool,
    form: str,
    wait: bool,
    timeout_s: float,
) -> None:
    """Create or update objects from manifests.

    All files are checked first. If there are errors, each is shown with its file and line, and
    nothing is applied. Otherwise all objects are stored in one step, except those of a Compose
    project with an open question about its data.
    """
    from edgek.client.http import Client
    from edgek.procedures.apply import ask
    from edgek.procedures.manifests.prerequisites import lack_lines

    client = Client()
    printer = output.printer(form) if form else None
    note = " (dry run)" if dry_run else ""
    response = ask(client, reader, namespace, dryRun=dry_run)
    outcomes, docs = response["items"], []
    for done in outcomes:
        kind = kinds.find(done["kind"])
        if printer is None:
            output.write(f"{kind.resource}/{done['name']} {done['outcome']}{note}\n")
        elif dry_run:
            docs.append(done["after"])
        else:
            docs.append(client.get(kind.path(done["namespace"], done["name"])))
    if printer is not None:
        output.write(printer(docs, len(docs) == 1))
    if response["leftovers"]:
        from edgek.procedures.manifests import pruning

        for line in pruning.prune(client, response["leftovers"], dry_run=dry_run):
            (sys.stderr.write if printer else output.write)(f"{line}{note}\n")
    if not dry_run:
        from edgek.cli.objects import renames

        sys.stderr.writelines(f"{line}\n" for line in renames.after(client, outcomes))
    sys.stderr.writelines(f"{line}\n" for line in lack_lines(response["lacks"]))
    if refusals := response["refusals"]:
        raise Failure("\n".join(f"project {name}: {why}" for name, why in refusals.items()))
    if wait and not dry_run:
        from edgek.client.settling import wait_settled

        keys = {(done["kind"], done["namespace"], done["name"]) for done in outcomes}
        warnings = wait_settled(client, Terminal(), timeout_s, keys, fail_if_final=True)
        sys.stderr.writelines(f"{line}\n" for line in ("Settled", *warnings))
