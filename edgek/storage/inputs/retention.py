"""Decides which trees of inputs leave a host. It is pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from enum import Enum, auto
from math import inf

from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.job import Job
from edgek.api.kinds.pod_state import is_terminal
from edgek.api.meta import get_condition
from edgek.api.pod import Pod
from edgek.api.volume import Volume
from edgek.cluster.cache.snapshot import Snapshot
from edgek.util.classes import frozen

UNCLAIMED_S = 3600.0  # from an upload, in which its Job must be made
NEWEST_S = 7 * 86400.0  # from its arrival, for which a namespace's newest tree needs no Job
INCOMING_S = 86400.0  # in which an unfinished transfer can resume


class Fate(Enum):
    KEEP = auto()
    SPARE = auto()  # It leaves when room is short.
    REMOVE = auto()


@frozen(kw_only=True)
class Tree:
    digest: str
    arrived_at: float
    is_uploaded: bool  # If not, it was fetched, and another host keeps it too.


@frozen(kw_only=True)
class Uses:
    """The digests that a namespace's objects name."""

    has_unknown_pod: bool = False  # One runs here that the store lacks, and may mount any tree.
    mounted: frozenset[str] = frozenset()  # by an unfinished pod of this host
    awaited: frozenset[str] = frozenset()  # by an unfinished Job or pod
    named: frozenset[str] = frozenset()  # by those, a finished Job or a CronJob
    # When the last of the hosts that are away went. It may have a Job that this host lacks.
    host_left_at: float = -inf

    def may_mount(self, digest: str) -> bool:
        """Return whether a container of this host may have the tree."""
        return self.has_unknown_pod or digest in self.mounted


@frozen(kw_only=True)
class Decision:
    fate: Fate
    is_counted: bool = False  # against the namespace's quota
    until: float = inf  # when it may change, although no object does


def decide(
    trees: Sequence[Tree], uses: Uses, now: float, *, has_namespace: bool = True
) -> dict[str, Decision]:
    """Return what becomes of each of a namespace's trees on this host, by its digest."""
    newest = max(trees, key=lambda tree: (tree.arrived_at, tree.digest), default=None)

    def of(tree: Tree) -> Decision:
        if uses.may_mount(tree.digest):
            is_counted = tree.digest in uses.mounted or tree.digest in uses.named
            return Decision(fate=Fate.KEEP, is_counted=is_counted)
        if not has_namespace:
            return Decision(fate=Fate.REMOVE)
        if tree.digest in uses.awaited:
            return Decision(fate=Fate.KEEP, is_counted=True)
        if tree.digest in uses.named:
            return Decision(fate=Fate.KEEP if tree.is_uploaded else Fate.SPARE, is_counted=True)
        if tree.is_uploaded and now < (until := tree.arrived_at + UNCLAIMED_S):
            return Decision(fate=Fate.KEEP, is_counted=True, until=until)
        may_have_job = tree.is_uploaded and uses.host_left_at >= tree.arrived_at
        if (tree is newest or may_have_job) and now < (until := tree.arrived_at + NEWEST_S):
            return Decision(fate=Fate.KEEP if tree.is_uploaded else Fate.SPARE, until=until)
        return Decision(fate=Fate.REMOVE)

    return {tree.digest: of(tree) for tree in trees}


def of_incoming(begun_at: float, now: float, *, has_namespace: bool = True) -> Decision:
    """Return what becomes of the files of a namespace's unfinished transfers."""
    if has_namespace and now < (until := begun_at + INCOMING_S):
        return Decision(fate=Fate.SPARE, until=until)
    return Decision(fate=Fate.REMOVE)


def uses_of(namespace: str, snapshot: Snapshot, node: str, running: Iterable[Pod]) -> Uses:
    """`running` are the pods that have containers on `node`, which the store may have lost."""
    pods = [pod for pod in snapshot.list(Pod, namespace) if not is_terminal(pod)]
    own = (*running, *(pod for pod in pods if pod.spec.node_name == node))
    awaited = {digest for pod in pods for digest in _digests(pod.spec.volumes)}
    named = set[str]()
    for job in snapshot.list(Job, namespace):
        (named if _is_finished(job) else awaited).update(_digests(job.spec.template.spec.volumes))
    for cron in snapshot.list(CronJob, namespace):
        named.update(_digests(cron.spec.job_template.spec.template.spec.volumes))
    return Uses(
        has_unknown_pod=any(not pod.spec.containers for pod in own),
        mounted=frozenset(digest for pod in own for digest in _digests(pod.spec.volumes)),
        awaited=frozenset(awaited),
        named=frozenset(named | awaited),
        host_left_at=max((away.since for away in snapshot.presence.away.values()), default=-inf),
    )


def _is_finished(job: Job) -> bool:
    ends = (get_condition(job.status.conditions, end) for end in ("Complete", "Failed"))
    return any(end is not None and end.status == "True" for end in ends)


def _digests(volumes: Iterable[Volume]) -> Iterator[str]:
    return (volume.inputs.digest for volume in volumes if volume.inputs and volume.inputs.digest)
