"""Creates a CronJob's Jobs at their schedule times, and deletes old ones.

One schedule time makes one run. A Job is named after its time, and the transaction that creates it
also advances the CronJob's record (`records.py`), so a deleted Job does not return. Only an open
gate (`partition/home.py`) starts a run. A home node that has yet to notice a partition may create
a Job that the majority creates too. They merge into one, and its own pod was never bound.

Of several missed times, only the latest runs. If the clock is set back a little, nothing runs until
it has caught up. If it is set back further, the schedule continues from the new time. A time
before the schedule's last change was not missed. A run that has not begun, and waits only for
part-time hosts, gives way to the next.

Source: Kubernetes' pkg/controller/cronjob.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator

from attrs import evolve

from edgek.api.kinds.cronjob import CronJob, CronJobStatus
from edgek.api.kinds.job import Job, with_defaults
from edgek.api.kinds.persistentvolumeclaim import PersistentVolumeClaim
from edgek.api.kinds.resourcequota import ResourceQuota
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey, ObjectMeta, ObjectReference
from edgek.api.pod import Pod
from edgek.api.records import records_in
from edgek.api.results import is_copying
from edgek.cluster.cache import part_time
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Write
from edgek.controllers.admission import chain
from edgek.controllers.jobs.records import RECHECK_S, CronRecord, JobOutcome, JobRecord
from edgek.controllers.partition import home
from edgek.controllers.runtime.types import DONE, Controller, Notice, Result, in_namespace
from edgek.controllers.runtime.writes import controller_of, create, delete, put_status

SCHEDULED_AT = "batch.kubernetes.io/cronjob-scheduled-timestamp"  # an annotation of each Job
CLOCK_RESET_S = 3 * 3600.0  # A larger step back counts as a correction, as in Debian's cron.

SuitableNodes = Callable[[Pod, Snapshot], set[str]]  # the scheduler's `suitable_nodes`


def make(me: str, suitable: SuitableNodes) -> Controller:
    def reconcile(snapshot: Snapshot, key: ObjectKey, now: float) -> Result:
        cron = snapshot.get(CronJob, key.namespace, key.name)
        if cron is None or cron.metadata.deletion_timestamp is not None:
            return DONE
        gate = home.gate(cron, snapshot, me, now)
        if gate.result.writes:  # A takeover is committed on its own.
            return gate.result
        return gate.plus(_Pass(cron, snapshot, me, now, suitable).run(decides=gate.open))

    watches = {
        CronJob: lambda cron, _: (cron.key,),
        Job: _keys_of_job,
        ResourceQuota: in_namespace(CronJob),
        PersistentVolumeClaim: in_namespace(CronJob),
        **home.watches(CronJob),
    }
    return Controller(name="cronjob", reconcile=reconcile, watches=watches)


def jobs_of(cron: CronJob, snapshot: Snapshot) -> list[Job]:
    owned = snapshot.owned(Job, cron.metadata.uid or "")
    return [job for job in owned if job.metadata.deletion_timestamp is None]


def running(cron: CronJob, snapshot: Snapshot) -> list[Job]:
    """Return its unfinished Jobs. As in Kubernetes, those that a user started do not count."""
    scheduled = (job for job in jobs_of(cron, snapshot) if SCHEDULED_AT in job.metadata.annotations)
    return [job for job in scheduled if JobRecord.of(job).finished_at is None]


def refusal(cron: CronJob, snapshot: Snapshot) -> chain.Refusal | None:
    """Return why another Job may not be created, or None."""
    if results := cron.spec.job_template.spec.template.spec.results:
        claim = snapshot.get(PersistentVolumeClaim, cron.key.namespace, results.claim_name)
        if claim is not None and claim.metadata.deletion_timestamp:
            message = f"the claim {claim.key.name} is being deleted, and the results would go too"
            return chain.Refusal(message, claim=claim.key)
    meta = ObjectMeta(name=cron.metadata.name, namespace=cron.metadata.namespace)
    return chain.Room(snapshot).take(Job(metadata=meta))


class _Pass:
    """One reconcile. Its steps update `record` and collect the writes of one transaction."""

    def __init__(
        self, cron: CronJob, snapshot: Snapshot, me: str, now: float, suitable: SuitableNodes
    ) -> None:
        self.suitable = suitable
        self.cron, self.spec, self.snapshot, self.me, self.now = cron, cron.spec, snapshot, me, now
        self.record = CronRecord.of(cron)
        self.active = running(cron, snapshot)
        self.writes: list[Write] = []
        self.notices: list[Notice] = []

    def run(self, *, decides: bool) -> Result:
        stored, wait_s = self.record, None
        self._collect_finished()
        self.record = self.record.with_schedule(self.cron, self.now)
        if decides and not self.spec.suspend:
            wait_s = self._follow_schedule()
        if self.record != stored:
            self.writes += self.record.write(self.cron, self.me)
        self.writes += put_status(self.cron, self._status())
        return Result(tuple(self.writes), tuple(self.notices), wait_s)

    def _collect_finished(self) -> None:
        """Record the outcomes of finished Jobs, and delete those beyond the history limits."""
        history: dict[bool, list[tuple[bool, float, Job]]] = {True: [], False: []}
        for job in jobs_of(self.cron, self.snapshot):
            if (outcome := JobOutcome.of(job)) is not None:
                self.record = self.record.with_outcome(outcome, self.now)
                is_past = outcome.at <= self.now + times.SKEW_S  # Others are from a wrong clock.
                history[not outcome.failure].append((is_past, outcome.at, job))
        spec = self.spec
        limits = {True: spec.successful_jobs_history_limit, False: spec.failed_jobs_history_limit}
        for succeeded, limit in limits.items():
            oldest_first = sorted(history[succeeded], key=lambda entry: entry[:2])
            for *_, job in oldest_first[::-1][limit or 0 :]:
                if not self._copies_results(job):
                    self._delete(job)

    def _follow_schedule(self) -> float | None:
        """Start the run that is due, if any. Return the seconds until the next check."""
        try:
            schedule = self.cron.times()
        except ValueError as error:
            self._notice("UnknownTimeZone", str(error), "Warning")
            return None
        if self.record.handled > self.now + CLOCK_RESET_S:
            was = times.epoch_to_wire(self.record.handled)
            self._notice("ClockSetBack", f"The clock was set back from {was}", "Warning")
            self.record = self.record.moved_to(self.now // 1)
        due = schedule.latest(self.record.handled_at(self.now), self.now)
        if due is not None and not self._start(due):
            return RECHECK_S
        return min(schedule.next(self.record.handled_at(self.now)) - self.now, RECHECK_S)

    def _start(self, due: float) -> bool:
        """Start or skip the run for this time. Return False if it has to wait."""
        job, when = self._new_job(due), times.epoch_to_wire(due)
        deadline_s = self.spec.starting_deadline_seconds
        policy = self.spec.concurrency_policy
        staying = [old for old in self.active if not self._gives_way(old)]
        would_discard = policy == "Replace" and any(map(self._copies_results, staying))
        if deadline_s is not None and self.now // 1 > due + deadline_s:
            self._notice("MissSchedule", f"Missed the starting deadline for {when}", "Warning")
        elif self.snapshot.find(job.key) is not None:
            message = f"Skipped the run at {when}, because Job {job.metadata.name} exists"
            self._notice("JobExists", message, "Warning")
        elif staying and (policy == "Forbid" or would_discard):
            message = f"The run at {when} waits for Job {staying[0].metadata.name} to finish"
            self._notice("JobAlreadyActive", message)
            return False
        elif why := refusal(self.cron, self.snapshot):
            self._notice("FailedCreate", why.message, "Warning")
            return False
        else:
            for old in [old for old in self.active if policy == "Replace" or old not in staying]:
                self.active.remove(old)
                self._delete(old)
            self.writes.append(create(job))
            self.active.append(job)
            self._notice("SuccessfulCreate", f"Created job {job.metadata.name}")
            self.record = evolve(self.record, scheduled=due)
        self.record = self.record.moved_to(due)
        return True

    def _gives_way(self, job: Job) -> bool:
        """Return whether no pod of the Job was ever bound, and only hosts that are off suit it."""
        absent = part_time.absent(self.snapshot)
        pods = self.snapshot.owned(Pod, job.metadata.uid or "")
        if not absent or not pods or any(pod.spec.node_name for pod in pods):
            return False
        if JobRecord.of(job).created > len(pods):  # One that is gone may have run.
            return False
        nodes = self.suitable(pods[0], self.snapshot)
        return bool(nodes) and nodes <= absent

    def _new_job(self, due: float) -> Job:
        template = self.spec.job_template
        stated = template.metadata.annotations
        annotations = {key: stated[key] for key in stated.keys() - records_in(stated).keys()}
        meta = ObjectMeta(
            name=f"{self.cron.metadata.name}-{int(due // 60)}",
            namespace=self.cron.metadata.namespace,
            labels=template.metadata.labels,
            annotations={
                **dict(sorted(annotations.items())),
                **home.inherited(self.cron, self.snapshot),  # for nodes that lack the CronJob
                SCHEDULED_AT: times.epoch_to_wire(due),
            },
            owner_references=(controller_of(self.cron),),
        )
        return with_defaults(Job(metadata=meta, spec=template.spec))

    def _copies_results(self, job: Job) -> bool:
        return any(map(is_copying, self.snapshot.owned(Pod, job.metadata.uid or "")))

    def _delete(self, job: Job) -> None:
        self.writes.append(delete(job))
        self._notice("SuccessfulDelete", f"Deleted job {job.metadata.name}")

    def _notice(self, reason: str, message: str, type_: str = "Normal") -> None:
        self.notices.append(Notice(self.cron, type_, reason, message))

    def _status(self) -> CronJobStatus:
        scheduled, succeeded = self.record.scheduled, self.record.succeeded
        return CronJobStatus(
            active=tuple(map(_reference, self.active)),
            last_schedule_time=None if scheduled is None else times.from_epoch(scheduled),
            last_successful_time=None if succeeded is None else times.from_epoch(succeeded),
        )


def _reference(job: Job) -> ObjectReference:
    meta = job.metadata
    return ObjectReference(
        api_version=job.API_VERSION,
        kind=job.KIND,
        namespace=meta.namespace,
        name=meta.name,
        uid=meta.uid,
    )


def _keys_of_job(job: Job, _: Snapshot) -> Iterator[ObjectKey]:
    ref = job.metadata.controller_ref()
    if ref is not None and ref.kind == CronJob.KIND:
        yield ObjectKey(CronJob.KIND, job.key.namespace, ref.name)
