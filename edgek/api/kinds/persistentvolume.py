"""PersistentVolume (v1): a directory on one node, or on a file server, that a claim can bind."""

from __future__ import annotations

import posixpath
from collections.abc import Iterator
from datetime import datetime

from edgek.api.affinity import NodeSelector
from edgek.api.document import Document
from edgek.api.kind import Kind, fill
from edgek.api.kinds.storageclass import StorageClass, directory, reclaim_policy
from edgek.api.machinery import fields
from edgek.api.machinery.rules import Findings, subdomain_problem
from edgek.api.meta import Object, ObjectKey, ObjectReference, StrMap
from edgek.api.podspec import mount_options
from edgek.api.podspec import validation_volumes as rules
from edgek.api.podspec.validation_affinity import node_selector
from edgek.api.quantity import Resources
from edgek.api.volume import NO_DRIVERS, HostPathVolumeSource, NFSVolumeSource
from edgek.util.classes import evolve, field, frozen

PROTECTION = "kubernetes.io/pv-protection"  # the finalizer that keeps a volume while it is bound
# This finalizer keeps a volume that has become Retain until its node has recorded that on its disk.
# A tombstone has no policy, so the node would otherwise move the data into the trash.
RETAINING = "edgek.dev/retaining"

DIRECTORY_TYPES = ("", "Directory", "DirectoryOrCreate")  # of a hostPath

# Annotations that edgek sets on a volume.
NODE = "edgek.dev/node"  # the one node that has its data; a shared volume has none
PROVISIONED_BY = "pv.kubernetes.io/provisioned-by"  # edgek creates its directory and may delete it
SHARED = "edgek.dev/shared"  # "true" if it was provisioned by a shared StorageClass
CREATED = "edgek.dev/created"  # "true" once its directory exists, which is then never made again
EPOCH = "edgek.dev/epoch"  # of its binding; every switch of its claim makes a higher one
HOLD = "edgek.dev/hold"  # why its pods must stay stopped
FROM_COPY = "edgek.dev/from-copy"  # the copy that its node still has to make its directory
DISCARD = "edgek.dev/discard"  # "true" if it goes to the trash once its successor has the data
# On a superseded volume, in seconds since the epoch: until when its writes are in the claim or have
# been reported as lost, and when its node found that it was last written.
ACCOUNTED_UNTIL, WRITTEN_AT = "edgek.dev/accounted-until", "edgek.dev/written-at"
# "TIME NAME...": the ACCOUNTED_UNTIL of the volumes that it replaced, which outlasts their deletion
REPLACED = "edgek.dev/replaced"
STOPPED = "edgek.dev/stopped"  # its node's word that it runs no pod on it, as JSON
STOP_ASKED = "edgek.dev/stop-asked"  # "true" until its node has checked it for a promotion
MOVE = "edgek.dev/move"  # the request to move it, as JSON
MOVED = "edgek.dev/moved"  # "2-3": the last move made the epoch 3 from all the data of the epoch 2
MOVE_CANCELLED = "edgek.dev/move-cancelled"  # the id of a move that a user has cancelled
MOVE_FAILED = "edgek.dev/move-failed"  # why its last move was given up
# "true" while it moves with its project. No pod with a claim of that project starts while such a
# volume is on hold or is being put in place.
WITH_PROJECT = "edgek.dev/with-project"
ONLY = "edgek.dev/only"  # the one file in a static volume's directory that belongs to the volume
INTO_FOLDER = "edgek.dev/into-folder"  # the path at which its node still has to put its data
INTO_PARTS = "edgek.dev/into-parts"  # the only paths there that it replaces, as JSON
PLACING = "edgek.dev/placing"  # the path that its node has begun to overwrite
PLACED = "edgek.dev/placed"  # for people: the differing files that this spared or replaced
SKIPPED = "edgek.dev/skipped"  # "NAME TEXT": the metadata that its newest point's snapshot lacks
IN_DIRECTORY = "in-directory"  # the FROM_COPY of such a volume if its directory is filled already
REWINDING = "edgek.dev/rewinding"  # what its node still has to restore in place, as JSON
REWOUND = "edgek.dev/rewound"  # "3 NAME": its epoch 3 began with the data of that restore point
UPDATES_PREFIX = "edgek.dev/updates-"  # and a workload's uid: see `cache/update_marks.py`
RESTORED_WITHOUT_DATA = "edgek.dev/restored-without-data"  # "true" if its backup lacked its files
ACCEPTED = "accepted"  # its value once a person has let a static volume start empty
LOST = "lost"  # its value if the files died with a host whose name a new one has taken
FOUND_AT = "edgek.dev/found-at"  # when a move took its folder where a person had put it
RESTORED_AT = "edgek.dev/restored-at"  # when a restore created it with its former creation time
GRANT_AT = "edgek.dev/grant-at"  # the folder, at or above its own, whose grant a restore asks for


@frozen(kw_only=True)
class LocalVolumeSource:
    path: str
    fs_type: str | None = None


@frozen(kw_only=True)
class VolumeNodeAffinity:
    required: NodeSelector | None = None


@frozen(kw_only=True)
class PersistentVolumeSpec:
    access_modes: tuple[str, ...] = ()
    capacity: Resources = field(factory=dict)
    claim_ref: ObjectReference | None = None
    host_path: HostPathVolumeSource | None = None
    local: LocalVolumeSource | None = None
    nfs: NFSVolumeSource | None = None
    # ro, nodev, noexec and nosuid are applied. Others belong to the host's own mount.
    mount_options: tuple[str, ...] = ()
    node_affinity: VolumeNodeAffinity | None = None
    persistent_volume_reclaim_policy: str | None = None  # Retain, Delete
    storage_class_name: str | None = None
    volume_mode: str | None = None  # Filesystem

    UNSUPPORTED = {
        "awsElasticBlockStore azureDisk azureFile cephfs cinder csi fc flexVolume flocker "
        "gcePersistentDisk glusterfs iscsi photonPersistentDisk portworxVolume quobyte rbd "
        "scaleIO storageos volumeAttributesClassName vsphereVolume": NO_DRIVERS,
    }


@frozen(kw_only=True)
class PersistentVolumeStatus:
    phase: str | None = None  # Pending, Available, Bound, Released, Failed
    reason: str | None = None
    message: str | None = None
    last_phase_transition_time: datetime | None = None
    # What it supports, as its nodes report: atomicRename, locks, hardLinks, reflinks, sizeEnforced
    # and shared. Each is True, False or Unknown.
    features: StrMap = field(factory=dict)
    facts: StrMap = field(factory=dict)  # What the message says, for members. Answers omit it.


@frozen(kw_only=True)
class PersistentVolume(Object):
    KIND = "PersistentVolume"
    spec: PersistentVolumeSpec = field(factory=PersistentVolumeSpec)
    status: PersistentVolumeStatus = field(factory=PersistentVolumeStatus)

    def node(self) -> str:
        """Return the node that has its data, or "" if it is shared or was never bound."""
        return self.metadata.annotations.get(NODE, "")

    def is_shared(self) -> bool:
        return self.spec.nfs is not None or self.metadata.annotations.get(SHARED) == "true"

    def is_provisioned(self) -> bool:
        """Return whether edgek made it for a claim. `spec.hostPath` then names its directory."""
        return PROVISIONED_BY in self.metadata.annotations and EPOCH in self.metadata.annotations

    def is_folder(self) -> bool:
        """Return whether it is a static local volume. edgek never deletes such a directory."""
        return not self.is_provisioned() and not self.is_shared()

    def is_read_only(self) -> bool:
        """Return whether its spec says that no pod may write to it."""
        spec = self.spec
        if spec.nfs is not None and spec.nfs.read_only:
            return True
        has_option = mount_options.READ_ONLY in mount_options.applied(spec.mount_options)
        return has_option or set(spec.access_modes) == {"ReadOnlyMany"}

    def has_data(self) -> bool:
        """Return whether its directory was there. That of a static volume counts from the start."""
        return CREATED in self.metadata.annotations or self.is_folder()

    def path(self) -> str:
        """Return its directory on the host, or "" for NFS."""
        source = self.spec.host_path or self.spec.local
        return posixpath.normpath(f"/{source.path.lstrip('/')}") if source is not None else ""

    def only(self) -> str:
        """Return the name of its one file, or "" if the whole directory belongs to it."""
        return self.metadata.annotations.get(ONLY, "") if self.is_folder() else ""

    def data_path(self) -> str:
        """Return the directory or the file that belongs to it."""
        return posixpath.join(self.path(), self.only()) if self.only() else self.path()

    def epoch(self) -> int:
        """Return the epoch of its binding. A new static volume is in the first one."""
        text = self.metadata.annotations.get(EPOCH, "")
        return int(text) if text.isdecimal() and len(text) < 19 else 1

    def time(self, annotation: str) -> float | None:
        text = self.metadata.annotations.get(annotation, "")
        return float(text) if text.isdecimal() and len(text) < 12 else None

    def capacity_bytes(self) -> int:
        return int(self.spec.capacity.get("storage", 0))

    def claim_key(self) -> ObjectKey | None:
        """Return the key of the claim that it is bound to or reserved for."""
        ref = self.spec.claim_ref
        if ref is None:
            return None
        return ObjectKey("PersistentVolumeClaim", ref.namespace or "", ref.name or "")

    def has_generated_name(self) -> bool:
        return self.metadata.name.startswith(("pvc-", "folder-"))

    def title(self) -> str:
        """Return what a message calls it: by its claim, if edgek has generated its own name."""
        claim = self.claim_key()
        if claim is not None and self.has_generated_name() and self.status.phase != "Released":
            return f"the volume of claim {claim.namespace}/{claim.name}"
        return f"volume {self.metadata.name}"

    def claim_uid(self) -> str:
        """Return the uid of the claim that it is or was bound to, or "" if it is free."""
        ref = self.spec.claim_ref
        return ref.uid or "" if ref is not None else ""

    def is_deleted_with_claim(self) -> bool:
        return self.is_provisioned() and self.spec.persistent_volume_reclaim_policy == "Delete"

    def why_fixed_size(self, storage_class: StorageClass | None) -> str:
        """Explain why a claim cannot expand this volume of that class, or return ""."""
        if not self.is_provisioned():
            return f"volume {self.metadata.name} is static; raise its spec.capacity first"
        if storage_class is None or not storage_class.allow_volume_expansion:
            name = self.spec.storage_class_name
            return f"storage class {name} does not have `allowVolumeExpansion: true`"
        return ""


def _default(volume: PersistentVolume) -> PersistentVolume:
    spec = fill(volume.spec, persistent_volume_reclaim_policy="Retain", volume_mode="Filesystem")
    if spec.host_path is not None:
        spec = evolve(spec, host_path=fill(spec.host_path, type=""))
    return evolve(volume, spec=spec)


def _validate(found: Findings, volume: PersistentVolume) -> None:
    spec = volume.spec
    rules.access_modes(found, "spec.accessModes", spec.access_modes)
    rules.storage_size(found, "spec.capacity", spec.capacity)
    rules.volume_mode(found, "spec.volumeMode", spec.volume_mode)
    reclaim_policy(
        found, "spec.persistentVolumeReclaimPolicy", spec.persistent_volume_reclaim_policy
    )
    found.valid("spec.storageClassName", spec.storage_class_name or None, subdomain_problem)
    if spec.claim_ref is not None:
        for wire, value in (("namespace", spec.claim_ref.namespace), ("name", spec.claim_ref.name)):
            if not value:
                found.missing(f"spec.claimRef.{wire}")
    _validate_source(found, spec)
    file_name(found, volume.metadata.annotations.get(ONLY))
    if (into := volume.metadata.annotations.get(INTO_FOLDER)) is not None:
        directory(found, f"metadata.annotations[{INTO_FOLDER}]", into)
    if spec.node_affinity is not None and spec.node_affinity.required is not None:
        node_selector(found, "spec.nodeAffinity.required", spec.node_affinity.required)
    elif spec.node_affinity is not None or spec.local is not None:
        found.missing("spec.nodeAffinity.required", "say which node has the volume's directory")


def file_name(found: Findings, only: str | None) -> None:
    if only is not None and (only in ("", ".", "..") or "/" in only or "\0" in only):
        found.bad(f"metadata.annotations[{ONLY}]", "expected the name of a file")


def _validate_source(found: Findings, spec: PersistentVolumeSpec) -> None:
    found.exactly_one("spec", hostPath=spec.host_path, local=spec.local, nfs=spec.nfs)
    for wire, source in (("hostPath", spec.host_path), ("local", spec.local), ("nfs", spec.nfs)):
        if source is not None:
            directory(found, f"spec.{wire}.path", source.path)
    if spec.host_path is not None:
        others = (kind for kind in rules.HOST_PATH_TYPES if kind not in DIRECTORY_TYPES)
        refused = dict.fromkeys(others, "a volume is a directory; use a hostPath in the pod")
        found.one_of("spec.hostPath.type", spec.host_path.type, DIRECTORY_TYPES, refused)
    if spec.nfs is not None and ":" in spec.nfs.path:
        found.bad("spec.nfs.path", "expected a path without ':'", "the server belongs in `server`")
    if spec.nfs is not None and spec.nfs.server.split() != [spec.nfs.server]:
        found.bad("spec.nfs.server", "expected a host name or an address")


def _validate_update(found: Findings, old: PersistentVolume, new: PersistentVolume) -> None:
    """A volume can be corrected until it is bound for the first time."""
    if not (old.claim_uid() or old.is_provisioned()):
        return
    for wire in fields.changed(old.spec, new.spec):
        if wire in ("hostPath", "local", "nfs", "nodeAffinity"):
            message = "cannot be changed, because a claim has used the volume"
            found.forbidden(f"spec.{wire}", message, "create another volume", code="Immutable")


def _warnings(doc: Document) -> Iterator[str]:
    static = EPOCH not in (doc["metadata"].get("annotations") or {})
    if static and doc["spec"].get("persistentVolumeReclaimPolicy") == "Delete":
        yield "edgek never deletes a static volume or its files; Delete has the effect of Retain"


def _claim(volume: PersistentVolume) -> Iterator[str]:
    ref = volume.spec.claim_ref
    yield f"{ref.namespace}/{ref.name}" if ref is not None else ""


KIND = Kind(
    PersistentVolume,
    short=("pv",),
    namespaced=False,
    allocation=("spec.claimRef",),
    home=True,
    default=_default,
    validate=_validate,
    validate_update=_validate_update,
    warnings=_warnings,
    indexes={"claim": _claim, "node": lambda volume: (volume.node(),)},
)
