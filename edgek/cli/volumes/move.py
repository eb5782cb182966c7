"""`edgek volume move`: asks for a move and follows it. The agents carry it out."""

from __future__ import annotations

import click

from edgek.cli import options
from edgek.cli.console import Terminal
from edgek.cli.output import formats as output
from edgek.cli.volumes import places
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes.volume_moves import ask, dropped_lines, finish, follow, report
from edgek.client.watching import Deadline


@click.command(
    epilog=options.examples("""
edgek volume move data attic                     move the claim data and its pods to attic
edgek volume move data logs attic                two claims of one pod move together
edgek volume move data attic --bandwidth 5Mi
edgek volume move --cancel data
""")
)
@click.argument(
    "names", nargs=-1, required=True, metavar="CLAIM... NODE", shell_complete=places.claims
)
@options.bandwidth_option
@click.option("--cancel", is_flag=True, help="End the claim's move and keep it where it is.")
@click.option("--wait/--no-wait", default=True, help="Follow the move until it has ended.")
@click.option("--dry-run", is_flag=True, help="Only check that the move can start.")
@options.timeout_option("0")
@options.namespace_option
def move(
    names: tuple[str, ...],
    bandwidth: str,
    cancel: bool,
    wait: bool,
    dry_run: bool,
    timeout_s: float,
    namespace: str,
) -> None:
    """Move volumes to another node, together with their pods.

    The files are copied while the pods run. The pods stop only while the rest is copied and
    verified. The move goes on if this command is interrupted; repeat it to follow the move again.
    It also goes on after a reboot, and `edgek why pvc/CLAIM` shows its progress.

    A folder or a static volume becomes an ordinary volume on the other node. A move to the folder's
    node puts the data into the folder again, even if the claim is already on that node.

    The folder's former files then go to the trash. To copy some of them back, make a claim of them
    with `edgek volume undelete CLAIM --entry ENTRY --as NAME`.
    """
    if cancel == (len(names) > 1):
        raise click.UsageError("expected CLAIM... NODE, or --cancel CLAIM")
    found = [places.parse(name, namespace) for name in (names if cancel else names[:-1])]
    namespace = found[0].namespace
    if any(place.kind != "claim" or place.path or place.namespace != namespace for place in found):
        raise click.UsageError("expected the names of claims in one namespace")
    client, claims = Client(), [place.name for place in found]
    query = {"bandwidth": bandwidth, "dryRun": "All" if dry_run else ""}
    if cancel:
        state = ask(client, "POST", namespace, claims, path="move/cancel", **query)
    else:
        plan = ask(client, "POST", namespace, claims, node=names[-1], **query | {"dryRun": "All"})
        for claim in claims if plan["node"] != plan["target"] and not plan["progress"] else ():
            for line in dropped_lines(client, namespace, plan["node"], claim):
                output.write(f"{line}\n")
        state = ask(client, "POST", namespace, claims, node=names[-1], **query)
    source, target = state["node"], state["target"]
    if source == target and not state["progress"]:
        lines = report(state, f"is already on node {target}")
    elif dry_run or not wait:
        what = f"is to stay on node {source}" if cancel else f"is to move to node {target}"
        lines = report(state, what + (" (dry run)" if dry_run else ""))
    elif not cancel:
        lines = finish(client, namespace, state, Deadline(timeout_s), Terminal())
    elif follow(client, namespace, state, Deadline(timeout_s), Terminal())["node"] == source:
        lines = report(state, f"stays on node {source}")
    else:
        raise Failure(f"too late to cancel: {claims[0]} has moved to node {target}")
    output.write("".join(f"{line}\n" for line in lines))
