"""Lists the grants that a Compose project lacks on the host where the command runs."""

from __future__ import annotations

import io
import json
import os
import shlex
from collections.abc import Sequence
from contextlib import redirect_stderr
from typing import TYPE_CHECKING

from edgek.api.document import Doc
from edgek.client.http import Client
from edgek.procedures.manifests import survey
from edgek.procedures.manifests.reader import Reader
from edgek.projects.compose import needs

if TYPE_CHECKING:
    from edgek.procedures.manifests.closed_mounts import Closed

_APPLY = "/apis/edgek.dev/v1/apply"


def note_closed(reader: Reader, docs: Sequence[Doc], project: str, node: str) -> list[Closed]:
    """Record for `find` the grants without which a mount is useless. Return the other closed
    mounts: those that serve in part, and those that no grant opens."""
    if not docs or not reader.hosts[project].gives_grants:
        return []
    from edgek.host.install.grants import ledger  # These load only on Linux.
    from edgek.host.mounts.folders import Folders
    from edgek.procedures.install_errors import as_failure
    from edgek.procedures.manifests import closed_mounts

    with as_failure():
        granted = Folders(entry.grant for entry in ledger.recorded() if not entry.pending)
    ungranted = reader.ungranted[project]
    others = []
    for closed in closed_mounts.find(_on_node(docs, node), granted):
        if closed.folder and closed.is_useless:
            ungranted.add_folder(str(closed.folder))
        elif str(closed.path) not in ungranted.closed:  # The translation has warned of those.
            others.append(closed)
    return others


def is_for_file(lack: Doc) -> bool:
    """Return whether the agent names the grant of a folder for what is a file on this host."""
    return any(map(os.path.isfile, survey.folder_arguments(lack)[:1]))


def _on_node(docs: Sequence[Doc], node: str) -> list[Doc]:
    return [doc for doc in docs if needs.pod_of(doc).get("nodeName", node) == node]


def find(client: Client, reader: Reader, docs: Sequence[Doc], project: str, node: str) -> list[str]:
    """Return the commands that give the grants. `docs` are from this command's latest reading."""
    if not reader.hosts[project].gives_grants:
        return []
    local = _on_node(docs, node)
    paths = {mount.path for mount in needs.mounts(local, {})}
    grants = needs.asked_grants([needs.pod_of(doc) for doc in local])
    planned = _planned_lacks(client, docs) if paths or grants else []
    lacks = [lack for lack in planned if _is_asked_for(lack["command"], paths, grants)]
    lacks = survey.with_grants(lacks, {project: reader.ungranted[project]})
    return list(dict.fromkeys(lack["command"] for lack in lacks if not is_for_file(lack)))


def _planned_lacks(client: Client, docs: Sequence[Doc]) -> list[Doc]:
    """Return what the agent finds missing. Errors and warnings are left to the apply."""
    body = json.dumps({"items": docs, "dryRun": True, "plan": True}).encode()
    with redirect_stderr(io.StringIO()):
        answer = client.send("POST", _APPLY, body, {"content-type": "application/json"})
    return list(answer.json().get("lacks", ()))


def _is_asked_for(command: str, paths: set[str], grants: set[str]) -> bool:
    """Return whether a command grants something that the project's files ask for.

    Root does not run a command merely because the agent names it."""
    match shlex.split(command):
        case ["sudo", "edgek", "host", "folder", path, "--keep-owners"]:
            return path in paths
        case ["sudo", "edgek", "host", "device", path]:
            return path in paths
        case ["sudo", "edgek", "host", "host-network", "--lowest-port", _]:
            return "host-network" in grants
        case ["sudo", "edgek", "host", *arguments]:
            return " ".join(arguments) in grants
    return False
