"""Finds the images that restore points and projects' histories need. The functions are pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from edgek.api.kinds.restorepoint import ImageVersion, ProjectHistory, RestorePoint
from edgek.cluster.cache.snapshot import Snapshot
from edgek.host.runtime.model import StoredImage
from edgek.projects.updates import history

# Followed by the start of its id, this names an image that only restore points keep.
KEPT = "restore-points.invalid/kept:"


def versions(snapshot: Snapshot) -> Iterator[ImageVersion]:
    """Yield the images of the restore points and of the present data."""
    for point in snapshot.list(RestorePoint):
        yield from _images_of(point)
    for project in snapshot.list(ProjectHistory):
        yield from _images_of(project)
        yield from history.started(project)


def in_use(snapshot: Snapshot, stored: Iterable[StoredImage]) -> set[str]:
    """Return the ids of the images that this host must keep. `stored` are those that it has."""
    return _ids(versions(snapshot), stored)


def points_with(image: StoredImage, snapshot: Snapshot) -> list[RestorePoint]:
    """Return the restore points that need the image."""
    points = sorted(snapshot.list(RestorePoint), key=lambda point: point.key)
    return [point for point in points if image.id in _ids(_images_of(point), [image])]


def kept_name(image_id: str) -> str:
    """Return the name that a restore point's image gets when a person removes its own."""
    return KEPT + image_id[:12]


def _images_of(holder: RestorePoint | ProjectHistory) -> Iterator[ImageVersion]:
    return (image for workload in holder.spec.workloads for image in workload.images)


def _ids(needed: Iterable[ImageVersion], stored: Iterable[StoredImage]) -> set[str]:
    """Return the ids that the versions name, and those of the stored images with their digests."""
    ids: set[str] = set()
    digests: set[str] = set()
    for version in needed:
        ids.update(version.ids)
        digests.update(version.digests)
    for image in stored:
        if any(name.partition("@")[2] in digests for name in image.digests):
            ids.add(image.id)
    return ids
