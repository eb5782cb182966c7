"""Words what data stays behind on a host that leaves the cluster."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import closing, suppress
from pathlib import Path
from urllib.parse import quote

from edgek.api.document import Doc
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import cluster

_KINDS = {"bound": "volume", "released": "released volume"}


def ask(client: Client, node: str) -> Doc:
    """Return what removing the node would strand."""
    found = cluster.get(client, f"removals/{quote(node, safe='')}")
    found["snapshots"] = []
    with suppress(Failure):  # Only the hosts that answer know their snapshots.
        found["snapshots"] = cluster.get(client, "volumes/snapshots")["items"]
    return found


def of_this_host(below: Path | None = None) -> list[str]:
    """Return the claims whose volumes are on this host, as far as its agent says.

    With `below`, leave out those whose data lies outside that folder."""
    with suppress(Failure), closing(Client()) as client:
        node = cluster.get(client, "cluster")["node"]
        volumes = cluster.get(client, f"removals/{node}")["volumes"]
        if below:
            docs = client.get("/api/v1/persistentvolumes")["items"]
            outside = {doc["metadata"]["name"] for doc in docs if _is_outside(doc, below)}
            volumes = [volume for volume in volumes if volume["name"] not in outside]
        return [_claim(volume) for volume in volumes if volume["claim"]]
    return []


def _is_outside(volume: Doc, folder: Path) -> bool:
    source = volume["spec"].get("hostPath") or volume["spec"].get("local")
    return bool(source) and not Path(source["path"]).resolve().is_relative_to(folder.resolve())


def lines(found: Doc) -> Iterator[str]:
    node, snapshots = found["node"], found["snapshots"]
    for volume in found["volumes"]:
        if not volume["claim"]:
            yield f"the volume {volume['name']}, which no claim uses, stays on {node}"
            continue
        claim = _claim(volume)
        left = [_copy(copy) for copy in volume["copies"]] + [
            _copy({**each, "kind": "snapshot", "time": each["takenAt"], "reachable": True})
            for each in snapshots
            if _claim(each) == claim and each["node"] != node
        ]
        yield f"claim {claim} loses its volume, which stays on {node}"
        yield from (f"  left: {copy}" for copy in left)
        if not left:
            yield "  no copy on another node is known"
        yield f"  to list its copies and go on from one: edgek volume recover {claim}"
    for replica in found["replicas"]:
        yield f"claim {_claim(replica)} loses the copy of its replica {replica['name']}"
    for each in (each for each in snapshots if each["node"] == node):
        yield f"claim {_claim(each)} loses its snapshot {each['name']}"


def _claim(item: Doc) -> str:
    return f"{item['namespace']}/{item['claim']}"


def _copy(copy: Doc) -> str:
    where = f"on node {copy['node']}" + ("" if copy["reachable"] else " (unreachable)")
    when = f", with the data of {copy['time']}" if copy["time"] else ""
    return f"the {_KINDS.get(copy['kind'], copy['kind'])} {copy['name']} {where}{when}"
