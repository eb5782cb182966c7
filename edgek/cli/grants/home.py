"""`edgek host home`, which other commands run as root on the host that becomes a project's home."""

from __future__ import annotations

import json
import sys
from base64 import b64decode, b64encode

import click

from edgek.api.document import Doc
from edgek.cli.grants import common
from edgek.cli.output import formats
from edgek.cli.output.documents import json_text
from edgek.host.install import project_home
from edgek.host.install.project_home import Request


@click.command(hidden=True)
@click.argument("step", type=click.Choice(["survey", "write", "examine", "set-aside"]))
def home(step: str) -> None:
    """Look at a project's folder or write it, as the JSON on standard input describes it."""
    fields = json.load(sys.stdin)
    fields["files"] = {name: b64decode(text) for name, text in fields["files"].items()}
    request = Request(**{key: fields[key] for key in Request._fields if key in fields})
    formats.write(json_text(carry_out(step, request)))


def encode(request: Request) -> bytes:
    """Return the command's input."""
    files = {name: b64encode(content).decode() for name, content in request.files.items()}
    return json.dumps({**request._asdict(), "files": files}).encode()


def carry_out(step: str, request: Request) -> Doc:
    """Return the command's answer. Raises Failure."""
    with common.as_failure():
        if step == "survey":
            return project_home.survey(request)
        if step == "examine":
            return project_home.examine(request.data)
        if step == "set-aside":
            return project_home.set_aside(request.data)
        return {"keptAside": project_home.write(request)}
