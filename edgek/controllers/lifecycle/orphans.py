"""Finds objects created on one side of a partition while the other deleted their Namespace.

The deleting node did not know of them and wrote no tombstones, so they remain and keep running
until a user acts. The functions are pure.
"""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.core import Namespace
from edgek.api.meta import ObjectKey
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.admission.reserved import ENSURED
from edgek.controllers.lifecycle.namespace import content_kinds


def orphaned(snapshot: Snapshot) -> Iterator[ObjectKey]:
    """List objects whose Namespace was deleted, by kind and name, leaving out dependents."""
    namespaces = {*ENSURED, *(namespace.metadata.name for namespace in snapshot.list(Namespace))}
    for cls in content_kinds():
        for obj in snapshot.list(cls):
            if obj.metadata.namespace not in namespaces and obj.metadata.controller_ref() is None:
                yield obj.key
