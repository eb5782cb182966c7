"""The routes of volumes: their addresses, lists of copies, streams of records, and an export."""

from __future__ import annotations

import time
from collections.abc import Generator, Iterator
from contextlib import closing, suppress
from typing import Any, NamedTuple, cast
from urllib.parse import urlencode

from edgek.api.answers.copies import Catalogue, Trash
from edgek.api.document import Doc
from edgek.client.failure import UNREACHABLE, Failure
from edgek.client.http import Client
from edgek.client.records import Show, read_records

BASE = "/apis/edgek.dev/v1/volumes"
RESUME_S = 120.0  # for which an interrupted export is tried again


class FilesAddress(NamedTuple):
    kind: str  # "claim", "volume" or "pod"
    namespace: str
    name: str
    path: str
    container: str = ""  # of a pod; "" is its only one
    user: str = ""  # who uses a container's files; "" is its own


def url(action: str, place: FilesAddress, **query: object) -> str:
    query = {place.kind: place.name, "namespace": place.namespace, **query}
    given = {key: value for key, value in query.items() if value != ""}
    return f"{BASE}/{action}?{urlencode(given, errors='replace')}"


def catalogue(client: Client, claim: FilesAddress, *, with_backups: bool) -> Catalogue:
    """Return the claim's copies on all nodes. Reading the repositories can take long."""
    return cast("Catalogue", client.get(url("recover", claim, backups=str(with_backups).lower())))


def trash(client: Client) -> Trash:
    """Return the trash and the orphaned directories of all nodes."""
    return cast("Trash", client.get(f"{BASE}/trash"))


def records(method: str, path: str, show: Show) -> Iterator[Doc]:
    with closing(Client()) as client:
        yield from read_records(client, method, path, show)


def exported(
    place: FilesAddress, query: dict[str, Any], about: Doc, show: Show
) -> Generator[bytes]:
    """Yield a volume's archive, resuming it after a lost connection. `about` gets its snapshot."""
    offset, heard_at, is_temporary = 0, time.monotonic(), "snapshot" not in query
    try:
        while True:
            path = url("export", place, **query, offset=offset)
            try:
                for record in records("GET", path, show):
                    if record["op"] == "snapshot":
                        about |= record
                        query = {**query, "snapshot": record["name"], "node": record["node"]}
                    elif record["op"] == "data":
                        yield record["data"]
                        offset += record["size"]
                        show("Exporting", offset, about["sizeBytes"])
                    heard_at = time.monotonic()
                is_temporary = False  # The agent has removed it.
                return
            except Failure as failure:
                is_late = time.monotonic() - heard_at > RESUME_S
                if not about or is_late or failure.reason not in UNREACHABLE:
                    raise
                show("Reconnecting", offset, about["sizeBytes"])
                time.sleep(1)
    finally:
        if is_temporary and about and place.kind == "claim":
            with suppress(Failure):  # Otherwise it expires.
                list(records("DELETE", url("snapshot", place, **query), show))
