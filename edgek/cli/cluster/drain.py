"""`edgek drain`: cordons nodes, replaces or evicts their pods, and waits until the pods are gone.

If a disruption budget refuses an eviction, the command names the budget, watches it and retries.
Pods without a controller would not be recreated, so they need --force. A pod whose volume is on
the node cannot move, so the command says so and does not wait for its replacement. With
--move-volumes, the volumes move first, one pod's at a time, and take their pods along.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import NamedTuple

import click

from edgek.api.answers import replacements
from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.cluster.cordon import node_names, nodes_argument, nodes_selector, set_cordoned
from edgek.cli.console import Terminal
from edgek.cli.output import formats as output
from edgek.client import kinds
from edgek.client.failure import INTERRUPTED, Failure
from edgek.client.http import Client
from edgek.client.routes import volume_moves
from edgek.client.watching import Deadline
from edgek.controllers.nodes import draining
from edgek.procedures.hosts import blocking_drain as blocking

PROVISIONED = {"edgek.dev/epoch", "pv.kubernetes.io/provisioned-by"}  # annotations of a volume
FOLDER_CLASS = "edgek-folder"  # of a Compose project's claims
DEFAULT = click.core.ParameterSource.DEFAULT


@click.command(
    epilog=options.examples("""
edgek drain attic
edgek drain attic cellar --timeout 10m --grace-period 60
edgek drain attic --move-volumes   also move its volumes to other nodes
edgek drain attic --dry-run        list the pods that would be evicted
edgek drain attic --force          also delete pods that no controller will recreate
""")
)
@nodes_argument
@nodes_selector
@click.option(
    "--force",
    is_flag=True,
    help="Also delete bare pods, and pods that are not replaced in time.",
)
@click.option(
    "--grace-period",
    type=click.IntRange(min=-1),
    default=-1,
    metavar="SECONDS",
    help="How long a pod may take to stop.  [default: the pod's own setting]",
)
@click.option("--pod-selector", metavar="LABELS", default="", help="Only pods with these labels.")
@click.option("--ignore-daemonsets", is_flag=True, help="Leave the pods of DaemonSets running.")
@click.option(
    "--delete-emptydir-data", is_flag=True, help="No effect: emptyDir data is always deleted."
)
@click.option("--move-volumes", is_flag=True, help="First move the nodes' volumes to other nodes.")
@options.bandwidth_option
@click.option("--dry-run", is_flag=True, help="Only list the pods that would be evicted.")
@options.timeout_option("5m")
def drain(
    nodes: tuple[str, ...],
    selector: str,
    force: bool,
    grace_period: int,
    pod_selector: str,
    ignore_daemonsets: bool,
    delete_emptydir_data: bool,
    move_volumes: bool,
    bandwidth: str,
    dry_run: bool,
    timeout_s: float,
) -> None:
    """Cordon nodes and take their pods off them, as fast as the disruption budgets allow.

    A pod that may run twice for a moment stops only when its replacement is ready. If that takes
    longer than --timeout, the pod stays and the exit code is 1. Other pods are evicted.

    A Job's pod first sends its results. If no such copy advances for a minute, the exit code is 1.

    The copying of volumes and results counts against --timeout only if you give that flag. If you
    interrupt the command, the current move goes on. Run it again for the other volumes.
    """
    if bandwidth and not move_volumes:
        raise click.UsageError("--bandwidth needs --move-volumes")
    client, deadline = Client(), Deadline(timeout_s)
    names = node_names(client, nodes, selector)
    for name in names:
        set_cordoned(client, name, True, dry_run=dry_run)
    api = _Api(client)
    steps = draining.Drain(api, _print)
    found = {name: blocking.run(draining.pods_on(api, name, pod_selector)) for name in names}
    moves = _planned_moves(client, found, bandwidth, bool(pod_selector)) if move_volumes else []
    carried = [pod for planned in moves for pod in planned.pods]
    for name, pods in found.items():
        others = [pod for pod in pods if pod not in carried]
        found[name] = _movable(name, others, force=force, ignore_daemonsets=ignore_daemonsets)
    stated = click.get_current_context().get_parameter_source("timeout_s") is not DEFAULT
    for planned in moves:
        if dry_run:
            what = f"is to move to node {planned.state['target']} (dry run)"
            _write(volume_moves.report(planned.state, what))
        elif stated:
            _move(client, steps, planned, deadline, deadline)
        else:  # A copy takes as long as it takes.
            _move(client, steps, planned, Deadline(timeout_s), Deadline(0))
            deadline = Deadline(timeout_s)
    for name, pods in found.items():
        for pod in pods:
            _warn_of_outage(api, pod, name)
        if dry_run:
            _write([_preview(api, pod) for pod in pods])
            blocking.run(steps.report_volumes(name, pods))
        else:
            grace_s = None if grace_period < 0 else grace_period
            try:
                blocking.run(
                    steps.run(name, pods, grace_s, deadline, force=force, limits_copies=stated)
                )
            except KeyboardInterrupt:
                hint = f"run it again to go on, or end it with: edgek uncordon {' '.join(names)}"
                raise Failure(
                    f"interrupted; {name} stays cordoned", hint, code=INTERRUPTED
                ) from None


def _warn_of_outage(api: draining.Api, pod: Doc, node: str) -> None:
    answer = blocking.run(draining.replacement(api, pod, dry_run=True))
    if answer.get("isStranded") and not answer["hasOthers"]:
        until = f"it is down until you run: edgek uncordon {node}"
        output.warn(f"no other host can take {answer['service']}, so {until}")


def _preview(api: draining.Api, pod: Doc) -> str:
    answer = blocking.run(draining.replacement(api, pod, dry_run=True))
    what = "replaced first" if answer["state"] in ("Moving", "Waiting") else "evicted"
    return f"pod/{pod['metadata']['name']} {what} (dry run)"


class _Move(NamedTuple):
    namespace: str
    state: volume_moves.State
    bandwidth: str
    pods: list[Doc]


def _planned_moves(
    client: Client, found: dict[str, list[Doc]], bandwidth: str, only_used: bool
) -> list[_Move]:
    """Group the nodes' volumes and folders by their pods. Raises Failure if one cannot move."""
    pods, moves = [pod for pods in found.values() for pod in pods], list[_Move]()

    def users(namespace: str, claims: list[str]) -> list[Doc]:
        near = (pod for pod in pods if pod["metadata"]["namespace"] == namespace)
        return [pod for pod in near if not set(claims).isdisjoint(draining.claims(pod))]

    volumes = {v["metadata"]["name"]: v for v in client.get(kinds.find("pv").path())["items"]}
    for claim in client.get(kinds.find("pvc").path())["items"]:
        meta, volume = claim["metadata"], volumes.get(claim["spec"].get("volumeName"))
        namespace, name = meta["namespace"], meta["name"]
        marks = (volume["metadata"].get("annotations") if volume else None) or {}
        is_ours = (
            marks.keys() >= PROVISIONED or claim["spec"].get("storageClassName") == FOLDER_CLASS
        )
        if marks.get(draining.VOLUME_NODE) not in found or not is_ours:
            continue
        ends = "deletionTimestamp" in meta or draining.controller_kind(claim) == "Pod"
        known = any(m.namespace == namespace and name in m.state["claims"] for m in moves)
        if not (ends or known) and (users(namespace, [name]) or not only_used):
            query = {"companions": "true", "bandwidth": bandwidth, "dryRun": "All"}
            state = volume_moves.ask(client, "POST", namespace, [name], **query)
            moves.append(_Move(namespace, state, bandwidth, users(namespace, state["claims"])))
    return moves


def _move(
    client: Client, steps: draining.Drain, planned: _Move, budgets: Deadline, copying: Deadline
) -> None:
    """The target is chosen again, because earlier moves have taken room."""
    for pod in planned.pods:
        if blocker := blocking.run(steps.evict(pod, None, budgets, dry_run=True)):
            hint = "relax the budget, or override it with: edgek volume move CLAIM NODE"
            raise Failure(f"cannot move the volume of {blocker}", hint, reason="TooManyRequests")
    namespace, claims = planned.namespace, planned.state["claims"]
    state = volume_moves.ask(client, "POST", namespace, claims, bandwidth=planned.bandwidth)
    _write(volume_moves.finish(client, namespace, state, copying, Terminal()))


def _write(lines: list[str]) -> None:
    output.write("".join(f"{line}\n" for line in lines))


def _movable(node: str, pods: list[Doc], *, force: bool, ignore_daemonsets: bool) -> list[Doc]:
    """The pods to evict. Raises Failure if some need --force or --ignore-daemonsets."""
    if refused := draining.refusal(node, pods, force=force, ignore_daemonsets=ignore_daemonsets):
        raise Failure(*refused)
    return draining.evictable(pods)


class _Api(blocking.Api):
    """An agent of the last release starts no replacements, so with it every pod is evicted."""

    _has_warned = False

    async def ask(
        self, method: str, path: str, body: object = None, tolerated: Collection[str] = ()
    ) -> Doc:
        try:
            return await super().ask(method, path, body, tolerated)
        except Failure as failure:
            if not (path.startswith(replacements.BASE) and failure.reason == "NotFound"):
                raise
        if not self._has_warned:
            self._has_warned = True
            output.warn("this host's agent is too old to start replacements first")
        return {"state": "Stays"}


async def _print(progress: draining.Progress) -> None:
    output.write(f"{progress.text}\n")
