"""`edgek rebalance`: asks the agent for one move after another, until none is left."""

from __future__ import annotations

from urllib.parse import urlencode

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.client.failure import Failure
from edgek.client.following import poll
from edgek.client.http import Client
from edgek.client.watching import Deadline, timed_out

PATH = "/apis/edgek.dev/v1/rebalance"
POLL_S = 1.0


@click.command(epilog=options.examples("edgek rebalance --dry-run\nedgek rebalance -n shop"))
@click.option("-n", "--namespace", metavar="NAME", default="", help="Only in this namespace.")
@click.option("--dry-run", is_flag=True, help="Only list the moves.")
@options.timeout_option("30m")
def rebalance(namespace: str, dry_run: bool, timeout_s: float) -> None:
    """Move pods to nodes that have fewer of them, or that they prefer.

    One pod moves at a time, and stops only when its replacement is available.

    Give the pods a readiness probe, so that no request is lost. The exit code is 1 if a member
    is unreachable or a move does not finish.

    It moves the pods of Deployments, ReplicaSets and ReplicationControllers. Only a cluster
    administrator may run it.
    """
    client, deadline, said = Client(), Deadline(timeout_s), ""
    moved = waited = False
    query = urlencode({"namespace": namespace} | ({"dryRun": "All"} if dry_run else {}))

    def advance() -> Doc:
        return client.request("POST", f"{PATH}?{query}").json()

    for answer in poll(advance, deadline, every_s=POLL_S, first=advance()):
        moved |= bool(answer["moves"])
        waited |= bool(answer["waiting"])
        output.write(
            "".join(f"{'would move' if dry_run else 'moving'} {m}\n" for m in answer["moves"])
        )
        if answer["waiting"] not in ("", said):
            output.write(f"waiting: {answer['waiting']}\n")
        said = answer["waiting"]
        if dry_run or not (said or answer["moves"]):
            break
    else:
        raise timed_out("the pods to move; a move that has begun goes on")
    output.write("".join(f"skipped {line}\n" for line in answer["staying"]))
    if answer["unfinished"] and not dry_run:
        pod = "pod/{name} -n {namespace}".format(**answer["unfinished"][0])
        raise Failure("a move has not finished, so its old pod stays", f"edgek why {pod}")
    if moved:
        return
    if dry_run:
        output.write("no pod would move\n")
    elif waited:  # A policy or another command may have moved pods meanwhile.
        output.write("no pod is left to move\n")
    else:
        output.write("no pod was moved\n")
