"""BackupSchedule (edgek.dev/v1): sends objects, images and volumes to a restic repository."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import datetime

from edgek.api import parsed_texts
from edgek.api import schedule as cron
from edgek.api.duration import Duration
from edgek.api.kind import Kind, fill
from edgek.api.kinds.cronjob import validate_schedule
from edgek.api.kinds.gitsource import SECRETS_NAMESPACE
from edgek.api.machinery import rules, times
from edgek.api.meta import LabelSelector, Object, ObjectKey, StrMap
from edgek.api.podspec.spec import LocalObjectReference
from edgek.api.quantity import Quantity
from edgek.api.remedies.advice import command
from edgek.api.remedies.steps import Expanded
from edgek.api.saved_path import SavedPath
from edgek.util.classes import evolve, field, frozen

RUN = "edgek.dev/run"  # A new value starts a run.
RUN_NOW = Expanded(f"{RUN}=$(date +%s)")
REHEARSE = "edgek.dev/rehearse"  # A new value has all files of the newest backup rehearsed.
FOLDERS = "edgek.dev/folders"  # If "true", it saves folders and static volumes like other claims.
# On a Secret: the repository of its recovery kit, whose schedule may not exist yet.
KIT_REPOSITORY = "edgek.dev/repository"
RUNNING, SUCCEEDED, FAILED = "Running", "Succeeded", "Failed"
PARTIAL = "Partial"  # The run lacks only what is on part-time hosts, and goes on when one returns.
AWAITED = "awaitedHosts"  # in the status's facts: those hosts, with spaces between them
CLEANUP_PROBLEM = "cleanupProblem"  # in the status's facts: what failed after all was saved
REMEDY = "remedy"  # in the status's facts: what to do about a full repository
# In the status's facts: the time of the last complete point, and then each of its claims' uids and
# each NODE:QUOTED_PATH, with spaces between them.
SAVED = "saved"
# In the status's facts: the time of that point, and then a line with the tags of each of its paths.
SAVED_PATHS = "savedPaths"
NO_FILES = parsed_texts.NO_FILES  # ends the warning about a listed path
_HOST = r"(\w[\w.-]*|\[[0-9a-fA-F:]+\])"
# It admits no password, no option and no backend that runs a command.
REPOSITORY = (
    rf"(/|sftp:\w[\w.-]*@\w[\w.-]*:|(sftp://\w[\w.-]*@|s3:(https?://|(?!https?:))){_HOST}(:\d+)?/)"
    r"[ -~]+"
)


@frozen(kw_only=True)
class BackupPath:
    """A file or folder of a host, which may be on a file server."""

    node: str = ""  # The node that reads it.
    path: str = ""  # Its absolute path there.


@frozen(kw_only=True)
class BackupRetention:
    """Which backups of each project and path are kept. Periods without one do not count."""

    last: int | None = None  # The number of newest ones. The default is 3.
    daily: int | None = None  # The number of days whose last one is kept. The default is 7.
    weekly: int | None = None  # The same for weeks. The default is 4.
    monthly: int | None = None  # The same for months. The default is 6.


@frozen(kw_only=True)
class BackupScheduleSpec:
    """What is saved, when, and where to."""

    repository: str = ""  # /PATH, sftp:USER@HOST:PATH or s3:https://HOST/BUCKET. It is required.
    secret_ref: LocalObjectReference | None = None  # A Secret in kube-system. It is required.
    schedule: str = "0 3 * * *"  # In the syntax of a CronJob.
    time_zone: str | None = None  # Of the schedule. The default is UTC.
    suspend: bool | None = None  # Nothing is saved, checked or removed.
    namespaces: tuple[str, ...] = ()  # Only their volumes are saved. The default is all.
    selector: LabelSelector | None = None  # Only the volumes of claims with these labels are saved.
    paths: tuple[BackupPath, ...] = ()  # They are saved too, but are not crash-consistent.
    keep: BackupRetention = field(factory=BackupRetention)
    check_interval: Duration | None = None  # How often data is read back. The default is 168h.
    check_parts: int = 10  # Each check reads the next of so many parts of the data.
    bandwidth: Quantity | None = None  # The most bytes a second, in each direction.
    freeze_limit: Duration | None = None  # How long containers may be frozen. The default is 30s.

    def secret(self) -> ObjectKey:
        return ObjectKey("Secret", SECRETS_NAMESPACE, getattr(self.secret_ref, "name", ""))


@frozen(kw_only=True)
class BackupProgress:
    """What a run is sending, or a rehearsal is restoring."""

    source: str = ""  # A claim, a path or an image.
    done_bytes: int | None = None  # How much of it has been read or found unchanged.
    total_bytes: int | None = None  # Its size, if that is known.


@frozen(kw_only=True)
class BackupRehearsal:
    """A trial restore of one project's newest backup, whose files were compared with it."""

    project: str = ""  # Its namespace.
    time: datetime | None = None  # When the last rehearsal that ran has ended.
    files: int | None = None  # How many files that one has restored and compared.
    total_files: int | None = None  # How many the backup has.
    problem: str | None = None  # Why it failed, with the files.
    skipped: str | None = None  # The metadata that a restore leaves out, with the files.
    not_run: str | None = None  # Why a later one could not run. That is no failure.


@frozen(kw_only=True)
class BackupScheduleStatus:
    """The latest run, and what earlier ones have achieved."""

    phase: str | None = None  # Running, Succeeded, Failed, or Partial while a host is off.
    start_time: datetime | None = None  # When the run began.
    requested: bool | None = None  # A person has started it, and not the schedule.
    sent: tuple[str, ...] = ()  # The restic snapshots that an unfinished run has completed.
    progress: BackupProgress | None = None  # It is renewed about once a second.
    point: str | None = None  # The restic snapshot that is the run's point in time.
    problems: tuple[str, ...] = ()  # Why it failed. They stay until a run succeeds.
    warnings: tuple[str, ...] = ()  # What it leaves out.
    changing: tuple[str, ...] = ()  # Files that changed in the freeze, and are saved as read.
    unwatched: tuple[str, ...] = ()  # Claims whose freeze had to list all files, and why.
    last_success_time: datetime | None = None  # When the last complete point was written.
    last_check_time: datetime | None = None  # When data was last read back without an error.
    checks: int | None = None  # How often that was done.
    rehearsals: tuple[BackupRehearsal, ...] = ()  # One for each project with data in a backup.
    rehearsed: str | None = None  # The last value of edgek.dev/rehearse that has been served.
    repository: str | None = None  # It has existed, and is therefore never created again.
    request: str | None = None  # The value of the annotation edgek.dev/run when the run began.
    observed_generation: int | None = None  # The generation of the spec that the run has.
    facts: StrMap = field(factory=dict)  # More about the runs, for members. Answers omit it.

    def awaited_hosts(self) -> list[str]:
        """Return the part-time hosts whose data the last attempt lacked because they were off."""
        return self.facts.get(AWAITED, "").split()

    def has_only_cleanup_failed(self) -> bool:
        """Return whether the run saved everything before its problem. The fact repeats that
        problem, because older releases left the fact in place when they reported another."""
        return self.problems == (self.facts.get(CLEANUP_PROBLEM),)

    def saved(self) -> list[str] | None:
        """Return the fact SAVED without its time, or None if an older release made the point."""
        time, *held = self.facts.get(SAVED, "").split(" ")
        last = self.last_success_time
        return held if last and time == str(int(times.to_epoch(last))) else None

    def saved_paths(self) -> list[SavedPath]:
        """Return the paths of the last complete point. Older releases did not check them."""
        time, *lines = self.facts.get(SAVED_PATHS, "").split("\n")
        held = self.saved() or ()
        if not held or time != self.facts[SAVED].partition(" ")[0]:
            lines = [f"path={each}" for each in held if ":" in each]
        return [SavedPath.from_tags(line.split()) for line in lines]

    def empty_paths(self) -> list[str]:
        """Return the listed paths that had no files. The first releases stored only warnings."""
        if "emptyPaths" in self.facts:
            return self.facts["emptyPaths"].splitlines()
        return parsed_texts.empty_paths(self.warnings)


@frozen(kw_only=True)
class BackupSchedule(Object):
    """Backs up the cluster to a restic repository, and removes old backups from it."""

    API_VERSION = "edgek.dev/v1"
    KIND = "BackupSchedule"
    spec: BackupScheduleSpec = field(factory=BackupScheduleSpec)
    status: BackupScheduleStatus = field(factory=BackupScheduleStatus)

    def saves_folders(self) -> bool:
        return self.metadata.annotations.get(FOLDERS) == "true"

    def folders_command(self) -> str:
        """Return the command that includes folders, and starts a run."""
        return str(command("annotate", self.key, f"{FOLDERS}=true", RUN_NOW, "--overwrite"))

    def is_requested(self) -> bool:
        """Whether it is new, or its spec or its annotation has changed since the last run began."""
        asked = self.metadata.generation, self.metadata.annotations.get(RUN)
        return asked != (self.status.observed_generation, self.status.request)

    def next_run(self, now: float) -> float:
        """The first scheduled time since the last run began. It is `now` if the clock went back."""
        since = self.status.start_time or self.metadata.creation_timestamp
        began, zone = times.to_epoch(since) if since else now, cron.time_zone(None)
        with suppress(ValueError):  # This host may lack the zone, and must still make backups.
            zone = cron.time_zone(self.spec.time_zone)
        is_ahead = began > now + times.SKEW_S
        return now if is_ahead else cron.parse(self.spec.schedule, zone).next(began)


def _default(schedule: BackupSchedule) -> BackupSchedule:
    week, limit = Duration.parse("168h"), Duration.parse("30s")
    spec = fill(schedule.spec, check_interval=week, freeze_limit=limit)
    keep = fill(spec.keep, last=3, daily=7, weekly=4, monthly=6)
    return evolve(schedule, spec=evolve(spec, keep=keep))


def _validate(found: rules.Findings, schedule: BackupSchedule) -> None:
    spec = schedule.spec
    if not re.fullmatch(REPOSITORY, spec.repository, re.ASCII):  # It may hold a password.
        forms = "expected /PATH, sftp:USER@HOST:PATH or s3:https://HOST/BUCKET, without a password"
        found.bad("spec.repository", forms, "credentials belong in the Secret of spec.secretRef")
    if spec.secret_ref is None:
        found.missing("spec.secretRef")
    elif problem := rules.subdomain_problem(spec.secret_ref.name):
        found.bad("spec.secretRef.name", problem)
    validate_schedule(found, spec.schedule, spec.time_zone)
    found.all_valid("spec.namespaces", spec.namespaces, rules.label_problem)
    rules.selector(found, "spec.selector", spec.selector)
    found.unique(((f"spec.paths[{n}]", each) for n, each in enumerate(spec.paths)), "path")
    for n, each in enumerate(spec.paths):
        found.valid(f"spec.paths[{n}].node", each.node, rules.subdomain_problem)
        found.valid(f"spec.paths[{n}].path", each.path, rules.absolute_path_problem)
    for name in ("last", "daily", "weekly", "monthly"):
        found.at_least(f"spec.keep.{name}", getattr(spec.keep, name), int(name == "last"))
    found.at_least("spec.checkParts", spec.check_parts, 1, 256)  # restic's limit
    if spec.bandwidth is not None and not 1024 <= int(spec.bandwidth) < 1 << 40:
        found.bad("spec.bandwidth", f"expected 1Ki or more, below 1Ti, got {spec.bandwidth}")
    if spec.check_interval is not None and spec.check_interval.seconds < 1:
        found.bad("spec.checkInterval", f"expected at least 1s, got {spec.check_interval}")
    if spec.freeze_limit is not None and not 1 <= spec.freeze_limit.seconds <= 600:
        found.bad("spec.freezeLimit", f"expected 1s to 10m, got {spec.freeze_limit}")


KIND = Kind(
    BackupSchedule,
    namespaced=False,
    home=True,
    default=_default,
    validate=_validate,
)
