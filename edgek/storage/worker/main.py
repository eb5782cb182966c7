"""The program that works on copies, as root in Podman's user namespace.

It and the modules that it imports use only the standard library and inotify_simple. Its argument is
a job in JSON. The receiver reports a failure on the wire, and the other jobs on stderr.
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Callable

from edgek.storage.worker import host
from edgek.storage.worker.folders import (
    contents,
    differences,
    draft,
    in_place,
    open_files,
    rewind,
    sub_folders,
)
from edgek.storage.worker.transfer import damage, fetched, receiver, sender, skipped, stored
from edgek.storage.worker.wire import Failed, Wire

# The jobs that change nothing, and answer in JSON on stdout.
QUERIES: dict[str, Callable[..., object]] = {
    "find": differences.find,
    "untouched": differences.untouched,
    "differing": differences.differing,
    "losing_metadata": differences.losing_metadata,
    "compare": differences.compare,
    "damage": damage.compare,
    "present": damage.present,
    "unportable": skipped.unportable,
    "digests": contents.digests,
    "compare_digests": contents.compare,
    "open_files": open_files.find,
    "sub_folders": sub_folders.measure,
    "snapshot_cost": rewind.snapshot_cost,
    "rewind_cost": rewind.rewind_cost,
    "rewind_changes": rewind.rewind_changes,
}


def main() -> None:
    """Do the job in the program's argument, and report a failure with its hint."""
    job = json.loads(sys.argv[1])
    wire = Wire()
    do = job.pop("do")
    os.umask(0o077)
    host.widen(0)
    host.widen(1)
    try:
        if job.pop("has_input", False):
            job |= wire.receive()["job"]
        if do == "send":
            sender.send(wire, **job)
        elif do == "receive":
            receiver.receive(wire, receiver.Job(**job))
        elif do == "activate":
            stored.activate(**job)
        elif do == "keep":
            fetched.keep(**job)
        elif do == "refetch":
            damage.refetch(**job)
        elif do == "check":
            in_place.check(**job)
        elif do == "put":
            in_place.put(**job)
        elif do == "make_draft":
            draft.make(**job)
        elif do == "put_draft":
            draft.put(**job)
        elif do == "rewind":
            rewind.rewind(wire, **job)
        elif do == "duplicate":
            stored.duplicate(**job)
        elif do in QUERIES:
            sys.stdout.write(json.dumps(QUERIES[do](**job)))
        elif do == "discard":
            stored.discard(**job)
        else:
            stored.remove(**job)
    except (Failed, OSError) as error:
        if isinstance(error, OSError):
            place = f"{os.fsdecode(error.filename)!r}: " if error.filename else ""
            message = f"{place}{error.strerror or error}"
            hint = ""
            is_denied = do in (*QUERIES, "rewind") and isinstance(error, PermissionError)
        else:
            message, hint = error.args
            is_denied = isinstance(error, in_place.Denied)
        if do == "receive":
            wire.send("error", message=message, hint=hint)
        else:
            failure = {"message": message, "hint": hint, "denied": is_denied}
            os.write(2, json.dumps(failure).encode())
        os._exit(1)  # An ordinary exit would wait for a sync in the background.
