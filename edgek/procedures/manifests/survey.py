"""Asks the agent what the translation of a Compose project needs to know."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Mapping
from functools import cache, partial
from pathlib import Path
from typing import Any, cast
from urllib.parse import urlencode

from attrs import evolve

from edgek.api.document import Doc
from edgek.api.relations import pruning
from edgek.client import kinds
from edgek.client.console import Console
from edgek.client.failure import Failure, tolerating
from edgek.client.http import Client
from edgek.host.mounts import folders
from edgek.projects.compose import survey
from edgek.projects.compose.data import volume_names
from edgek.projects.compose.host import Host, Ungranted, unknown_volumes_warning


def host(
    client: Client,
    node: str,
    project: str,
    *,
    pulls: Console | None,
    unneeded: Collection[str] = (),
    unpulled: set[str] | None = None,
) -> Host:
    """Return the state of a project. `node` is the one whose files this command sees, or "".

    Missing images are pulled if `pulls` is a console to report that on, except the `unneeded` ones.
    One that cannot be pulled is added to `unpulled`, or else gets a warning. Raises Failure."""

    @cache
    def volumes_of(image: str, may_pull: bool) -> list[str] | None:
        console = pulls if may_pull and image not in unneeded else None
        return _volumes(client, image, console, unpulled)

    def ports_of(image: str, may_pull: bool) -> list[int] | None:
        volumes_of(image, may_pull)  # It pulls the image.
        return cast("list[int] | None", _image_fact(client, "ports", image))

    readable_docs = partial(readable, client)
    status = client.get("/apis/edgek.dev/v1/status?limits=true")
    # An editor may be unable to list the claims of other projects.
    claims = readable_docs(pruning.CLAIM, "") or readable_docs(pruning.CLAIM, project)
    return evolve(
        survey.host(readable_docs, project, node),
        volume_names=volume_names.of(claims),
        gives_grants=bool(node) and _gives_grants(),
        volumes_of=volumes_of,
        ports_of=cache(ports_of),
        has_check=cache(partial(_image_fact, client, "hasCheck")),
        limits=status["containerLimits"],
    )


def readable(client: Client, kind: str, namespace: str) -> list[Doc]:
    """List the objects of a kind, or none if the list is missing or forbidden."""
    with tolerating("Forbidden", "NotFound"):
        return list(client.get(kinds.find(kind).path(namespace))["items"])
    return []


def _gives_grants() -> bool:
    """Return whether edgek is installed on this host with systemd, which folder grants need."""
    from edgek.host.install import record, system  # They load only on Linux.

    return system.has_systemd() and record.FILE.parent.is_dir()


def _volumes(
    client: Client, image: str, pulls: Console | None, unpulled: set[str] | None
) -> list[str] | None:
    """Return None if the image cannot be had. Its pod will then say why."""
    path = f"/apis/edgek.dev/v1/images?{urlencode({'volumes': image})}"
    try:
        answer = client.get(path)
        if pulls and answer["volumes"] is None:
            pulls.note(f"Pulling {image}")
            answer = client.upload(path, iter(())).json()
    except Failure:
        return None
    if pulls and answer["volumes"] is None:
        if unpulled is None:
            pulls.note(f"Warning: {unknown_volumes_warning(image)}")
        else:
            unpulled.add(image)
    return answer.get("volumes")


def _image_fact(client: Client, fact: str, image: str) -> Any:
    """Return one fact about an image, or None if the agent cannot tell it."""
    try:
        return client.get(f"/apis/edgek.dev/v1/images?{urlencode({fact: image})}").get(fact)
    except Failure:
        return None


def with_grants(lacks: list[Doc], ungranted: Mapping[str, Ungranted]) -> list[Doc]:
    """Put the grants that the projects lack in place of those of their single mounts."""
    for project, found in ungranted.items():
        lacks = [lack for lack in lacks if not any(_is_for(lack, Path(f)) for f in found.closed)]
        for top in map(Path, found.lacking):
            entry = {
                "what": f"a grant for the folder {top}, so that its data can be used and protected",
                "command": folders.command(top, keep_owners=True),
                "note": folders.APPLY_AGAIN if found.has_host_paths else "",
                "objects": [["Namespace", "", project]],
                "blocks": False,
            }
            lacks = [*(lack for lack in lacks if not _is_for(lack, top)), entry]
    return lacks


def folder_arguments(lack: Doc) -> list[str]:
    """Return the arguments of a prerequisite's command, if that command grants a folder."""
    match shlex.split(lack["command"]):
        case ["sudo", "edgek", "host", folders.FOLDER, *arguments]:
            return arguments
    return []


def _is_for(lack: Doc, top: Path) -> bool:
    """Return whether a prerequisite is the grant of `top`, or of a folder below it."""
    return any(Path(word).is_relative_to(top) for word in folder_arguments(lack))
