"""Carries out root's steps for a home in this process, and encodes them for `edgek host home`."""

from __future__ import annotations

import json
import os
from base64 import b64decode, b64encode
from collections.abc import Mapping

from edgek.client.failure import Failure
from edgek.host.install import project_home, project_rename, replica_home
from edgek.host.install.project_home import HomeRequest
from edgek.procedures.hosts import local_files
from edgek.procedures.install_errors import as_failure

GRANTING = ("rename", "release", "keep-replicas")  # These steps change grants.
STEPS = ("survey", "write", "examine", "set-aside", "look", "look-for-replicas", *GRANTING)


def encode(request: HomeRequest) -> bytes:
    files = {name: b64encode(content).decode() for name, content in request.files.items()}
    return json.dumps({**request._asdict(), "files": files}).encode()


def decode(text: str) -> HomeRequest:
    fields = json.loads(text)
    fields["files"] = {name: b64decode(text) for name, text in fields["files"].items()}
    return HomeRequest(**{key: fields[key] for key in HomeRequest._fields if key in fields})


def carry_out(step: str, request: HomeRequest) -> Mapping[str, object]:
    """Return the answer of `edgek host home`. Raises Failure."""
    with as_failure():
        if step in ("survey", "look"):
            return _plan(step, request)
        if step == "examine":
            return project_home.examine(request.data)
        if step == "set-aside":
            return project_home.set_aside(request.data)
        if step == "rename":
            project_rename.rename(request)
            return {"notes": []}
        if step == "release":
            return {"notes": project_rename.release(request)}
        if step == "look-for-replicas":
            return {"problem": replica_home.problem(request)}
        if step == "keep-replicas":
            replica_home.prepare(request)
            return {"notes": []}
        return {"keptAside": project_home.write(request)}


def _plan(step: str, request: HomeRequest) -> Mapping[str, object]:
    """Carry out a step that finds the path without links. Those that write then follow none."""
    real = None
    if os.geteuid() == 0 and os.path.isabs(request.path):
        real = local_files.real_path(request.path)
        for name in request.data if step == "survey" else ():  # These folders get grants.
            local_files.real_path(real / name)
    found = project_home.survey(request) if step == "survey" else project_rename.look(request)
    if real and found["path"] != str(real):
        raise Failure(f"{request.path} now leads to {found['path']}", "run the command again")
    return found
