"""The options, transfer and reading of a file that the backup verbs share."""

from __future__ import annotations

import os
import stat
import time
from collections.abc import Iterable, Iterator
from typing import IO

import click

from edgek.api import released_texts
from edgek.api.document import Doc
from edgek.cli.backup import age, archive
from edgek.cli.cluster.common import BASE
from edgek.cli.output.bar import progress_bar
from edgek.client.failure import Failure
from edgek.host.runtime import image_names

PATH = f"{BASE}/backup"
PARTIAL = 3  # the exit code after a backup or a restore that lacks something


def _bandwidth(_context: click.Context, _parameter: click.Parameter, text: str) -> int:
    from edgek.network.bandwidth import bandwidth

    try:
        return bandwidth(text)
    except ValueError as error:
        raise click.BadParameter(str(error)) from error


passphrase_option = click.option(
    "--passphrase-file", metavar="FILE", help="The file with the passphrase of the backup's FILE."
)
bandwidth_option = click.option(
    "--bandwidth",
    "bytes_per_s",
    default="0",
    metavar="RATE",
    callback=_bandwidth,
    help="Transfer at most this many bytes a second, for example 10M.",
)


def passphrase(path: str | None) -> bytes:
    if path is None:
        raise click.UsageError("Missing option '--passphrase-file'.")
    return age.read_passphrase(path)


def transfer(
    what: str, chunks: Iterable[bytes], bytes_per_s: int, total: int | None = None
) -> Iterator[bytes]:
    """Pass the chunks on, with progress and no faster than `bytes_per_s` (0 is unlimited)."""
    due, step = time.monotonic(), bytes_per_s or archive.PART_BYTES  # No pause exceeds a second.
    with progress_bar(what, total) as bar:
        for chunk in (whole[n : n + step] for whole in chunks for n in range(0, len(whole), step)):
            yield chunk
            bar.advance(len(chunk))
            if bytes_per_s:
                now = time.monotonic()
                due = max(due, now - 0.1) + len(chunk) / bytes_per_s
                time.sleep(max(0.0, due - now))


def opened(path: str) -> IO[bytes]:
    """Open a backup. It is read several times, so it cannot be a pipe."""
    if not stat.S_ISREG(os.stat(path).st_mode):
        raise Failure(f"read {path}: it is not a regular file")
    return open(path, "rb")


def verified(file: IO[bytes], passphrase: bytes, name: str) -> archive.Backup:
    with progress_bar("Verifying", os.fstat(file.fileno()).st_size) as bar:
        return archive.verify(file, passphrase, name, bar.advance)


def volume_name(item: Doc) -> str:
    """Name a volume by the claim that it has or had."""
    return f"{item['namespace']}/{item['claim']}" if item["claim"] else str(item["name"])


def lacks(found: archive.Backup, namespace: str | None) -> list[str]:
    """Return a sentence for each missing volume and image, or for those that a namespace uses."""
    missing = found.missing
    if namespace:
        inside = [doc for doc in found.objects if doc["metadata"].get("namespace") == namespace]
        images = {name for image in _images(inside) for name in image_names.meanings(image)}
        missing = [problem for problem in missing if _concerns(found, problem, namespace, images)]
    return [f"the backup lacks {problem}" for problem in missing]


def _concerns(found: archive.Backup, problem: str, namespace: str, images: set[str]) -> bool:
    """Return whether what a backup lacks is a volume of the namespace or one of the images."""
    facts = found.missing_facts.get(problem)
    if facts is None:
        return released_texts.is_gap_of(problem, namespace, images)
    return facts.get("namespace") == namespace or facts.get("image") in images


def left_out(found: archive.Backup, namespace: str | None = None) -> list[Doc]:
    """Describe each place of which the backup has no consistent copy. They are derived from its
    objects, so a backup of any version tells them."""
    from edgek.api.kinds.backupschedule import BackupPath
    from edgek.controllers.storage import places

    paths = [BackupPath(node=p["node"], path=p["path"]) for p in found.header.get("paths", ())]
    saved = {item["name"] for item in found.volumes}
    return [
        {
            "namespace": place.namespace,
            "kind": place.kind,
            "name": place.name,
            "node": place.node,
            "volume": place.volume,
            "savedAsPath": as_path,
            "message": places.sentence(place, as_path),
        }
        for place, as_path in places.gaps(places.of_documents(found.objects), saved, paths)
        if namespace in (None, place.namespace)
    ]


def _images(value: object) -> Iterator[str]:
    if isinstance(value, dict):
        if isinstance(image := value.get("image"), str):
            yield image
        value = list(value.values())
    if isinstance(value, list):
        for child in value:
            yield from _images(child)


def gaps(found: archive.Backup) -> dict[str, str]:
    """Return a sentence for each volume, by its name, that was read from a replica."""
    return {
        item["name"]: (
            f"the volume {volume_name(item)} on node {item['node']} could not be read, so the "
            f"backup has its replica from node {replica['node']}, and lacks any writes from "
            f"{replica['time']} to {found.header['created']}"
        )
        for item in found.volumes
        if (replica := item.get("replica"))
    }
