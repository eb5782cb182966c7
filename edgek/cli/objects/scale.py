"""`edgek scale`: sets the replicas of any kind that has the scale subresource."""

from __future__ import annotations

from typing import Any

import click

from edgek.cli import options, reading
from edgek.cli.output import formats as output
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.targets import Target
from edgek.procedures.manifests.reader import Reader
from edgek.procedures.manifests.selection import chosen

_INSTEAD = {
    "DaemonSet": "it runs one pod on each node; choose the nodes with its template's nodeSelector",
    "Job": "set its spec.parallelism instead",
}


@click.command(
    epilog=options.examples("""
edgek scale deploy/web --replicas 3
edgek scale deploy web api --replicas 0
edgek scale sts/db --replicas 2
edgek scale -f web.yaml --replicas 5 --current-replicas 3
""")
)
@options.objects_argument("KIND NAME... | KIND/NAME...")
@click.option("--replicas", type=click.IntRange(min=0), required=True, metavar="N")
@click.option(
    "--current-replicas",
    type=click.IntRange(min=0),
    metavar="N",
    help="Only scale if it has N replicas now.",
)
@reading.files_option
@options.namespace_option
@options.selector_option
@options.all_option
def scale(
    args: tuple[str, ...],
    replicas: int,
    current_replicas: int | None,
    reader: Reader,
    namespace: str,
    selector: str,
    everything: bool,
) -> None:
    """Change the number of replicas.

    An autoscaler undoes the change unless you pause it first, with `edgek rollout pause`.
    """
    client = Client()
    found = chosen(client, args, reader, namespace, selector=selector, everything=everything)
    if reader.files:  # Files may also describe objects of other kinds.
        found = [it for it in found if it[0].kind.scale]
    for target, where in found:
        if not target.kind.scale:
            hint = _INSTEAD.get(target.kind.name, "scale a workload, such as a Deployment")
            raise Failure(f"a {target.kind.name} has no replicas", hint)
        path = target.kind.path(where, target.name, "scale")
        change: dict[str, Any] = {"spec": {"replicas": replicas}}
        if current_replicas is not None:
            change["metadata"] = _at(client, target, path, current_replicas)
        client.patch(path, change)
        output.write(f"{target} scaled\n")


def _at(client: Client, target: Target, path: str, replicas: int) -> dict[str, str]:
    """Check --current-replicas, and return the precondition that keeps the check valid."""
    now = client.get(path)
    if now["spec"]["replicas"] != replicas:
        raise Failure(f"{target} has {now['spec']['replicas']} replicas, not {replicas}")
    return {"resourceVersion": now["metadata"]["resourceVersion"]}
