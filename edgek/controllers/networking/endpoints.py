"""Maintains the EndpointSlices of Services that have a selector.

Slices that users created are never changed. Each IP family has its own slices. Pods share a slice
if their resolved ports are equal (a named targetPort can differ between pods). Endpoints stay in
their slice and new ones go to the fullest slice with room, so adding or removing a pod changes one
slice. Names are hashes of (Service uid, index). A Service that selects no pods keeps one empty
slice, which distinguishes "empty" from "not yet reconciled".

A pod is listed while it has an address and has not terminated. Its conditions are:

    serving       The pod is ready and its node is reachable.
    terminating   The pod is being deleted.
    ready         It is serving and not terminating, or the Service publishes unready addresses.

A node that has just returned may have stale pod statuses. Until its agent has had time to update
them, its pods serve only if no others do. The same holds for a node that is still unknown.
An agent that has just started cannot tell which nodes have returned. It keeps the pods that served,
and doubts any other that was ready before its start.

Source: Kubernetes' staging/src/k8s.io/endpointslice.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence, Set
from functools import partial

import attrs

from edgek.api.apps import Endpoint, EndpointConditions, EndpointPort, EndpointSlice
from edgek.api.core import Node, Service
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.service import ip_families
from edgek.api.machinery import dualstack, times
from edgek.api.meta import LabelSelector, Object, ObjectKey, ObjectMeta, ObjectReference, StrMap
from edgek.api.pod import Pod
from edgek.api.results import is_off_network
from edgek.cluster.cache import hosts
from edgek.cluster.cache.index import SERVICE_NAME_LABEL
from edgek.cluster.cache.node_liveness import NodeLiveness, away_since
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.runtime.naming import child_name
from edgek.controllers.runtime.types import DONE, Controller, Result, through_pods
from edgek.controllers.runtime.writes import controller_of, create, delete, edit
from edgek.network.backends import selected_pods, target_port

MANAGED_BY_LABEL = "endpointslice.kubernetes.io/managed-by"
MANAGED_BY = "endpointslice-controller.edgek.dev"
HEADLESS_LABEL = "service.kubernetes.io/headless"
ENDPOINTS_MAX = 100  # per slice, as Kubernetes: a slice is rewritten whole when one pod changes

Ports = tuple[EndpointPort, ...]


def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
    service = snapshot.get(Service, key.namespace, key.name)
    if service is None or service.metadata.deletion_timestamp is not None:
        return DONE
    if not service.spec.selector or service.spec.type == "ExternalName":
        # Delete the slices that were created for a selector. Users' own slices stay.
        return Result(writes=tuple(map(delete, owned_slices(service, snapshot))))
    # The doubt about a host can end without a change of any object.
    recheck_s = hosts.RECHECK_S if snapshot.presence.unsure() else None
    return Result(writes=tuple(slice_writes(service, snapshot)), requeue_after_s=recheck_s)


def keys_of_pod(pod: Pod, snapshot: Snapshot) -> Iterator[ObjectKey]:
    for service in _services_of(pod, snapshot):
        yield service.key


def keys_of_slice(slice_: EndpointSlice, _: Snapshot) -> Iterator[ObjectKey]:
    name = slice_.metadata.labels.get(SERVICE_NAME_LABEL)
    if name:
        yield ObjectKey(Service.KIND, slice_.metadata.namespace or "", name)


CONTROLLER = Controller(
    name="endpoints",
    reconcile=reconcile,
    watches={
        Service: lambda service, _: (service.key,),
        Pod: keys_of_pod,
        Node: through_pods(keys_of_pod),
        EndpointSlice: keys_of_slice,
    },
    workers=4,
)


def slice_writes(service: Service, snapshot: Snapshot) -> Iterator[Write]:
    """Return the writes that turn the existing slices into the desired ones."""
    have = owned_slices(service, snapshot)
    names = {s.metadata.name for s in have}
    want: list[EndpointSlice] = []
    for family in ip_families(service.spec):
        mine = [s for s in have if s.address_type == family]
        empty = partial(_new_slice, service, family, names)
        want += _filled(service, mine, _grouped(service, mine, snapshot, family), empty)
    before = {s.metadata.name: s for s in have}
    for slice_ in want:
        old = before.pop(slice_.metadata.name, None)
        if old is None:
            yield create(slice_)
        else:
            yield from edit(old, slice_)
    for surplus in before.values():
        yield delete(surplus)


def owned_slices(owner: Object, snapshot: Snapshot) -> list[EndpointSlice]:
    """Return the slices that a Service or an Endpoints object controls."""
    name = LabelSelector(match_labels={SERVICE_NAME_LABEL: owner.metadata.name})
    found = snapshot.list(EndpointSlice, owner.metadata.namespace or "", name)
    refs = ((s, s.metadata.controller_ref()) for s in found)
    return [s for s, ref in refs if ref is not None and ref.uid == owner.metadata.uid]


def is_listed(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether a Service's slices have the pod as ready, and not as terminating."""
    return pod.metadata.uid in _listed(_services_of(pod, snapshot), snapshot)


def are_held_up(pods: Iterable[Pod], snapshot: Snapshot) -> bool:
    """Return whether a serving pod gets no requests yet, and a suspect host may be the cause.

    That host keeps its Services until it is declared dead, which can take half a minute.
    """
    if not snapshot.presence.suspect:
        return False
    serving = (pod for pod in pods if hosts.is_serving(pod, snapshot))
    by_pod = {pod.metadata.uid: _services_of(pod, snapshot) for pod in serving}
    selected = {uid for uid, found in by_pod.items() if found}
    services = {service.key: service for found in by_pod.values() for service in found}
    return not selected <= _listed(services.values(), snapshot)


def _services_of(pod: Pod, snapshot: Snapshot) -> tuple[Service, ...]:
    return snapshot.selecting(Service, pod.key.namespace, pod.metadata.labels)


def _listed(services: Iterable[Service], snapshot: Snapshot) -> set[str | None]:
    slices = (slice_ for service in services for slice_ in owned_slices(service, snapshot))
    return {
        endpoint.target_ref.uid
        for slice_ in slices
        for endpoint in slice_.endpoints
        if endpoint.target_ref and endpoint.conditions.ready and not endpoint.conditions.terminating
    }


# --- endpoints -------------------------------------------------------------------------------


def address_of(pod: Pod, family: str) -> str:
    """Return the pod's address in that family, or "" if it has none.

    It may have none if it uses the host network or started before IPv6 was enabled.
    """
    if family == dualstack.IPV4:
        return pod.status.pod_ip or ""
    return next((ip.ip for ip in pod.status.pod_ips if dualstack.family(ip.ip) == family), "")


def _grouped(
    service: Service, have: Sequence[EndpointSlice], snapshot: Snapshot, family: str
) -> dict[Ports, dict[str, Endpoint]]:
    """ports -> pod uid -> endpoint."""
    groups: dict[Ports, dict[str, Endpoint]] = {}
    pods = selected_pods(service, snapshot)
    listed = (endpoint for slice_ in have for endpoint in slice_.endpoints)
    served = {it.target_ref.uid for it in listed if it.target_ref and it.conditions.serving}
    serving = {pod.metadata.uid for pod in serving_pods(pods, snapshot.presence, served)}
    for pod in pods:
        address = address_of(pod, family)
        if address and not is_off_network(pod):
            uid = pod.metadata.uid or ""
            endpoint = _endpoint(service, pod, address, serving=uid in serving)
            groups.setdefault(_ports(service, pod), {})[uid] = endpoint
    return groups


def serving_pods(
    pods: Sequence[Pod], presence: NodeLiveness, served: Set[str | None] | None = None
) -> list[Pod]:
    """Return the ready pods on reachable nodes. A doubtful one counts only if no other is ready.

    `served` has the uids of the pods that served until now, if that is known.
    """
    unsure = presence.unsure()

    def is_doubtful(pod: Pod) -> bool:
        if pod.spec.node_name in presence.back or pod.spec.node_name in presence.unknown:
            return True
        if served is None or pod.metadata.uid in served or pod.spec.node_name not in unsure:
            return False
        return _ready_since(pod) < presence.started  # It may be from before its host's boot.

    ready = [p for p in pods if podstate.is_ready(p) and away_since(p, presence) is None]
    known = [p for p in ready if not is_doubtful(p)]
    return known if any(podstate.is_active(p) for p in known) else ready


def _ready_since(pod: Pod) -> float:
    ready = podstate.ready_condition(pod)
    since = ready.last_transition_time if ready is not None else None
    return times.to_epoch(since) if since is not None else 0.0


def _endpoint(service: Service, pod: Pod, address: str, *, serving: bool) -> Endpoint:
    leaving = podstate.is_deleting(pod)
    publish = bool(service.spec.publish_not_ready_addresses)
    named = pod.spec.hostname and pod.spec.subdomain == service.metadata.name
    return Endpoint(
        addresses=(address,),
        conditions=EndpointConditions(
            ready=publish or (serving and not leaving), serving=serving, terminating=leaving
        ),
        hostname=pod.spec.hostname if named else None,
        node_name=pod.spec.node_name,
        target_ref=ObjectReference(
            kind=Pod.KIND,
            namespace=pod.metadata.namespace,
            name=pod.metadata.name,
            uid=pod.metadata.uid,
        ),
    )


def _ports(service: Service, pod: Pod) -> Ports:
    """Resolve the Service's ports for this pod, omitting named ports that it lacks."""
    found = ((port, target_port(port, pod)) for port in service.spec.ports)
    return tuple(
        EndpointPort(
            name=port.name,
            protocol=port.protocol or "TCP",
            port=number,
            app_protocol=port.app_protocol,
        )
        for port, number in found
        if number is not None
    )


# --- slices ----------------------------------------------------------------------------------


def _filled(
    service: Service,
    have: Sequence[EndpointSlice],
    groups: dict[Ports, dict[str, Endpoint]],
    new_slice: Callable[[], EndpointSlice],
) -> list[EndpointSlice]:
    """Return one family's desired slices: the existing ones refilled, plus new ones as needed."""
    usable = [s for s in have if s.metadata.deletion_timestamp is None]
    spare = [s for s in usable if s.ports not in groups]
    want: list[EndpointSlice] = []
    for ports, endpoints in groups.items():
        mine = [s for s in usable if s.ports == ports]
        members = _kept(mine, endpoints)
        fresh = list(endpoints.values())
        for of_slice in sorted(members, key=len, reverse=True):
            room = ENDPOINTS_MAX - len(of_slice)
            of_slice += fresh[:room]
            del fresh[:room]
        while fresh:
            mine.append(spare.pop(0) if spare else new_slice())
            members.append(fresh[:ENDPOINTS_MAX])
            del fresh[:ENDPOINTS_MAX]
        want += [_with(s, ports, m) for s, m in zip(mine, members, strict=True) if m]
    if not want:
        want = [_with(usable[0], usable[0].ports, []) if usable else new_slice()]
    labels = _labels(service)
    return [attrs.evolve(s, metadata=attrs.evolve(s.metadata, labels=labels)) for s in want]


def _kept(have: Sequence[EndpointSlice], endpoints: dict[str, Endpoint]) -> list[list[Endpoint]]:
    """Return each slice's existing endpoints, updated, and remove them from `endpoints`."""
    kept = []
    for slice_ in have:
        uids = [e.target_ref.uid or "" for e in slice_.endpoints if e.target_ref is not None]
        kept.append([endpoints.pop(uid) for uid in uids if uid in endpoints])
    return kept


def _with(slice_: EndpointSlice, ports: Ports, members: list[Endpoint]) -> EndpointSlice:
    ordered = tuple(sorted(members, key=lambda e: e.addresses))
    return attrs.evolve(slice_, ports=ports, endpoints=ordered)


def _new_slice(service: Service, family: str, names: set[str]) -> EndpointSlice:
    """Return an empty slice with the first free name, and add that name to `names`."""
    meta = service.metadata
    index = 0
    while (name := child_name(meta.name, meta.uid, index)) in names:
        index += 1
    names.add(name)
    return EndpointSlice(
        metadata=ObjectMeta(
            name=name, namespace=meta.namespace, owner_references=(controller_of(service),)
        ),
        address_type=family,
    )


def _labels(service: Service) -> StrMap:
    labels = {
        **service.metadata.labels,
        SERVICE_NAME_LABEL: service.metadata.name,
        MANAGED_BY_LABEL: MANAGED_BY,
    }
    if service.spec.cluster_ip == "None":
        labels[HEADLESS_LABEL] = ""
    return labels
