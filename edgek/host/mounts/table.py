"""Finds out from a mount table which files a path leads to, without touching any disk."""

from __future__ import annotations

import hashlib
import os
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path

from edgek.util.mountinfo import MountEntry


class Table:
    def __init__(self, entries: Sequence[MountEntry]) -> None:
        self.entries = entries
        self._by_id = {entry.id: entry for entry in entries}
        self._children = defaultdict[str, list[MountEntry]](list)
        for entry in entries:
            has_parent = entry.parent in self._by_id and entry.parent != entry.id
            self._children[entry.parent if has_parent else ""].append(entry)

    def holding(self, path: Path) -> MountEntry:
        """Return the mount that a path without links is on. Hidden mounts do not count."""
        found = MountEntry("", "", "", Path("/"), Path("/"), "")
        wanted = f"{path}/"
        while True:
            children = self._children[found.id]
            on_the_way = [e for e in children if wanted.startswith(f"{e.point}".rstrip("/") + "/")]
            if not on_the_way:
                return found
            found = min(reversed(on_the_way), key=lambda entry: len(entry.point.parts))

    def disk(self, path: Path) -> MountEntry:
        """Return the mount that a path is on, apart from directories mounted on themselves."""
        found = self.holding(path)
        while self.is_on_itself(found):
            found = self._by_id[found.parent]
        return found

    def has_disk_at(self, point: Path) -> bool:
        """Return whether a file system, and not just an automount trigger, is mounted there."""
        found = self.disk(point)
        return found.point == point and found.type != "autofs"

    def below(self, path: Path) -> list[MountEntry]:
        """Return the mounts that can be reached below a path, parents first."""
        prefix = f"{path}".rstrip("/") + "/"
        inside = (e for e in self.entries if str(e.point).startswith(prefix) and e.point != path)
        visible = (e for e in inside if self.holding(e.point) is e and e.type != "autofs")
        return sorted(visible, key=lambda entry: entry.point)

    def has_mount_near(self, path: Path, top: Path) -> bool:
        """Return whether a mount below `top` is at, above or below the path."""
        points = (entry.point for entry in self.below(top))
        return any(point.is_relative_to(path) or path.is_relative_to(point) for point in points)

    def is_on_itself(self, entry: MountEntry) -> bool:
        """Return whether a mount shows the very files that it covers."""
        parent = self._by_id.get(entry.parent)
        if parent is None or parent is entry or parent.device != entry.device:
            return False
        return entry.root == parent.root / entry.point.relative_to(parent.point)

    def label(self, path: Path) -> str:
        """Return a name that is the same for a directory and for each view of it."""
        entry = self.holding(path)
        if entry.is_bindfs and entry.point == path:
            return Path(entry.source).name
        place = f"{entry.device} {entry.root / path.relative_to(entry.point)}"
        return hashlib.sha256(os.fsencode(place)).hexdigest()[:16]

    def labels(self, top: Path) -> dict[Path, str]:
        """Return the label of a directory and of each mount below it, by their relative paths."""
        points = (top, *(entry.point for entry in self.below(top)))
        return {point.relative_to(top): self.label(point) for point in points}
