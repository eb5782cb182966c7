"""Gives the claims that have no copy on a host their newest backup, on the new host."""

from __future__ import annotations

from collections.abc import Collection

from edgek.cli.client.http import Client
from edgek.cli.cluster.hosts import step
from edgek.cli.cluster.replacing import copies
from edgek.cli.failure import Failure
from edgek.cli.output.bar import progress_bar
from edgek.cli.projects import agent, bring_back
from edgek.cli.volumes import snapshots
from edgek.document import Doc


def history_of(client: Client, project: str) -> Doc:
    """Return the project's history with all stores. Raises Failure."""
    return agent.call(client, "GET", project, "history", stores="all")


def in_history(history: Doc) -> list[Doc]:
    """Return the backups that this cluster has made."""
    return [p for p in history["otherItems"] if p["store"] == copies.BACKUP and not p["foreign"]]


def restore(client: Client, project: str, claims: Collection[str], node: str, path: str) -> None:
    """`path` is the project's future folder. Raises Failure if a claim is left without data."""
    history = history_of(client, project)
    points = {claim: copies.newest(in_history(history), claim) for claim in claims}
    left = {claim for claim in claims if points[claim]}
    for point in sorted(filter(None, points.values()), key=lambda p: p["takenAt"], reverse=True):
        if left.issuperset(point["claims"]):  # A whole point also has the versions that ran on it.
            step(f"Restoring {project} from its backup")
            bring_back.switch(client, project, point["name"], node, path)
        else:
            for claim in sorted(left.intersection(point["claims"])):
                step(f"Restoring the claim {claim} of {project} from its backup")
                _recover(client, project, claim, node)
        left -= {*point["claims"]}
    if lacking := sorted(claim for claim in claims if not points[claim]):
        commands = "; ".join(f"edgek volume recover {project}/{claim}" for claim in lacking)
        message = "; ".join(["some of its data was only on the old host", *history["unread"]])
        raise Failure(message, f"to choose a copy or to start empty, run: {commands}")


def _recover(client: Client, project: str, claim: str, node: str) -> None:
    """Do what `edgek volume recover` does with the claim's newest backup. Raises Failure."""
    place = snapshots.parse_claim(claim, project)
    items = client.get(snapshots.url("recover", place, backups="true"))["items"]
    own = [item for item in items if item["kind"] == copies.BACKUP and not item["foreign"]]
    if not own:
        raise Failure(f"the backups of the claim {claim} cannot be read any more")
    chosen = max(own, key=lambda item: str(item["time"]))
    query = {"from": chosen["id"], "node": node, "force": "true"}
    with progress_bar() as bar:
        list(snapshots.records("POST", snapshots.url("recover", place, **query), bar.show))
    client.close()  # The agent may have dropped the idle connection.
