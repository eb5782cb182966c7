"""An `up` without -d: prints the services' output until they end, and stops them at Ctrl-C."""

from __future__ import annotations

import signal
from collections.abc import Sequence
from typing import NamedTuple

import click

from edgek.cli.compose import progress, services, waiting
from edgek.cli.compose.context import ComposeContext
from edgek.cli.compose.inspect import logs
from edgek.cli.compose.starting import exits
from edgek.cli.compose.stopping import lifecycle
from edgek.client.failure import INTERRUPTED
from edgek.projects.compose.names import dns_name
from edgek.projects.start_report import Stage, Start


class Ending(NamedTuple):
    """The flags that say when and how an attached `up` ends."""

    abort_on_container_exit: bool
    abort_on_container_failure: bool
    exit_code_from: str | None
    timeout: int | None

    def aborts_at(self, code: int) -> bool:
        """Return whether a container's exit with this code stops the others."""
        if self.abort_on_container_failure:
            return code != 0
        return self.abort_on_container_exit or bool(self.exit_code_from)


class Attachment:
    """Follows the services that an `up` has applied."""

    def __init__(
        self, context: ComposeContext, names: Sequence[str], wait: waiting.StartWait, ending: Ending
    ) -> None:
        self._context = context
        self._names = {dns_name(name): name for name in names}
        self._wait = wait
        self._ending = ending
        self._shown: Sequence[str] = ()
        self._awaited: Sequence[str] = ()
        self._has_started = False
        self._last_seen: object = None
        self._codes: dict[str, int] = {}  # by service, in the order of their exits
        self._unprinted: list[str] = []

    def run(
        self, shown: Sequence[str], awaited: Sequence[str], style: logs.Style, since: float
    ) -> int:
        """Print the output of the `shown` services until the `awaited` ones have ended, and return
        the exit code."""
        self._shown = shown
        self._awaited = awaited
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        try:
            logs.follow(self._context, shown, style, since=since, until=self._is_over)
        except KeyboardInterrupt:
            click.echo("Stopping. Press Ctrl-C again to kill the services.", err=True)
            self._stop()
            return INTERRUPTED
        self._print_exits()
        abort_code = self._abort_code()
        if abort_code is not None:
            click.echo("Aborting on container exit...", err=True)
            self._stop()
        return self._codes.get(self._ending.exit_code_from or "", abort_code or 0)

    def _is_over(self, shown: Sequence[services.Service]) -> bool:
        """Note the exits, and return whether one ends the command or all awaited ones are over."""
        self._print_exits()
        reports = waiting.current(self._context)
        if self._has_started and self._last_seen == [reports, shown]:
            return False
        self._last_seen = [reports, shown]
        if not self._has_started and self._wait.step(reports):
            self._has_started = True
            self._wait.conclude()
        starts = {name: report.start for report in reports for name in report.containers}
        active = set()
        for service in services.listed(self._context):
            name = self._names.get(service.container)
            start = starts.get(service.container)
            if name is None or start is None:
                continue
            self._note_exits(name, service, start)
            runs = any(container.state == "running" for container in service.containers)
            if runs or not (start.is_final or start.stage in (Stage.EXITED, Stage.STOPPED)):
                active.add(name)
        return self._has_started and (
            self._abort_code() is not None or active.isdisjoint(self._awaited)
        )

    def _note_exits(self, name: str, service: services.Service, start: Start) -> None:
        """Keep a service's first exit. A replaced container does not count."""
        if start.stage in (Stage.STARTING, Stage.UPDATING):
            return
        for container in service.containers:
            is_replaced = "deletionTimestamp" in container.pod["metadata"]
            has_exited = container.state in ("exited", "restarting")
            if has_exited and not is_replaced and name not in self._codes:
                self._codes[name] = container.last_exit.get("exitCode", exits.KILLED)
                self._unprinted.append(name)

    def _print_exits(self) -> None:
        """Print the exits of the last look, whose output has been printed by now."""
        for name in self._unprinted:
            progress.report(self._context, name, f"Exited with code {self._codes[name]}")
        self._unprinted.clear()

    def _abort_code(self) -> int | None:
        """Return the code of the first exit that stops the other services, or None."""
        watched = (*self._shown, self._ending.exit_code_from)
        codes = (code for name, code in self._codes.items() if name in watched)
        return next(filter(self._ending.aborts_at, codes), None)

    def _stop(self) -> None:
        """Stop the services. Those that have exited stay as they are, with their logs."""
        running = [
            service
            for service in services.chosen(self._context, list(self._names.values()))
            if {container.state for container in service.containers} != {"exited"}
        ]
        deciding = self._ending.exit_code_from or ""
        ends = [
            exits.watch_exit(service.containers[0])
            for service in running
            if service.containers and self._names[service.container] == deciding
        ]
        try:
            lifecycle.stop_services(self._context, running, self._ending.timeout)
        except KeyboardInterrupt:
            lifecycle.stop_services(self._context, running, timeout=0)
        for end in ends:
            self._codes.setdefault(deciding, end.result())
