"""`edgek dismiss`: makes every node forget the oscillations of objects, or a claim's losses."""

from __future__ import annotations

from datetime import UTC, datetime

import click

from edgek.cli import options
from edgek.cli.inspect.status import PATH
from edgek.cli.output import formats as output
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.losses import lost_spans
from edgek.client.targets import Target
from edgek.procedures.manifests.selection import Chosen, chosen

DISMISSED = "edgek.dev/dismissed-at"
FOLDER = "edgek.dev/folder"
TRIES_MAX = 5  # when a claim changes between reading and dismissing it


@click.command(
    epilog=options.examples("""
edgek dismiss deploy/web      it and its pods
edgek dismiss node/attic
edgek dismiss pvc/data        you accept that it lacks the writes that `edgek status` names
edgek dismiss --all           everything that `edgek status` shows as oscillating
""")
)
@options.objects_argument("[KIND NAME... | KIND/NAME...]")
@click.option("--all", "everything", is_flag=True, help="All objects that oscillate.")
@options.namespace_option
def dismiss(args: tuple[str, ...], everything: bool, namespace: str) -> None:
    """Accept a claim's lost writes, or say that you have fixed an oscillation.

    A dismissed oscillation need not be quiet for a while first, and is reported again if it
    continues. --all never accepts lost writes. For a project, use `edgek project dismiss`.

    It sets the annotation edgek.dev/dismissed-at, which you can also change with kubectl.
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


def accept_losses(client: Client, path: str) -> list[str]:
    """Dismiss a claim's losses, and return their spans: one may be newer than the user knows."""
    for left in reversed(range(TRIES_MAX)):
        claim = client.get(path)
        try:
            _patch(client, path, resourceVersion=claim["metadata"]["resourceVersion"])
            break
        except Failure as failure:
            if failure.reason != "Conflict" or not left:
                raise
    return lost_spans(claim)


def _patch(client: Client, path: str, **metadata: str) -> None:
    patch = {"metadata": {**metadata, "annotations": {DISMISSED: datetime.now(UTC).isoformat()}}}
    client.patch(path, patch)


def _oscillating(client: Client) -> list[Chosen]:
    entries = [entry for entry in client.get(PATH)["unsettled"] if entry.get("findings")]
    return [(Target(kinds.find(e["kind"]), e["name"]), e["namespace"]) for e in entries]
