"""The kinds that set rules for pods: budgets, policies and priorities."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.kinds.networkpolicy import unused_rules
from edgek.api.networkpolicy import NetworkPolicy
from edgek.api.pod import Pod
from edgek.api.policies import PodDisruptionBudget, WorkloadPolicy
from edgek.api.priority import PriorityClass
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.settled import named
from edgek.status.behaviours.base import Behaviour
from edgek.status.explain.policies import judged_by, of_budget, of_policy
from edgek.status.printers.tables import AGE, NAME, Column, at, count, selector_at
from edgek.util.humanize import counted

DISRUPTION_BUDGET = Behaviour(
    kind=PodDisruptionBudget,
    settled=judged_by(of_budget),
    columns=(
        NAME,
        Column("Min Available", at("spec", "minAvailable", default="N/A")),
        Column("Max Unavailable", at("spec", "maxUnavailable", default="N/A")),
        Column("Allowed Disruptions", count("status", "disruptionsAllowed"), "integer"),
        AGE,
    ),
)


def _why_network_policy(policy: NetworkPolicy, snapshot: Snapshot, now: float) -> Iterator[str]:
    spec = policy.spec
    yield from unused_rules(spec.policy_types, spec.ingress, spec.egress)
    pods = snapshot.list(Pod, policy.key.namespace, spec.pod_selector)
    exempt = [pod.metadata.name for pod in pods if pod.spec.host_network]
    directions = " and ".join(spec.policy_types).lower()
    yield f"it isolates {counted(len(pods) - len(exempt), 'pod')} for {directions}"
    if exempt:
        yield f"no policy applies to hostNetwork {named('pod', exempt)}"


NETWORK_POLICY = Behaviour(
    kind=NetworkPolicy,
    why=_why_network_policy,
    columns=(
        NAME,
        Column("Pod-Selector", selector_at("podSelector")),
        AGE,
    ),
)


PRIORITY_CLASS = Behaviour(
    kind=PriorityClass,
    columns=(
        NAME,
        Column("Value", count("value"), "integer"),
        Column("Global-Default", at("globalDefault", default=False)),
        AGE,
    ),
)


WORKLOAD_POLICY = Behaviour(
    kind=WorkloadPolicy,
    settled=judged_by(of_policy),
    columns=(
        NAME,
        Column("Kind", at("spec", "targets", "kind", default="any")),
        Column("Lost After", at("spec", "lostAfter")),
        Column("On Partition", at("spec", "onPartition", default="run")),
        AGE,
        Column("Selector", selector_at("targets", "selector"), priority=1),
    ),
)
