"""Computes the status of PodDisruptionBudgets and decides whether an eviction is allowed.

Budgets limit only voluntary disruptions (drain, evict). The functions are pure and delete nothing.

A selected pod is healthy if it is ready, not being deleted and on a reachable node.
`desiredHealthy` follows from minAvailable or maxUnavailable and the expected number of pods (their
controllers' replicas, plus one for each bare pod). Healthy pods above that number may be evicted.

An eviction adds its pod to `disruptedPods` in the transaction that deletes it, so two evictions
through one node never use the same allowance. Concurrent evictions through two nodes can remove one
pod too many.

Source: Kubernetes' pkg/controller/disruption and pkg/registry/core/pod/storage/eviction.go.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from datetime import datetime
from types import MappingProxyType

import attrs

from edgek.api.core import Node
from edgek.api.kinds import pod_state as podstate
from edgek.api.machinery import times
from edgek.api.meta import Condition, IntOrString, ObjectKey, set_condition
from edgek.api.pod import Pod
from edgek.api.policies import PodDisruptionBudget, PodDisruptionBudgetStatus
from edgek.api.registry import KINDS
from edgek.api.selectors import matches
from edgek.api.workload import Workload
from edgek.cluster.cache import hosts
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.findings import top_workload
from edgek.controllers.runtime.types import DONE, Controller, Result, in_namespace, through_pods
from edgek.controllers.runtime.writes import put_status
from edgek.util.classes import frozen

# As in Kubernetes, an eviction is forgotten if the pod is not terminating after this time.
DISRUPTED_S = 120.0
ALWAYS_ALLOW = "AlwaysAllow"


@frozen
class Counts:
    """The pods of a budget, counted now."""

    expected: int
    healthy: int
    desired: int

    @property
    def allowed(self) -> int:
        return max(0, self.healthy - self.desired) if self.expected else 0


def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
    pdb = snapshot.get(PodDisruptionBudget, key.namespace, key.name)
    if pdb is None or pdb.metadata.deletion_timestamp is not None:
        return DONE
    disrupted = _disrupted(pdb, snapshot, now)
    status = _status(pdb, count(pdb, snapshot, disrupted), disrupted, now)
    ends = (DISRUPTED_S - (now - times.to_epoch(at)) for at in disrupted.values())
    due_s = min(ends, default=None)
    return Result(put_status(pdb, status), requeue_after_s=due_s)


def count(pdb: PodDisruptionBudget, snapshot: Snapshot, disrupted: dict[str, datetime]) -> Counts:
    pods = [p for p in selected(pdb, snapshot) if podstate.is_active(p)]
    expected = _expected(pods, snapshot)
    healthy = sum(hosts.is_serving(p, snapshot) and p.metadata.name not in disrupted for p in pods)
    return Counts(expected, healthy, _desired(pdb, expected, len(pods)))


def selected(pdb: PodDisruptionBudget, snapshot: Snapshot) -> tuple[Pod, ...]:
    """A budget without a selector selects nothing, an empty one everything (policy/v1)."""
    if pdb.spec.selector is None:
        return ()
    return snapshot.list(Pod, pdb.metadata.namespace or "", pdb.spec.selector)


def budgets_of(pod: Pod, snapshot: Snapshot) -> list[PodDisruptionBudget]:
    return [
        pdb
        for pdb in snapshot.list(PodDisruptionBudget, pod.metadata.namespace or "")
        if pdb.spec.selector is not None and matches(pdb.spec.selector, pod.metadata.labels)
    ]


# --- evictions -------------------------------------------------------------------------------


@frozen
class EvictionVerdict:
    """Whether a pod may be evicted.

    `pdb` is either the budget that the eviction uses, with its new status, or the budget that
    forbids it, with the message in `refusal`.
    """

    pdb: PodDisruptionBudget | None = None
    refusal: str = ""
    several: bool = False  # more than one budget selects the pod, so none can be used


def may_evict(
    pod: Pod,
    snapshot: Snapshot,
    now: float,
    spent: Mapping[ObjectKey, PodDisruptionBudget] = MappingProxyType({}),
) -> EvictionVerdict:
    """Check an eviction. `spent` holds the budgets after earlier ones in this transaction."""
    if podstate.is_terminal(pod) or podstate.is_deleting(pod) or not pod.spec.node_name:
        return EvictionVerdict()
    budgets = budgets_of(pod, snapshot)
    if not budgets:
        return EvictionVerdict()
    if len(budgets) > 1:
        names = ", ".join(pdb.metadata.name for pdb in budgets)
        message = f"pod {pod.metadata.name} has more than one disruption budget ({names})"
        return EvictionVerdict(budgets[0], message, several=True)
    pdb = spent.get(budgets[0].key, budgets[0])
    disrupted = _disrupted(pdb, snapshot, now)
    counts = count(pdb, snapshot, disrupted)
    if not hosts.is_serving(pod, snapshot):
        enough = counts.desired > 0 and counts.healthy >= counts.desired
        if pdb.spec.unhealthy_pod_eviction_policy == ALWAYS_ALLOW or enough:
            return EvictionVerdict()
    if counts.allowed < 1:
        message = (
            f"The disruption budget {pdb.metadata.name} needs {counts.desired} healthy pods "
            f"and has {counts.healthy} currently"
        )
        return EvictionVerdict(pdb, message)
    disrupted[pod.metadata.name] = times.from_epoch(now)
    after = attrs.evolve(counts, healthy=counts.healthy - 1)
    return EvictionVerdict(attrs.evolve(pdb, status=_status(pdb, after, disrupted, now)))


# --- counting --------------------------------------------------------------------------------


def _expected(pods: list[Pod], snapshot: Snapshot) -> int:
    """Return how many pods their top-level workloads ask for. A pod without one counts as 1."""
    asked: dict[ObjectKey, int] = {}
    for pod in pods:
        owner = top_workload(pod, snapshot)
        if owner is None:
            asked[pod.key] = 1
        else:
            asked[owner.key] = owner.desired()
    return sum(asked.values())


def _desired(pdb: PodDisruptionBudget, expected: int, pods: int) -> int:
    """Return how many pods must stay healthy."""
    least, most = pdb.spec.min_available, pdb.spec.max_unavailable
    if isinstance(least, int):
        return least
    if least is not None:
        return _share(least, expected)
    if most is not None:
        return max(0, expected - _share(most, expected))
    return pods


def _share(value: IntOrString, of: int) -> int:
    return value if isinstance(value, int) else math.ceil(int(value[:-1]) * of / 100)


def _disrupted(pdb: PodDisruptionBudget, snapshot: Snapshot, now: float) -> dict[str, datetime]:
    """Evicted pods whose deletion the snapshot does not show yet."""
    namespace = pdb.metadata.namespace or ""
    out = {}
    for name, at in pdb.status.disrupted_pods.items():
        pod = snapshot.get(Pod, namespace, name)
        waits = pod is not None and not podstate.is_deleting(pod)
        if waits and 0 <= now - times.to_epoch(at) < DISRUPTED_S:
            out[name] = at
    return out


def _status(
    pdb: PodDisruptionBudget, counts: Counts, disrupted: dict[str, datetime], now: float
) -> PodDisruptionBudgetStatus:
    allowed = counts.allowed > 0
    condition = Condition(
        type="DisruptionAllowed",
        status=str(allowed),
        reason="SufficientPods" if allowed else "InsufficientPods",
        observed_generation=pdb.metadata.generation,
    )
    return PodDisruptionBudgetStatus(
        observed_generation=pdb.metadata.generation,
        disrupted_pods=disrupted,
        disruptions_allowed=counts.allowed,
        current_healthy=counts.healthy,
        desired_healthy=counts.desired,
        expected_pods=counts.expected,
        conditions=set_condition(pdb.status.conditions, condition, times.from_epoch(now)),
    )


# --- watches ---------------------------------------------------------------------------------


def _keys_of_pod(pod: Pod, snapshot: Snapshot) -> Iterator[ObjectKey]:
    return (pdb.key for pdb in budgets_of(pod, snapshot))


_IN_NAMESPACE = in_namespace(PodDisruptionBudget)
CONTROLLER = Controller(
    name="disruption",
    reconcile=reconcile,
    watches={
        PodDisruptionBudget: lambda pdb, _: (pdb.key,),
        Pod: _keys_of_pod,
        # Their replicas may have changed, and a namespace has few budgets.
        **{k.cls: _IN_NAMESPACE for k in KINDS.kinds if issubclass(k.cls, Workload)},
        Node: through_pods(_keys_of_pod),
    },
)
