"""Carries out root's steps for a home in this process, and encodes them for `edgek host home`."""

from __future__ import annotations

import json
from base64 import b64decode, b64encode
from collections.abc import Mapping

from edgek.host.install import project_home, project_rename
from edgek.host.install.project_home import Request
from edgek.procedures.install_errors import as_failure

STEPS = ("survey", "write", "examine", "set-aside", "look", "rename", "release")
REVOKING = ("rename", "release")


def encode(request: Request) -> bytes:
    files = {name: b64encode(content).decode() for name, content in request.files.items()}
    return json.dumps({**request._asdict(), "files": files}).encode()


def decode(text: str) -> Request:
    fields = json.loads(text)
    fields["files"] = {name: b64decode(text) for name, text in fields["files"].items()}
    return Request(**{key: fields[key] for key in Request._fields if key in fields})


def carry_out(step: str, request: Request) -> Mapping[str, object]:
    """Return the answer of `edgek host home`. Raises Failure."""
    with as_failure():
        if step == "survey":
            return project_home.survey(request)
        if step == "examine":
            return project_home.examine(request.data)
        if step == "set-aside":
            return project_home.set_aside(request.data)
        if step == "look":
            return project_rename.look(request)
        if step == "rename":
            project_rename.rename(request)
            return {"notes": []}
        if step == "release":
            return {"notes": project_rename.release(request)}
        return {"keptAside": project_home.write(request)}
