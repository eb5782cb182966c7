"""`edgek backup FILE`, `edgek backup verify FILE` and `edgek backup list`."""

from __future__ import annotations

import functools
import json
import os
import sys
import time
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import closing, suppress
from datetime import datetime
from itertools import chain
from typing import Any
from urllib.parse import urlencode

import click

from edgek.api.document import Doc
from edgek.cli import options
from edgek.cli.backup import age, archive, common, repository
from edgek.cli.backup.archive import Backup
from edgek.cli.cluster import common as cluster
from edgek.cli.output import formats as output
from edgek.client import kinds
from edgek.client.failure import Failure, printable
from edgek.client.http import Client
from edgek.procedures.hosts import local_files
from edgek.storage.offsite import layout
from edgek.util.humanize import binary_size, counted

RESTARTS_MAX = 3  # of a backup whose volumes are moved or restored meanwhile
ARRIVAL_S, POLL_S = 120.0, 0.5


class _VolumeChanged(Exception):
    """A volume was replaced after the backup had listed it."""


@click.command(
    epilog=options.examples("""
edgek backup shelf.age --passphrase-file pass.txt             objects, keys and imported images
edgek backup shelf.age --passphrase-file pass.txt --volumes   and the data in volumes
edgek backup verify shelf.age --passphrase-file pass.txt      check it and list its contents
edgek backup list                                             the off-site backups
edgek backup list --repository /mnt/usb --credentials keys/   those in any repository
""")
)
@click.argument("words", metavar="[verify] FILE | list", nargs=-1, required=True)
@common.passphrase_option
@click.option("--volumes", is_flag=True, help="Include the data in volumes and projects' folders.")
@click.option(
    "--skip-static",
    is_flag=True,
    help="Leave out hand-made static volumes, unless their claims ask for a backup.",
)
@click.option(
    "--partial",
    is_flag=True,
    help="Write a new file even if an image or volume cannot be read, and exit with 3.",
)
@common.bandwidth_option
@repository.source_options
@cluster.form_option
def backup(
    words: tuple[str, ...],
    passphrase_file: str | None,
    volumes: bool,
    skip_static: bool,
    partial: bool,
    bytes_per_s: int,
    form: str,
    **source: str | None,
) -> None:
    """Write the whole cluster into one encrypted file, or verify such a file.

    The file gets its name only when it is complete, verified and on disk. `edgek restore` reads it.
    `list` shows the points in time that BackupSchedules have saved; see `edgek help backup`.
    """
    if words == ("list",) and passphrase_file is None:  # With one, it is the name of a file.
        repository.show(source["schedule"], source["repository"], source["credentials"], form)
        return
    if any(value is not None for value in source.values()):
        raise click.UsageError("a repository is only for `list`, which takes no --passphrase-file")
    *verb, path = words
    if verb not in ([], ["verify"]) or words == ("verify",):
        raise click.UsageError("expected FILE, verify FILE or list")
    passphrase = common.passphrase(passphrase_file)
    about: Doc = {"warnings": [], "volumeWarnings": []}  # `_create` adds the agent's listing.
    if verb:
        with common.opened(path) as file:
            found = common.verified(file, passphrase, path)
    else:
        sys.stderr.write(age.warning(passphrase))
        for left in reversed(range(RESTARTS_MAX + 1)):
            write = functools.partial(
                _write,
                volumes=volumes,
                skip_static=skip_static,
                partial=partial,
                bytes_per_s=bytes_per_s,
                may_restart=left > 0,
            )
            try:
                found = _create(path, passphrase, about, write)
                break
            except _VolumeChanged as change:
                sys.stderr.write(printable(f"Starting again, because {change}.\n"))
    left_out = common.left_out(found)
    if form != "text":
        cluster.show({**_summary(found), "leftOut": left_out}, form)
    else:
        output.write(printable(_listing(found) if verb else ""))
        but = f"; {counted(len(left_out), 'place')} with data left out" * bool(left_out)
        output.write(f"{path} {'is intact' if verb else 'written'}: {_totals(found)}{but}\n")
    notes = list(about["warnings"])
    if volumes:
        notes += layout.other_notes(about, {place["volume"] for place in left_out})
    notes += _moments_note(found)
    for gap in (*notes, *(place["message"] for place in left_out), *common.gaps(found).values()):
        sys.stderr.write(printable(f"Warning: {gap}\n"))
    for problem in found.missing:
        sys.stderr.write(printable(f"edgek: the backup lacks {problem}\n"))
    if found.missing:
        raise SystemExit(common.PARTIAL)


def _moments_note(found: Backup) -> list[str]:
    """Return a warning if a project has several volumes in the file, which saves each by itself."""
    counts = Counter(volume["namespace"] for volume in found.volumes)
    projects = ", ".join(sorted(name for name, count in counts.items() if name and count > 1))
    if not projects:
        return []
    return [
        f"the volumes of {projects} are from different moments, so a database may not fit its "
        "uploads; the backups of `edgek protect --to REPOSITORY` are of one instant"
    ]


def _create(
    path: str, passphrase: bytes, about: Doc, write: Callable[[archive.Writer], Doc]
) -> Backup:
    _check_target(path)
    with local_files.draft(path) as file:
        with age.encrypting(file, passphrase, path) as plain:
            about.update(write(archive.Writer(plain)))
        os.fsync(file.fileno())
        os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)  # Verify what the disk has.
        found = common.verified(file, passphrase, path)
        if found.missing and os.path.exists(path):
            raise Failure(
                f"write {path}: it exists, and the new backup lacks {found.missing[0]}",
                "a partial backup never replaces a file; choose another name",
            )
        _keep_newer(path, found)
    return found


def _keep_newer(path: str, found: Backup) -> None:
    """A file that was written after a replica's last pass may have what the replica lacks."""
    for item in (item for item in found.volumes if "replica" in item and os.path.exists(path)):
        if os.path.getmtime(path) > datetime.fromisoformat(item["replica"]["time"]).timestamp():
            gap, hint = common.gaps(found)[item["name"]], "choose another name"
            raise Failure(f"write {path}: it exists and may have newer data: {gap}", hint)


def _check_target(path: str) -> None:
    if path == "-" or path.endswith("/") or (os.path.exists(path) and not os.path.isfile(path)):
        raise Failure(f"write {path}: expected the name of a regular file")
    with suppress(FileNotFoundError), open(path, "rb") as file:
        if not b"age-encryption.org/".startswith(file.read(19)):
            hint = "choose another name, or remove that file"
            raise Failure(f"write {path}: it exists and is not a backup", hint)


def _write(
    writer: archive.Writer,
    volumes: bool,
    skip_static: bool,
    partial: bool,
    bytes_per_s: int,
    may_restart: bool = False,
) -> Doc:
    """Return the agent's listing. With `may_restart`, raises _VolumeChanged."""
    with closing(Client()) as client:
        lines = client.stream(f"{common.PATH}/cluster").lines()
        about: Doc = json.loads(next(lines))
        header = {"format": archive.FORMAT, **about["header"], "withVolumes": volumes}
        writer.add_json(archive.HEADER, header)
        writer.add_stream(archive.CLUSTER, (line + b"\n" for line in lines))
    contents: dict[str, list[Any]] = {"images": [], "volumes": [], "missing": []}
    facts = dict(about.get("missingFacts", {}))

    def lack(problem: str) -> None:
        if not partial:
            raise Failure(f"cannot back up {problem}", "--partial writes a backup without it")
        contents["missing"].append(problem)

    def add(group: str, path: str, what: str, item: Doc, **query: str) -> None:
        try:
            with closing(Client()) as client:
                source, more = _open(client, group, urlencode(query))
                size = writer.add_stream(path, common.transfer(what, source, bytes_per_s))
        except Failure as failure:
            if may_restart and group == "volumes" and _wait_if_replaced(item["name"]):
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
    for item in about["volumes"] if volumes else ():
        if not (skip_static and item.get("unasked")):
            add("volumes", f"volumes/{item['name']}", _title(item), item, volume=item["name"])
    for number, item in enumerate(about["images"]):
        query = {"id": item["id"], "node": item["node"]}
        add("images", f"images/{number}", f"image {item['name']}", item, **query)
    writer.finish({**contents, "missingFacts": facts})
    return about


def _wait_if_replaced(name: str) -> bool:
    """Return whether a volume is gone, was given up, or has only now received its data. Wait a
    while for data that is still being put in place."""
    from edgek.api.kinds.persistentvolume import DISCARD, FROM_COPY  # It is slow to import.

    deadline = time.monotonic() + ARRIVAL_S
    was_arriving = False
    while time.monotonic() < deadline:
        try:
            with closing(Client()) as client:
                meta = client.get(kinds.find("PersistentVolume").path("", name))["metadata"]
        except Failure as failure:
            return failure.reason == "NotFound"
        marks = meta.get("annotations", {})
        if FROM_COPY not in marks:
            return was_arriving or DISCARD in marks or "deletionTimestamp" in meta
        was_arriving = True
        time.sleep(POLL_S)
    return False


def _open(client: Client, group: str, query: str) -> tuple[Iterator[bytes], Doc]:
    """Return the archive of an image or a volume. If a volume is lost, return that of its replica,
    and the replica's description."""
    try:
        chunks = client.stream(f"{common.PATH}/{group}?{query}").chunks()
        return chain([next(chunks, b"")], chunks), {}
    except Failure as failure:
        if group != "volumes":
            raise
        first = failure
    client.close()
    try:
        chunks, head = client.stream(f"{common.PATH}/replicas?{query}").chunks(), b""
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


def _title(volume: Doc) -> str:
    return f"the volume {common.volume_name(volume)}"


def _summary(found: Backup) -> Doc:
    kinds = Counter(doc["kind"] for doc in found.objects)
    return {
        **found.header,
        "objects": dict(sorted(kinds.items())),
        "namespaces": sorted(
            {doc["metadata"].get("namespace", "") for doc in found.objects} - {""}
        ),
        "images": found.images,
        "volumes": found.volumes,
        "missing": found.missing,
    }


def _listing(found: Backup) -> str:
    about = _summary(found)
    rows = [
        ("Created:", f"{about['created']} on node {about['node']} by edgek {about['version']}"),
        ("Cluster:", about["cluster"]),
        ("Namespaces:", ", ".join(about["namespaces"])),
        ("Objects:", ", ".join(f"{count} {kind}" for kind, count in about["objects"].items())),
        *(("Image:", f"{i['name']} ({binary_size(i['sizeBytes'])})") for i in found.images),
        *(
            ("Volume:", f"{common.volume_name(v)} ({binary_size(v['sizeBytes'])})")
            for v in found.volumes
        ),
    ]
    return "".join(f"{label:<13}{text}\n" for label, text in rows)


def _totals(found: Backup) -> str:
    volumes = counted(len(found.volumes), "volume")
    return (
        f"{counted(len(found.objects), 'object')}, {counted(len(found.images), 'image')}, "
        f"{volumes if found.header['withVolumes'] else 'no volume data (see --volumes)'}"
    )
