"""`edgek dismiss`: makes every node forget the oscillations of objects, or a claim's losses."""

from __future__ import annotations

import json
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

import click

from edgek.cli import complete, options
from edgek.cli.inspect.status import PATH
from edgek.cli.output import formats as output
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.targets import Target
from edgek.procedures.manifests.selection import Chosen, chosen

DISMISSED, LOSS_PREFIX = "edgek.dev/dismissed-at", "edgek.dev/loss-"
FOLDER = "edgek.dev/folder"
BEGINNING = 1  # the start of a loss that reaches back without limit
TRIES_MAX = 5  # when a claim changes between reading and dismissing it


@click.command(
    epilog=options.examples("""
edgek dismiss deploy/web      it and its pods
edgek dismiss node/attic
edgek dismiss pvc/data        you accept that it lacks the writes that `edgek status` names
edgek dismiss --all           everything that `edgek status` shows as oscillating
""")
)
@click.argument(
    "args", metavar="[KIND NAME... | KIND/NAME...]", nargs=-1, shell_complete=complete.objects
)
@click.option("--all", "everything", is_flag=True, help="All objects that oscillate.")
@options.namespace_option
def dismiss(args: tuple[str, ...], everything: bool, namespace: str) -> None:
    """Say that you have fixed an oscillation, so that it need not be quiet for a while first.

    If it continues, it is reported again. For a claim, accept the loss of writes; --all never does.
    """
    if bool(args) == everything:
        raise Failure("specify what to dismiss", "give either objects or --all")
    client = Client()
    wanted = _oscillating(client) if everything else chosen(client, args, None, namespace)
    for target, where in wanted:
        path = target.kind.path(where, target.name)
        if everything and not client.exists(path):
            continue
        if target.kind.resource != "persistentvolumeclaim":
            _patch(client, path)
        elif everything and lost_spans(client.get(path)):
            output.write(f"{target} has lost writes; to accept that, dismiss it by name\n")
            continue
        else:
            for span in accept_losses(client, path):
                output.write(f"accepted the loss of any writes {span}\n")
            if FOLDER in (client.get(path)["metadata"].get("annotations") or {}):
                output.write(
                    "what restores have replaced in its folder now expires from the trash\n"
                )
        output.write(f"{target} dismissed\n")
    if not wanted:
        output.write("nothing oscillates\n")


def accept_losses(client: Client, path: str, *, dry_run: bool = False) -> list[str]:
    """Dismiss a claim's losses, and return their spans: one may be newer than the user knows."""
    query = "?dryRun=All" if dry_run else ""
    for left in reversed(range(TRIES_MAX)):
        claim = client.get(path)
        try:
            _patch(client, path + query, resourceVersion=claim["metadata"]["resourceVersion"])
            break
        except Failure as failure:
            if failure.reason != "Conflict" or not left:
                raise
    return lost_spans(claim)


def lost_spans(claim: dict[str, Any]) -> list[str]:
    """Return the span of time of each of the claim's losses, as a phrase."""
    spans = []
    for name, text in (claim["metadata"].get("annotations") or {}).items():
        if name.startswith(LOSS_PREFIX):
            with suppress(KeyError, OSError, OverflowError, TypeError, ValueError):
                loss = json.loads(text)
                since, until = (datetime.fromtimestamp(loss[k], UTC) for k in ("since", "until"))
                start = f"from {since:%FT%TZ} to" if loss["since"] > BEGINNING else "until"
                spans.append(f"{start} {until:%FT%TZ}")
    return sorted(spans)


def _patch(client: Client, path: str, **metadata: str) -> None:
    patch = {"metadata": {**metadata, "annotations": {DISMISSED: datetime.now(UTC).isoformat()}}}
    client.patch(path, patch)


def _oscillating(client: Client) -> list[Chosen]:
    entries = [entry for entry in client.get(PATH)["unsettled"] if entry.get("findings")]
    return [(Target(kinds.find(e["kind"]), e["name"]), e["namespace"]) for e in entries]
