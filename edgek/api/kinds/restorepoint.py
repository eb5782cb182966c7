"""RestorePoint and ProjectHistory (edgek.dev/v1): what a project's data was, and what it is.

Only agents write them. They belong to no workload, so they outlast edits and `edgek delete -f`.
"""

from __future__ import annotations

from datetime import datetime

from edgek.api.kind import Kind
from edgek.api.meta import Object, ObjectKey, StrMap
from edgek.api.podspec.spec import PodTemplateSpec
from edgek.util.classes import field, frozen

HISTORY = "history"  # the name of each project's ProjectHistory
RESTORED_AT = "edgek.dev/restored-at"  # on a ProjectHistory: when its data last went back
BEFORE_UPDATE = "BeforeUpdate"
BEFORE_RESTORE = "BeforeRestore"
MANUAL = "Manual"
# These points were fetched from another store, for a restore.
FROM_REPLICA = "FromReplica"
FROM_BACKUP = "FromBackup"
FROM_OTHER_CLUSTER = "FromOtherCluster"


@frozen(kw_only=True)
class ImageVersion:
    """Identifies an image, whatever its tag means later."""

    image: str = ""  # Its name, as the pod template has it.
    digests: tuple[str, ...] = ()  # Its digests in a registry. An imported image may have none.
    ids: tuple[str, ...] = ()  # Its id on each architecture that has run it.
    architectures: tuple[str, ...] = ()  # Those architectures, if they are known.
    version: str | None = None  # Its version label.


@frozen(kw_only=True)
class WorkloadVersion:
    """Says what one workload ran."""

    kind: str = ""  # The workload's kind.
    name: str = ""  # The workload's name.
    template: PodTemplateSpec = field(factory=PodTemplateSpec)  # The template of its pods.
    images: tuple[ImageVersion, ...] = ()  # What the template's image names stood for.
    uid: str | None = None  # The workload's uid.
    records: StrMap = field(factory=dict)  # In a history: its update, if that is open or undone.

    def key_in(self, namespace: str) -> ObjectKey:
        return ObjectKey(self.kind, namespace, self.name)


@frozen(kw_only=True)
class ClaimSnapshot:
    """Says where one claim's part of a restore point is."""

    name: str = ""  # The claim's name.
    uid: str = ""  # The claim's uid.
    node: str = ""  # The node that has the snapshot, which is named like the restore point.
    size_bytes: int | None = None  # The size of its files.
    written_bytes: int | None = None  # The part of that size which no earlier snapshot had.
    left_out: tuple[str, ...] = ()  # The sub-folders that it lacks. A restore leaves them alone.
    skipped: str | None = None  # The metadata that could not be copied, with the first few files.


@frozen(kw_only=True)
class RestorePointSpec:
    """Describes a project at one instant."""

    taken_at: datetime | None = None  # The instant.
    reason: str = ""  # BeforeUpdate, BeforeRestore, Manual, or From and where it was fetched from.
    claims: tuple[ClaimSnapshot, ...] = ()  # The data.
    workloads: tuple[WorkloadVersion, ...] = ()  # The versions that ran on the data.
    next_images: tuple[ImageVersion, ...] = ()  # The new images that were about to start.
    lacks: tuple[str, ...] = ()  # The places with data that it lacks, as `edgek data` names them.


@frozen(kw_only=True)
class RestorePoint(Object):
    """Keeps a project's data and versions of one instant, for `edgek project restore`."""

    API_VERSION = "edgek.dev/v1"
    KIND = "RestorePoint"
    spec: RestorePointSpec = field(factory=RestorePointSpec)


@frozen(kw_only=True)
class ProjectHistorySpec:
    """Describes the versions of a project's present data."""

    workloads: tuple[WorkloadVersion, ...] = ()  # The versions that the data belongs to.


@frozen(kw_only=True)
class ProjectHistory(Object):
    """Remembers which images have run on a project's data, and which were undone."""

    API_VERSION = "edgek.dev/v1"
    KIND = "ProjectHistory"
    spec: ProjectHistorySpec = field(factory=ProjectHistorySpec)


KINDS = (
    Kind(RestorePoint),
    Kind(ProjectHistory, plural="projecthistories"),
)
