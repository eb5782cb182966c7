"""Lists the mounts that `mounts.compare` takes: from the cluster, from objects and from files.

The functions are pure. Devices and the paths that every host has hold no data, and are left out.
"""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import PurePosixPath

from edgek.api.document import Document, annotations_of
from edgek.api.kinds.persistentvolume import ONLY
from edgek.api.kinds.persistentvolumeclaim import FOLDER
from edgek.api.podspec.options import ON_EVERY_HOST
from edgek.api.stored.project_record import ProjectRecord
from edgek.errors import Invalid
from edgek.projects.compose import survey
from edgek.projects.compose.data.mounts import Mount, MountPlace
from edgek.projects.compose.host import Held, Host, Mounted
from edgek.projects.compose.names import dns_name
from edgek.projects.compose.project import Project
from edgek.projects.membership import service_of

_PLACEHOLDER = re.compile("<(unset|unrecorded) ")  # for a variable that the record lacks
_EMPTIED_AT_BOOT = re.compile(r"/(var/)?run(?!/media/)(/|$)")


def folders(host: Host, docs: Iterable[Document] = ()) -> dict[str, Held]:
    """Return the project's claims on folders by their names, with the new ones among `docs`."""
    claims = (doc for doc in docs if doc["kind"] == "PersistentVolumeClaim")
    stated = (survey.locate(claim, {}) for claim in claims if FOLDER in annotations_of(claim))
    return {held.name: held for held in (*stated, *host.folders.values())}


def present(host: Host) -> list[Mount]:
    """Return the mounts of the services that the project has now."""
    return list(_placed(host.mounted, folders(host)))


def stated(docs: Sequence[Document], host: Host, written: Iterable[Mount] = ()) -> list[Mount]:
    """Return the mounts of a project's objects. `written` adds what `of_files` has found."""
    workloads = (doc for doc in docs if doc["kind"] in ("Deployment", "Job") and service_of(doc))
    mounted = (mount for workload in workloads for mount in survey.mounts_of(workload, ()))
    policies = (doc for doc in docs if doc["kind"] == "WorkloadPolicy")
    left_out = {name for doc in policies for name in doc["spec"].get("unprotected", ())}
    in_files = {(mount.service, mount.target): mount for mount in written}
    found = []
    for mount in _placed(mounted, folders(host, docs)):
        in_file = in_files.get((mount.service, mount.target), mount)
        is_data = left_out.isdisjoint((mount.place.volume, mount.place.path))
        found.append(
            mount._replace(source=in_file.source, must_exist=in_file.must_exist, is_data=is_data)
        )
    return found


def of_removed_services(record: ProjectRecord, host: Host) -> list[Mount]:
    """Return the mounts that the last apply's files give to the services that the project lacks
    now, as after `down`."""
    from edgek.projects.compose import home_files  # It loads the reader of Compose files.

    if not record.files:
        return []
    try:
        project = home_files.load(record, record.folder or "/", home_files.name_of(record))
    except Invalid:  # A file that it needs is not recorded.
        return []
    # While the project has other services, these may only have been left out of an `up`.
    has_started = not host.services
    return [
        mount._replace(has_started=has_started)
        for mount in of_files(project, record.folder or "/", host)
        if mount.service not in (host.services or ())
        if mount.place.volume or (mount.place.path and record.folder)
    ]


def of_files(project: Project, folder: str, host: Host) -> list[Mount]:
    """Return the mounts in the files of the project in `folder`, without translating them.

    A mount has a place only if that is an existing claim, or a host path of an unknown node."""
    found = []
    for service, doc in project.doc["services"].items():
        for entry in doc.get("volumes", ()):
            target = _below("/", entry["target"])
            is_writable = not entry.get("read_only")
            image = doc.get("image", "")
            mount = Mount(dns_name(service), target, MountPlace(), is_writable, image=image)
            if entry["type"] == "bind":
                mount = mount._replace(
                    place=_bound(folder, entry["source"], host),
                    source=_below(folder, entry["source"]),
                    must_exist=entry.get("bind", {}).get("create_host_path") is False,
                )
            elif entry["type"] == "volume":
                mount = mount._replace(place=_volume(project, entry, host))
            found.append(mount)
    return found


def _bound(folder: str, source: str, host: Host) -> MountPlace:
    """Return the place of a bind mount's source."""
    from edgek.projects.compose.data.storage import bind_claim

    path = _below(folder, source)
    tops = {_below(folder, top): held for top, held in host.folders.items()}
    for top in sorted(tops):
        if PurePosixPath(path).is_relative_to(top):
            part = tops[top].marks.get(ONLY) or path.removeprefix(top).lstrip("/")
            return _in_folder(tops[top], part)
    shared = bind_claim(posixpath.normpath(source))
    if shared.name in host.claims:
        return MountPlace(shared.name, shared.sub_path)
    return (
        MountPlace(path=path)
        if _may_hold_data(path) and not _PLACEHOLDER.search(path)
        else MountPlace()
    )


def _volume(project: Project, entry: Document, host: Host) -> MountPlace:
    """Return the place of a mount of a named volume."""
    key = entry.get("source", "")
    names = (project.doc.get("volumes", {}).get(key) or {}).get("name"), key
    claims = [dns_name(name) for name in names if name and dns_name(name) in host.claims]
    return (
        MountPlace(claims[0], entry.get("volume", {}).get("subpath", ""))
        if claims
        else MountPlace()
    )


def _placed(mounted: Iterable[Mounted], claims: Mapping[str, Held]) -> Iterator[Mount]:
    """Yield those of the mounts that keep their files, each with its place."""
    for it in mounted:
        if it.claim in claims:
            place = _in_folder(claims[it.claim], it.sub_path)
        elif it.claim or it.share:
            place = MountPlace(it.claim or it.share, it.sub_path)
        elif it.host_path and _may_hold_data(it.host_path):
            place = MountPlace(path=_below(it.host_path, it.sub_path), node=it.node)
        else:
            continue
        is_writable = not it.is_read_only
        yield Mount(it.service, it.target, place, is_writable, it.has_started, image=it.image)


def _in_folder(held: Held, part: str) -> MountPlace:
    path = held.path if ONLY in held.marks else _below(held.path, part)
    return MountPlace(held.name, part, path, held.node)


def _below(top: str, part: str) -> str:
    return posixpath.normpath(posixpath.join(top, part))


def _may_hold_data(path: str) -> bool:
    return not (ON_EVERY_HOST.match(path) or _EMPTIED_AT_BOOT.match(path))
