"""Has hosts try a repository, and gives the agent a repository's directory on this host."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
from collections.abc import Iterable, Mapping
from contextlib import closing
from urllib.parse import urlencode

from edgek.cli.backup import common
from edgek.cli.client.http import Client
from edgek.cli.failure import Failure
from edgek.document import Doc
from edgek.storage.offsite import states


def probe(node: str, address: str, secret: Mapping[str, str], *, create: bool = False) -> Doc:
    """Return the answer of `storage/offsite/probe.py` on that node. Raises Failure."""
    query = urlencode({"node": node, **({"create": "true"} if create else {})})
    body = json.dumps({"repository": address, "secret": dict(secret)}).encode()
    with closing(Client()) as client:
        return client.request("POST", f"{common.PATH}/probe?{query}", body).json()


def require_programs(answers: Iterable[Doc]) -> None:
    """Raise Failure, with the command for each host, if restic or ssh is missing."""
    lacking = [answer for answer in answers if answer["state"] == states.NO_PROGRAM]
    if lacking:
        nodes = " and ".join(answer["node"] for answer in lacking)
        commands = (f"on {answer['node']}, run: {answer['message']}" for answer in lacking)
        message = f"nothing was changed: backups need a program that is missing on {nodes}"
        raise Failure(message, "\n  ".join(commands))


def directory_command(path: str, answer: Doc) -> list[str]:
    """Return root's command that makes the directory the agent's, or [] if it is already.

    Raises Failure if the directory is out of reach, or has other files than a repository's."""
    nearest, node = answer["disk"]["nearest"], answer["node"]
    uid, gid = str(answer["uid"]), str(answer["gid"])
    if answer["state"] == states.BLOCKED:
        hint = f"mount the disk below /mnt, or run: sudo chmod o+x {shlex.quote(nearest)}"
        raise Failure(f"the user edgek may not enter {nearest} on {node}", hint)
    if answer["state"] == states.NO_DIRECTORY:
        if nearest != os.path.dirname(path):
            hint = "mount its disk, or correct the path"
            raise Failure(f"there is no directory {os.path.dirname(path)} on {node}", hint)
        return ["install", "-d", "-m", "700", "-o", uid, "-g", gid, "--", path]
    if answer["state"] != states.CLOSED:
        return []
    if Client().remote:
        raise Failure(f"the user edgek may not write to {path} on {node}", "run this on that host")
    names = {*_as_root(["ls", "-A", "--", path]).splitlines()}
    if names and not {"config", "keys"} <= names:
        hint = f"name a directory of its own, such as {os.path.join(path, 'edgek')}"
        raise Failure(f"{path} has files, and is no restic repository", hint)
    return ["chown", "-RH", f"{uid}:{gid}", "--", path]


def shown(command: list[str]) -> str:
    return shlex.join(["sudo", *command])


def run(command: list[str], node: str) -> None:
    """Run a `directory_command`. Raises Failure."""
    if Client().remote:
        raise Failure("the repository needs a directory", f"run on {node}: {shown(command)}")
    _as_root(command)


def _as_root(command: list[str]) -> str:
    argv = command if os.geteuid() == 0 else ["sudo", *command]
    try:
        return os.fsdecode(subprocess.run(argv, stdout=subprocess.PIPE, check=True).stdout)
    except (OSError, subprocess.CalledProcessError):
        hint = "correct what it says above, or run this command as root"
        raise Failure(f"`{shown(command)}` failed", hint) from None
