"""Decides whether a directory may be used for volumes. Each check returns the problem and its
remedy, or "" if there is none."""

from __future__ import annotations

import stat
from collections.abc import Mapping, Sequence
from pathlib import Path
from shlex import quote
from typing import Any

from edgek.api import parsed_texts, share
from edgek.api.grant import host_command
from edgek.host.mounts.folders import REPLICAS, SNAPSHOTS, is_personal, is_replica_directory
from edgek.host.mounts.prepare import HOST_PATH_TYPES
from edgek.storage.layout.mounts import (
    UNIT,
    HostMount,
    MountTables,
    covering,
    is_mounted,
    unmounted,
)
from edgek.storage.layout.on_disk import MARKER
from edgek.util.classes import field, frozen
from edgek.util.files import FAILING_DISK

FULL_BYTES = 1 << 20


@frozen(kw_only=True)
class Inspection:
    """The result of `on_disk.inspect`, and the mount tables just after it."""

    path: str
    tables: MountTables
    resolved: Mapping[str, str]
    mode: int | None  # None if the path does not exist
    propagated: bool  # whether containers get the disk that the host has there
    writable: bool
    read_only: bool
    size: int
    free: int
    marked: bool = False
    names: Sequence[str] = ()  # of the directories in it
    records: Mapping[str, Any] = field(factory=dict)
    trash: Mapping[str, Any] = field(factory=dict)  # the record of each entry
    removing: bool = False
    incoming: Mapping[str, Sequence[str]] = field(factory=dict)  # pods' uids, by a volume's path

    @property
    def mount(self) -> HostMount:
        """The host's mount that the path is on."""
        mount = covering(self.tables.host, self.resolved[self.path])
        return mount or HostMount("/", "", "", ())


def class_directory(facts: Inspection, *, used_before: bool, shared: bool, user: str) -> str:
    """Check that this is the real directory of a StorageClass. `user` is the agent's."""
    path = facts.path
    if problem := disk(facts):
        return problem
    if is_replica_directory(path) and not (facts.marked and facts.resolved[path] == path):
        return (
            f"{REPLICAS} is missing in a granted folder, whose disk is probably not mounted. Mount "
            "it. If the directory was removed, give that grant again: see `edgek host list`"
        )
    if facts.marked:
        return ""
    if path.endswith(f"/{SNAPSHOTS}"):  # Only a grant makes it.
        return (
            f"{path} is missing, so its disk is probably not mounted. Mount it. If the directory "
            "was removed, give the grant of a folder on that disk again: see `edgek host list`"
        )
    if used_before:
        return (
            f"{path} lacks its marker {MARKER}, so its disk is probably not mounted. Mount it. If "
            f"the disk was replaced, run `{_install(user, path, f'{path}/{MARKER}')}`"
        )
    if facts.mode is None and shared:
        return (
            f"the shared directory {path} does not exist. Mount its file system with "
            "`sudo edgek host share` or through /etc/fstab, and create the directory there"
        )
    if facts.mode is not None and not stat.S_ISDIR(facts.mode):
        return f"{path} is not a directory"
    return ""


def provisioning(facts: Inspection, *, shared: bool, user: str) -> str:
    """Check that a new volume can be created in a class's directory."""
    if facts.read_only or facts.writable:
        return writing(facts)
    if shared:
        return f"the user {user} may not write to {facts.path}. Allow it on the file server"
    if facts.mode is not None and not facts.marked:  # Its owner must not lose it.
        own = _install(user, f"{facts.path.rstrip('/')}/edgek")
        return f"edgek may not write to {facts.path}. Run `{own}`, and make that the class's path"
    return f"edgek may not write to {facts.path}. Run `{_install(user, facts.path)}`"


def writing(facts: Inspection) -> str:
    """Check for problems that make writes fail, but do not keep a pod from starting."""
    if facts.read_only:
        remount = f"then run `sudo mount -o remount,rw {quote(facts.mount.point)}`"
        return f"the file system of {facts.path} is read-only: {FAILING_DISK}; {remount}"
    if facts.size and facts.free < FULL_BYTES:
        return (
            f"the disk of {facts.path} is full. Remove files with `edgek volume rm CLAIM:PATH`, or "
            "an entry of its trash with `edgek volume purge ENTRY`"
        )
    return ""


def missing_volume(path: str) -> str:
    """Return the message for a volume whose directory is gone."""
    return (
        f"the directory {path} is missing, and edgek does not replace data with an empty "
        "directory. Put it back if it was moved"
    )


def not_restored(path: str, accept: str) -> str:
    """Return the message for a volume that was restored without its files."""
    return (
        f"it was restored or moved without the files of {path}, and this node has none there. "
        f"Put them there, or start without them: `{accept}`"
    )


def is_removed(facts: Inspection, mount_point: str | None) -> bool:
    """Return whether a static volume's path was used and is gone, while its disk is mounted."""
    if mount_point is None or facts.mode is not None or disk(facts):
        return False
    return is_mounted(facts.tables.host, mount_point)


def needs_grant_to_create(facts: Inspection) -> bool:
    """Return whether a path is missing on a healthy local disk, and a grant could create it."""
    is_sound = not (disk(facts) or facts.read_only or facts.mount.is_remote)
    return facts.mode is None and not facts.writable and is_sound and is_personal(Path(facts.path))


def static_path(
    facts: Inspection, type_: str, mount_point: str | None, user: str, path: str = ""
) -> str:
    """Check the path of a static volume. `type_` is a hostPath type, and `mount_point` is that of
    the volume's disk when it was first used. Until then, a path that can be created may be missing.
    `path` is the one that people know, if it was inspected through a grant.
    """
    path = path or facts.path
    if problem := disk(facts):
        return problem
    if mount_point is not None and not is_mounted(facts.tables.host, mount_point):
        return (
            f"{path} was on a disk mounted at {mount_point}, which is not mounted now. Mount it. "
            f"If it is gone for good, run `{host_command('forget-disk', mount_point)}`"
        )
    if facts.mode is not None:
        fits = HOST_PATH_TYPES.get(type_, stat.S_ISDIR)(facts.mode)
        return "" if fits else f"{path} is not a {type_.removesuffix('OrCreate')}"
    if is_removed(facts, mount_point):
        make = f"`sudo mkdir -p {quote(path)}`"
        empty = f", or to start empty, run {make}" if type_.startswith("Directory") else ""
        renamed = "If its project's folder was renamed, `edgek project move` takes the new path"
        return f"{path} {parsed_texts.FOLDER_MISSING}. Put it back{empty}. {renamed}"
    if type_ in ("", "DirectoryOrCreate", "FileOrCreate") and facts.writable:
        return ""
    if type_ in ("", "DirectoryOrCreate", "Directory") and not facts.mount.is_remote:
        return f"{path} does not exist. Mount its disk, or run `{_install(user, path, mode=777)}`"
    return f"{path} does not exist"


def disk(facts: Inspection) -> str:
    """Check that the path is on the disk that it is meant to be on."""
    if not facts.propagated:
        return (
            f"the host and Podman see different disks at {facts.path}, because a mount above it is "
            "private. Check with `findmnt -o TARGET,PROPAGATION`, make it shared, and reboot"
        )
    point = unmounted(facts.tables, facts.path, facts.resolved)
    if point:
        if share.name_at(point):
            return f"the share at {point} is not mounted. Run `sudo systemctl start {point}`"
        if any((entry.point, entry.type) == (point, UNIT) for entry in facts.tables.fstab):
            start = f"sudo systemctl start {quote(point)}"
            return f"{facts.path} is on {point}, which is not mounted. Run `{start}`"
        return (
            f"{facts.path} is on {point}, which /etc/fstab names but which is not mounted. "
            f"Run `sudo mount {quote(point)}`"
        )
    return ""


def _install(user: str, *paths: str, mode: int = 700) -> str:
    """Return the shell command that creates directories which `user` owns."""
    return f"sudo install -d -o {user} -g {user} -m {mode} {' '.join(map(quote, paths))}"
