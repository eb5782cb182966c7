"""Finds one file or folder of a project's point, for the program `storage/point_files.py`."""

from __future__ import annotations

import json
import re
from collections.abc import AsyncIterator, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path, PurePosixPath

from edgek.api.document import Doc
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.meta import ObjectKey
from edgek.errors import BadRequest, Unavailable
from edgek.projects.recovery.fetched_points import OtherPoint
from edgek.storage import programs
from edgek.storage.context import DIRECTORY
from edgek.storage.copies.interface import copy_name
from edgek.storage.local import room
from edgek.storage.offsite import layout, read_cache, reader, restoring, sender
from edgek.storage.offsite.sizes import Size
from edgek.storage.operations import other_points
from edgek.storage.operations.context import Context, node_volumes
from edgek.storage.point_files import JOURNALS, shown
from edgek.storage.programs import Send, python_module
from edgek.util import progress

_LABEL_CHARS_MAX = 160


def normalized(path: str) -> str:
    """Return a path in a volume without `.` and a leading slash. Raises BadRequest."""
    parts = PurePosixPath("/", path).parts[1:]
    if ".." in parts or "\0" in path:
        raise BadRequest(f"{path!r:.200} leads outside the volume")
    return "/".join(parts) or "."


def command(
    verb: str,
    root: Path,
    path: str,
    mounts: Sequence[Mapping[str, object]] = (),
    left_out: Sequence[str] = (),
    trash: Doc | None = None,
) -> list[str]:
    """Return the command line of the program. `read` omits what is `left_out` below the path.
    `put` says which of the `mounts` are of a file, and moves what it replaces to the `trash`."""
    job = {"verb": verb, "root": str(root), "path": path}
    options = {"mounts": mounts, "left_out": left_out, "trash": trash}
    return [*python_module("edgek.storage.point_files"), json.dumps(job | options)]


async def trash_for(context: Context, volume: PersistentVolume, claim: ObjectKey) -> Doc | None:
    """Return the arguments of `Replaced.move_to_trash`, or None if replaced files must stay.

    Those of a single file stay beside it, which is outside the volume already."""
    if volume.only():
        return None
    local = await node_volumes(context)
    directory = local.directory_for(volume) or str(context.config.state_dir / DIRECTORY)
    try:
        await local.copies.prepare(directory, shared=local.directories().get(directory, False))
        usable_bytes = await room.require(local, directory, 0, "keep the replaced files")
    except Unavailable:  # Its disk is missing.
        return None
    label = f"{claim.namespace}-{claim.name}"[:_LABEL_CHARS_MAX]
    return {"directory": directory, "label": label, "usable_bytes": usable_bytes}


async def has(context: Context, argv: Sequence[str]) -> Doc:
    """Ask the program `argv` whether a restore point has a path, and return its answer."""

    async def request(send: Send) -> None:
        await send(b'{"op": "request"}\n')

    code, output, errors = await programs.run(context.pod_io.start_as_root, argv, request)
    if code:
        raise Unavailable(f"read the point: {errors or code}")
    answer = json.loads(output.splitlines()[0])
    if answer.pop("op") == "error":
        raise BadRequest(shown(answer["message"]))
    return dict(answer)


@asynccontextmanager
async def in_snapshot(context: Context, uid: str, point: str) -> AsyncIterator[Path]:
    """Yield the directory of a claim's snapshot on this node."""
    local = await node_volumes(context)
    async with local.snapshots.opened(uid, point):
        yield await local.copies.path(copy_name(uid, point))


async def has_in_backup(context: Context, other: OtherPoint, claim: str, path: str) -> Doc:
    """Return what `has` would, from the repository's list of files. Raises BadRequest for a link,
    because that list does not say where it leads."""
    rest = b""
    found: Doc = {"exists": False, "size": 0, "journal": ""}
    wanted = PurePosixPath("/", layout.DATA, path)
    journals = [f"{wanted}{suffix}" for suffix in JOURNALS]
    # restic lists each byte that is not UTF-8 as U+FFFD.
    listed = PurePosixPath(re.sub("[\udc80-\udcff]", "\ufffd", str(wanted)))

    async def count(data: bytes) -> None:
        nonlocal rest
        *lines, rest = (rest + data).split(b"\n")
        for node in map(json.loads, lines):
            place = PurePosixPath(node.get("path", "/"))
            if place == listed and node.get("type") == "symlink":
                found["isLink"] = True
            if place.is_relative_to(listed):
                found.update(exists=True, size=found["size"] + node.get("size", 0))
            elif str(place).removeprefix(str(listed)) in JOURNALS and node.get("size"):
                found["journal"] = place.name

    access = other_points.access_to(context, other.schedule)
    args = "ls", "--json", "--no-lock", "--recursive", other.parts[claim].snapshot, str(wanted)
    key = access.identity(), args
    if known := read_cache.recall(key):
        return dict(known)
    with progress.step("Looking for the file"):
        await sender.run(context.pod_io.start_as_root, access, *args, *journals, output=count)
    if "isLink" in found:
        hint = "name the path that it leads to, or for the link itself, the folder that holds it"
        raise BadRequest(f"{shown(path)} is a symbolic link in that backup", hint=hint)
    whole = await reader.size(context.pod_io.start_as_root, access, other.parts[claim].snapshot)
    holes_bytes = whole.full_bytes - whole.used_bytes  # They may all be in this path.
    found["roomBytes"] = max(0, found["size"] - holes_bytes)
    read_cache.keep(key, found)
    return dict(found)


@asynccontextmanager
async def in_backup(
    context: Context, other: OtherPoint, claim: str, path: str, volume: PersistentVolume | None
) -> AsyncIterator[Path]:
    """Yield a temporary directory with only that path of a backup. It is on the disk of
    the claim's snapshots, if the claim's `volume` is on this node."""
    local = await node_volumes(context)
    is_here = volume is not None and volume.node() == context.config.node_name
    directory = local.directory_for(volume) if volume and is_here else ""
    directory = directory or str(context.config.state_dir / DIRECTORY)
    found = await has_in_backup(context, other, claim, path)
    patterns = [layout.escaped(str(PurePosixPath("/", layout.DATA, path)))]
    args = [other.parts[claim].snapshot]
    access = other_points.access_to(context, other.schedule)
    start = context.pod_io.start_as_root
    size = Size(found["size"], found["roomBytes"])
    async with restoring.running(local), local.ledger.staging(directory) as staged:
        await reader.restore(start, access, local, directory, staged, args, size, patterns=patterns)
        yield staged / layout.DATA
