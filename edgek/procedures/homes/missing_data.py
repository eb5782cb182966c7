"""Keeps a grant from creating an empty folder in place of one that a project has used.

The agent never creates such a folder, but would start the services on it. Root runs this.
"""

from __future__ import annotations

import json
import os
import shlex
from contextlib import suppress
from pathlib import Path

from edgek.api.kinds.persistentvolumeclaim import FOLDER
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.host.install.grants.refusals import settings
from edgek.host.install.system import STATE
from edgek.util.files import FILE_BYTES_MAX


def refuse_to_create(path: Path) -> None:
    """Raise Failure if creating this path, which has no links, would create such a folder."""
    missing = [str(each) for each in (path, *path.parents) if not os.path.lexists(each)]
    projects = _used_folders() if missing else {}
    for folder in filter(projects.__contains__, missing):
        project = projects[folder]
        raise Failure(
            f"nothing was changed: {folder} had the data of {project}, and is missing",
            f"if you have renamed the project's folder, run `edgek project move {project} "
            f":NEW-PATH`; to restore it or to start empty, stop the project and run "
            f"`sudo mkdir -p {shlex.quote(folder)}` first",
        )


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
