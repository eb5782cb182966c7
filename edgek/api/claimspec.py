"""The spec of a PersistentVolumeClaim, which pods and StatefulSets also hold as a template."""

from __future__ import annotations

from typing import Any, ClassVar

from edgek.api.meta import LabelSelector, ObjectMeta
from edgek.api.quantity import Resources
from edgek.util.classes import field, frozen


@frozen(kw_only=True)
class VolumeResourceRequirements:
    limits: Resources = field(factory=dict)
    requests: Resources = field(factory=dict)


@frozen(kw_only=True)
class PersistentVolumeClaimSpec:
    # ReadWriteOnce, ReadWriteOncePod, ReadWriteMany, ReadOnlyMany
    access_modes: tuple[str, ...] = ()
    resources: VolumeResourceRequirements = field(factory=VolumeResourceRequirements)
    selector: LabelSelector | None = None
    storage_class_name: str | None = None
    volume_mode: str | None = None  # Filesystem
    volume_name: str | None = None

    UNSUPPORTED = {
        "dataSource dataSourceRef": "a new volume is empty; use `edgek volume clone` or `import`",
        "volumeAttributesClassName": "edgek has no cloud or storage drivers",
    }
    IGNORED: ClassVar[dict[str, Any]] = {
        "dataSource": ({},),
        "volumeAttributesClassName": ("",),
    }


@frozen(kw_only=True)
class PersistentVolumeClaimTemplate:
    metadata: ObjectMeta = field(factory=ObjectMeta)
    spec: PersistentVolumeClaimSpec = field(factory=PersistentVolumeClaimSpec)
