"""The claims, Secrets and ConfigMaps that a CronJob's next run would wait for."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.kinds.cronjob import CronJob
from edgek.api.meta import ObjectKey
from edgek.api.podspec import references
from edgek.api.podspec.spec import PodSpec
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import SETTLING, UNSETTLED, Verdict, seconds_since
from edgek.projects import wording
from edgek.status.explain import remedies
from edgek.util.humanize import first_few

CLAIM = "PersistentVolumeClaim"
SHOWN_MAX = 5


def verdict(cron: CronJob, snapshot: Snapshot, now: float) -> Verdict | None:
    """Return None if all that its pods need exists."""
    needed = _needed(cron.spec.job_template.spec.template.spec, cron.key.namespace)
    missing = [key for key in dict.fromkeys(needed) if snapshot.find(key) is None]
    if not missing:
        return None
    names = [f'{_noun(key)} "{key.name}"' for key in missing]
    reason = f"its next run cannot start: {first_few(names[:SHOWN_MAX], len(names))} not found"
    age_s = seconds_since(cron.metadata.creation_timestamp, now)
    if age_s < remedies.GRACE_S:
        return Verdict(SETTLING, reason, age_s, changes_in_s=remedies.GRACE_S - age_s)
    create = remedies.create_missing(_noun(missing[0]), missing[0].name, cron.key.namespace)
    return Verdict(UNSETTLED, reason, remedy=(create, wording.edit("correct the name", cron)))


def _needed(spec: PodSpec, namespace: str) -> Iterator[ObjectKey]:
    """edgek itself provides the claim for results, and the ConfigMap with the cluster's CA."""
    results = spec.results.claim_name if spec.results else ""
    for volume in spec.volumes:
        if (claim := volume.persistent_volume_claim) and claim.claim_name != results:
            yield ObjectKey(CLAIM, namespace, claim.claim_name)
    for ref in references.of_pod(spec):
        if not ref.source.optional and (ref.kind, ref.name) != ("ConfigMap", references.ROOT_CA):
            yield ObjectKey(ref.kind, namespace, ref.name)


def _noun(key: ObjectKey) -> str:
    """As in a pod's status."""
    return "claim" if key.kind == CLAIM else key.kind.lower()
