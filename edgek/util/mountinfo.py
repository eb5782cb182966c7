"""Reads a process's mount table.

Source: proc_pid_mountinfo(5).
"""

from __future__ import annotations

import os
import re
from pathlib import Path
from typing import NamedTuple

# File systems that hold nobody's data.
_VIRTUAL = (
    "autofs binfmt_misc bpf cgroup cgroup2 configfs debugfs devpts devtmpfs efivarfs "
    "fuse.fuse-overlayfs fusectl hugetlbfs mqueue nsfs overlay proc pstore securityfs sysfs tracefs"
)


class MountEntry(NamedTuple):
    id: str
    parent: str
    device: str
    root: Path  # the directory of its file system that it shows
    point: Path
    options: str  # with its propagation, such as "master:1"
    type: str = ""
    source: str = ""
    is_deleted: bool = False  # its root has been removed from the file system
    upper: str = ""  # where an overlay keeps its changes, as it was named when it was mounted
    file_system_options: tuple[str, ...] = ()  # shared by all mounts of its file system

    @property
    def has_stopped_writing(self) -> bool:
        """Whether it is an ext4 after an error, which says so since Linux 6.15."""
        return "emergency_ro" in self.file_system_options

    @property
    def is_virtual(self) -> bool:
        return self.type in _VIRTUAL.split()

    @property
    def is_read_only(self) -> bool:
        return self.options.partition(",")[0] == "ro"

    @property
    def is_overlay(self) -> bool:
        return self.type in ("overlay", "fuse.fuse-overlayfs")

    @property
    def may_have_data(self) -> bool:
        """An overlay may have a person's files, unless its path has the id of a container."""
        if self.is_overlay:
            return not re.search(r"/[0-9a-f]{64}(/|$)", str(self.point))
        return not self.is_virtual

    @property
    def is_bindfs(self) -> bool:
        """Whether a grant has made it with bindfs, whose source is then named by `Table.label`."""
        return self.type.startswith("fuse") and "/edgek-folders/" in self.source

    @property
    def maps_ids(self) -> bool:
        return self.is_bindfs or "idmapped" in self.options


def entries(pid: str = "self") -> list[MountEntry]:
    return parse(os.fsdecode(Path(f"/proc/{pid}/mountinfo").read_bytes()))


def parse(text: str) -> list[MountEntry]:
    found = []
    for line in text.split("\n")[:-1]:
        head, _, tail = line.partition(" - ")
        id, parent, device, root, point, *options = map(unescaped, head.split(" "))
        type_, source, *_ = map(unescaped, tail.split(" "))
        flags = ",".join(options)
        is_deleted = root.endswith("//deleted")
        entry = MountEntry(
            id, parent, device, Path(root), Path(point), flags, type_, source, is_deleted
        )
        if upper := re.search(r"[ ,]upperdir=([^,]*)", tail):
            entry = entry._replace(upper=unescaped(upper[1]))
        shared = tail.rpartition(" ")[2].split(",")
        found.append(entry._replace(file_system_options=tuple(shared)))
    return found


def unescaped(field: str) -> str:
    """Decode the octal escapes in a field of a mount table."""
    return re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), field)
