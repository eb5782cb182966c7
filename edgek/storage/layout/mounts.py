"""Reads mount tables, and finds NFS exports and disks that did not come up in them.

Source: proc_pid_mountinfo(5), fstab(5), nfs(5).
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from pathlib import PurePosixPath
from typing import NamedTuple

from edgek.api import share
from edgek.api.grant import Grant
from edgek.api.volume import NFSVolumeSource
from edgek.util import mountinfo
from edgek.util.classes import frozen

UNIT = "unit"  # in place of the type of a mount that only a unit names
_NFS = ("nfs", "nfs4")
_REMOTE = (*_NFS, "autofs", "cifs", "smb3", "ceph", "9p", "fuse")


@frozen
class HostMount:
    point: str
    type: str
    source: str
    options: tuple[str, ...]
    device: str = ""  # "major:minor", which identifies the file system; fstab has none

    @property
    def is_remote(self) -> bool:
        """Whether a call can block for as long as a server is away."""
        return self.type.partition(".")[0] in _REMOTE


@frozen
class MountTables:
    host: Sequence[HostMount]
    fstab: Sequence[HostMount]  # with the enabled mount units, and the shares that were granted


class _Candidate(NamedTuple):
    """A mount through which an NFS export can be reached."""

    mount: HostMount
    part: PurePosixPath  # the export's path below the mount point

    def rank(self) -> tuple[bool, int]:
        """Return the sort key that puts writable mounts first, and then the closest."""
        return "ro" in self.mount.options, len(self.part.parts)


def parse_mountinfo(text: str) -> list[HostMount]:
    return [
        HostMount(str(each.point), each.type, each.source, each.file_system_options, each.device)
        for each in mountinfo.parse(text)
    ]


def parse_fstab(text: str) -> list[HostMount]:
    """Return the file systems that an fstab names. Of their options, only `noauto` is kept."""
    mounts = []
    for line in text.splitlines():
        row = line.split()
        if len(row) < 3:
            continue
        source, point, type_ = row[:3]
        if source.startswith("#") or not point.startswith("/") or type_ == "swap":
            continue
        is_manual = len(row) > 3 and "noauto" in row[3].split(",")
        options = ("noauto",) if is_manual else ()
        point = str(PurePosixPath(mountinfo.unescaped(point)))
        mounts.append(HostMount(point, type_, mountinfo.unescaped(source), options))
    return mounts


def of_unit(name: str) -> HostMount:
    """Return the mount that a mount or automount unit of systemd is named for."""
    escaped = os.fsencode(name.rpartition(".")[0].replace("-", "/"))
    point = re.sub(rb"\\x([0-9a-f]{2})", lambda match: bytes([int(match[1], 16)]), escaped)
    return HostMount(str(PurePosixPath("/", os.fsdecode(point))), UNIT, name, ())


def of_share(grant: Grant) -> HostMount:
    """Return the mount that the grant of an NFS or SMB share asks for."""
    source = grant.options.get("source", "")
    options = grant.options.get("options", "").split(",")
    type_ = "cifs" if share.is_smb(source) else "nfs"
    return HostMount(share.point(grant.name), type_, source, tuple(options))


def covering(mounts: Sequence[HostMount], path: str) -> HostMount | None:
    """Return the mount that `path` is on. Of several on one point, the last hides the others."""
    above = [mount for mount in mounts if _is_within(path, mount.point)]
    return max(reversed(above), key=lambda mount: len(mount.point), default=None)


def is_mounted(mounts: Sequence[HostMount], point: str) -> bool:
    """Return whether a file system, and not just an automount trigger, is mounted at `point`."""
    return point == "/" or any(m.point == point and m.type != "autofs" for m in mounts)


def unmounted(tables: MountTables, path: str, resolved: Mapping[str, str]) -> str:
    """Return a mount point at or above `path` that fstab names but that is not mounted, or "".
    `resolved` maps `path` and its parents to their real paths."""
    for entry in tables.fstab:
        point = resolved.get(entry.point, entry.point)
        above = entry.point in resolved or _is_within(resolved[path], point)
        if above and not is_mounted(tables.host, point):
            return entry.point
    return ""


def nfs_path(tables: MountTables, nfs: NFSVolumeSource) -> str:
    """Return where the host has the export, or "". A mount of a parent directory also counts, and
    so does a line in fstab, because an automount appears only when it is first used."""
    for mount, path in _exports(tables.host, nfs):
        if covering(tables.host, path) is mount:
            return path
    return next((path for _, path in _exports(tables.fstab, nfs)), "")


def _exports(mounts: Sequence[HostMount], nfs: NFSVolumeSource) -> Iterator[tuple[HostMount, str]]:
    """Yield the mounts that contain the export, the closest first, with its path in each."""
    wanted = share.host_name(nfs.server)
    candidates = []
    for mount in mounts:
        server, _, rest = mount.source.partition(":/")
        export = PurePosixPath("/", rest)
        same = share.host_name(server) == wanted or f"addr={wanted}" in mount.options
        if mount.type in _NFS and same and _is_within(nfs.path, str(export)):
            part = PurePosixPath(nfs.path).relative_to(export)
            if ".." not in part.parts:
                candidates.append(_Candidate(mount, part))
    for mount, part in sorted(candidates, key=_Candidate.rank):
        yield mount, str(mount.point / part)


def _is_within(path: str, directory: str) -> bool:
    """Return whether a path is the directory or lies below it."""
    return f"{path}/".startswith(f"{directory.rstrip('/')}/")
