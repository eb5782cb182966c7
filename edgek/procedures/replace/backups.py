"""Gives the claims that have no copy on a host their newest backup."""

from __future__ import annotations

from collections.abc import Collection

from edgek.api.document import Doc
from edgek.api.kinds.persistentvolume import NODE
from edgek.cli.console import Terminal
from edgek.cli.projects import agent
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.procedures.hosts.ssh import step
from edgek.procedures.replace import copies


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
    by_name = {point["name"]: point for point in points.values() if point}
    node = _node_of_the_rest(client, project, claims, node)
    for name in sorted(by_name, key=lambda name: by_name[name]["takenAt"], reverse=True):
        step(Terminal(), f"Restoring {project} from its backup")
        _switch(client, project, name, claims, node, path)
    if lacking := sorted(claim for claim in claims if not points[claim]):
        commands = "; ".join(f"edgek volume recover {project}/{claim}" for claim in lacking)
        message = "; ".join(["some of its data was only on the old host", *history["unread"]])
        raise Failure(message, f"to choose a copy or to start empty, run: {commands}")


def _switch(
    client: Client, project: str, point: str, lost: Collection[str], node: str, path: str
) -> None:
    """Give the point's lost claims its data. Raises Failure if the agent would replace others."""
    plan = agent.call(client, "POST", project, "restore", point=point, node=node, dryRun="All")
    if "lostNodes" not in plan:
        raise Failure(f"{node} has not found that the data is lost", "see: edgek status")
    for claim in (claim["name"] for claim in plan["claims"] if claim["name"] not in lost):
        hint = f"see: edgek why pvc/{claim} -n {project}"
        raise Failure(f"the claim {claim} is not usable yet, and a backup would replace it", hint)
    agent.begin_restore(client, plan, node=node, path=path, force="true")


def _node_of_the_rest(client: Client, project: str, lost: Collection[str], new: str) -> str:
    """Return the node to which the other claims have failed over, or else the new one. A project
    moves from one node only."""
    claims = client.get(kinds.find("PersistentVolumeClaim").path(project))["items"]
    names = {c["spec"].get("volumeName") for c in claims if c["metadata"]["name"] not in lost}
    volumes = client.get(kinds.find("PersistentVolume").path(""))["items"]
    marks = (
        v["metadata"].get("annotations", {}) for v in volumes if v["metadata"]["name"] in names
    )
    return min({str(each[NODE]) for each in marks if each.get(NODE)} - {new}, default=new)
