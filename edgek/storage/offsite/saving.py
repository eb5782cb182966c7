"""Runs `restic backup` on files that may be changing. It runs in the worker."""

from __future__ import annotations

import json
import os
import time
from collections.abc import Sequence
from typing import NamedTuple

from edgek.storage.offsite import layout
from edgek.storage.offsite.restic import Restic
from edgek.storage.worker import host, listing
from edgek.storage.worker.wire import Failed


class SaveResult(NamedTuple):
    snapshot: str  # its id
    lost_files: bool  # whether files vanished while they were read


def save(
    program: Restic, args: Sequence[str], source: str, has_files: bool, had_files: bool
) -> SaveResult:
    """Run `restic backup`. Return the snapshot's id, and whether files vanished meanwhile."""
    if had_files and not has_files:
        hint = "mount its disk or restore it; if it is meant to be empty, create any file in it"
        raise Failed("it has no files, but had some in its last backup", hint)
    if not has_files:
        args = [*args, f"--tag={layout.EMPTY}"]
    # restic 0.14 reports a file that it sends again after a repair like one that it cannot read.
    for _ in range(1 if "--force" in args else 2):
        began = time.time()
        done = program.back_up(*args, "--", source, show=show)
        errors = (e for e in done.errors.splitlines() if e.startswith(b'{"message_type":"error"'))
        paths = filter(None, (json.loads(error).get("item") for error in errors))
        path = next((item for item in paths if not _was_replaced(item, began)), "")
        if not path:
            return SaveResult(layout.new_id(done.summary), lost_files=bool(done.code))
    path = path.removeprefix(f"{host.SCRATCH}/{source}/")
    raise Failed(f"{path} cannot be read", "check its disk, and that edgek may read it")


def show(done_bytes: int, total_bytes: int) -> None:
    """Report restic's progress to the agent."""
    print(json.dumps({"done_bytes": done_bytes, "total_bytes": total_bytes}), flush=True)


def _was_replaced(path: str, since: float) -> bool:
    """Return whether a file is gone, or has changed after `since` and is readable.

    restic also complains of a file that has been removed, and perhaps created again.
    """
    try:
        return os.lstat(path).st_ctime >= since and os.access(path, os.R_OK)
    except OSError as error:
        return listing.is_gone(error) and "\ufffd" not in path  # JSON garbles what is not UTF-8.
