"""Writes the whole cluster into one encrypted file, which gets its name once it is verified.

The objects are read first, so they are from an earlier moment than the volumes.
"""

from __future__ import annotations

import json
import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from itertools import chain
from typing import Any

from edgek.api.document import Doc, annotations_of
from edgek.client import kinds
from edgek.client.console import Console
from edgek.client.failure import Failure
from edgek.client.following import poll
from edgek.client.http import Client
from edgek.client.routes import backups
from edgek.client.watching import Deadline
from edgek.procedures.backups import age, archive, omissions
from edgek.procedures.backups.archive import Backup, BackupFile
from edgek.procedures.hosts import local_files
from edgek.storage.offsite import layout

RESTARTS_MAX = 3  # of a backup whose volumes are moved or restored meanwhile
ARRIVAL_S = 120.0


class _VolumeChanged(Exception):
    """A volume was replaced after the backup had listed it."""


@dataclass(frozen=True)
class BackupFileOptions:
    path: str
    passphrase: bytes = field(repr=False)
    volumes: bool = False
    skip_static: bool = False
    partial: bool = False  # It goes on without what cannot be read.
    bytes_per_s: int = 0


def run(client: Client, options: BackupFileOptions, console: Console) -> tuple[Backup, Doc]:
    """Return the file's contents and the agent's listing, which has warnings. Raises Failure."""
    write = partial(_write, client, options, console)
    for _ in range(RESTARTS_MAX):
        try:
            return _create(options, partial(write, may_restart=True), console)
        except _VolumeChanged as change:
            console.note(f"Starting again, because {change}.")
    return _create(options, write, console)


def _create(
    options: BackupFileOptions, write: Callable[[archive.Writer], Doc], console: Console
) -> tuple[Backup, Doc]:
    path, passphrase = options.path, options.passphrase
    _check_target(path)
    with local_files.draft(path) as file:
        with age.encrypting(file, passphrase, path) as plain:
            about = write(archive.Writer(plain))
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)  # Verify what the disk has.
        found = BackupFile(file, path, passphrase).verified(console)
        if found.missing and os.path.exists(path):
            raise Failure(
                f"write {path}: it exists, and the new backup lacks {found.missing[0]}",
                "a partial backup never replaces a file; choose another name",
            )
        _keep_newer(path, found)
    return found, about


def _keep_newer(path: str, found: Backup) -> None:
    """A file that was written after a replica's last pass may have what the replica lacks."""
    for item in (item for item in found.volumes if "replica" in item and os.path.exists(path)):
        if os.path.getmtime(path) > datetime.fromisoformat(item["replica"]["time"]).timestamp():
            gap, hint = omissions.gaps(found)[item["name"]], "choose another name"
            raise Failure(f"write {path}: it exists and may have newer data: {gap}", hint)


def _check_target(path: str) -> None:
    if path == "-" or path.endswith("/") or (os.path.exists(path) and not os.path.isfile(path)):
        raise Failure(f"write {path}: expected the name of a regular file")
    with suppress(FileNotFoundError), open(path, "rb") as file:
        if not b"age-encryption.org/".startswith(file.read(19)):
            hint = "choose another name, or remove that file"
            raise Failure(f"write {path}: it exists and is not a backup", hint)


def _write(
    client: Client,
    options: BackupFileOptions,
    console: Console,
    writer: archive.Writer,
    may_restart: bool = False,
) -> Doc:
    """Return the agent's listing. With `may_restart`, raises _VolumeChanged."""
    with backups.download(client, "cluster") as answer:
        lines = answer.lines()
        about: Doc = json.loads(next(lines))
        header = {"format": archive.FORMAT, **about["header"], "withVolumes": options.volumes}
        writer.add_json(archive.HEADER, header)
        writer.add_stream(archive.CLUSTER, (line + b"\n" for line in lines))
    contents: dict[str, list[Any]] = {"images": [], "volumes": [], "missing": []}
    facts = dict(about.get("missingFacts", {}))

    def lack(problem: str) -> None:
        if not options.partial:
            raise Failure(f"cannot back up {problem}", "--partial writes a backup without it")
        contents["missing"].append(problem)

    def add(group: str, path: str, what: str, item: Doc, **query: str) -> None:
        try:
            with ExitStack() as stack:
                source, more = _open(stack, client, group, query)
                data = archive.transfer(console, what, source, options.bytes_per_s)
                size = writer.add_stream(path, data)
        except Failure as failure:
            if may_restart and group == "volumes" and _wait_if_replaced(client, item["name"]):
                raise _VolumeChanged(f"{what} was moved, restored or deleted meanwhile") from None
            cut = f"the transfer broke off; `journalctl -u edgek` on node {item['node']} says why"
            problem = f"{what}: {cut if failure.reason == 'Disconnected' else failure.message}"
            lack(problem)
            facts[problem] = layout.subject(group, item)
        else:
            contents[group].append({**item, **more, "path": path, "sizeBytes": size})

    for problem in about["missing"]:
        lack(problem)
    # Volumes come first, so that their data is as close as possible to the objects in time.
    for item in about["volumes"] if options.volumes else ():
        if not (options.skip_static and item.get("unasked")):
            what = f"the volume {omissions.volume_name(item)}"
            add("volumes", f"volumes/{item['name']}", what, item, volume=item["name"])
    for number, item in enumerate(about["images"]):
        query = {"id": item["id"], "node": item["node"]}
        add("images", f"images/{number}", f"image {item['name']}", item, **query)
    writer.finish({**contents, "missingFacts": facts})
    return about


def _wait_if_replaced(client: Client, name: str) -> bool:
    """Return whether a volume is gone, was given up, or has only now received its data. Wait a
    while for data that is still being put in place."""
    from edgek.api.kinds.persistentvolume import DISCARD, FROM_COPY  # It is slow to import.

    read = partial(client.get, kinds.find("PersistentVolume").path("", name))
    try:
        volume = read()
        marks = annotations_of(volume)
        if FROM_COPY not in marks:
            return DISCARD in marks or "deletionTimestamp" in volume["metadata"]
        later = poll(read, Deadline(ARRIVAL_S))
        return any(FROM_COPY not in annotations_of(each) for each in later)
    except Failure as failure:
        return failure.reason == "NotFound"


def _open(
    stack: ExitStack, client: Client, group: str, query: dict[str, str]
) -> tuple[Iterator[bytes], Doc]:
    """Return the archive of an image or a volume. If a volume is lost, return that of its replica,
    and the replica's description."""
    try:
        chunks = stack.enter_context(backups.download(client, group, **query)).chunks()
        return chain([next(chunks, b"")], chunks), {}
    except Failure as failure:
        if group != "volumes":
            raise
        first = failure
    stack.close()
    try:
        chunks = stack.enter_context(backups.download(client, "replicas", **query)).chunks()
        head = b""
        for chunk in chunks:
            line, end, rest = (head := head + chunk).partition(b"\n")
            if end:
                return chain([rest], chunks), {"replica": json.loads(line)}
    except Failure as failure:
        if failure.reason != "NotFound":
            raise Failure(
                f"{first.message}; nor can its replica be read: {failure.message}"
            ) from None
    raise first
