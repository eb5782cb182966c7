"""Finds the projects that have left a host while it was down, and can move back. It is pure.

A claim records the volume that its failover has left. A service without data still prefers the host
on which it was applied.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from edgek.api.apps import Deployment
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.persistentvolume import PersistentVolume
from edgek.api.kinds.persistentvolumeclaim import FAILED_OVER_FROM, PersistentVolumeClaim
from edgek.api.pod import Pod
from edgek.api.podspec.spec import PodSpec
from edgek.cluster.cache import claims
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.claims import replicas
from edgek.controllers.runtime.writes import edit, with_annotations
from edgek.controllers.storage import places
from edgek.projects.project import Project, compose_name
from edgek.projects.recovery import new_home


def record(successors: Sequence[PersistentVolume], snapshot: Snapshot) -> Iterator[Write]:
    """Yield the writes that note what a failover leaves, unless it brings the claims back."""
    for new in successors:
        claim = claims.claim_named_by(new, snapshot)
        old = claims.volume_of(claim, snapshot) if claim else None
        if claim and old and new.node() not in (old.node(), _left_node(claim, snapshot)):
            yield from edit(claim, with_annotations(claim, {FAILED_OVER_FROM: old.key.name}))


def has_returned(node: str, snapshot: Snapshot) -> bool:
    """Return whether a move back can begin: the node is in reach, and this agent has caught up."""
    return not (replicas.is_lost(node, snapshot) or snapshot.presence.behind)


def projects(node: str, snapshot: Snapshot) -> list[str]:
    """Return the projects that `edgek project move --back` takes to the node."""
    every = snapshot.list(PersistentVolumeClaim)
    failed_over = {claim.key.namespace for claim in every if _left_node(claim, snapshot) == node}
    volumes = ((claim, claims.volume_of(claim, snapshot)) for claim in every)
    elsewhere = {c.key.namespace for c, v in volumes if v and v.node() not in ("", node)}
    strayed = {
        service.key.namespace
        for service in snapshot.list(Deployment)
        if new_home.preferred_node(service.template().spec) == node
        if stray_pod(service, node, snapshot)
    }
    return sorted((failed_over & elsewhere) | (strayed - elsewhere))


def _left_node(claim: PersistentVolumeClaim, snapshot: Snapshot) -> str:
    """Return the node from which the claim has failed over, while its old volume is kept there."""
    name = claim.metadata.annotations.get(FAILED_OVER_FROM)
    kept = claims.every_volume_of(claim, snapshot) if name else ()
    return next((volume.node() for volume in kept if volume.key.name == name), "")


def stray_pod(service: Deployment, node: str, snapshot: Snapshot) -> Pod | None:
    """Return a Compose service's only pod, if it is on another node and nothing keeps it there."""
    spec = service.template().spec
    paths = (volume.host_path.path for volume in spec.volumes if volume.host_path)
    has_data = claims_in(spec) or not all(map(places.is_system, paths))
    if not compose_name(service) or has_data or spec.node_name or spec.node_selector:
        return None
    pods = list(filter(podstate.is_active, Project(service.key.namespace, snapshot).pods(service)))
    is_single = len(pods) == service.desired() == 1 and not podstate.is_completed(pods[0])
    return pods[0] if is_single and pods[0].spec.node_name not in (None, "", node) else None


def claims_in(spec: PodSpec) -> set[str]:
    sources = (volume.persistent_volume_claim for volume in spec.volumes)
    return {source.claim_name for source in sources if source}
