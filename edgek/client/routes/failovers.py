"""The routes for a dead host's failover and for its successor. They raise Failure."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, cast
from urllib.parse import quote, urlencode

from edgek.api.answers.failovers import Failover, Inventory, ProjectFailover
from edgek.client.console import Choice, Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import damage
from edgek.client.routes.cluster import BASE

_DAMAGE_STAYS = (
    "The project will run with these files wrong or missing. A move back does not mend them: "
    "it puts the whole ones into the trash, so restore them from there or from a backup."
)


def plan(client: Client, node: str, keep: Sequence[str] = (), request_id: str = "") -> Failover:
    """Say what a failover would do. `keep` has the claims that stay, as NAMESPACE/NAME. Requests
    with the same `request_id` share one check of each replica."""
    answer = _call(client, "POST", node, dryRun="All", keep=",".join(keep), id=request_id)
    return cast("Failover", answer)


def past_damage(
    client: Client,
    node: str,
    item: ProjectFailover,
    console: Console,
    others: Sequence[Choice] = (),
    *,
    stating: Sequence[str] = (),
    dry_run: bool,
) -> ProjectFailover | None:
    """Return a project's item in the plan once each of its damaged replicas is accepted, or None
    if one of the `others` is chosen. Raises Undecided."""
    project = item["project"]
    while facts := item.get("damage"):
        problem = item["problem"]
        if not damage.accept(
            client, console, problem, facts, _DAMAGE_STAYS, others, stating=stating, dry_run=dry_run
        ):
            return None
        planned = {each["project"]: each for each in plan(client, node)["projects"]}
        if project not in planned:
            raise Failure(f"nothing was changed: {project} has just changed", "repeat this command")
        item = planned[project]
    return item


def start(
    client: Client, node: str, keep: Sequence[str], homes: Sequence[str], request_id: str
) -> Failover:
    """Say that the host is off. The projects in `homes` start in their prepared folders."""
    answer = _call(client, "POST", node, keep=",".join(keep), homes=",".join(homes), id=request_id)
    return cast("Failover", answer)


def progress(client: Client, node: str) -> Failover:
    return cast("Failover", _call(client, "GET", node))


def _call(client: Client, method: str, node: str, **query: str) -> Any:
    stated = urlencode({key: value for key, value in query.items() if value}, errors="replace")
    path = f"{BASE}/failovers/{quote(node, safe='', errors='replace')}?{stated}"
    return client.request(method, path).json()


def inventory(client: Client, node: str) -> Inventory:
    return cast("Inventory", client.get(_successor(node)))


def hand_over_data(
    client: Client, old: str, new: str, volumes: Sequence[str], snapshots: Sequence[str]
) -> None:
    """Give `new` these volumes of `old`, and the restore points of those in `snapshots`."""
    client.post(_successor(old), {"node": new, "volumes": volumes, "snapshots": snapshots})


def hand_over_pins(client: Client, old: str, new: str) -> None:
    client.post(_successor(old), {"node": new, "pins": True})


def _successor(node: str) -> str:
    return f"{BASE}/removals/{quote(node, safe='', errors='replace')}/successor"
