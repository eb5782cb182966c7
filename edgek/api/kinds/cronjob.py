"""CronJob (batch/v1): creates Jobs on a schedule.

Source: k8s.io/kubernetes/pkg/apis/batch.
"""

from __future__ import annotations

from datetime import datetime

from edgek.api import schedule
from edgek.api.kind import Kind, fill
from edgek.api.kinds import job
from edgek.api.kinds.job import JobSpec
from edgek.api.machinery.rules import Findings, annotation_map, labels, subdomain_problem
from edgek.api.meta import Object, ObjectMeta, ObjectReference
from edgek.api.podspec import defaults
from edgek.util.classes import evolve, field, frozen

NAME_CHARS_MAX = 52  # The names of its Jobs are up to 11 characters longer.


@frozen(kw_only=True)
class JobTemplateSpec:
    metadata: ObjectMeta = field(factory=ObjectMeta)
    spec: JobSpec = field(factory=JobSpec)


@frozen(kw_only=True)
class CronJobSpec:
    schedule: str = ""
    time_zone: str | None = None  # The time zone of the schedule. The default is UTC.
    starting_deadline_seconds: int | None = None
    concurrency_policy: str | None = None  # Allow, Forbid, Replace
    suspend: bool | None = None
    successful_jobs_history_limit: int | None = None
    failed_jobs_history_limit: int | None = None
    job_template: JobTemplateSpec = field(factory=JobTemplateSpec)


@frozen(kw_only=True)
class CronJobStatus:
    active: tuple[ObjectReference, ...] = ()
    last_schedule_time: datetime | None = None
    last_successful_time: datetime | None = None


@frozen(kw_only=True)
class CronJob(Object):
    API_VERSION = "batch/v1"
    KIND = "CronJob"
    spec: CronJobSpec = field(factory=CronJobSpec)
    status: CronJobStatus = field(factory=CronJobStatus)

    def times(self) -> schedule.Schedule:
        """Raises ValueError if this host does not know the time zone."""
        return schedule.parse(self.spec.schedule, schedule.time_zone(self.spec.time_zone))


def _default(cron: CronJob) -> CronJob:
    """As in Kubernetes, the Job's own defaults are left to each Job."""
    template = cron.spec.job_template
    pods = defaults.template(template.spec.template)
    spec = fill(
        evolve(cron.spec, job_template=evolve(template, spec=evolve(template.spec, template=pods))),
        concurrency_policy="Allow",
        suspend=False,
        successful_jobs_history_limit=3,
        failed_jobs_history_limit=1,
    )
    return evolve(cron, spec=spec)


def _name_problem(name: str) -> str | None:
    if len(name) > NAME_CHARS_MAX:
        return f"expected at most {NAME_CHARS_MAX} characters, because its Jobs get longer names"
    return subdomain_problem(name)


def validate_schedule(found: Findings, text: str, zone: str | None, at: str = "spec") -> None:
    try:
        schedule.parse(text)
    except ValueError as error:
        found.check(f"{at}.schedule", str(error), text)
    try:
        schedule.time_zone(zone)
    except ValueError as error:
        found.check(f"{at}.timeZone", str(error), zone)


def _validate(found: Findings, cron: CronJob) -> None:
    spec, at = cron.spec, "spec.jobTemplate"
    validate_schedule(found, spec.schedule, spec.time_zone)
    found.one_of("spec.concurrencyPolicy", spec.concurrency_policy, ("Allow", "Forbid", "Replace"))
    found.at_least("spec.startingDeadlineSeconds", spec.starting_deadline_seconds, 0)
    found.at_least("spec.successfulJobsHistoryLimit", spec.successful_jobs_history_limit, 0)
    found.at_least("spec.failedJobsHistoryLimit", spec.failed_jobs_history_limit, 0)
    template = spec.job_template
    labels(found, f"{at}.metadata.labels", template.metadata.labels)
    annotation_map(found, f"{at}.metadata.annotations", template.metadata.annotations)
    if template.spec.selector is not None or template.spec.manual_selector:
        found.forbidden(f"{at}.spec.selector", "the selector of each Job is generated", "remove it")
    if template.spec.retry is not None:
        found.forbidden(f"{at}.spec.retry", "each run of a CronJob is a new Job", "remove it")
    job_name = f"{cron.metadata.name}-12345678"
    job.validate_spec(found, f"{at}.spec", job.default_spec(template.spec), job_name)


KIND = Kind(
    CronJob,
    short=("cj",),
    categories=("all",),
    home=True,
    template="spec.job_template.spec.template",
    default=_default,
    name_problem=_name_problem,
    validate=_validate,
)
