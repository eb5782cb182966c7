"""Removes snapshots from a repository that is too full for restic's lock. It runs in the worker.

`restic forget` only removes a file for each snapshot. That needs no lock to be safe, since the data
stays until `restic prune`, and it frees the room for that command's lock.

Source: draft-ietf-secsh-filexfer-02, which is version 3 of SFTP.
"""

from __future__ import annotations

import os
import re
import shlex
import struct
import subprocess
import threading
from collections.abc import Sequence
from contextlib import suppress

from edgek.storage.offsite import stall
from edgek.storage.offsite.restic import ENV, Failure, Restic

_INIT, _REMOVE = 1, 13
_VERSION = 3


def snapshots(program: Restic, repository: str, ids: Sequence[str]) -> None:
    """Delete these restic snapshots' files directly, because the repository is too full for restic
    to lock it. `ids` are short ids. Raises Failure or OSError."""
    names = _names(program, ids)
    if repository.startswith("/"):
        for name in names:
            os.unlink(f"{repository}/snapshots/{name}")
    elif folder := re.fullmatch(r"sftp:(?://[^/]*/|[^:]*:)(.*)", repository):
        paths = [os.path.join(folder[1], "snapshots", name) for name in names]
        _remove_over_sftp(program.sftp_command(), paths)
    if _names(program, ids):
        message = f"the repository {repository} is too full for restic to remove anything"
        raise Failure(message, "Full")


def _names(program: Restic, ids: Sequence[str]) -> list[str]:
    """Return the file names of those snapshots that exist. An ambiguous id matches none."""
    every = program.run("list", "snapshots", "--no-lock").decode().split()
    matches = ([name for name in every if name.startswith(id_)] for id_ in ids)
    return [names[0] for names in matches if len(names) == 1]


def _remove_over_sftp(command: str, paths: Sequence[str]) -> None:
    """Ask the server to remove each file. A server that stalls is given up on."""
    packets = [struct.pack(">BI", _INIT, _VERSION)]
    for number, path in enumerate(map(os.fsencode, paths)):
        packets.append(struct.pack(">BII", _REMOVE, number, len(path)) + path)
    with subprocess.Popen(
        shlex.split(command), stdin=subprocess.PIPE, stdout=subprocess.PIPE, env=ENV
    ) as ssh:
        assert ssh.stdin is not None
        assert ssh.stdout is not None
        with suppress(OSError):  # The caller sees which files are left.
            for packet in packets:
                limit = threading.Timer(stall.STALL_S, ssh.kill)
                limit.start()
                try:
                    os.write(ssh.stdin.fileno(), struct.pack(">I", len(packet)) + packet)
                    ssh.stdout.read(int.from_bytes(ssh.stdout.read(4), "big"))
                finally:
                    limit.cancel()
        ssh.kill()
