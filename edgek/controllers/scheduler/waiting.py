"""The pods that wait for a node, in their order.

Every round of the scheduler goes through all of them. What it needs of a pod is therefore worked
out once for each version of that pod, and a round only looks it up.
"""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from functools import cached_property
from hashlib import blake2b

import orjson

from edgek.api import levels
from edgek.api.cluster import Member
from edgek.api.codec import unstructure_part
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import COMPLETION_INDEX, NAME_LABELS, UID_LABELS, Job
from edgek.api.meta import Object, ObjectKey, get_condition
from edgek.api.pod import Pod
from edgek.api.stored.home import HOME_KEYS
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.scheduler.priority import (
    SCHEDULED,
    Rank,
    Refusal,
    can_be_bound,
    in_queue,
    is_of_job,
    is_queued,
    priorities,
    priority_in,
    rank,
    runs_to_end,
)
from edgek.util.tasks.sliced import Sliced

_OWN_LABELS = frozenset((*NAME_LABELS, *UID_LABELS, COMPLETION_INDEX))
_OF_CONTAINER = ("resources", "image", "ports", "securityContext", "volumeMounts")


class Waiting:
    """One version of an unbound pod. Get it with `snapshot.memo(Waiting, pod)`."""

    def __init__(self, pod: Pod) -> None:
        owner = pod.metadata.controller_ref()
        self.pod, self.key = pod, pod.key
        self.owner_uid = owner.uid if owner else ""
        self.is_active = podstate.is_active(pod)
        self.is_fresh = get_condition(pod.status.conditions, SCHEDULED) is None
        self.is_of_job = is_of_job(pod)
        self.runs_to_end = runs_to_end(pod)
        self.nominated = pod.status.nominated_node_name or ""
        self.is_queued = is_queued(pod)
        self.has_claims = bool(pod.claim_names())
        self.refusal = Refusal.of(pod)
        # The replicas of one ReplicaSet have the same value here.
        self.siblings: Hashable = owner.uid if owner and owner.kind == "ReplicaSet" else self.key
        self._job = None
        if owner and self.is_of_job:
            self._job = ObjectKey(Job.KIND, self.key.namespace, owner.name)
        self._rank: Rank | None = None
        self._ranked_job: Object | None = None

    @cached_property
    def shape(self) -> bytes:
        """A digest of what decides where it fits. Jobs of a batch differ in names and commands."""
        pod = self.pod
        spec = dict(unstructure_part(pod.spec))
        spec.pop("hostname", None)
        containers = spec.pop("containers", ())
        asked = [[container.get(field) for field in _OF_CONTAINER] for container in containers]
        labels = {k: v for k, v in pod.metadata.labels.items() if k not in _OWN_LABELS}
        parts = asked, self.key.namespace, labels, pod.claim_names(), spec
        return blake2b(orjson.dumps(parts, option=orjson.OPT_SORT_KEYS), digest_size=16).digest()

    def rank(self, priority: int, snapshot: Snapshot) -> Rank:
        """Return its rank, which changes only with its priority and its Job."""
        job, known = self._job and snapshot.find(self._job), self._rank
        if known is None or job is not self._ranked_job or priority_in(known) != priority:
            known = self._rank = rank(self.pod, priority, snapshot)
            self._ranked_job = job
        return known

    def deciders(self, snapshot: Snapshot) -> Hashable:
        """Return a value that is equal for pods about which the same nodes may decide."""
        if self.has_claims:
            return self.key
        job = self._job and snapshot.find(self._job)
        if job and job.metadata.uid == self.owner_uid:
            return snapshot.memo(_home_of_job, job)
        return self.key.namespace, self.owner_uid


def _home_of_job(job: Object) -> Hashable:
    meta = job.metadata
    return meta.namespace, meta.controller_ref(), *map(meta.annotations.get, HOME_KEYS)


def looking_at_each(snapshot: Snapshot) -> Sliced[None]:
    """Work out step by step what `WaitingPods` needs of pods that it has not seen yet."""
    priority = priorities(snapshot)
    for pod in snapshot.indexed(Pod, "waiting", ""):
        snapshot.memo(Waiting, pod).rank(priority(pod), snapshot)
        yield


class WaitingPods:
    """The active, unbound pods. Get it with `snapshot.derived(WaitingPods)`."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        self._bindable: dict[Hashable, bool] = {}
        unbound = (snapshot.memo(Waiting, pod) for pod in snapshot.indexed(Pod, "waiting", ""))
        self.by_name = [each for each in unbound if each.is_active]

    @cached_property
    def is_fair(self) -> bool:
        """Whether namespaces and bare pods take turns.

        A member of the previous release goes by age alone. If the others did not, two home nodes
        would each leave the free room to the other's pod for ever."""
        return not levels.lacking(8, self._snapshot.list(Member))

    def takes_turns(self, waiting: Waiting) -> bool:
        return waiting.is_of_job or (waiting.runs_to_end and self.is_fair)

    def in_order(self, chosen: list[Waiting] | None = None) -> Iterator[tuple[Rank, Waiting]]:
        """Yield all of them, or the chosen ones, each with its rank."""
        snapshot, priority = self._snapshot, priorities(self._snapshot)
        pods = self.by_name if chosen is None else chosen
        ranks = [each.rank(priority(each.pod), snapshot) for each in pods]
        for position, each in enumerate(pods):
            if not each.is_of_job and self.takes_turns(each):
                ranks[position] = in_queue(ranks[position])
        for position in sorted(range(len(ranks)), key=ranks.__getitem__):
            yield ranks[position], pods[position]

    def can_be_bound(self, waiting: Waiting) -> bool:
        deciders = waiting.deciders(self._snapshot)
        if deciders not in self._bindable:
            self._bindable[deciders] = can_be_bound(waiting.pod, self._snapshot)
        return self._bindable[deciders]
