"""Keeps Docker from mounting a path through a symbolic link that a pod may have made.

Docker resolves the source of a mount as root at each start. A pod that replaced ./data with a link
to / would so get the whole host when its project goes back.
"""

from __future__ import annotations

import os
import shlex
import stat
from collections.abc import Iterator, Sequence
from datetime import datetime
from pathlib import Path
from typing import NamedTuple

from edgek.client.failure import Failure
from edgek.host.install.grants.refusals import why_not_granted
from edgek.procedures.docker import docker
from edgek.procedures.docker.docker import Container
from edgek.procedures.docker.record import AdoptionRecord
from edgek.util.safe_text import shown

LINKS_MAX = 255  # Docker follows no more than these in one path.


class _Source(NamedTuple):
    service: str
    path: Path
    is_writable: bool


def present(containers: Sequence[Container]) -> dict[str, str]:
    """Return the target of each link through which these containers mount something."""
    links = (link for source in _sources(containers) for link in _links_in(source.path))
    return {str(link): os.readlink(link) for link in links}


def refuse_new(record: AdoptionRecord, containers: Sequence[Container]) -> None:
    """Raise Failure if a container would mount through a link that is newer than the take-over.

    If the record lists no links, as with 2026.12.3, a link's time of change decides. One that was
    restored or given to `chown` then counts as new."""
    sources = list(_sources(containers))
    writable = [Path(os.path.realpath(source.path)) for source in sources if source.is_writable]
    for source in sources:
        for link in _links_in(source.path):
            target = os.readlink(link)
            if record.links.get(str(link)) == target:
                continue
            # A record of version 1 lists no links.
            if not record.links and _changed_at(link, writable) < _last_start(record, containers):
                continue
            create = ["docker", "compose", "-p", record.project, *record.options, "create"]
            raise Failure(
                f"Docker would mount {source.path} into {source.service}, but {shown(str(link))} "
                f"is a link to {shown(target)} that a pod may have made since the take-over",
                "put back what was there. If the link is yours, write the path that it leads to "
                "into the project's files, check them for changes by pods, and run: "
                f"{shlex.join([*create, source.service])}",
            )


def _sources(containers: Sequence[Container]) -> Iterator[_Source]:
    """Yield the host paths of the containers' bind mounts, and of volumes bound to a path."""
    for container in containers:
        for mount in container.mounts("bind").values():
            yield _Source(container.service, Path(mount["Source"]), mount.get("RW", True))
        for path in docker.volume_paths(container):
            yield _Source(container.service, Path(path), is_writable=True)


def _links_in(path: Path) -> Iterator[Path]:
    """Yield each link that is followed to resolve the path, other than the system's own."""
    reached = Path("/")
    rest = list(path.parts)
    followed = 0
    while rest:
        step = Path(os.path.normpath(reached / rest.pop(0)))
        if not step.is_symlink():
            reached = step
            continue
        followed += 1
        if followed > LINKS_MAX:
            raise Failure(f"{path} leads into a loop of links", "put back what was there")
        if not _is_closed_to_pods(reached):
            yield step
        rest = [*step.readlink().parts, *rest]


def _is_closed_to_pods(folder: Path) -> bool:
    """Return whether only root can write to a folder, such as /etc, that cannot be granted."""
    for status in map(os.stat, (folder, *folder.parents)):
        if status.st_uid != 0 or status.st_mode & (stat.S_IWGRP | stat.S_IWOTH):
            return False
    return bool(why_not_granted(folder.resolve()))


def _changed_at(link: Path, writable: Sequence[Path]) -> float:
    """Return the latest time at which the link can have come to its place. No program can set a
    ctime, but a pod can move an old link together with its folder."""
    movable = (folder for folder in link.parents if any(top in folder.parents for top in writable))
    return max(path.lstat().st_ctime for path in (link, *movable))


def _last_start(record: AdoptionRecord, containers: Sequence[Container]) -> float:
    """Return when Docker last started one of the containers before the take-over."""
    times = record.started.values() or [each.doc["State"]["StartedAt"] for each in containers]
    return max(datetime.fromisoformat(time).timestamp() for time in times)
