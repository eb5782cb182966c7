"""Keeps a grant from creating an empty folder in place of one that a project has used.

The agent never creates such a folder, but would start the services on it. Root runs this.
"""

from __future__ import annotations

import json
import os
import shlex
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path

from edgek.api.kinds.persistentvolumeclaim import FOLDER
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes import cluster
from edgek.host.install.grants.refusals import settings
from edgek.host.install.system import STATE
from edgek.util.files import FILE_BYTES_MAX


def refuse_to_create(path: Path, granted: Collection[Path]) -> None:
    """Raise Failure if creating this path, which has no links, would create such a folder. The
    `granted` folders did exist."""
    missing = [str(each) for each in (path, *path.parents) if not os.path.lexists(each)]
    if not missing:
        return
    removed = [folder for folder in granted if str(folder) in missing]
    projects = _mounted_folders(removed) | _used_folders()
    for folder in filter(projects.__contains__, missing):
        project = projects[folder]
        raise Failure(
            f"nothing was changed: {folder} had the data of {project}, and is missing",
            f"put it back; if you have renamed the project's folder, run "
            f"`edgek project move {project} :NEW-PATH`; to restore it or to start empty, stop the "
            f"project and run `sudo mkdir -p {shlex.quote(folder)}` first",
        )


def _mounted_folders(folders: Collection[Path]) -> dict[str, str]:
    """Return the project of each of these folders in which a pod of this host has a host path."""
    found: dict[str, str] = {}
    with suppress(Failure):
        client = Client()
        node = cluster.get(client, "cluster")["node"] if folders else ""
        pods = client.get(kinds.find("Pod").path())["items"] if node else ()
        for pod in (it for it in pods if it["spec"].get("nodeName") == node):
            for volume in (it for it in pod["spec"].get("volumes", ()) if "hostPath" in it):
                tops = filter(Path(volume["hostPath"]["path"]).is_relative_to, folders)
                found |= dict.fromkeys(map(str, tops), pod["metadata"]["namespace"])
    return found


def _used_folders() -> dict[str, str]:
    """Return the project of each data folder that was used here, or {} while the agent is down."""
    from edgek.storage.context import VOLUMES_FILE

    file = Path(settings().get("state_dir", STATE), VOLUMES_FILE)
    with suppress(Failure, OSError, ValueError):
        with open(os.open(file, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK), "rb") as stream:
            uids = json.loads(stream.read(FILE_BYTES_MAX)).get("static", ())
        client = Client()
        volumes = client.get(kinds.find("pv").path())["items"]
        used = {it["metadata"]["name"] for it in volumes if it["metadata"]["uid"] in uids}
        return {
            claim["metadata"].get("annotations", {}).get(FOLDER, ""): claim["metadata"]["namespace"]
            for claim in client.get(kinds.find("pvc").path())["items"]
            if claim["spec"].get("volumeName") in used
        }
    return {}
