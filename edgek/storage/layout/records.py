"""The record that is kept beside each provisioned volume, and the entries made from records."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from edgek.api.codec import structure_lenient, unstructure
from edgek.api.kinds.persistentvolume import CREATED, EPOCH, NODE, PROVISIONED_BY, PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.storageclass import PROVISIONER
from edgek.api.meta import ObjectMeta
from edgek.api.volume import HostPathVolumeSource
from edgek.errors import EdgekError
from edgek.util.classes import evolve, frozen

VOLUME, REPLICA, SNAPSHOT = "volume", "replica", "snapshot"  # the kinds of entries


@frozen(kw_only=True)
class Entry:
    """A directory in the trash, or an orphaned one. The objects are None if its record is lost."""

    name: str  # what `restore` takes
    directory: Path  # that of its StorageClass, in which it can be restored
    path: Path
    volume: PersistentVolume | None
    claim: PersistentVolumeClaim | None
    used_bytes: int | None = None
    seconds_left: float | None = None  # of uptime; None for an orphan, which is never removed
    kind: str = VOLUME  # The copy of a move that did not take place counts as a replica.
    epoch: int = 0  # of the volume whose data it has; 0 if that is unknown
    time: float | None = None  # of its data: when it was copied, or last written
    folder: str = ""  # the path whose files it has, if a restore in place has replaced them
    kept: str = ""  # why it does not expire at present
    left_out: tuple[str, ...] = ()  # the sub-folders that a former snapshot lacks

    @property
    def claim_uid(self) -> str:
        return self.volume.claim_uid() if self.volume is not None else ""

    @property
    def volume_name(self) -> str:
        return self.volume.metadata.name if self.volume is not None else self.name

    @property
    def claim_namespace(self) -> str:
        ref = self.volume.spec.claim_ref if self.volume is not None else None
        return (ref.namespace or "") if ref else ""

    @property
    def claim_name(self) -> str:
        ref = self.volume.spec.claim_ref if self.volume is not None else None
        return (ref.name or "") if ref else ""


def record(volume: PersistentVolume, claim: PersistentVolumeClaim | None) -> dict[str, Any]:
    """Return a volume and its claim as JSON data, to store beside the files. It leaves out what
    changes without a user's edit, so that it is rarely written."""
    return {"volume": _document(volume), "claim": _document(claim) if claim else None}


def of_copy(former: Any, directory: str, node: str, epoch: int) -> dict[str, Any]:
    """Return the record that a copy gets in the trash, from that of the volume that it was taken
    from. It goes to a worker as an argument, so it leaves out annotations, which can be long."""
    volume = volume_in(former) or PersistentVolume()
    claim = claim_in(former)
    name = volume.metadata.name
    marks = {NODE: node, PROVISIONED_BY: PROVISIONER, EPOCH: str(epoch)}
    source = HostPathVolumeSource(path=f"{directory}/{name}")
    spec = evolve(volume.spec, host_path=source, local=None, nfs=None, node_affinity=None)
    trashed = PersistentVolume(metadata=ObjectMeta(name=name, annotations=marks), spec=spec)
    if claim is not None:
        claim = evolve(claim, metadata=evolve(claim.metadata, annotations={}))
    return record(trashed, claim)


def entry(directory: str, path: str, stored: Any) -> Entry:
    """Return the Entry for a trashed or orphaned directory, from its stored record.

    The record of a former copy also has that copy's own record, under the key "copy".
    """
    volume = volume_in(stored)
    copy = copy_in(stored)
    name = Path(path).name
    if name.startswith(("pvc-replica-", "pvc-move-")):
        kind = REPLICA
    elif name.startswith("pvc-snapshot-"):
        kind = SNAPSHOT
    else:
        kind = VOLUME
    about = stored if isinstance(stored, Mapping) else {}
    return Entry(
        name=name,
        directory=Path(directory),
        path=Path(path),
        volume=volume,
        claim=claim_in(stored),
        time=about.get("time", copy.get("taken_at")),
        folder=about.get("folder", ""),
        kind=kind,
        left_out=tuple(copy.get("left_out", ())),
        epoch=copy.get("epoch", volume.epoch() if volume is not None else 0),
    )


def copy_in(stored: Any) -> Mapping[str, Any]:
    """Return the part of a trash entry's metadata on its replica or snapshot, or an empty one."""
    copy = stored.get("copy") if isinstance(stored, Mapping) else None
    return copy if isinstance(copy, Mapping) else {}


def volume_in(stored: Any) -> PersistentVolume | None:
    """Return the volume in a stored record, or None if it is missing or damaged."""
    return _read(stored, "volume", PersistentVolume)


def claim_in(stored: Any) -> PersistentVolumeClaim | None:
    """Return the claim in a stored record, or None if it is missing or damaged."""
    return _read(stored, "claim", PersistentVolumeClaim)


def _document(obj: PersistentVolume | PersistentVolumeClaim) -> dict[str, Any]:
    """Return an object as JSON data, without its status and the metadata that changes by itself."""
    meta = obj.metadata
    annotations = {name: value for name, value in meta.annotations.items() if name != CREATED}
    kept = ObjectMeta(
        name=meta.name,
        namespace=meta.namespace,
        uid=meta.uid,
        labels=meta.labels,
        annotations=annotations,
    )
    document = unstructure(evolve(obj, metadata=kept))
    document.pop("status", None)
    return document


def _read[T: (PersistentVolume, PersistentVolumeClaim)](
    stored: Any, part: str, cls: type[T]
) -> T | None:
    """Decode the object under the key `part` of a record, or return None if it is no valid
    `cls`."""
    document = stored.get(part) if isinstance(stored, Mapping) else None
    try:
        obj = structure_lenient(document) if document else None
    except EdgekError, AttributeError, KeyError, TypeError, ValueError:
        return None
    return obj if isinstance(obj, cls) else None
