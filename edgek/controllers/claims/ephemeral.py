"""Creates the claim of each `ephemeral` volume of a pod. The claim is deleted with the pod.
It also creates the claim for a pod's results, which stays.

Source: Kubernetes' pkg/controller/volume/ephemeral.
"""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.cluster import Member
from edgek.api.kind import fill
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.meta import ObjectKey, ObjectMeta
from edgek.api.pod import Pod
from edgek.api.results import claim_key
from edgek.cluster.cache import claims, part_time
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.admission.steps.home import choose
from edgek.controllers.runtime.types import DONE, Controller, Result
from edgek.controllers.runtime.writes import controller_of, create, with_annotations


def make(me: str) -> Controller:
    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        pod = snapshot.get(Pod, key.namespace, key.name)
        if pod is None or not podstate.is_active(pod):
            return DONE
        members, presence = snapshot.list(Member), snapshot.presence
        if pod.spec.results and snapshot.find(claim_key(pod)) is None:
            from edgek.controllers.claims.results import new_claim

            # Jobs on several hosts may make it at once, so all must choose the same home node.
            benches = part_time.hosts(snapshot)
            home = choose(me, members, presence, oldest_node=True, part_time=benches)
            return Result((create(with_annotations(new_claim(claim_key(pod)), {**home})),))
        home = choose(me, members, presence, oldest_node=False)
        missing = (claim for claim in claims_for(pod) if snapshot.find(claim.key) is None)
        return Result(tuple(create(with_annotations(claim, {**home})) for claim in missing))

    def of_claim(claim: PersistentVolumeClaim, snapshot: Snapshot) -> Iterator[ObjectKey]:
        for pod in (*claims.users_of(claim, snapshot), *claims.senders_to(claim, snapshot)):
            yield from _key(pod, snapshot)

    return Controller("ephemeral", reconcile, {Pod: _key, PersistentVolumeClaim: of_claim})


def claims_for(pod: Pod) -> Iterator[PersistentVolumeClaim]:
    """Yield the claims that the pod's templates describe."""
    for volume in pod.spec.volumes:
        if volume.ephemeral is not None:
            template = volume.ephemeral.volume_claim_template
            meta = ObjectMeta(
                name=pod.claim_name(volume),
                namespace=pod.metadata.namespace,
                labels=template.metadata.labels,
                annotations=template.metadata.annotations,
                owner_references=(controller_of(pod),),
            )
            spec = fill(template.spec, volume_mode="Filesystem")
            yield PersistentVolumeClaim(metadata=meta, spec=spec)


def is_owned_by(claim: PersistentVolumeClaim, pod: Pod) -> bool:
    owner = claim.metadata.controller_ref()
    return owner is not None and owner.uid == pod.metadata.uid


def is_foreign(claim: PersistentVolumeClaim, pod: Pod) -> bool:
    """Return whether the claim only happens to have the name of one of the pod's own claims."""
    own = (pod.claim_name(v) for v in pod.spec.volumes if v.ephemeral is not None)
    return claim.metadata.name in own and not is_owned_by(claim, pod)


def _key(pod: Pod, _: Snapshot) -> Iterator[ObjectKey]:
    if pod.spec.results or any(volume.ephemeral is not None for volume in pod.spec.volumes):
        yield pod.key
