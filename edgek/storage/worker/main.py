"""The program that works on copies, as root in Podman's user namespace.

It and the modules that it imports use only the standard library and inotify_simple. Its argument is
a job of `jobs.py` in JSON. The receiver reports a failure on the wire, and the others on stderr.
"""

from __future__ import annotations

import json
import os
import sys
from typing import Any

from edgek.storage.trees.errors import shortened
from edgek.storage.worker import host, jobs
from edgek.storage.worker.wire import Denied, Failed, Wire


def main() -> None:
    """Do the job in the program's argument, and report a failure with its hint."""
    arguments = json.loads(sys.argv[1])
    name = arguments.pop("do")
    wire = Wire()
    os.umask(0o077)
    host.widen(0)
    host.widen(1)
    try:
        _run(jobs.named(name), arguments, wire)
    except (Failed, OSError) as error:
        _report(name, error, wire)
        os._exit(1)  # An ordinary exit would wait for a sync in the background.


def _run(job: jobs.Job[..., Any], arguments: dict[str, Any], wire: Wire) -> None:
    if arguments.pop("has_input", False):
        arguments |= wire.receive()["job"]
    if job.kind is jobs.Kind.STREAM:
        job.function(wire, **arguments)
    elif job.kind is jobs.Kind.QUERY:
        sys.stdout.write(json.dumps(job.function(**arguments)))
    else:
        job.function(**arguments)


def _report(name: str, error: Failed | OSError, wire: Wire) -> None:
    if isinstance(error, OSError):
        place = f"{shortened(os.fsdecode(error.filename))!r}: " if error.filename else ""
        message = f"{place}{error.strerror or error}"
        hint = ""
        reads_volume = name == jobs.REWIND.name or jobs.named(name).kind is jobs.Kind.QUERY
        is_denied = reads_volume and isinstance(error, PermissionError)
    else:
        message, hint = error.args
        is_denied = isinstance(error, Denied)
    if name == jobs.RECEIVE.name:
        wire.send("error", message=message, hint=hint)
    else:
        failure = {"message": message, "hint": hint, "denied": is_denied}
        os.write(2, json.dumps(failure).encode())
