"""Finds the next older version of a file that is the same in the chosen point as it is now."""

from __future__ import annotations

import hashlib
import shlex
from contextlib import suppress

from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.routes.file_sessions import session_at
from edgek.procedures import chooser, local_time, points
from edgek.procedures.restore import choice, one_file
from edgek.storage.trees.errors import Refused

READ_BYTES_MAX = 256 << 20  # of all versions together, which may come over a slow link


def advice(client: Client, path: str, plan: one_file.FileRestorePlan, console: Console) -> str:
    """Name the newest good point before the plan's in which the path differs. If the search fails
    or would read too much, say where the points are listed."""
    project = plan.options.project
    options = plan.options._replace(dry_run=True)
    with suppress(Failure, Refused, OSError):
        history = points.whole_history(client, project, console)
        every = choice.up_to(history, None)
        chosen = next((it for it in (*every, *history["items"]) if it["name"] == plan.point), None)
        older = (it for it in every if chosen and it["takenAt"] < chosen["takenAt"])
        present, read_bytes = b"", _size(plan)
        for point in filter(chooser.is_good, older):
            try:
                other = one_file.plan_from(client, point["name"], path, options, console)
            except one_file.NotInPoint:
                continue
            if _size(other) == _size(plan):
                read_bytes += _size(other)
                if read_bytes > READ_BYTES_MAX:
                    break
                present = present or _digest(plan)
                if _digest(other) == present:
                    continue
            command = f"edgek project restore {project} {point['name']} --file {shlex.quote(path)}"
            return f"It differs in the point of {local_time.show(point['takenAt'])}: {command}"
        else:
            return "No older good point has another version of it."
    return f"An older point may have another version; `edgek project history {project}` lists them."


def _size(plan: one_file.FileRestorePlan) -> int:
    """Return the bytes that `_digest` has to fetch."""
    return plan.step.found["size"] if isinstance(plan.step, one_file.PutBack) else 0


def _digest(plan: one_file.FileRestorePlan) -> bytes:
    """Return a hash of the names, link targets and contents at the path in the plan's point."""
    step = plan.step
    if isinstance(step, one_file.ReplaceOwnFile):
        return hashlib.sha256(step.content).digest()
    assert isinstance(step, one_file.PutBack)
    digest = hashlib.sha256()
    with session_at(step.source.url("read")) as reading:
        for record in reading.until("done"):
            digest.update(ascii([record.get(key) for key in ("op", "name", "target")]).encode())
            for data in reading.receive_data() if record["op"] == "file" else ():
                digest.update(data)
    return digest.digest()
