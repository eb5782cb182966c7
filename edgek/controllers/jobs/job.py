"""Runs a Job's pods, counts their results and removes the Job after its TTL.

Each completion is a slot, and each pod works on one slot. A success adds the slot to a set, and a
failure raises the slot's count to one more than the pod was created with. Counting a pod twice
therefore changes nothing. A finalizer keeps each pod until the transaction that records its result
(`records.py`). The status is only a view of that record and of the pods.

A lost pod gives up its slot but is kept, because it may yet succeed. If both it and its replacement
run after its node returns, one of them is deleted. None of that counts as a failure, nor does the
end of a pod that was only interrupted or rejected (`interruptions.py`).

Nothing here ends a pod that only copies its results, and the TTL waits for it.

Any node that owns the Job records results. Only an open gate (`partition/home.py`) creates pods,
removes surplus ones and enforces the deadline.

These differ from Kubernetes 1.34. The generated selector is `batch.kubernetes.io/job-name`. During
a back-off, the status counts all running and failed pods. A pod without an owner is adopted only if
a Job created it. Resuming a Job restarts its deadline, even if that has passed. A Job that fails
keeps the pods that it ends (`ending.py`).

Source: Kubernetes' pkg/controller/job and pkg/controller/ttlafterfinished.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from functools import cached_property
from itertools import filterfalse, islice

from attrs import evolve

from edgek.api import event_facts, indexset
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.job import (
    COMPLETION_INDEX,
    SLOT,
    UID_LABELS,
    Job,
    JobSpec,
    JobStatus,
    indexes_of,
)
from edgek.api.machinery import times
from edgek.api.meta import Condition, LabelSelector, ObjectKey, get_condition, set_condition
from edgek.api.pod import Pod
from edgek.api.podspec.replicated import REPLICAS_MAX
from edgek.api.results import is_copying
from edgek.api.selectors import matches
from edgek.cluster.cache.node_liveness import BACK_S, away_since, is_unsure
from edgek.cluster.cache.snapshot import Snapshot, workload_of
from edgek.cluster.ownership import root
from edgek.cluster.store.api import Write
from edgek.controllers.admission import chain
from edgek.controllers.jobs import ending, interruptions
from edgek.controllers.jobs import pods as jobpods
from edgek.controllers.jobs.pods import slot_of
from edgek.controllers.jobs.records import (
    RECHECK_S,
    Backoff,
    CronRecord,
    JobOutcome,
    JobRecord,
    JobVerdict,
    Start,
)
from edgek.controllers.partition import home
from edgek.controllers.partition.lease_slots import unmark
from edgek.controllers.policies import is_lost, lost_in_s
from edgek.controllers.runtime.adoption import claim
from edgek.controllers.runtime.disruptions import TRACKING
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result, in_namespace
from edgek.controllers.runtime.writes import (
    BURST_REPLICAS,
    create,
    delete,
    edit,
    put_status,
    with_annotations,
)
from edgek.util.backoff import backoff_s

BACKOFF_S, BACKOFF_MAX_S = 10.0, 600.0  # The delay doubles with each failure, as in Kubernetes.


def make(me: str) -> Controller:
    """Build the controller. Besides Jobs, its keys are the pods that have outlived their Job."""

    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        obj = snapshot.find(key)
        if isinstance(obj, Pod) and _is_abandoned(obj, snapshot):
            return Result(jobpods.release(obj))
        if isinstance(obj, Job) and obj.metadata.deletion_timestamp is None:
            return _Pass(obj, snapshot, me, now).run()
        return DONE

    return Controller(
        name="job",
        reconcile=reconcile,
        watches={
            Job: _keys_of_job,
            Pod: _keys_of_pod,
            CronJob: lambda cron, view: [j.key for j in view.owned(Job, cron.metadata.uid or "")],
            **dict.fromkeys(chain.POD_RULES, in_namespace(Job)),
            **home.watches(Job),
        },
        ignores=podstate.is_only_refused,
    )


def pods_of(job: Job, snapshot: Snapshot) -> list[Pod]:
    return _controlled(job, snapshot.owned(Pod, job.metadata.uid or ""))


def uncounted_pods(job: Job, snapshot: Snapshot) -> Sequence[Pod]:
    """Return its pods without those that have ended by themselves and are counted."""
    if job.spec.manual_selector:  # Only a generated one is known to the index.
        return pods_of(job, snapshot)
    return snapshot.indexed(Pod, "uncounted", job.metadata.uid or "")


def _controlled(job: Job, pods: Sequence[Pod]) -> list[Pod]:
    owned = ((pod, pod.metadata.controller_ref()) for pod in pods)
    return [pod for pod, ref in owned if ref is not None and ref.uid == (job.metadata.uid or "")]


def cron_job_of(job: Job, snapshot: Snapshot) -> CronJob | None:
    owner = root(job, snapshot.find)
    return owner if isinstance(owner, CronJob) else None


def is_surplus(pod: Pod, snapshot: Snapshot, now: float) -> bool:
    """Return whether this is an unbound pod that its Job is about to delete, so it must not start.

    A former home node may bring such a pod back from a partition.
    """
    job = workload_of(pod, snapshot)
    if not isinstance(job, Job):
        return False
    record, slot = JobRecord.of(job), slot_of(pod)
    if job.spec.suspend or record.verdict is not None or not _open_slots(job, record) >> slot & 1:
        return True
    bound = snapshot.indexed(Pod, "boundOwner", job.metadata.uid or "")
    rivals = filter(jobpods.is_tracked, _controlled(job, bound))
    return any(slot_of(p) == slot and not is_lost(p, snapshot, now) for p in rivals)


def wanted(job: Job, record: JobRecord) -> int:
    """Return how many pods should be started and kept running now."""
    if job.spec.suspend or record.verdict is not None:
        return 0
    if job.spec.completions is None:  # In a work queue, the first success means that it is empty.
        return 0 if record.succeeded else job.desired()
    return min(job.desired(), _open_slots(job, record).bit_count())


def retry_in_s(record: JobRecord, now: float) -> float:
    """Return the seconds until the Job may create pods again after a failure."""
    return _backoff_left_s(record.backoff.failures, record.backoff.at, now)


def index_retries_in_s(job: Job, snapshot: Snapshot, now: float) -> dict[int, float]:
    """Return the seconds until each slot that has failed and has no pod may get one."""
    return _Pass(job, snapshot, "", now).retries_in_s()


def rejections(pods: Sequence[Pod], now: float) -> tuple[float, int]:
    """Return the seconds for which repeated rejections in a slot stop new pods, and their count."""
    rejected = list(filter(interruptions.was_rejected, pods))
    counts = Counter(map(slot_of, rejected))
    found = ((counts[slot_of(pod)], podstate.created_at(pod)) for pod in rejected)
    return max(((_backoff_left_s(n - 1, at, now), n) for n, at in found), default=(0.0, 0))


def refusal(job: Job, snapshot: Snapshot) -> chain.Refusal | None:
    """Return why admission would reject another pod of the Job, or None."""
    return chain.refusal_of_next_pod(job, snapshot)


class _Pass:
    """One reconcile. Its steps update `record` and collect the writes of one transaction."""

    def __init__(self, job: Job, snapshot: Snapshot, me: str, now: float) -> None:
        self.job, self.spec, self.snapshot, self.me, self.now = job, job.spec, snapshot, me, now
        self.record = JobRecord.of(job)
        self.pods = uncounted_pods(job, snapshot)
        self.active = [pod for pod in self.pods if jobpods.is_working(pod)]
        self.stopping = [
            p for p in self.pods if podstate.is_deleting(p) and not jobpods.has_stopped(p)
        ]
        self.writes: list[Write] = []
        self.notices: list[Notice] = []
        self.waits: list[float] = []
        self._created: set[ObjectKey] = set()

    def run(self) -> Result:
        stored = self.record
        gate = home.gate(self.job, self.snapshot, self.me, self.now)
        if gate.result.writes:  # A takeover is committed on its own.
            return gate.result
        selector = self.job.selector()
        if selector is not None and self.record.verdict is None:
            orphans = (p for p in _orphans(self.job, self.snapshot) if _may_adopt(self.job, p))
            if writes := claim(self.job, selector, (*self.pods, *orphans), TRACKING)[1]:
                return gate.plus(Result(writes))  # They cause another reconcile.
        self._count_results()
        if self.record.verdict is None:
            if gate.open:
                self._start_or_suspend()
            self.record = evolve(self.record, verdict=self._verdict(deadline=gate.open))
        if self.record.verdict is not None:
            self._finish(self.record.verdict)
        elif gate.open:
            self._remove_surplus()
            self._create_missing()
        if self.record != stored:
            self.writes += self.record.write(self.job, self.me)
        self.writes += put_status(self.job, self._status())
        if not self.writes and self._has_expired() and not any(map(is_copying, self.pods)):
            return Result((delete(self.job, expected=True),))
        wait_s = min(*self.waits, RECHECK_S) if self.waits else None
        return gate.plus(Result(tuple(self.writes), tuple(self.notices), wait_s))

    def _count_results(self) -> None:
        waits_for_exit = self.spec.pod_replacement_policy == "Failed"
        for pod in sorted(filter(jobpods.is_tracked, self.pods), key=podstate.ended_at):
            if jobpods.is_working(pod) or (waits_for_exit and not jobpods.has_stopped(pod)):
                continue
            self.writes += jobpods.release(pod)
            if self.record.finished_at is not None:
                continue
            if jobpods.has_succeeded(pod):
                backoff = Backoff(self.record.backoff.version + 1)
                succeeded = self.record.succeeded | 1 << slot_of(pod)
                self.record = evolve(self.record, succeeded=succeeded, backoff=backoff)
            elif not self.record.succeeded >> slot_of(pod) & 1:
                self._count_failure(pod)

    def _count_failure(self, pod: Pod) -> None:
        if interruptions.was_cut_off(pod, self.snapshot):
            self.record = self.record.with_interruption(slot_of(pod))
        if self._is_excused(pod):
            return
        action, message = jobpods.failure_action(self.job, pod)
        at = min(podstate.ended_at(pod), self.now) if podstate.is_terminal(pod) else self.now
        version, failures, _ = self.record.backoff
        self.record = evolve(self.record, backoff=Backoff(version + 1, failures + 1, at))
        if action == "Ignore":
            return
        self._add_failure(pod)
        limit = self.spec.backoff_limit_per_index
        if action == "FailIndex" or (limit is not None and jobpods.earlier_failures(pod) >= limit):
            self.record = evolve(self.record, abandoned=self.record.abandoned | 1 << slot_of(pod))
        if action == "FailJob" and self.record.verdict is None:
            verdict = JobVerdict(self.now, False, "PodFailurePolicy", message)
            self.record = evolve(self.record, verdict=verdict)

    def _is_excused(self, pod: Pod) -> bool:
        is_stopped = interruptions.was_drained(pod) or interruptions.was_cut_off(pod, self.snapshot)
        is_interrupted = is_stopped or pod.key in self._replaced
        is_rejected = interruptions.was_rejected(pod)
        return is_rejected or (is_interrupted and interruptions.are_excused(self.job))

    @cached_property
    def _replaced(self) -> set[ObjectKey]:
        return interruptions.replaced(self.pods, self._holders())

    def _add_failure(self, pod: Pod) -> None:
        failures, slot = self.record.failures, slot_of(pod)
        count = max(failures.get(slot, 0), jobpods.earlier_failures(pod) + 1)
        self.record = evolve(self.record, failures={**failures, slot: count})

    def _start_or_suspend(self) -> None:
        start = self.record.start
        if self.spec.suspend and not start.suspended:
            start = start._replace(suspended=True)
            self._notice("Suspended", "Job suspended")
        elif not self.spec.suspend and (start.suspended or not start.number):
            if start.suspended:
                self._notice("Resumed", "Job resumed")
            start = Start(start.number + 1, False, self.now)
        self.record = evolve(self.record, start=start)

    def _verdict(self, *, deadline: bool) -> JobVerdict | None:
        spec, record = self.spec, self.record
        succeeded, abandoned = _succeeded(spec, record), _abandoned(spec, record).bit_count()
        limit, ended = spec.backoff_limit or 0, succeeded.bit_count() + abandoned
        total = _slots(spec).bit_count()
        if record.failed > limit or self._restarts() >= max(limit, 1):
            return self._failure("BackoffLimitExceeded", "Job has reached its backoff limit")
        if deadline and self._is_past_deadline():
            return self._failure("DeadlineExceeded", "Job was active for longer than its deadline")
        if spec.max_failed_indexes is not None and abandoned > spec.max_failed_indexes:
            return self._failure("MaxFailedIndexesExceeded", "Job has too many failed indexes")
        if abandoned and ended >= total:
            return self._failure("FailedIndexes", "Job has failed indexes")
        for n, rule in enumerate(spec.success_policy.rules if spec.success_policy else ()):
            among = indexset.parse(rule.succeeded_indexes) if rule.succeeded_indexes else succeeded
            if (succeeded & among).bit_count() >= (rule.succeeded_count or among.bit_count()):
                return JobVerdict(self.now, True, "SuccessPolicy", f"Matched rules at index {n}")
        drained = bool(succeeded) and not self._holders()
        if drained if spec.completions is None else ended >= total:
            message = "Reached expected number of succeeded pods"
            return JobVerdict(self.now, True, "CompletionsReached", message)
        return None

    def _failure(self, reason: str, message: str) -> JobVerdict:
        return JobVerdict(self.now, False, reason, message)

    def _restarts(self) -> int:
        if self.spec.template.spec.restart_policy != "OnFailure":
            return 0
        return sum(map(self._counted_restarts, self.active))

    def _counted_restarts(self, pod: Pod) -> int:
        """Return the restarts that count, and note on the pod those that do not."""
        count = sum(c.restart_count for c in podstate.container_statuses(pod))
        if not count or not interruptions.are_excused(self.job):
            return count
        uncounted = interruptions.uncounted_restarts(pod, self.snapshot)
        noted = with_annotations(pod, {interruptions.RESTARTS: " ".join(uncounted) or None})
        self.writes += edit(pod, noted)
        return 0 if self._is_excused(pod) else max(0, count - len(uncounted))

    def _is_past_deadline(self) -> bool:
        deadline_s, start = self.spec.active_deadline_seconds, self.record.start
        return (
            deadline_s is not None and not start.suspended and self._is_over(start.at, deadline_s)
        )

    def _has_expired(self) -> bool:
        ttl_s, finished_at = self.spec.ttl_seconds_after_finished, self.record.finished_at
        if ttl_s is None or finished_at is None or not self._is_over(finished_at, ttl_s):
            return False
        cron, outcome = cron_job_of(self.job, self.snapshot), JobOutcome.of(self.job)
        if cron is None or outcome is None:
            return True
        known = CronRecord.of(cron)
        return known == known.with_outcome(outcome, self.now)  # The CronJob must see it first.

    def _is_over(self, since: float, wait_s: float) -> bool:
        """A clock that was set back only delays this, because what follows cannot be undone.
        One that was set forward brings the Job's deadline and TTL closer."""
        left_s = since + wait_s - self.now
        if left_s > 0:
            self.waits.append(left_s)
        return left_s <= 0

    def _finish(self, verdict: JobVerdict) -> None:
        """Stop the remaining pods. The Job has finished when all that can be reached have."""
        copying = list(filter(is_copying, self.active))
        for pod in list(filterfalse(is_copying, self.active)):
            if not verdict.succeeded and self.record.finished_at is None:
                self._add_failure(pod)
            if verdict.succeeded or not ending.has_log(pod):
                self._delete(pod)
            else:
                self.writes += ending.end(pod)
                self.active.remove(pod)
                self.stopping.append(pod)
        awaited = (*self.stopping, *copying)
        if self.record.finished_at is None and all(map(self._is_given_up, awaited)):
            self.record = evolve(self.record, finished_at=self.now)
            if verdict.succeeded:
                self._ended(
                    "Normal", event_facts.JOB_COMPLETED, "Job completed", event_facts.SUCCEEDED
                )
            else:
                self._ended("Warning", verdict.reason, verdict.message, event_facts.FAILED)

    def _is_given_up(self, pod: Pod) -> bool:
        """Return whether the Job goes on without this pod, whose node is unreachable."""
        left_s = lost_in_s(pod, self.snapshot, self.now)
        if left_s is None or not self.job.replaces_lost_pods():
            return False
        if 0 < left_s < math.inf:
            self.waits.append(left_s)
        return left_s == 0

    def _holders(self) -> list[Pod]:
        return [pod for pod in self.active if not self._is_given_up(pod)]

    def _remove_surplus(self) -> None:
        """Delete pods without a slot of their own, then those that are furthest from finishing."""
        free = _open_slots(self.job, self.record)
        for pod in list(filterfalse(is_copying, self.active)):
            if self.spec.suspend or not free >> slot_of(pod) & 1:
                self._delete(pod)
            else:
                self.writes += unmark([pod], self.snapshot)
        holders = sorted(filterfalse(is_copying, self._holders()), key=_progress)
        if any(self._may_be_stale(pod) for pod in holders):
            self.waits.append(BACK_S)
            return
        kept: set[int] = set()
        for pod in holders:
            if slot_of(pod) in kept or len(kept) >= self.job.desired():
                self._delete(pod)
            else:
                kept.add(slot_of(pod))

    def _may_be_stale(self, pod: Pod) -> bool:
        presence = self.snapshot.presence
        never_lost = lost_in_s(pod, self.snapshot, self.now) == math.inf
        return (never_lost and presence.cut_off is not None) or is_unsure(pod, presence)

    def _delete(self, pod: Pod) -> None:
        """Delete a pod without counting it."""
        self.writes += (*jobpods.release(pod), delete(pod))
        self.active.remove(pod)
        if pod.spec.node_name:
            self.stopping.append(pod)
        self._notice("SuccessfulDelete", f"Deleted pod: {pod.metadata.name}")

    def _create_missing(self) -> None:
        holders = self._holders()
        if not self.job.replaces_lost_pods():
            holders += self.stopping
        missing = min(wanted(self.job, self.record) - len(holders), BURST_REPLICAS)
        if missing <= 0:
            return
        if left_s := rejections(self.pods, self.now)[0]:
            self.waits.append(left_s)
            return
        sample, room = chain.sample_pod(self.job), chain.Room(self.snapshot)
        if why := chain.refusal(sample, self.snapshot):
            self._notice("FailedCreate", why.message, "Warning")
            return
        free = indexset.members(_open_slots(self.job, self.record) & ~_as_mask(holders))
        for slot in islice(filter(self._may_retry, free), missing):
            if why := room.take(sample):
                self._notice("FailedCreate", why.message, "Warning")
                self.waits.append(chain.ROOM_RETRY_S)
                break
            self._create(slot)

    def _may_retry(self, slot: int) -> bool:
        if left_s := self._retry_in_s(slot):
            self.waits.append(left_s)
        return not left_s

    def retries_in_s(self) -> dict[int, float]:
        free = _open_slots(self.job, self.record) & ~_as_mask(self._holders())
        return {slot: self._retry_in_s(slot) for slot in self.record.failures if free >> slot & 1}

    def _retry_in_s(self, slot: int) -> float:
        if self.spec.backoff_limit_per_index is None:
            return retry_in_s(self.record, self.now)
        if failures := self.record.failures.get(slot, 0):
            index = LabelSelector(match_labels={COMPLETION_INDEX: str(slot)})
            found = _controlled(self.job, self.snapshot.list(Pod, self.job.key.namespace, index))
            own = filterfalse(self._is_excused, found)
            ends = map(podstate.ended_at, own)
            return _backoff_left_s(failures, max(ends, default=self.record.backoff.at), self.now)
        return 0.0

    def _create(self, slot: int) -> None:
        if interruptions.will_restart(slot, self.active, self.snapshot):
            self.record = self.record.with_interruption(slot)
        failures = self.record.failures.get(slot, 0)
        while True:  # until the name is unused; the hash is short
            number = self.record.created
            self.record = evolve(self.record, created=number + 1)
            pod = jobpods.new_pod(self.job, slot, failures, number, self.me, self.snapshot)
            if self.snapshot.find(pod.key) is None and pod.key not in self._created:
                break
        self.writes.append(create(pod))
        self.active.append(pod)
        self._created.add(pod.key)
        self._notice("SuccessfulCreate", f"Created pod: {pod.metadata.name}")

    def _ended(self, type_: str, reason: str, message: str, outcome: str) -> None:
        self.notices.append(
            Notice(self.job, type_, reason, message, {event_facts.OUTCOME: outcome})
        )

    def _notice(self, reason: str, message: str, type_: str = "Normal") -> None:
        self.notices.append(Notice(self.job, type_, reason, message))

    def _status(self) -> JobStatus:
        spec, record = self.spec, self.record
        succeeded, holders = _succeeded(spec, record), self._holders()
        complete = record.verdict is not None and record.verdict.succeeded
        finished_at = record.finished_at
        per_index = spec.backoff_limit_per_index is not None
        return JobStatus(
            conditions=self._conditions(),
            start_time=times.from_epoch(record.start.at) if record.start.number else None,
            completion_time=times.from_epoch(finished_at) if complete and finished_at else None,
            active=len(holders) or None,
            ready=sum(
                podstate.is_ready(p) and not away_since(p, self.snapshot.presence) for p in holders
            ),
            terminating=len(self.stopping) if finished_at is None else 0,
            succeeded=succeeded.bit_count() or None,
            failed=record.failed or None,
            completed_indexes=indexset.to_text(succeeded) or None if spec.is_indexed else None,
            failed_indexes=indexset.to_text(_abandoned(spec, record)) if per_index else None,
        )

    def _conditions(self) -> tuple[Condition, ...]:
        record, verdict = self.record, self.record.verdict
        old = get_condition(self.job.status.conditions, "Suspended")
        found: tuple[Condition, ...] = (old,) if old is not None else ()
        if record.start.suspended or old is not None:
            word = "suspended" if record.start.suspended else "resumed"
            new = Condition(
                type="Suspended",
                status=str(record.start.suspended),
                reason=f"Job{word.title()}",
                message=f"Job {word}",
            )
            found = set_condition(found, new, times.from_epoch(self.now))
        if verdict is None:
            return found
        types = (
            ("SuccessCriteriaMet", "Complete") if verdict.succeeded else ("FailureTarget", "Failed")
        )
        for type_, at in zip(types, (verdict.at, record.finished_at), strict=True):
            if at is not None:
                new = Condition(
                    type=type_, status="True", reason=verdict.reason, message=verdict.message
                )
                found = set_condition(found, new, times.from_epoch(at))
        return found


def _slots(spec: JobSpec) -> int:
    """Return the set of all slots. A work queue has as many as it may ever use."""
    return indexset.below(REPLICAS_MAX) if spec.completions is None else indexes_of(spec)


def _succeeded(spec: JobSpec, record: JobRecord) -> int:
    return record.succeeded & _slots(spec)


def _abandoned(spec: JobSpec, record: JobRecord) -> int:
    return record.abandoned & ~record.succeeded & _slots(spec)


def _open_slots(job: Job, record: JobRecord) -> int:
    return _slots(job.spec) & ~record.succeeded & ~record.abandoned


def _as_mask(pods: Sequence[Pod]) -> int:
    return sum(1 << slot for slot in set(map(slot_of, pods)))


def _progress(pod: Pod) -> tuple[bool, bool, bool, float, str]:
    """Sort first the pods whose deletion would waste the most work."""
    waits = pod.status.phase != podstate.RUNNING
    created_at = podstate.created_at(pod)
    return not pod.spec.node_name, waits, not podstate.is_ready(pod), created_at, pod.metadata.name


def _backoff_left_s(failures: int, since: float, now: float) -> float:
    if not failures:
        return 0.0
    return times.left_s(since, backoff_s(failures, BACKOFF_S, BACKOFF_MAX_S), now)


def _orphans(job: Job, snapshot: Snapshot) -> list[Pod]:
    selector = job.selector()
    if selector is None:
        return []
    near = (
        p for p in snapshot.indexed(Pod, "uncounted", "") if p.key.namespace == job.key.namespace
    )
    return [pod for pod in near if matches(selector, pod.metadata.labels)]


def _may_adopt(job: Job, pod: Pod) -> bool:
    """Only a pod that some Job has made has a slot. A generated selector has only the Job's name,
    so it also selects the pods of an earlier Job of that name."""
    meta = pod.metadata
    if meta.deletion_timestamp or job.metadata.deletion_timestamp:
        return False
    is_own = job.spec.manual_selector or meta.labels.get(UID_LABELS[0]) == job.metadata.uid
    return is_own and SLOT in meta.annotations and JobRecord.of(job).verdict is None


def _adopters(pod: Pod, snapshot: Snapshot) -> list[ObjectKey]:
    jobs = snapshot.selecting(Job, pod.key.namespace, pod.metadata.labels)
    return [job.key for job in jobs if _may_adopt(job, pod)]


def _is_abandoned(pod: Pod, snapshot: Snapshot) -> bool:
    """Return whether no Job will ever count the pod. A Job that is merely absent may yet arrive."""
    ref = pod.metadata.controller_ref()
    if ref is None or ref.kind != Job.KIND:
        return ref is not None or not _adopters(pod, snapshot)
    job = snapshot.get(Job, pod.key.namespace, ref.name)
    if job is None or job.metadata.uid != ref.uid:
        return snapshot.tombstoned(ref.uid)
    return job.metadata.deletion_timestamp is not None


def _keys_of_job(job: Job, snapshot: Snapshot) -> Iterator[ObjectKey]:
    yield job.key
    yield from (pod.key for pod in _orphans(job, snapshot) if jobpods.is_tracked(pod))
    stored = snapshot.find(job.key)
    if stored is None or stored.metadata.uid != job.metadata.uid or job.metadata.deletion_timestamp:
        yield from (pod.key for pod in pods_of(job, snapshot))


def _keys_of_pod(pod: Pod, snapshot: Snapshot) -> Iterator[ObjectKey]:
    ref = pod.metadata.controller_ref()
    if ref is not None and ref.kind == Job.KIND:
        yield ObjectKey(Job.KIND, pod.key.namespace, ref.name)
    elif ref is None and SLOT in pod.metadata.annotations:
        yield from _adopters(pod, snapshot)
    if jobpods.is_tracked(pod) and _is_abandoned(pod, snapshot):
        yield pod.key
