"""`edgek volume move`: asks for a move and follows it. The agents carry it out."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from functools import partial
from typing import Any
from urllib.parse import urlencode

import click

from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.cli.output.live import Live
from edgek.cli.volumes import places
from edgek.client.failure import Failure, escaped
from edgek.client.following import poll
from edgek.client.http import Client
from edgek.client.watching import Deadline

State = dict[str, Any]

bandwidth_option = click.option(
    "--bandwidth", metavar="RATE", default="", help="Copy at most so many bytes a second, as 10Mi."
)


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
@bandwidth_option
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
        state = ask(client, "POST", namespace, claims, node=names[-1], **query)
    source, target = state["node"], state["target"]
    if source == target and not state["progress"]:
        report(state, f"is already on node {target}")
    elif dry_run or not wait:
        what = f"is to stay on node {source}" if cancel else f"is to move to node {target}"
        report(state, what + (" (dry run)" if dry_run else ""))
    elif not cancel:
        finish(client, namespace, state, Deadline(timeout_s))
    elif _follow(client, namespace, state, Deadline(timeout_s))["node"] == source:
        report(state, f"stays on node {source}")
    else:
        raise Failure(f"too late to cancel: {claims[0]} has moved to node {target}")


def ask(
    client: Client,
    method: str,
    namespace: str,
    claims: Sequence[str],
    path: str = "move",
    **more: str,
) -> State:
    query = {"namespace": namespace, "claim": ",".join(claims), **more}
    text = urlencode({name: value for name, value in query.items() if value}, errors="replace")
    state: State = client.request(method, f"{places.BASE}/{path}?{text}").json()
    return state


def finish(client: Client, namespace: str, asked: State, deadline: Deadline) -> None:
    """Follow a move to its end. Raises Failure unless the volumes arrive."""
    state, target = _follow(client, namespace, asked, deadline), asked["target"]
    if state["node"] != target:
        raise Failure(
            f"{', '.join(state['claims'])} did not move to node {target}: "
            f"{state['failure'] or 'the move was withdrawn'}",
            f"the data and the pods stay on node {state['node']}",
        )
    report(state, f"moved to node {target}")
    for note in state.get("notes", ()):
        output.write(f"{escaped(note)}\n")


def report(state: State, what: str) -> None:
    output.write("".join(f"persistentvolumeclaim/{name} {what}\n" for name in state["claims"]))


def _follow(client: Client, namespace: str, state: State, deadline: Deadline) -> State:
    claims, live = state["claims"], Live()
    hint = (
        f"the move goes on; see `edgek why pvc/{claims[0]} -n {namespace}`, or end it with "
        f"`edgek volume move --cancel {namespace}/{claims[0]}`"
    )
    try:
        read = partial(ask, client, "GET", namespace, claims)
        for now in poll(read, deadline, first=state):
            if not now["progress"]:
                live.clear()
                return now
            live.show([f"{', '.join(claims)}: {now['progress']}"])
    except KeyboardInterrupt:
        sys.stderr.write(f"\n{hint}\n")
        raise
    raise Failure("timed out waiting for the move", hint, reason="Timeout")
