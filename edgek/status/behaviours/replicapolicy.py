"""ReplicaPolicies. Each VolumeReplica has its own verdict on its copy."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.core import Node
from edgek.api.kinds.replicapolicy import ReplicaPolicy
from edgek.api.kinds.volumereplica import VolumeReplica
from edgek.api.meta import ObjectKey
from edgek.api.remedies.advice import namespace_words
from edgek.api.remedies.steps import Step, edgek
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers import replica_policy
from edgek.controllers.claims import replicas
from edgek.controllers.settled import SETTLED, SETTLING, UNSETTLED, Caution, Verdict
from edgek.status.behaviours.base import Behaviour
from edgek.status.printers.tables import AGE, NAME, Column, at
from edgek.util.humanize import counted


def _settled(policy: ReplicaPolicy, snapshot: Snapshot, now: float) -> Verdict:
    if not replica_policy.has_second_host(snapshot):
        text = "it copies nothing, because there is no second host"
        return Verdict(SETTLED, warnings=(Caution(text, "add one: edgek node add USER@HOST"),))
    namespaces = filter(policy.covers, replica_policy.bare_namespaces(snapshot))
    lacks = [lack for name in namespaces for lack in replica_policy.lacks(snapshot, name)]
    for lack in lacks:
        key = lack.claim.key
        reason = f"the claim {key.namespace}/{key.name} has no replica"
        if lack.obstacle:
            waive = edgek("data", "--waive", key.name, *namespace_words(key))
            steps = [Step("accept that with", waive)]
            if lack.needs_consent:
                steps.insert(0, Step("let one keep it with", edgek("protect", "--replicas")))
            return Verdict(UNSETTLED, f"{reason}: {lack.obstacle}", remedy=tuple(steps))
        if replicas.is_lost(lack.node, snapshot):
            return Verdict(
                UNSETTLED,
                f"{reason}, and its node {lack.node} is lost",
                remedy="bring that host back",
                causes=(ObjectKey(Node.KIND, "", lack.node),),
            )
    if lacks:
        return Verdict(SETTLING, f"creating {counted(len(lacks), 'VolumeReplica')}")
    return Verdict(SETTLED)


def _why(policy: ReplicaPolicy, snapshot: Snapshot, now: float) -> Iterator[str]:
    where = ", ".join(policy.spec.namespaces) or "every namespace"
    yield f"gives the claims of {where} a replica that is renewed every {policy.spec.interval}"
    count = sum(policy.covers(replica.key.namespace) for replica in snapshot.list(VolumeReplica))
    yield f"they have {counted(count, 'VolumeReplica')}; `edgek data -A` shows their ages"


REPLICA_POLICY = Behaviour(
    kind=ReplicaPolicy,
    settled=_settled,
    why=_why,
    columns=(NAME, Column("Interval", at("spec", "interval")), AGE),
)
