"""Notices that a project's folder was removed or moved under a running container.

The container keeps the directory that it got, and never sees a new one of the same name. Its mount
table shows what has become of that directory, so the disk is not touched. A folder that is moved
while the agent is stopped goes unnoticed. Only folders on a local disk are checked.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from edgek.api.container import Container
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot
from edgek.pods.host.unwritable import is_unmappable
from edgek.util.mountinfo import entries


class FolderWatch:
    """Follows the folders of one running container."""

    def __init__(self, pid: int) -> None:
        self._pid = pid
        self._first_roots: dict[Path, Path] = {}  # by mount point
        self.problem = ""  # a message with a hint

    def check(self, container: Container, pod: Pod, snapshot: Snapshot) -> bool:
        """Update `problem`, and return whether it has changed."""
        before = self.problem
        try:
            self.problem = next(self._problems(container, pod, snapshot), "")
        except OSError:  # The container has ended.
            return False
        return self.problem != before

    def _problems(self, container: Container, pod: Pod, snapshot: Snapshot) -> Iterator[str]:
        folders = dict(_project_folders(container, pod, snapshot))
        if not folders:
            return
        mounts = {mount.point: mount for mount in entries(str(self._pid))}
        for point, folder in folders.items():
            mount = mounts.get(point)
            # On a pool or a file server, a directory that was looked up again is marked too.
            if mount is None or is_unmappable(mount):
                continue
            if mount.is_deleted:
                yield (
                    f"container {container.name} still uses the removed folder {folder}, so what "
                    "it writes there is lost (hint: restore one of the points in `edgek project "
                    f"history {pod.key.namespace}`, or restart it on what the folder has now)"
                )
            elif mount.root != self._first_roots.setdefault(point, mount.root):
                yield (
                    f"container {container.name} still uses the folder that was moved away from "
                    f"{folder}, so no restore point or backup gets what it writes (hint: move "
                    "that folder back, or restart it on what is there now)"
                )


def _project_folders(
    container: Container, pod: Pod, snapshot: Snapshot
) -> Iterator[tuple[Path, str]]:
    """Yield where a container mounts a whole folder of its project writable, and that folder.

    A subPath is left out, since it may be a file, which editors remove whenever they save it."""
    sources = {volume.name: volume.persistent_volume_claim for volume in pod.spec.volumes}
    for mount in container.volume_mounts:
        source = sources.get(mount.name)
        if source and not (mount.read_only or mount.sub_path or mount.sub_path_expr):
            claim = snapshot.get(PersistentVolumeClaim, pod.key.namespace, source.claim_name)
            if claim and claim.folder():
                yield Path(mount.mount_path), claim.folder()
