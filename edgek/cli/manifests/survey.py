"""Asks the agent what the translation of a Compose project needs to know."""

from __future__ import annotations

import posixpath
import shlex
from collections.abc import Mapping
from pathlib import Path

from edgek.api import levels
from edgek.api.grant import KEEPS
from edgek.api.kinds.persistentvolume import NODE, ONLY
from edgek.api.kinds.persistentvolumeclaim import FOLDER, FOLDER_NODE
from edgek.cli.client import kinds
from edgek.cli.client.http import Client
from edgek.cli.failure import Failure
from edgek.compose.host import SOURCE, Held, Host
from edgek.document import Doc
from edgek.mounts import folders

FOLDER_LEVEL = levels.ANNOTATIONS["PersistentVolumeClaim"][FOLDER]


def host(client: Client, node: str, project: str) -> Host:
    """`node` is the one whose files this command sees, or "". Raises Failure."""

    def every(kind: str) -> dict[str, Doc]:
        try:
            items = client.get(kinds.find(kind).path(project))["items"]
        except Failure as failure:
            if failure.reason not in ("Forbidden", "NotFound"):
                raise
            return {}
        return {doc["metadata"]["name"]: doc for doc in items}

    claims = [
        c for c in every("PersistentVolumeClaim").values() if {SOURCE, FOLDER} <= {*_marks(c)}
    ]
    volumes = every("PersistentVolume") if claims else {}
    found = Host(folders={_marks(claim)[SOURCE]: _held(claim, volumes) for claim in claims})
    grants = every("Node").get(node, {}).get("status", {}).get("grants", ()) if node else ()
    found.granted = tuple(
        g["name"] for g in grants if g["type"] == folders.FOLDER and KEEPS in g.get("options", ())
    )
    found.has_folder_claims = bool(found.granted) and all(
        name == node or levels.advertised(_marks(member)) >= FOLDER_LEVEL
        for name, member in every("Member").items()
    )
    return found


def _marks(doc: Doc) -> dict[str, str]:
    return doc["metadata"].get("annotations") or {}


def _held(claim: Doc, volumes: Mapping[str, Doc]) -> Held:
    marks = {k: v for k, v in _marks(claim).items() if k in (FOLDER, FOLDER_NODE, ONLY, SOURCE)}
    folder = posixpath.normpath(posixpath.join(marks[FOLDER], marks.get(ONLY, "")))
    node, path = marks.get(FOLDER_NODE, ""), folder
    if volume := volumes.get(claim["spec"].get("volumeName")):
        source = volume["spec"].get("hostPath") or volume["spec"].get("local") or {}
        node = _marks(volume).get(NODE, "")
        path = posixpath.normpath(posixpath.join(source.get("path", ""), marks.get(ONLY, "")))
    return Held(claim["metadata"]["name"], marks, folder, node, path)


def with_grants(lacks: list[Doc], hosts: Mapping[str, Host]) -> list[Doc]:
    """Put the grants that the projects lack in place of those of their single mounts."""
    for project, found in hosts.items():
        for top in map(Path, found.lacking):
            entry = {
                "what": f"a grant for the folder {top}, so that its data can be used and protected",
                "command": folders.command(top, keep_owners=True), "note": "then apply the project",
                "objects": [["Namespace", "", project]], "blocks": False,
            }  # fmt: skip
            lacks = [*(lack for lack in lacks if not _is_for(lack, top)), entry]
    return lacks


def _is_for(lack: Doc, top: Path) -> bool:
    _, found, rest = lack["command"].partition(f" host {folders.FOLDER} ")
    return bool(found) and any(Path(word).is_relative_to(top) for word in shlex.split(rest))
