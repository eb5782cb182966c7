"""Parses and completes arguments of the form CLAIM[:PATH]."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, urlencode

import click

from edgek.api.answers.copies import Silent
from edgek.cli import complete
from edgek.client.failure import Failure
from edgek.client.routes.volumes import BASE, FilesAddress
from edgek.util.humanize import binary_size

if TYPE_CHECKING:
    from edgek.storage.files.records import Records

POD_FILES = "/apis/edgek.dev/v1/files"
_PREFIXES = {
    **dict.fromkeys(("pvc", "persistentvolumeclaim", "persistentvolumeclaims"), "claim"),
    **dict.fromkeys(("pv", "persistentvolume", "persistentvolumes"), "volume"),
    **dict.fromkeys(("po", "pod", "pods"), "pod"),
}


def parse(text: str, namespace: str) -> FilesAddress:
    """Parse "data", "shop/data:/a", "pvc/data:a", "pv/NAME:a" or "pod/NAME:/a". Raises Failure."""
    owner, _, path = text.partition(":")
    prefix, _, name = owner.rpartition("/")
    if not name or "/" in prefix or owner.startswith((".", "/")):
        raise Failure(f"expected CLAIM[:PATH], got {text}", "for example: data:/logs")
    if prefix in _PREFIXES:
        return FilesAddress(_PREFIXES[prefix], namespace, name, path)
    return FilesAddress("claim", prefix or namespace, name, path)


def session(verb: str, place: FilesAddress, **arguments: Any) -> AbstractContextManager[Records]:
    """Start a verb, and yield the records of its input and output. Raises Failure."""
    from edgek.client.routes.file_sessions import session_at  # It is slow to import.

    if place.kind == "pod" and verb not in ("chown", "rm"):
        pod = "/".join(quote(it, safe="", errors="replace") for it in (place.namespace, place.name))
        query = urlencode({"container": place.container, "user": place.user}, errors="replace")
        return session_at(f"{POD_FILES}/{pod}/{verb}?{query}", path=place.path, **arguments)
    query = urlencode({place.kind: place.name, "namespace": place.namespace}, errors="replace")
    return session_at(f"{BASE}/{verb}?{query}", path=place.path, **arguments)


def claims(ctx: click.Context, param: click.Parameter, incomplete: str) -> list[str]:
    """Shell completion of CLAIM and pv/NAME."""
    if "/" in incomplete:
        return complete.objects(ctx, param, incomplete)
    return [name[len("pvc/") :] for name in complete.objects(ctx, param, f"pvc/{incomplete}")]


def size(count: int | None) -> str:
    return "-" if count is None else binary_size(count)


def warn_of_silent(nodes: Iterable[Silent]) -> None:
    """Name the nodes that are missing from a listing of data, so that nobody takes it for lost."""
    for silent in nodes:
        click.echo(f"Warning: node {silent['node']} is left out: {silent['message']}", err=True)
        click.echo("  It may have data that is not listed here; try again later.", err=True)
