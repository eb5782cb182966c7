"""PersistentVolumeClaim (v1): a request for storage that outlives pods."""

from __future__ import annotations

import posixpath

from edgek.api.claimspec import PersistentVolumeClaimSpec
from edgek.api.kind import Kind, fill
from edgek.api.kinds.persistentvolume import ONLY, file_name
from edgek.api.kinds.storageclass import directory
from edgek.api.machinery.rules import Findings
from edgek.api.meta import Condition, Object, ObjectReference
from edgek.api.podspec.validation_volumes import claim_spec
from edgek.api.quantity import Resources
from edgek.util.classes import evolve, field, frozen

PROTECTION = "kubernetes.io/pvc-protection"  # the finalizer that keeps a claim while pods use it

# Annotations that edgek sets on a claim, with Kubernetes' names.
BIND_COMPLETED = "pv.kubernetes.io/bind-completed"  # It has had a volume and never gets a new one.
BOUND_BY_CONTROLLER = "pv.kubernetes.io/bound-by-controller"  # edgek chose spec.volumeName.
SELECTED_NODE = "volume.kubernetes.io/selected-node"  # the node that was chosen for its volume
BOUND_CLASS = "edgek.dev/storage-class"  # the class of its volume, if its spec names none
# The highest epoch that a volume of it ever had follows this. The value is the claim's uid, so that
# the annotation means nothing in a claim that was made from a copy of this one.
ANY_SIZE = "edgek.dev/any-size"  # if "true", it may hold more than it asks for
BACK_UP = "edgek.dev/back-up"  # "true" or "false": whether backups copy its static volume
EPOCH_PREFIX = "edgek.dev/epoch-"
# The volume that a failover has left on another node. It ends when the claim changes nodes again.
FAILED_OVER_FROM = "edgek.dev/failed-over-from"
IMAGE_VOLUME = "edgek.dev/compose-image-volume"  # on the claim for a VOLUME: "SERVICE:PATH"
INBOX = "edgek.dev/inbox"  # "true": its files come and go, so it may become empty
LOSS_PREFIX = "edgek.dev/loss-"  # writes that it lacks, as JSON; see controllers/storage/losses.py

# A claim with these annotations first gets a static volume in that directory of that node, or with
# ONLY, for one file there. Its class provisions nothing, so no agent ever gives it an empty volume.
FOLDER, FOLDER_NODE = "edgek.dev/folder", "edgek.dev/folder-node"
FOLDER_CLASS = "edgek-folder"
LINKED = "edgek.dev/linked"  # "true": the project reaches the folder through a symbolic link
FORMER_FOLDERS = "edgek.dev/former-folders"  # the last that moves have left, as lines of NODE:PATH
LEFT_AT = "edgek.dev/left-at"  # when a person chose to go on without its files


@frozen(kw_only=True)
class PersistentVolumeClaimStatus:
    phase: str | None = None  # Pending, Bound, Lost
    access_modes: tuple[str, ...] = ()
    capacity: Resources = field(factory=dict)
    conditions: tuple[Condition, ...] = ()

    UNSUPPORTED = {
        "allocatedResourceStatuses allocatedResources currentVolumeAttributesClassName "
        "healthStatus modifyVolumeStatus": "edgek does not report it",
    }


@frozen(kw_only=True)
class PersistentVolumeClaim(Object):
    KIND = "PersistentVolumeClaim"
    spec: PersistentVolumeClaimSpec = field(factory=PersistentVolumeClaimSpec)
    status: PersistentVolumeClaimStatus = field(factory=PersistentVolumeClaimStatus)

    def requested_bytes(self) -> int:
        return int(self.spec.resources.requests.get("storage", 0))

    def folder(self) -> str:
        """Return the directory or file that it was made for, or "". Its data may be elsewhere."""
        marks = self.metadata.annotations
        if FOLDER not in marks or self.spec.storage_class_name != FOLDER_CLASS:
            return ""
        return posixpath.normpath(f"/{marks[FOLDER]}/{marks.get(ONLY, '')}".replace("//", "/"))

    def is_decided(self) -> bool:
        """Return whether its volume and that volume's node have been chosen."""
        marks = self.metadata.annotations
        return bool(self.spec.volume_name) and (BIND_COMPLETED in marks or SELECTED_NODE in marks)

    def recorded_epoch(self) -> int:
        """Return the highest epoch in its annotations, or 0."""
        numbers = (
            name.removeprefix(EPOCH_PREFIX)
            for name, uid in self.metadata.annotations.items()
            if uid == self.metadata.uid and name.startswith(EPOCH_PREFIX)
        )
        return max((int(n) for n in numbers if n.isdecimal() and len(n) < 19), default=0)

    def is_single_node(self) -> bool:
        """Return whether its access modes allow only one node at a time."""
        return not {"ReadWriteMany", "ReadOnlyMany"} & set(self.spec.access_modes)

    def reference(self) -> ObjectReference:
        meta = self.metadata
        return ObjectReference(
            api_version="v1", kind=self.KIND, namespace=meta.namespace, name=meta.name, uid=meta.uid
        )


def _default(claim: PersistentVolumeClaim) -> PersistentVolumeClaim:
    named = {"storage_class_name": FOLDER_CLASS} if FOLDER in claim.metadata.annotations else {}
    return evolve(claim, spec=fill(claim.spec, volume_mode="Filesystem", **named))


def _validate(found: Findings, claim: PersistentVolumeClaim) -> None:
    claim_spec(found, "spec", claim.spec)
    if FOLDER in (marks := claim.metadata.annotations):
        directory(found, f"metadata.annotations[{FOLDER}]", marks[FOLDER])
        file_name(found, marks.get(ONLY))
        if not marks.get(FOLDER_NODE):
            found.missing(f"metadata.annotations[{FOLDER_NODE}]", "say which node has the folder")
        if claim.spec.storage_class_name != FOLDER_CLASS:
            found.bad("spec.storageClassName", f"a claim on a folder has the class {FOLDER_CLASS}")


def _validate_update(
    found: Findings, old: PersistentVolumeClaim, new: PersistentVolumeClaim
) -> None:
    """A claim can be corrected until it has a volume.

    `admission/steps/storage.py` checks the size."""
    if not old.spec.volume_name:
        return
    was, now = old.spec, new.spec
    classes = {was.storage_class_name, now.storage_class_name} - {None}
    changed = {
        "volumeName": (now.volume_name or was.volume_name) != was.volume_name,
        "accessModes": old.is_decided() and set(now.access_modes) != set(was.access_modes),
        "selector": old.is_decided() and now.selector != was.selector,
        "storageClassName": old.is_decided() and len(classes) > 1,
    }
    changed["storageClassName"] |= bool(new.folder()) and not old.folder()
    for name in (name for name, differs in changed.items() if differs):
        message = f"cannot be changed, because the claim has the volume {was.volume_name}"
        found.forbidden(f"spec.{name}", message, "create another claim", code="Immutable")


KIND = Kind(
    PersistentVolumeClaim,
    short=("pvc",),
    allocation=("spec.volumeName",),
    home=True,
    default=_default,
    validate=_validate,
    validate_update=_validate_update,
    indexes={"volume": lambda claim: (claim.spec.volume_name or "",)},
)
