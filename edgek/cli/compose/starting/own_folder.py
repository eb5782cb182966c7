"""Refuses to start a project from a renamed or copied folder, whose data it would not use."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

from edgek.cli.compose.context import Context
from edgek.client import kinds
from edgek.client.failure import Failure
from edgek.procedures.manifests import origin
from edgek.projects.compose.project import Project


def require(context: Context, project: Project) -> None:
    """Raise Failure if this host has, or had, the data of these files in another folder."""
    here = os.path.realpath(context.directory)
    sources = bind_sources(here, project)
    if not sources:
        return
    for name in (context.namespace, *_with_same_files(context)):
        for home in _other_homes(context, name, here, sources):
            if name == context.namespace or _is_missing(home):
                message = f"nothing was changed: the folder of {name} is {home}, not {here}"
                raise Failure(message, origin.how_to_move(name, "", here, home))


def bind_sources(here: str, project: Project) -> list[str]:
    """Return the paths that the project in this folder mounts."""
    mounts = (
        it for service in project.doc["services"].values() for it in service.get("volumes", ())
    )
    return [os.path.join(here, it["source"]) for it in mounts if it["type"] == "bind"]


def _with_same_files(context: Context) -> Iterator[str]:
    """Yield the projects that this may be, if it is new and is named after its folder."""
    client = context.client
    is_named = context.given_name or context.setting("COMPOSE_PROJECT_NAME")
    if is_named or origin.recorded(client, context.namespace).files:
        return
    for other in origin.get_if_allowed(client, "/apis/edgek.dev/v1/projects").get("items", ()):
        is_gone = other["folder"] and _is_missing(other["folder"])
        if is_gone and [*origin.recorded(client, other["name"]).files.values()] == context.texts:
            yield other["name"]


def _other_homes(context: Context, name: str, here: str, sources: list[str]) -> Iterator[str]:
    """Yield the folder of a project on this host, for each of the mounts that would lead there."""
    from edgek.api.kinds.persistentvolume import ONLY
    from edgek.api.kinds.persistentvolumeclaim import FOLDER, FOLDER_NODE, LINKED
    from edgek.projects.compose.host import SOURCE

    client = context.client
    for claim in origin.get_if_allowed(client, kinds.find("pvc").path(name)).get("items", ()):
        marks = claim["metadata"].get("annotations") or {}
        if not {FOLDER, SOURCE} <= marks.keys() or LINKED in marks:
            continue  # The target of a link is in no project's folder.
        data = Path(marks[FOLDER], marks.get(ONLY, ""))
        home = str(data).removesuffix(f"/{marks[SOURCE]}")
        at_hand = Path(os.path.realpath(Path(here, marks[SOURCE])))
        is_elsewhere = at_hand != data and home != here and Path(home, marks[SOURCE]) == data
        is_mounted = any(Path(os.path.realpath(it)).is_relative_to(at_hand) for it in sources)
        is_own = is_mounted and at_hand.is_relative_to(here)
        if name != context.namespace and _is_missing(str(at_hand)):
            continue  # A renamed folder would have brought the data along.
        if is_elsewhere and is_own and marks.get(FOLDER_NODE) == origin.local_node(client):
            yield home


def _is_missing(path: str) -> bool:
    """Return whether a path is known not to exist, unlike one in another login's home."""
    try:
        os.stat(path)
    except OSError as error:
        return isinstance(error, FileNotFoundError)
    return False
