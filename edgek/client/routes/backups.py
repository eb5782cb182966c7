"""The routes for backups, and for the data that they protect. All functions raise Failure.

Each transfer has a connection of its own, so one can feed another, or be abandoned halfway.
"""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from typing import cast
from urllib.parse import urlencode

from edgek.api.answers.backups import Probe, RepositoryPoint, Restoration, UnsavedImage
from edgek.api.answers.data import DataListing
from edgek.api.document import Doc
from edgek.client.failure import tolerating
from edgek.client.http import Answer, Client
from edgek.client.records import Show, read_records
from edgek.client.routes.cluster import BASE


@dataclass(frozen=True)
class RepositoryAccess:
    """The repository of a BackupSchedule, or the one at an address with its Secret's keys."""

    schedule: str = ""
    address: str = ""
    secret: Mapping[str, str] = field(default_factory=dict, repr=False)
    bytes_per_s: int = 0  # 0 is unlimited.

    def body(self) -> Doc:
        if self.schedule:
            return {"bandwidth": self.bytes_per_s, "schedule": self.schedule}
        secret = dict(self.secret)
        return {"bandwidth": self.bytes_per_s, "repository": self.address, "secret": secret}


def points(client: Client, access: RepositoryAccess, show: Show) -> list[RepositoryPoint]:
    """Return a repository's points in time, oldest first."""
    *_, done = _read_repository(client, access, show)
    return cast("list[RepositoryPoint]", done["items"])


def snapshot_file(
    client: Client, access: RepositoryAccess, snapshot: str, name: str, show: Show
) -> Iterator[bytes]:
    records = _read_repository(client, access, show, snapshot=snapshot, file=name)
    return (record["data"] for record in records if record["op"] == "data")


def fetch_volume(client: Client, access: RepositoryAccess, show: Show, **query: str) -> str:
    """Have the agent stage a `snapshot` of a `volume` in a `directory`. Return the copy's name."""
    *_, done = _read_repository(client, access, show, **query)
    return str(done["copy"])


def _read_repository(
    client: Client, access: RepositoryAccess, show: Show, **query: str
) -> Iterator[Doc]:
    path = f"{BASE}/backup/repository?{urlencode(query)}"
    with closing(client.another()) as reader:
        yield from read_records(reader, "POST", path, show, json.dumps(access.body()).encode())


def probe(
    client: Client, node: str, address: str, secret: Mapping[str, str], *, create: bool = False
) -> Probe:
    """Have a node try a repository. Without a `secret`, it looks only for programs and disks."""
    query = urlencode({"node": node, **({"create": "true"} if create else {})})
    body = {"repository": address, "secret": dict(secret)}
    return cast("Probe", client.post(f"{BASE}/backup/probe?{query}", body))


def data_places(client: Client) -> DataListing:
    """Return the places where workloads keep data, with their last copies."""
    return cast("DataListing", client.get(f"{BASE}/data"))


def unsaved_images(client: Client) -> list[UnsavedImage]:
    """Return the images in use that no backup has, as far as the agent tells this user."""
    with tolerating("Forbidden"):
        return cast("list[UnsavedImage]", client.get(f"{BASE}/backup/unsaved-images")["items"])
    return []


@contextmanager
def download(client: Client, route: str, **query: str) -> Iterator[Answer]:
    """Open the stream of the "cluster", or of one of the "images", "volumes" or "replicas"."""
    with closing(client.another()) as reader:
        yield reader.stream(f"{BASE}/backup/{route}?{urlencode(query)}".rstrip("?"))


def replace_authority(client: Client, authority: Doc) -> bool:
    """Give an empty host the CA of a backup. Return whether its agent restarts for that."""
    return bool(client.post(f"{BASE}/backup/authority", authority)["restarting"])


def import_image(client: Client, name: str, archive: Iterator[bytes]) -> None:
    _upload(client, f"images?{urlencode({'name': name})}", archive)


def unpack_volume(client: Client, archive: Iterator[bytes], **query: str) -> str:
    """As `fetch_volume`, from an archive. `backup` takes the place of `snapshot`."""
    return str(_upload(client, f"backup/volumes?{urlencode(query)}", archive)["copy"])


def restore_objects(
    client: Client, request: Doc, objects: Iterable[Doc], *, dry_run: bool
) -> Restoration:
    """Create the objects in one transaction, with the staged volumes that the request names."""
    lines = (json.dumps(doc).encode() + b"\n" for doc in (request, *objects))
    route = "backup/objects?dryRun=All" if dry_run else "backup/objects"
    return cast("Restoration", _upload(client, route, lines))


def _upload(client: Client, path: str, chunks: Iterator[bytes]) -> Doc:
    with closing(client.another()) as writer:
        return writer.upload(f"{BASE}/{path}", chunks).json()
