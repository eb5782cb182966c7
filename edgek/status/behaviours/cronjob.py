"""CronJobs. One is Unsettled from a failed run until a later run succeeds."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import datetime

from attrs import evolve

from edgek.api.kinds.cronjob import CronJob
from edgek.api.kinds.job import Job
from edgek.api.machinery import times
from edgek.api.meta import ObjectKey
from edgek.api.remedies.advice import command, namespace_flag
from edgek.api.remedies.steps import Step
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.jobs import cronjob as controller
from edgek.controllers.jobs.records import CronRecord
from edgek.controllers.partition import home
from edgek.controllers.settled import SETTLED, SETTLING, UNSETTLED, Verdict, judge, seconds_since
from edgek.status.behaviours.base import Behaviour
from edgek.status.behaviours.job import JOB, after_failure, describe_settings
from edgek.status.behaviours.owned_pods import because_of, refused
from edgek.status.explain import missing_objects
from edgek.status.explain.hosts import absences
from edgek.status.explain.loops import ControlLoop
from edgek.status.printers.ages import age, human
from edgek.status.printers.describe import Reader
from edgek.status.printers.describe_pods import Page, labels, pod_template, times_of
from edgek.status.printers.tables import AGE, NAME, NONE, TEMPLATE, Column, at

LATE_S = 60.0  # A run that no node can start for this long is a problem.
_SETTINGS = {
    "schedule": "Schedule",
    "timeZone": "Time Zone",
    "concurrencyPolicy": "Concurrency Policy",
    "suspend": "Suspend",
    "startingDeadlineSeconds": "Starting Deadline Seconds",
    "successfulJobsHistoryLimit": "Successful Job History Limit",
    "failedJobsHistoryLimit": "Failed Job History Limit",
}


def _settled(cron: CronJob, snapshot: Snapshot, now: float) -> Verdict:
    last = CronRecord.of(cron).last
    if last is not None and last.failure:
        reason = f"its last Job {last.job} failed: {last.failure}"
        name, namespace = cron.key.name, cron.key.namespace
        failed = ObjectKey("Job", namespace, last.job)
        create = command(f"create job {name}-{last.at:.0f} --from", cron.key)
        remedy = Step("run it again:", create)
        if job := snapshot.get(Job, namespace, last.job):
            remedy = after_failure(job, remedy, snapshot)
        return Verdict(UNSETTLED, reason, max(0.0, now - last.at), remedy=remedy, quotes=(failed,))
    waiting = _undecided(cron, snapshot, now)
    if waiting is not None and waiting.state == UNSETTLED:
        return waiting
    for job in controller.running(cron, snapshot):
        if (verdict := judge(job, snapshot, now, JOB.settled)).state == UNSETTLED:
            return because_of(job.key, verdict, snapshot)
    if not cron.spec.suspend and (lack := missing_objects.verdict(cron, snapshot, now)):
        return lack
    since_s = seconds_since(cron.status.last_schedule_time or cron.metadata.creation_timestamp, now)
    if waiting is not None:
        return evolve(waiting, since_s=since_s)
    try:
        is_due = cron.times().latest(CronRecord.of(cron).handled_at(now), now) is not None
        if is_due and not cron.spec.suspend and (why := controller.refusal(cron, snapshot)):
            reason = f"FailedCreate: {why.message}"
            if why.claim:
                step = "fetch the claim's files, and delete the earlier Jobs, whose pods keep it"
                return Verdict(UNSETTLED, reason, since_s, remedy=step, causes=(why.claim,))
            return refused(cron.key, reason, why.quota, since_s)
        return Verdict(SETTLED, _next_run(cron, now), since_s)
    except ValueError:
        reason = f"this host does not know the time zone {cron.spec.time_zone}"
        return Verdict(UNSETTLED, reason, remedy="install or upgrade the package tzdata on it")


def _undecided(cron: CronJob, snapshot: Snapshot, now: float) -> Verdict | None:
    """Return the verdict if no reachable node may start its runs."""
    if cron.spec.suspend or not (waiting := home.waiting(cron, snapshot)):
        return None
    try:
        due = cron.times().next(CronRecord.of(cron).handled_at(now))
    except ValueError:  # The unknown time zone is the verdict.
        return None
    late_s = min(now - due, absences.undecided_s(cron, snapshot, now))
    if late_s < LATE_S:
        return Verdict(SETTLING, waiting, changes_in_s=LATE_S - late_s)
    reason = f"the run of {times.epoch_to_wire(due)} has not started: {waiting}"
    return absences.overdue(cron, reason, late_s, snapshot)


def _next_run(cron: CronJob, now: float) -> str:
    if cron.spec.suspend:
        return "suspended"
    schedule, handled = cron.times(), CronRecord.of(cron).handled_at(now)
    due = schedule.latest(handled, now) or schedule.next(handled)
    when = f"{datetime.fromtimestamp(due, schedule.zone):%Y-%m-%d %H:%M %Z}"
    return (
        f"next run at {when}, in {human(due - now)}" if due > now else f"a run is due since {when}"
    )


def _why(cron: CronJob, snapshot: Snapshot, now: float) -> Iterator[str]:
    record = CronRecord.of(cron)
    if waiting := home.waiting(cron, snapshot):
        yield waiting
    if why := controller.refusal(cron, snapshot):
        yield f"the next run has to wait: {why.message}"
    forbids = "; no other run starts meanwhile" if cron.spec.concurrency_policy == "Forbid" else ""
    for job in controller.running(cron, snapshot):
        yield f"Job {job.metadata.name} is running{forbids}"
    if record.scheduled is not None:
        yield f"the last run was scheduled for {times.epoch_to_wire(record.scheduled)}"
    if (last := record.last) is not None:
        outcome = "failed" if last.failure else "succeeded"
        yield f"Job {last.job} {outcome} {human(now - last.at)} ago"
        if last.failure:
            name, where = cron.key.name, namespace_flag(cron.key)
            yield f"to see the cause: edgek why job/{last.job}{where}"
            yield f"to run it again now: edgek create job NAME --from cronjob/{name}{where}"


def _loop(cron: CronJob, snapshot: Snapshot, _now: float) -> ControlLoop:
    desired = "suspended" if cron.spec.suspend else f"a run at {cron.spec.schedule}"
    reading = f"{len(controller.running(cron, snapshot))} running"
    if (last := CronRecord.of(cron).last) is not None:
        reading += f", the last run {'failed' if last.failure else 'succeeded'}"
    return ControlLoop(desired, reading, "its Jobs")


def _describe(page: Page, doc: Document, _reader: Reader, _now: float) -> None:
    spec, status = doc.get("spec") or {}, doc.get("status") or {}
    labels(page, doc["metadata"])
    describe_settings(page, {"timeZone": "UTC", **spec}, _SETTINGS)
    job_spec = (spec.get("jobTemplate") or {}).get("spec") or {}
    describe_settings(page, job_spec)
    pod_template(page, job_spec.get("template") or {})
    page.field("Last Schedule Time", times_of(status.get("lastScheduleTime")))
    page.field("Last Successful Time", times_of(status.get("lastSuccessfulTime")))
    page.field("Active Jobs", ", ".join(ref["name"] for ref in status.get("active") or ()) or NONE)


def _last_schedule(doc: Document, now: float) -> str:
    last = (doc.get("status") or {}).get("lastScheduleTime")
    return age(last, now) if last else NONE


def _of_template(column: Column) -> Column:
    template = at("spec", "jobTemplate", default={})
    return Column(column.name, lambda doc, now: column.cell(template(doc, now), now), priority=1)


CRON_JOB = Behaviour(
    kind=CronJob,
    settled=_settled,
    why=_why,
    loop=_loop,
    describe=_describe,
    columns=(
        NAME,
        Column("Schedule", at("spec", "schedule")),
        Column("Timezone", at("spec", "timeZone")),
        Column("Suspend", lambda doc, _: str(bool(doc.get("spec", {}).get("suspend")))),
        Column("Active", lambda doc, _: len(doc.get("status", {}).get("active") or ()), "integer"),
        Column("Last Schedule", _last_schedule),
        AGE,
        *map(_of_template, TEMPLATE),
    ),
)
