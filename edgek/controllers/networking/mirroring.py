"""Copies a stored Endpoints object into EndpointSlices, one for each subset.

The packet filter, DNS and the Ingress proxy read only slices. The slices exist while the Service
of the same name exists and has no selector.
"""

from __future__ import annotations

from collections.abc import Iterator

from attrs import evolve

from edgek.api.kinds.endpoints import Endpoints
from edgek.api.kinds.endpointslice import (
    SERVICE_NAME_LABEL,
    Endpoint,
    EndpointConditions,
    EndpointSlice,
)
from edgek.api.kinds.service import Service
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.networking.endpoints import MANAGED_BY_LABEL, owned_slices
from edgek.controllers.runtime.naming import child_name
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result
from edgek.controllers.runtime.writes import controller_of, create, delete, edit

MANAGED_BY = "endpointslicemirroring-controller.edgek.dev"
SKIP_LABEL = "endpointslice.kubernetes.io/skip-mirror"


def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
    endpoints = snapshot.get(Endpoints, key.namespace, key.name)
    if endpoints is None or endpoints.metadata.deletion_timestamp is not None:
        return DONE  # The garbage collector deletes the slices.
    service = snapshot.get(Service, key.namespace, key.name)
    have = {s.metadata.name: s for s in owned_slices(endpoints, snapshot)}
    skipped = endpoints.metadata.labels.get(SKIP_LABEL) == "true"
    used = service is not None and not service.spec.selector and not skipped
    writes: list[Write] = []
    for new in _slices(endpoints) if used else ():
        if (old := have.pop(new.metadata.name, None)) is None:
            writes.append(create(new))
        else:
            writes += edit(old, evolve(old, endpoints=new.endpoints, ports=new.ports))
    writes += map(delete, have.values())
    if service is not None and service.spec.selector:
        message = f"These addresses are not used, because Service {key.name} has a selector"
        return Result(tuple(writes), (Notice(endpoints, "Warning", "NotUsed", message),))
    return Result(tuple(writes))


def _slices(endpoints: Endpoints) -> Iterator[EndpointSlice]:
    meta = endpoints.metadata
    for index, subset in enumerate(endpoints.subsets):
        yield EndpointSlice(
            metadata=ObjectMeta(
                name=child_name(meta.name, meta.uid, index),
                namespace=meta.namespace,
                labels={SERVICE_NAME_LABEL: meta.name, MANAGED_BY_LABEL: MANAGED_BY},
                owner_references=(controller_of(endpoints),),
            ),
            ports=tuple(evolve(port, name=port.name or "") for port in subset.ports),
            endpoints=tuple(
                Endpoint(
                    addresses=(address.ip,),
                    conditions=EndpointConditions(ready=ready),
                    hostname=address.hostname or None,
                    node_name=address.node_name,
                    target_ref=address.target_ref,
                )
                for ready, group in ((True, subset.addresses), (False, subset.not_ready_addresses))
                for address in group
            ),
        )


def _keys(namespace: str | None, name: str, snapshot: Snapshot) -> Iterator[ObjectKey]:
    if (endpoints := snapshot.get(Endpoints, namespace or "", name)) is not None:
        yield endpoints.key


CONTROLLER = Controller(
    name="endpoints-mirroring",
    reconcile=reconcile,
    watches={
        Endpoints: lambda endpoints, _: (endpoints.key,),
        Service: lambda s, snapshot: _keys(s.metadata.namespace, s.metadata.name, snapshot),
        EndpointSlice: lambda s, snapshot: _keys(
            s.metadata.namespace, s.metadata.labels.get(SERVICE_NAME_LABEL, ""), snapshot
        ),
    },
)
