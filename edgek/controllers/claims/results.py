"""The claim that is made for a Job's results if it is missing."""

from __future__ import annotations

from edgek.api.claimspec import PersistentVolumeClaimSpec, VolumeResourceRequirements
from edgek.api.kinds.persistentvolumeclaim import ANY_SIZE, PersistentVolumeClaim
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.api.quantity import Quantity


def new_claim(key: ObjectKey) -> PersistentVolumeClaim:
    """It has no owner, so that it outlasts the Job."""
    meta = ObjectMeta(name=key.name, namespace=key.namespace, annotations={ANY_SIZE: "true"})
    spec = PersistentVolumeClaimSpec(
        access_modes=("ReadWriteOnce",),
        resources=VolumeResourceRequirements(requests={"storage": Quantity.parse("1Gi")}),
        volume_mode="Filesystem",
    )
    return PersistentVolumeClaim(metadata=meta, spec=spec)
