"""`edgek volume export` and `import`."""

from __future__ import annotations

import gzip
import io
import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from typing import IO, Any

import click

from edgek.cli import options
from edgek.cli.output import formats as output
from edgek.cli.output.bar import progress_bar
from edgek.cli.volumes import places, snapshots
from edgek.cli.volumes.files import parse_owner
from edgek.client.failure import Failure
from edgek.client.http import Client
from edgek.client.records import Show
from edgek.client.routes import file_sessions
from edgek.client.routes.volumes import exported, url
from edgek.procedures.hosts import local_files
from edgek.storage.files.owners import Owner
from edgek.storage.files.records import CHUNK_BYTES, Record

_bandwidth_option = click.option(
    "--bandwidth",
    "rate",
    metavar="RATE",
    default="",
    callback=options.bytes_per_s,
    help="At most this many bytes a second, such as 500k or 10Mi.",
)


@click.command(
    epilog=options.examples("""
edgek volume export data data.tar
edgek volume export data data.tar.gz --snapshot before-upgrade
edgek volume export data - | zstd > data.tar.zst
""")
)
@snapshots.claim_argument
@click.argument("file", type=click.Path(allow_dash=True, dir_okay=False, readable=False))
@snapshots.snapshot_option
@snapshots.freeze_option
@_bandwidth_option
@options.namespace_option
def export(claim: str, file: str, name: str, freeze: int, rate: int, namespace: str) -> None:
    """Write a claim's data at one moment to a tar archive. FILE - is stdout.

    FILE appears only when it is complete. It is compressed if its name ends in .gz or .tgz.
    """
    is_volume = places.parse(claim, namespace).kind == "volume" and not (name or ":" in claim)
    place = (places.parse if is_volume else snapshots.parse_claim)(claim, namespace)
    if file == "-" and os.isatty(1):
        raise Failure("an archive is not written to a terminal", "name a file, or use a pipe")
    if file.endswith((".zst", ".xz", ".bz2", ".zip")):
        raise Failure(f"write {file}: edgek compresses only with gzip", "use - and a pipe")
    query = {"freeze": freeze, "bandwidth": rate, **(snapshots.locate(place, name) if name else {})}
    about: Record = {}
    with ExitStack() as stack:
        sink: Any
        if file == "-":
            sink = sys.stdout.buffer
        elif os.path.exists(file) and not os.path.isfile(file):  # a pipe or a tape
            sink = stack.enter_context(local_files.overwrite(file))
        else:
            sink = stack.enter_context(local_files.draft(file))
        if file.endswith((".gz", ".tgz")):
            sink = stack.enter_context(gzip.GzipFile("", "wb", 6, sink))
        show = stack.enter_context(progress_bar()).show
        for data in stack.enter_context(closing(exported(place, query, about, show))):
            sink.write(data)
        sink.flush()
    (sys.stderr if file in ("-", "/dev/stdout") else sys.stdout).write(
        f"{place.name} exported to {'stdout' if file == '-' else file} "
        f"({places.size(about['sizeBytes'])}, {snapshots.atomicity(about)})\n"
    )


@click.command(
    "import",
    epilog=options.examples("""
edgek volume import data data.tar.gz              a new or an empty claim
edgek volume import data data.tar --replace       one that has data or pods
tar -cC /srv/www . | edgek volume import www - --chown 33:33
"""),
)
@snapshots.claim_argument
@click.argument("file", type=click.File("rb"))
@click.option("--replace", is_flag=True, help="Restart its pods, and move its data to the trash.")
@click.option(
    "--chown",
    "owner",
    metavar="UID[:GID]",
    callback=parse_owner,
    help="The owner of all files, as containers see it.  [default: as in the archive]",
)
@click.option("--node", metavar="NODE", default="", help="The node of a new volume.")
@click.option("--size", metavar="SIZE", default="", help="The size of a new claim, such as 10Gi.")
@snapshots.class_option
@_bandwidth_option
@options.namespace_option
def import_(
    claim: str,
    file: IO[bytes],
    replace: bool,
    owner: Owner | None,
    node: str,
    size: str,
    storage_class: str,
    rate: int,
    namespace: str,
) -> None:
    """Fill a new or unused claim from a tar archive. FILE - is stdin.

    The archive may be compressed with gzip, bzip2 or xz. Nothing is changed unless all of it is
    complete and safe, and an interrupted import starts from the beginning. Without --node, a
    missing claim is created on the node that you talk to.
    """
    place = snapshots.parse_claim(claim, namespace)
    if file.isatty():
        raise Failure("an archive is not read from a terminal", "name a file, or use a pipe")
    ids = {key: id for key, id in zip(("uid", "gid"), owner or (), strict=False) if id >= 0}
    path = url(
        "import",
        place,
        replace=str(replace).lower(),
        node=node,
        size=size,
        storageClass=storage_class,
        bandwidth=rate,
        archiveBytes=_size(file),
        **ids,
    )
    with closing(Client()) as client, progress_bar() as (_, show):
        done = file_sessions.upload(client, path, _chunks(file, show))
    if done["op"] == "error":
        raise Failure(done["message"], done["hint"])
    output.write(
        f"persistentvolumeclaim/{place.name} imported on node {done['node']} "
        f"({places.size(done['sizeBytes'])})\n"
    )
    if replace and done["oldVolume"]:
        output.write(snapshots.trash_note(place, done))


def _size(file: IO[bytes]) -> int:
    """Return 0 for a pipe."""
    with suppress(io.UnsupportedOperation):
        return os.fstat(file.fileno()).st_size
    return 0


def _chunks(file: IO[bytes], show: Show) -> Iterator[bytes]:
    done, total = 0, _size(file)
    while data := file.read(CHUNK_BYTES):
        yield data
        done += len(data)
        show("Importing", done, total)
    show("Finishing", done, total)
