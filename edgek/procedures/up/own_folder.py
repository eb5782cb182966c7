"""Refuses to start a project from a renamed or copied folder, whose data it would not use.

It comes before the translation, since a build in the copy would replace the project's images.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from functools import partial

from edgek.client.failure import Failure
from edgek.procedures.manifests import compose, origin
from edgek.procedures.manifests.survey import readable
from edgek.procedures.up import disk
from edgek.procedures.up.command import Command
from edgek.projects.compose import survey
from edgek.projects.compose.data import mount_lists, mounts
from edgek.projects.compose.data.mounts import Finding, State
from edgek.projects.compose.host import Host
from edgek.projects.compose.project import Project


def require(up: Command, project: Project, texts: Sequence[str]) -> None:
    """Raise Failure if this host has, or had, the data of these files in another folder.

    `texts` are those of the Compose files, if the project is named after its folder."""
    here = up.real_directory
    if not any(mount.source for mount in mount_lists.of_files(project, here, Host())):
        return
    for name in (up.namespace, *_with_same_files(up, texts)):
        for moved in _moved(up, name, project):
            home = moved.place.path
            # A renamed folder is gone, and has brought the data along.
            is_renamed = disk.is_missing(home) and not disk.is_missing(moved.mount.source)
            if name == up.namespace or is_renamed:
                message = f"nothing was changed: the folder of {name} is {home}, not {here}"
                raise Failure(message, origin.how_to_move(name, "", here, home))


def _with_same_files(up: Command, texts: Sequence[str]) -> Iterator[str]:
    """Yield the projects that this may be, if it is new and is named after its folder."""
    if not texts or origin.recorded(up.client, up.namespace).files:
        return
    for other in origin.get_if_allowed(up.client, "/apis/edgek.dev/v1/projects").get("items", ()):
        is_gone = other["folder"] and disk.is_missing(other["folder"])
        if is_gone and [*origin.recorded(up.client, other["name"]).files.values()] == [*texts]:
            yield other["name"]


def _moved(up: Command, name: str, project: Project) -> list[Finding]:
    """Return the mounts that the project `name` would serve from another folder of this host."""
    docs = partial(readable, up.client)
    host = Host(folders=survey.folder_claims(docs, docs("PersistentVolumeClaim", name)))
    claims = mount_lists.folders(host)
    written = mount_lists.of_files(project, up.real_directory, host)
    facts = disk.inspect(up.client, compose.local_node(), up.real_directory, written, claims)
    return [it for it in mounts.compare((), written, claims, facts) if it.state is State.MOVED]
