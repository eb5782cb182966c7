"""ReplicaPolicy (edgek.dev/v1): gives every claim a VolumeReplica, also those that come later."""

from __future__ import annotations

from edgek.api.duration import Duration
from edgek.api.kind import Kind, fill
from edgek.api.kinds.volumereplica import INTERVAL
from edgek.api.machinery import rules
from edgek.api.meta import Object
from edgek.util.classes import evolve, field, frozen

PART_TIME_HOSTS = "edgek.dev/part-time-hosts"  # an annotation: "true" lets them keep the copies


@frozen(kw_only=True)
class ReplicaPolicySpec:
    """Which claims get a VolumeReplica. One that exists is never changed or deleted."""

    namespaces: tuple[str, ...] = ()  # Only their claims get one. The default is all.
    interval: Duration | None = None  # Of the VolumeReplicas that it creates. The default is 5m.


@frozen(kw_only=True)
class ReplicaPolicy(Object):
    """Gives each local claim a VolumeReplica, unless the claim has one or is waived."""

    API_VERSION = "edgek.dev/v1"
    KIND = "ReplicaPolicy"
    spec: ReplicaPolicySpec = field(factory=ReplicaPolicySpec)

    def covers(self, namespace: str) -> bool:
        is_selected = not self.spec.namespaces or namespace in self.spec.namespaces
        return is_selected and self.metadata.deletion_timestamp is None


def _default(policy: ReplicaPolicy) -> ReplicaPolicy:
    return evolve(policy, spec=fill(policy.spec, interval=INTERVAL))


def _validate(found: rules.Findings, policy: ReplicaPolicy) -> None:
    found.all_valid("spec.namespaces", policy.spec.namespaces, rules.label_problem)
    interval = policy.spec.interval
    if interval is not None and not 1 <= interval.seconds <= 720 * 3600:
        found.bad("spec.interval", f"expected 1s to 720h, got {interval}")


KIND = Kind(
    ReplicaPolicy,
    plural="replicapolicies",
    namespaced=False,
    default=_default,
    validate=_validate,
)
