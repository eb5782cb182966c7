"""Whether an object may refer to an object of another namespace."""

from __future__ import annotations

from edgek.api.kinds.gateway import ReferenceGrant
from edgek.api.meta import ObjectKey
from edgek.api.registry import KINDS
from edgek.cluster.cache.snapshot import Snapshot


def is_granted(source: ObjectKey, target: ObjectKey, snapshot: Snapshot) -> bool:
    """Within one namespace no ReferenceGrant is needed."""
    if source.namespace == target.namespace:
        return True
    group, its_group = (KINDS.by_name[key.kind].group for key in (source, target))
    grants = snapshot.list(ReferenceGrant, target.namespace)
    return any(grant.allows(source, group, target, its_group) for grant in grants)
