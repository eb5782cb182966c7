"""The verdict on a pod that waits only for Jobs to end, and a Job's place in the queue."""

from __future__ import annotations

from collections.abc import Iterator

from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job
from edgek.api.machinery import times
from edgek.api.meta import get_condition
from edgek.api.pod import Pod
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.controllers.partition import home
from edgek.controllers.scheduler.priority import SCHEDULED, is_of_job, refusal_of, takes_room
from edgek.controllers.scheduler.queue import Queue, Turn
from edgek.controllers.settled import PATIENCE_S, QUEUE, SETTLING, UNSETTLED, Verdict, named
from edgek.util.classes import frozen
from edgek.util.humanize import counted

STILL_S = 3600.0  # A queue in which no Job has started or ended for this long does not move.
_MAKE_ROOM = "add a host, or suspend or delete a Job that `edgek get jobs -A` shows as Running"


@frozen
class Progress:
    """How the Jobs on some hosts get on."""

    moved_at: float  # when the last one started or ended, or else when the wait began
    is_busy: bool  # Some of them have not ended.
    must_end: bool  # All of those have a deadline.


class _Progresses:
    """Works out the progress once for all pods that wait for the same hosts."""

    def __init__(self, snapshot: Snapshot) -> None:
        self._snapshot = snapshot
        self._known: dict[tuple[frozenset[str], bool], Progress] = {}

    def of(self, turn: Turn) -> Progress:
        key, snapshot = (turn.hosts, turn.takes_room), self._snapshot
        if key not in self._known:
            queue = snapshot.derived(Queue)
            there = (p for host in turn.hosts for p in snapshot.on_node(host) if queue.will_end(p))
            pods = [pod for pod in there if not turn.takes_room or takes_room(pod)]
            turns = queue.turns.values()
            began = min(podstate.created_at(t.pod) for t in turns if t.hosts == turn.hosts)
            ends = [_has_deadline(pod, snapshot) for pod in pods if not podstate.is_terminal(pod)]
            moved_at = max([began, *map(_moved_at, pods)])
            if not ends or not turn.hosts.isdisjoint(snapshot.presence.back):
                moved_at = max(moved_at, snapshot.presence.changed)  # Its hosts may have been off.
            self._known[key] = Progress(moved_at, bool(ends), bool(ends) and all(ends))
        return self._known[key]


def _moved_at(pod: Pod) -> float:
    if podstate.is_terminal(pod):
        return podstate.ended_at(pod)
    bound = get_condition(pod.status.conditions, SCHEDULED)
    started = pod.status.start_time or (bound.last_transition_time if bound else None)
    return times.to_epoch(started) if started else podstate.created_at(pod)


def _has_deadline(pod: Pod, snapshot: Snapshot) -> bool:
    job = workload_of(pod, snapshot)
    of_job = job.spec.active_deadline_seconds if isinstance(job, Job) else None
    return bool(of_job or pod.spec.active_deadline_seconds)


def verdict(pod: Pod, snapshot: Snapshot, now: float) -> Verdict | None:
    """Return the verdict on an unbound pod, or None if the end of Jobs would not let it start."""
    queue, waited_s = snapshot.derived(Queue), max(0.0, now - podstate.created_at(pod))
    turn = queue.turns.get(pod.key)
    if turn is None:
        return _without_home(pod, snapshot) if is_of_job(pod) and refusal_of(pod) else None
    if not turn.hosts or not (turn.is_behind or refusal_of(pod)):
        return None
    progress, where = snapshot.derived(_Progresses).of(turn), named("node", sorted(turn.hosts))
    if not turn.takes_turns:
        return _of_service(where, waited_s) if progress.is_busy else None
    jobs = counted(len(queue.places), "Job")
    left_s = None if progress.must_end else progress.moved_at + STILL_S - now
    if left_s is None or left_s > 0:
        reason, job = f"waits its turn in a queue of {jobs}", workload_of(pod, snapshot)
        if isinstance(job, Job) and job.status.ready:
            running = counted(job.status.ready, "pod")
            reason = f"the Job runs {running}, and its next one {reason}"
        return Verdict(SETTLING, reason, waited_s, changes_in_s=left_s, topic=QUEUE)
    reason = f"the queue of {jobs} stands still: no Job has started or ended on {where} for an hour"
    remedy = f"wait if they need that long; otherwise {_MAKE_ROOM}"
    return Verdict(UNSETTLED, reason, -left_s, remedy=remedy, topic=QUEUE)


def _of_service(where: str, waited_s: float) -> Verdict:
    reason = f"waits for running Jobs to end on {where}"
    if waited_s < PATIENCE_S:
        return Verdict(SETTLING, reason, waited_s)
    return Verdict(UNSETTLED, reason, waited_s, remedy=_MAKE_ROOM)


def _without_home(pod: Pod, snapshot: Snapshot) -> Verdict | None:
    """The scheduler's last message is out of date while no node may bind the pod."""
    reason = home.waiting(pod, snapshot)
    return Verdict(SETTLING, reason, topic=QUEUE) if reason else None


def reservations(uid: str, snapshot: Snapshot) -> Iterator[str]:
    """Say who has reserved the hosts on which the next pod of the Job of this uid could run."""
    turns = snapshot.derived(Queue).turns
    waiting = (turns[pod.key] for pod in snapshot.owned(Pod, uid) if pod.key in turns)
    own = min(waiting, key=lambda turn: turn.rank, default=None)
    if own is None or not own.takes_room:
        return
    for turn in turns.values():
        kept = turn.reserves if turn.rank <= own.rank else own.barred & {turn.nominated}
        if hosts := sorted(kept & own.hosts):
            holder = (workload_of(turn.pod, snapshot) if is_of_job(turn.pod) else None) or turn.pod
            who = "it" if turn is own else holder.key.title_in(own.pod.key.namespace)
            yield f"{who} has reserved {named('node', hosts)}, where no other Job starts"


def state_of(uid: str, snapshot: Snapshot) -> str:
    """Return "Queued:3" or "Pending" for the Job of this uid if all its pods wait, or else "".

    A Job that would not fit even if all others ended is Pending, and Unsettled."""
    pods = [pod for pod in snapshot.owned(Pod, uid) if podstate.is_active(pod)]
    if not pods or any(pod.spec.node_name for pod in pods):
        return ""
    place = snapshot.derived(Queue).places.get(uid)
    return f"Queued:{place}" if place else "Pending"
