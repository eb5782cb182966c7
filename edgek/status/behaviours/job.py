"""Jobs. One that is running as it should is Settled, because it may run for days."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from attrs import evolve

from edgek.api import indexset
from edgek.api.answers.jobs import counts_of
from edgek.api.kinds import pod_state as podstate
from edgek.api.kinds.job import Job, indexes_of
from edgek.api.meta import ObjectKey
from edgek.api.pod import Pod
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import Step, Steps
from edgek.api.results import job_folder
from edgek.cluster.cache import part_time
from edgek.cluster.cache.snapshot import Snapshot
from edgek.cluster.store.api import Document
from edgek.controllers.jobs import ending, interruptions
from edgek.controllers.jobs import job as controller
from edgek.controllers.jobs.pods import slot_of
from edgek.controllers.jobs.records import CronRecord, JobRecord
from edgek.controllers.partition import home
from edgek.controllers.policies import is_lost
from edgek.controllers.settled import SETTLED, SETTLING, UNSETTLED, Verdict, seconds_since
from edgek.controllers.start_errors import last_exit
from edgek.projects import wording
from edgek.status.behaviours.base import Behaviour
from edgek.status.behaviours.owned_pods import refused, waited_for, worst_pod
from edgek.status.behaviours.registry import settled
from edgek.status.explain import failed_indexes, failed_jobs, interrupted, owners
from edgek.status.explain.dry_run import PodSet, active_pods, pod_set, uid_of
from edgek.status.explain.loops import ControlLoop
from edgek.status.printers.ages import human, seconds_of
from edgek.status.printers.describe import Reader, controlled_by
from edgek.status.printers.describe_pods import Page, conditions, labels, pod_template
from edgek.status.printers.tables import AGE, NAME, TEMPLATE, Column, selector_text
from edgek.util.humanize import counted

_SETTINGS = {
    "parallelism": "Parallelism",
    "completions": "Completions",
    "completionMode": "Completion Mode",
    "backoffLimit": "Backoff Limit",
    "backoffLimitPerIndex": "Backoff Limit Per Index",
    "activeDeadlineSeconds": "Active Deadline Seconds",
    "ttlSecondsAfterFinished": "TTL Seconds After Finished",
}


def _settled(job: Job, snapshot: Snapshot, now: float) -> Verdict:
    record = JobRecord.of(job)
    verdict = _verdict(job, record, snapshot, now)
    return evolve(verdict, warnings=(*verdict.warnings, *interrupted.warnings(job, record)))


def _verdict(job: Job, record: JobRecord, snapshot: Snapshot, now: float) -> Verdict:
    if record.verdict is not None:
        since_s = max(0.0, now - record.verdict.at)
        if not record.verdict.succeeded:
            return _failed(job, record, f"failed: {record.verdict.message}", since_s, snapshot)
        if record.finished_at is None:
            return Verdict(SETTLING, "succeeded; waiting for its other pods to stop", since_s)
        return Verdict(SETTLED, "completed", since_s)
    since_s = seconds_since(job.status.start_time or job.metadata.creation_timestamp, now)
    uncounted = controller.uncounted_pods(job, snapshot)
    pods = list(filter(podstate.is_active, uncounted))
    if job.spec.suspend:
        return Verdict(SETTLING if pods else SETTLED, "suspended", since_s)
    if job.replaces_lost_pods():
        pods = [pod for pod in pods if not is_lost(pod, snapshot, now)]
    if (bad := worst_pod(pods, snapshot, now, rank=slot_of)) is not None:
        return evolve(bad[1], reason=f"{bad[0]}: {bad[1].reason}", topic="", quotes=(bad[0],))
    if len(pods) >= controller.wanted(job, record):
        return Verdict(SETTLED, f"running, {_progress(job)}", since_s)
    if why := controller.refusal(job, snapshot):
        return refused(job.key, why.message, why.quota, since_s)
    left_s, count = controller.rejections(uncounted, now)
    if left_s and count >= interrupted.OFTEN:
        find = "find that host with `edgek get pods -A -o wide`, and make room on it"
        return Verdict(UNSETTLED, "a host keeps rejecting its pods for lack of room", remedy=find)
    reason = home.waiting(job, snapshot) or _retry(job, record, snapshot, now)
    return Verdict(SETTLING, reason or "waiting to create pods", since_s)


def _failed(
    job: Job, record: JobRecord, reason: str, since_s: float, snapshot: Snapshot
) -> Verdict:
    cron = controller.cron_job_of(job, snapshot)
    last = CronRecord.of(cron).last if cron is not None else None
    if record.finished_at is not None and last is not None and not last.failure:
        return Verdict(SETTLED, f"{reason}; a later run succeeded", since_s)
    if taken_over := failed_jobs.taken_over(job, snapshot):
        return Verdict(SETTLED, f"{reason}; {taken_over}", since_s)
    if told := owners.told(job, snapshot, " has failed", owners.STAYS_DOWN):
        step = Step("read why:", wording.compose_command("logs", job, snapshot))
        return Verdict(UNSETTLED, reason, since_s, remedy=step, told=told)
    return Verdict(
        UNSETTLED,
        reason,
        since_s,
        remedy=_steps_after_failure(job, snapshot),
        topic=failed_jobs.topic_of(job, snapshot),
        is_owners_matter=failed_jobs.is_made_by_hand(job, snapshot),
    )


def _steps_after_failure(job: Job, snapshot: Snapshot) -> Steps:
    delete = command("delete", job.key)
    retry = failed_jobs.retry_command(job, snapshot)
    if not retry:
        return (after_failure(job, Step("run:", delete, ", and apply it again"), snapshot),)
    give_up = Step("run", delete, ", and apply it again if it should run", is_choice=True)
    if job.spec.is_indexed:  # `why` names a log for each cause.
        return Step("run", retry), give_up
    return after_failure(job, Step("run", retry), snapshot), give_up


def after_failure(job: Job, again: Step, snapshot: Snapshot) -> Step:
    """Return the step that finds out why a Job has failed, and then takes the step `again`."""
    if failed := _last_failed(controller.pods_of(job, snapshot)):
        if error := failed_indexes.start_error(failed):
            return Step(f"correct what keeps it from starting ({error})", then=again)
        logs = failed_indexes.logs_command(failed)
        return Step("read why with", logs, ", and correct that", then=again)
    return Step("correct what has made it fail", then=again)


def _last_failed(pods: list[Pod]) -> Pod | None:
    failed = (pod for pod in pods if pod.status.phase == podstate.FAILED)
    admitted = (pod for pod in failed if not interruptions.was_rejected(pod))
    return max(admitted, key=failed_indexes.telling_order, default=None)


def _progress(job: Job) -> str:
    total = indexes_of(job.spec).bit_count()
    return f"{job.status.succeeded or 0} of {counted(total, 'completion')}"


def _retry(job: Job, record: JobRecord, snapshot: Snapshot, now: float) -> str:
    if job.spec.backoff_limit_per_index is not None:
        delays = controller.index_retries_in_s(job, snapshot, now).items()
        left_s, index = min(((s, index) for index, s in delays if s), default=(0.0, 0))
        return f"index {index} failed; its next try starts in {left_s:.0f}s" if left_s else ""
    left_s = controller.retry_in_s(record, now)
    return f"a pod failed; the next one starts in {left_s:.0f}s" if left_s else ""


def _why(job: Job, snapshot: Snapshot, now: float) -> Iterator[str]:
    from edgek.controllers.scheduler.queue import Queue
    from edgek.status.explain import job_progress
    from edgek.status.explain.queued import reservations

    record, spec, pods = JobRecord.of(job), job.spec, controller.pods_of(job, snapshot)
    active = counted(job.status.active or 0, "pod")
    place = snapshot.derived(Queue).places.get(job.metadata.uid or "")
    is_bound = any(pod.spec.node_name for pod in pods if podstate.is_active(pod))
    state = f"waiting at place {place} in the queue" if place and not is_bound else "active"
    progress = job_progress.counted(job, pods, job_progress.absences(snapshot))
    if spec.is_indexed:
        total = f"{progress['total']} {'index' if progress['total'] == 1 else 'indexes'}"
        yield ": ".join(filter(None, (total, counts_of(progress))))
        if place and not is_bound:
            yield state
    else:
        yield f"{_progress(job)}, {active} {state}, {record.failed} failed"
    yield from progress["causes"]
    if record.verdict is not None:
        yield f"{record.verdict.reason}: {record.verdict.message}"
    elif spec.suspend:
        yield "suspended; set spec.suspend to false to run it"
    else:
        lacks_pods = (job.status.active or 0) < controller.wanted(job, record)
        refusal = controller.refusal(job, snapshot) if lacks_pods else None
        causes = (
            home.waiting(job, snapshot),
            refusal.message if refusal else "",
            _retry(job, record, snapshot, now),
            *reservations(job.metadata.uid or "", snapshot),
        )
        yield from filter(None, causes)
    yield from interrupted.why(record)
    if not progress["causes"] and (failed := _last_failed(pods)):
        yield from _last_failure(failed)
    if results := spec.template.spec.results:
        yield f"its results go to the volume {results.claim_name}, under {job_folder(job)}"
    if record.finished_at is not None and spec.ttl_seconds_after_finished is not None:
        left_s = record.finished_at + spec.ttl_seconds_after_finished - now
        yield f"it is deleted with its pods in {human(max(0.0, left_s))}"
    unended = sorted((pod for pod in pods if not podstate.is_terminal(pod)), key=slot_of)
    yield from waited_for(tuple(unended), snapshot, now, groups_alike=True)


def _last_failure(pod: Pod) -> Iterator[str]:
    ended = (c for c in podstate.container_statuses(pod) if c.state.terminated is not None)
    exits = ", ".join(f"container {c.name}: {last_exit(c)}" for c in ended)
    message = "its Job has ended it" if ending.was_ended(pod) else pod.status.message
    yield f"Pod {pod.key.name} failed: {message or exits or pod.status.reason}"
    if not failed_indexes.start_error(pod):
        yield f"to see its log: {command('logs', pod.key)}"


def describe_settings(page: Page, spec: Document, titles: Mapping[str, str] = _SETTINGS) -> None:
    for wire, title in titles.items():
        if wire in spec:
            page.field(title, spec[wire])


def _loop(job: Job, _snapshot: Snapshot, _now: float) -> ControlLoop:
    status = job.status
    desired = counted(indexes_of(job.spec).bit_count(), "completion")
    counts = f"{status.succeeded or 0} succeeded, {status.active or 0} active"
    failed = f", {status.failed} failed" if status.failed else ""
    return ControlLoop("suspended" if job.spec.suspend else desired, counts + failed, "its pods")


def _describe(page: Page, doc: Document, _reader: Reader, now: float) -> None:
    spec, status = doc.get("spec") or {}, doc.get("status") or {}
    page.field("Selector", selector_text(spec.get("selector")))
    labels(page, doc["metadata"])
    controlled_by(page, doc)
    describe_settings(page, spec)
    page.field("Suspend", bool(spec.get("suspend")))
    for title, value in (
        ("Start Time", status.get("startTime")),
        ("Completed At", status.get("completionTime")),
        ("Duration", _duration(doc, now)),
        ("Completed Indexes", status.get("completedIndexes")),
        ("Failed Indexes", status.get("failedIndexes")),
    ):
        if value:
            page.field(title, value)
    counts = [status.get(name, 0) for name in ("active", "ready", "succeeded", "failed")]
    page.field("Pods Statuses", "{} Active ({} Ready) / {} Succeeded / {} Failed".format(*counts))
    pod_template(page, spec.get("template") or {})
    conditions(page, status.get("conditions"), ("Type", "Status", "Reason"))


def _true_conditions(doc: Document) -> dict[str, Document]:
    found = (doc.get("status") or {}).get("conditions") or ()
    return {c["type"]: c for c in found if c["status"] == "True"}


def _state(doc: Document, _: float) -> str:
    states = {*_true_conditions(doc)}
    if doc["metadata"].get("deletionTimestamp"):
        states.add("Terminating")
    order = (
        "Complete",
        "Failed",
        "Terminating",
        "Suspended",
        "FailureTarget",
        "SuccessCriteriaMet",
    )
    return next((state for state in order if state in states), "Running")


def _awaited_hosts(uid: str, snapshot: Snapshot, now: float) -> str:
    """Return "Waiting:bench1" if all pods of that Job wait for part-time hosts, or else ""."""
    if not part_time.absent(snapshot):
        return ""
    pods = filter(podstate.is_active, snapshot.owned(Pod, uid))
    awaited = [settled(pod, snapshot, now).awaited_hosts for pod in pods]
    hosts = sorted({host for each in awaited for host in each})
    return f"Waiting:{','.join(hosts)}" if hosts and all(awaited) else ""


def _live_columns(snapshot: Snapshot, may: Callable[[str, ObjectKey], bool]) -> tuple[Column, ...]:
    from edgek.status.explain import queued
    from edgek.status.explain.ahead import ahead_of

    def state(doc: Document, now: float) -> str:
        own, uid = _state(doc, now), doc["metadata"].get("uid", "")
        if own != "Running":
            return own
        return _awaited_hosts(uid, snapshot, now) or queued.state_of(uid, snapshot) or own

    def ahead(doc: Document, _: float) -> str:
        return ahead_of(doc["metadata"].get("uid", ""), snapshot, may) or "<none>"

    columns = (evolve(c, cell=state) if c.cell is _state else c for c in JOB.columns)
    return (*columns, Column("Ahead", ahead, priority=1))


def _completions(doc: Document, _: float) -> str:
    spec, succeeded = doc.get("spec") or {}, (doc.get("status") or {}).get("succeeded", 0)
    if retry := spec.get("retry"):
        return f"{succeeded}/{indexset.parse(retry['indexes']).bit_count()}"
    if "completions" in spec:
        return f"{succeeded}/{spec['completions']}"
    parallelism = spec.get("parallelism", 1)
    return f"{succeeded}/1 of {parallelism}" if parallelism > 1 else f"{succeeded}/1"


def _duration(doc: Document, now: float) -> str:
    started, found = seconds_of((doc.get("status") or {}).get("startTime")), _true_conditions(doc)
    end = found.get("Complete") or found.get("Failed") or {}
    ended = seconds_of(end.get("lastTransitionTime")) or now
    return "" if started is None else human(ended - started)


def _dry_run(job: Job, snapshot: Snapshot) -> PodSet:
    stored = snapshot.find(job.key)
    record = JobRecord.of(stored) if isinstance(stored, Job) else JobRecord()
    active, count = active_pods(job, snapshot), controller.wanted(job, record)
    owner = evolve(job, metadata=evolve(job.metadata, uid=uid_of(job)))
    return pod_set(job, job.template(), owner, active[:count], active[count:], count)


JOB: Behaviour = Behaviour(
    kind=Job,
    settled=_settled,
    why=_why,
    loop=_loop,
    describe=_describe,
    dry_run=_dry_run,
    live_columns=_live_columns,
    columns=(
        NAME,
        Column("Status", _state),
        Column("Completions", _completions),
        Column("Duration", _duration),
        AGE,
        *TEMPLATE,
    ),
)
