"""What this node remembers about its volumes in the state directory, apart from their disks."""

from __future__ import annotations

import logging
from pathlib import Path
from typing import Any

import trio

from edgek.errors import EdgekError
from edgek.util import files

log = logging.getLogger(__name__)

FORMAT = 1


class VolumeState:
    def __init__(self, path: Path) -> None:
        self._path = path
        self._saved = b""
        self._writing = trio.Lock()
        stored: dict[str, Any] = {}
        try:
            self._saved = files.read_private(path) or b""
            stored = files.load(self._saved, FORMAT, str(path)) if self._saved else {}
        except EdgekError as error:  # The volumes' CREATED annotations still protect their data.
            log.warning("volumes.state_unreadable error=%s", error)
        # The keys are the class directories that had a marker. Only older versions use the values.
        self.directories: dict[str, dict[str, bool]] = stored.get("directories", {})
        # uid of a static volume that was used -> {"mount": its mount point}
        self.static: dict[str, dict[str, Any]] = stored.get("static", {})
        # class directory or pool -> {"on": its file system, "found": what that supports}
        self.features: dict[str, dict[str, Any]] = stored.get("features", {})
        # path of an entry of the trash -> its remaining seconds of uptime
        self.trash: dict[str, float] = stored.get("trash", {})
        # name of a snapshot's copy -> the uid of its claim. "" marks an unfinished or temporary
        # one, or the path of an unfinished import. The copy of a move has that move's id.
        self.snapshots: dict[str, str] = stored.get("snapshots", {})
        # the copies that were taken for a restore point which this node has not seen yet
        self.attempted: set[str] = set(stored.get("attempted", ()))
        # name of a volume -> the members that were unreachable while pods used it
        self.used_without: dict[str, list[str]] = stored.get("used_without", {})

    async def save(self) -> None:
        """Write the state durably if it has changed. Raises StoreUnavailable."""
        async with self._writing:
            parts: dict[str, Any] = {
                "directories": self.directories,
                "static": self.static,
                "trash": self.trash,
            }
            if self.features:
                parts |= {"features": self.features}
            if self.snapshots:
                parts |= {"snapshots": self.snapshots}
            if self.attempted:
                parts |= {"attempted": sorted(self.attempted)}
            if self.used_without:
                parts |= {"used_without": self.used_without}
            data = files.dump(parts, FORMAT)
            if data != self._saved and (self._saved or any(parts.values())):
                await trio.to_thread.run_sync(files.write_private, self._path, data)
                self._saved = data
