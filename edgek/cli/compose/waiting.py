"""Waits until services have started, by the agent's reports (`status/reports/starts.py`)."""

from __future__ import annotations

import json
import time
from collections.abc import Collection, Generator, Sequence
from contextlib import closing, suppress
from functools import cached_property
from typing import TYPE_CHECKING

import click

from edgek.api.document import Doc
from edgek.cli.compose import progress, services
from edgek.cli.compose.context import ComposeContext
from edgek.cli.compose.inspect import logs
from edgek.cli.objects import ending
from edgek.cli.output.formats import warn
from edgek.client import kinds, watching
from edgek.client.causes import message_lines
from edgek.client.failure import Failure, printable, tolerating
from edgek.client.http import MERGE_PATCH, Client
from edgek.client.routes import problems
from edgek.client.targets import Target
from edgek.procedures import local_time
from edgek.projects import stopping
from edgek.projects.compose.names import dns_name
from edgek.projects.start_report import Stage, Start, StartReport
from edgek.projects.stopping import DEPENDS_ON

if TYPE_CHECKING:
    from edgek.cli.objects.versions.probation_wait import ProbationWait

CONFIRM_S = 2.0  # A failure that the agent retries counts once it has lasted this long.
STEADY_S = 0.5  # Without a health check, even a program that exits at once is healthy at first.
WATCH_S = 1.0  # A watched service that exits within this time has not started.
ROUNDING_S = 1.0  # Stored times have whole seconds.
SLOW_S = 10.0  # What a service has waited for this long is printed.


def current(context: ComposeContext) -> list[StartReport]:
    """Fetch the agent's present report on each workload of the project."""
    with closing(_watch(context)) as stream:
        return next(stream)


def _watch(context: ComposeContext) -> Generator[list[StartReport]]:
    """Yield the agent's reports after each change, and about twice a second without one."""
    path = f"/apis/edgek.dev/v1/projects/{context.namespace}/starts"
    with closing(Client()) as client:
        for state in watching.states(client, path, watching.Deadline(0)):
            yield [StartReport.from_doc(item) for item in state["items"]]


def change_pod(context: ComposeContext, pod: str, method: str, patch: Doc | None = None) -> None:
    """Patch or delete a pod, unless it is gone."""
    path = kinds.find("pods").path(context.namespace, pod)
    body = json.dumps(patch).encode() if patch else None
    with tolerating("NotFound"):
        context.client.request(method, path, body, kind=MERGE_PATCH)


def start_anew(context: ComposeContext, pods: Collection[str]) -> None:
    """Restart pods that have exited or cannot start. Replace those that cannot be kept."""
    kept = ending.kept_pods(context.client, context.namespace) if pods else {}
    for pod in pods:
        if pod in kept:
            change_pod(context, pod, "PATCH", stopping.RESTART_PATCH)
        else:
            change_pod(context, pod, "DELETE")


class StartWait:
    """Follows the start of services, and any update that it begins."""

    def __init__(
        self,
        context: ComposeContext,
        names: Sequence[str],
        *,
        healthy: Collection[str] = (),
        running: Collection[str] = (),
        earlier: Collection[str] = (),
        no_deps: bool = False,
        watches: bool = False,
    ) -> None:
        """Those in `healthy` must also become healthy, or complete if they are Jobs. Those in
        `running` have started earlier. With `no_deps`, they start even if a dependency that is not
        among them is stopped or has failed. With `watches`, one that crashes at once has failed.

        The containers in `earlier` are meant to run an earlier image than the file names."""
        self._context = context
        self._names = {dns_name(name): name for name in names}
        self._healthy = healthy
        self._earlier = earlier
        self._no_deps = no_deps
        self._watches = watches
        self._printed = {f"{name} Started" for name in running}
        self._reports: dict[str, StartReport] = {}  # by the service's name in the file
        self._since: dict[str, float] = {}  # when each service reached its stage
        self._patience: dict[str, watching.Deadline] = {}  # by the reason for a wait
        self._has_updated = False
        self._tried = set[str]()  # the services that were seen with a new version
        self._deadline = watching.Deadline(0)

    def run(self, timeout_s: float = 0) -> None:
        """Wait to the end. Raises Failure, also after `timeout_s` unless that is 0."""
        self._deadline = watching.Deadline(timeout_s)
        next_look = watching.Deadline(1)
        with closing(_watch(self._context)) as stream:
            while not self.step(next(stream)):
                if not self._deadline.left_s:
                    raise self._timed_out()
                if not next_look.left_s:
                    self._show_probation()
                    next_look = watching.Deadline(1)
        self.conclude()

    def step(self, reports: Sequence[StartReport]) -> bool:
        """Print the progress, and return whether the wait is over. Raises Failure."""
        self._note(reports)
        for name, report in self._reports.items():
            self._print_progress(name, report)
        # A service that waits in vain says more than its dependency alone.
        for name in sorted(self._reports, key=lambda it: not self._reports[it].start.dependency):
            start = self._reports[name].start
            if self._no_deps and start.dependency and start.dependency not in self._names:
                self._skip_dependency(start)
            elif self._has_failed(name):
                raise self._failure(name)
        return all(map(self._is_done, self._reports))

    def conclude(self) -> None:
        """Say how an update has ended. Raises Failure if what was asked for is undone."""
        for name, report in self._reports.items():
            is_meant = any(container in self._earlier for container in report.containers)
            differs = report.differs_from_file and not is_meant
            if not report.undone:
                continue
            told = "".join("\n".join(message_lines(it)) for it in self._causes(report)[:1])
            if differs or name in self._tried:
                message = f"service {name} runs its earlier version: {report.undone}"
                raise Failure(told) if told else Failure(message, report.undone_remedy)
            told = told or printable(f"{name}: {report.undone}\n  {report.undone_remedy}")
            if told not in self._printed:
                self._printed.add(told)
                warn(told)
        way_back = self._way_back()
        unsaved = max((report.unsaved for report in self._reports.values()), default="")
        if way_back and unsaved:
            text = f"There is no way back for {unsaved}, of which edgek has kept no copy."
            click.echo(printable(f"The new version runs. {text}"), err=True)
        elif way_back:
            click.echo(f"The new version runs. To go back: {way_back}", err=True)
            if caveat := max(report.caveat for report in self._reports.values()):
                click.echo(caveat, err=True)

    def show_rewind(self) -> None:
        """Name the step that is left once the file no longer asks for what was undone."""
        if self._way_back():  # That is the one step of an upgrade, and `status` has this one.
            return
        for cause in problems.of_project(self._context.client, self._context.namespace):
            if cause["kind"] == "PersistentVolumeClaim" and cause["message"]["action"] == "dismiss":
                click.echo("\n".join(message_lines(cause)), err=True)

    def _way_back(self) -> str:
        """Return the step that undoes the update which this wait has seen, or ""."""
        ways_back = {report.way_back for report in self._reports.values()} - {""}
        return min(ways_back) if self._has_updated and ways_back else ""

    def _causes(self, report: StartReport) -> list[Doc]:
        context = self._context
        return problems.of_service(context.client, context.namespace, report.kind, report.name)

    def _note(self, reports: Sequence[StartReport]) -> None:
        """Keep the reports on the awaited services, and the time of each change of stage."""
        earlier = self._reports
        self._reports = {
            self._names[container]: report
            for report in reports
            for container in report.containers
            if container in self._names
        }
        for name, report in self._reports.items():
            if name not in earlier or earlier[name].start.stage != report.start.stage:
                self._since[name] = time.monotonic()
            if report.start.stage == Stage.UPDATING:
                self._has_updated = True
            if report.way_back:
                self._tried.add(name)
        for name in earlier.keys() - self._reports.keys():
            if earlier[name].kind != "Job":  # An update replaces Jobs.
                raise Failure(f"service {name} was removed meanwhile")

    def _lasted_s(self, name: str) -> float:
        """Return for how long a service has been at its stage."""
        return time.monotonic() - self._since[name]

    def _is_done(self, name: str) -> bool:
        report = self._reports[name]
        stage = report.start.stage
        if self._has_crashed(name):
            return False
        if self._watches and stage in (Stage.STARTED, Stage.HEALTHY):
            return self._lasted_s(name) >= WATCH_S
        if name not in self._healthy or stage == Stage.STOPPED:
            return stage not in (Stage.FAILED, Stage.UPDATING, Stage.STARTING)
        if report.kind == "Job":
            return stage == Stage.EXITED
        return stage == Stage.HEALTHY and self._lasted_s(name) >= STEADY_S

    def _has_crashed(self, name: str) -> bool:
        """Return whether a watched service has ended with an error, or waits for a restart."""
        start = self._reports[name].start
        return self._watches and start.stage == Stage.UNHEALTHY and start.exit_code is not None

    def _has_failed(self, name: str) -> bool:
        start = self._reports[name].start
        if start.stage == Stage.FAILED or self._has_crashed(name):
            is_certain = start.is_final and bool(start.pod)
            return is_certain or self._lasted_s(name) >= CONFIRM_S
        is_updating = any(it.start.stage == Stage.UPDATING for it in self._reports.values())
        has_ended = start.stage in (Stage.UNHEALTHY, Stage.EXITED)
        return has_ended and not is_updating and not self._is_done(name)

    def _print_progress(self, name: str, report: StartReport) -> None:
        stage = report.start.stage
        is_new = report.point_age_s <= time.monotonic() - self._context.began + ROUNDING_S
        if stage == Stage.UPDATING and report.point and is_new:
            self._print_once(report.point, "Taken", kind="Restore point")
        elif stage == Stage.UPDATING and report.returns_to:
            self._warn_of_earlier_point(report)
        if report.phase == "Reverting":
            self._print_once(self._context.name, "Undoing the update", kind="Project")
        if stage in (Stage.STARTED, Stage.HEALTHY, Stage.UNHEALTHY, Stage.EXITED):
            if not self._watches or all(map(self._is_done, self._reports)):
                self._print_once(name, "Started")
            if name in self._healthy and self._is_done(name):
                self._print_once(name, stage)
        elif reason := printable(report.start.reason):
            patience = self._patience.setdefault(reason, watching.Deadline(SLOW_S))
            if not patience.left_s:
                self._print_once(name, f"Waiting: {reason}")

    def _warn_of_earlier_point(self, report: StartReport) -> None:
        """Say once how far a failure goes back, as the update's point is older than the command."""
        if report.point in self._printed:
            return
        self._printed.add(report.point)
        taken = local_time.show(report.point_taken_at)
        accept = f"edgek update -n {self._context.namespace} {report.name} --accept"
        warn(
            "this continues an update that has not passed yet, so it gets no new restore point\n"
            f"  A failure returns to {printable(report.returns_to)} and the data of "
            f"{taken} ({report.point}).\n"
            f"  To keep the present data even then, run `{accept}`."
        )

    def _print_once(self, name: str, state: str, kind: str = "Service") -> None:
        if f"{name} {state}" not in self._printed:
            self._printed.add(f"{name} {state}")
            progress.report(self._context, name, state, kind)

    def _show_probation(self) -> None:
        """Show the log of the new versions, and let a person accept, extend or undo them."""
        tried = [
            Target(kinds.find(report.kind), report.name)
            for report in self._reports.values()
            if report.way_back and report.phase == "Probation"
            if report.start.stage == Stage.UPDATING
        ]
        if tried and not self._context.is_quiet:
            self._probation.pause(tried, for_s=0.1)

    @cached_property
    def _probation(self) -> ProbationWait:
        from edgek.cli.objects.versions.probation_wait import ProbationWait
        from edgek.cli.objects.versions.rollout import undo_open

        context = self._context
        return ProbationWait(
            context.client, context.namespace, self._deadline, undo_open, self._names
        )

    def _skip_dependency(self, start: Start) -> None:
        """Let one pod start without a dependency that the command does not start."""
        annotations = self._pod(start.blocked_pod).get("metadata", {}).get("annotations", {})
        entries = annotations.get(DEPENDS_ON, "").split(",")
        kept = ",".join(entry for entry in entries if f":{start.dependency}=" not in entry)
        patch = {"metadata": {"annotations": {DEPENDS_ON: kept or None}}}
        change_pod(self._context, start.blocked_pod, "PATCH", patch)

    def _pod(self, name: str) -> Doc:
        """Fetch a pod, or return {} if it is gone."""
        path = kinds.find("pods").path(self._context.namespace)
        pods = self._context.client.get(f"{path}?fieldSelector=metadata.name%3D{name}")["items"]
        return Doc(pods[0]) if pods else {}

    def _failure(self, name: str) -> Failure:
        """Return the error for a service, with the cause and the end of the log."""
        report = self._reports[name]
        start = report.start
        remedy = start.remedy
        for cause in self._causes(report) if remedy else ():
            has_step = cause["message"]["next"]
            if has_step and report.phase and cause["state"] == "Unsettled":  # Services share it.
                return Failure("\n".join(message_lines(cause)))
            if has_step and cause["remedy"] == start.remedy:
                remedy = message_lines(cause)[-1]
        culprit = self._names.get(start.dependency or start.container, start.dependency or name)
        lines = [f"service {culprit} failed: {start.reason}"]
        if start.dependency:
            lines = [f"dependency failed to start: {name} needs {culprit}: {start.reason}"]
        with suppress(Failure):
            if pod := start.pod and self._pod(start.pod):
                container = services.Container(culprit, culprit, start.container, pod)
                lines += (f"  {culprit} | {it}" for it in logs.last_lines(self._context, container))
        read_log = (
            f"Next: read its log with `edgek compose -p {self._context.name} logs {culprit}`."
        )
        return Failure("\n".join(lines), remedy or read_log)

    def _timed_out(self) -> Failure:
        late = ", ".join(name for name in self._reports if not self._is_done(name))
        message = f"not healthy after {self._deadline.whole_s:g}s: {late}"
        return Failure(message, "the start goes on; see `edgek compose logs`", reason="Timeout")
