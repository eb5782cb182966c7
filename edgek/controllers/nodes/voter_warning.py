"""Adds voters, or warns, when a single voter grants all fencing leases. The functions are pure.

The node that creates the cluster is its only voter at first, so restarting its agent would stop
fenced pods. Once something is fenced and two more members have been live for STAYED_S, this module
requests that these three become the voters. It does so only for a list that has never changed.
Later changes are left to users: they know which hosts fail together, and an automatic list would
change just when membership is unstable.

If there are too few members, a warning appears in an Event, `edgek why`, `edgek status` and `edgek
voters list`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Set

from edgek.api.cluster import Member
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.policies import WorkloadPolicy
from edgek.cluster.cache import part_time
from edgek.cluster.cache.snapshot import Snapshot
from edgek.controllers.ipam.delegation import is_leaving
from edgek.controllers.partition.failover import Voters
from edgek.controllers.policies import needs_lease
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result

VOTERS_ADVISED = 3  # tolerates one failure; five tolerate two, but each renewal costs more
# How long a host must be a member before it becomes a voter, in case it is removed again at once.
# Until then, the fenced pods of a new cluster depend on one host.
STAYED_S = 60.0
NOTIFIED_MAX = 4096  # Events remembered to avoid repeats; the set is cleared when full


def make(voters: Voters) -> Controller:
    notified: set[tuple[str, str]] = set()  # pod uid, reason

    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        pod = snapshot.get(Pod, key.namespace, key.name)
        if pod is None or not needs_lease(pod, snapshot):
            return DONE
        known = voters.voters_known()
        if not known:
            voters.outlook()  # fetches the list; the pod's next change reconciles again
        if len(known) != 1:
            return DONE
        marked = part_time.hosts(snapshot)
        names = candidates(_live(snapshot), known[0], marked)
        whole = len(names) == VOTERS_ADVISED and known[0] in names
        if whole and voters.is_first_list():
            wait_s = max(_stays_in_s(m, now) for m in _live(snapshot) if m.metadata.name in names)
            if wait_s > 0:
                return Result(requeue_after_s=wait_s)
            voters.widen(names)
            message = f"{', '.join(names)} become the voters; change them with `edgek voters set`"
            reason, type_ = "VotersChosen", "Normal"
        else:
            message = advice(snapshot.list(Member), known, marked)
            reason, type_ = "OneVoter", "Warning"
        if (mark := (pod.metadata.uid or "", reason)) in notified:
            return DONE
        if len(notified) >= NOTIFIED_MAX:
            notified.clear()
        notified.add(mark)
        return Result(notices=(Notice(pod, type_, reason, message),))

    return Controller("advising", reconcile, dict.fromkeys((Pod, WorkloadPolicy, Member), _keys))


def candidates(members: Iterable[Member], voter: str, marked: Set[str]) -> list[str]:
    """Return the recommended voters in order, at most VOTERS_ADVISED of them.

    Of the part-time hosts, which are `marked`, it takes one at most: the others must be a majority.
    """
    names = [m.metadata.name for m in sorted(members, key=_rank(voter)) if not is_leaving(m)]
    full_time = [name for name in names if name not in marked]
    spare = [name for name in names if name in marked][:1]
    return sorted((full_time + spare)[:VOTERS_ADVISED])


def advice(members: Iterable[Member], voters: Iterable[str], marked: Set[str] = frozenset()) -> str:
    """Return advice, including the command to run, if `voters` has one name, and "" otherwise."""
    voters = list(voters)
    if len(voters) != 1:
        return ""
    problem = f"{voters[0]} is the only voter, so fenced pods stop when its agent restarts"
    names = candidates(members, voters[0], marked)
    if len(names) < VOTERS_ADVISED:
        missing = VOTERS_ADVISED - len(names)
        host = "full-time host" if marked else "host"
        more = f"one more {host}" if missing == 1 else f"{missing} more {host}s"
        return f"{problem}. Add {more} (`edgek agent --witness` runs no pods), then set the voters"
    return f"{problem}. Run: edgek voters set {' '.join(names)}"


def _live(snapshot: Snapshot) -> list[Member]:
    return [m for m in snapshot.list(Member) if m.metadata.name not in snapshot.presence.away]


def _stays_in_s(member: Member, now: float) -> float:
    """Return the seconds until it has been a member long enough, or 0 if the clock went back."""
    at = member.metadata.creation_timestamp
    age_s = now - times.to_epoch(at) if at is not None else STAYED_S
    return STAYED_S - age_s if 0 <= age_s < STAYED_S else 0.0


def _rank(voter: str) -> Callable[[Member], tuple[bool, bool, str]]:
    """Sort current voters first, then witnesses, then by name."""
    return lambda m: (m.metadata.name != voter, not m.spec.witness, m.metadata.name)


def _keys(changed: Pod | WorkloadPolicy | Member, snapshot: Snapshot) -> Iterator[ObjectKey]:
    """A Member concerns the fenced pods of all namespaces, since it may be the third voter."""
    namespace = changed.metadata.namespace or None
    pods = (changed,) if isinstance(changed, Pod) else snapshot.list(Pod, namespace)
    return (pod.key for pod in pods if needs_lease(pod, snapshot))
