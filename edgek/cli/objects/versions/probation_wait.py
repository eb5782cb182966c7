"""The wait for a probation. It shows the new version's log, and takes a person's decision by key.

All of it goes to standard error, so that a script reads the same output with or without it.
"""

from __future__ import annotations

import os
import select
import sys
import termios
import time
import tty
from collections.abc import Callable, Mapping, Sequence
from contextlib import redirect_stdout, suppress
from urllib.parse import urlencode

import click

from edgek.api.document import Doc
from edgek.api.stored.group_record import PROBATION
from edgek.cli import options
from edgek.cli.objects.versions import decisions
from edgek.cli.objects.versions.rollout_progress import is_on_probation, update_of
from edgek.client import kinds, pods
from edgek.client.failure import Failure, printable
from edgek.client.http import Client
from edgek.client.targets import Target
from edgek.client.watching import Deadline

POLL_S = 1.0
EXTENSION_S = 600.0
LINES_MAX = 50  # of one container at one look

Undo = Callable[[Target, Doc], None]


class ProbationWait:
    """Fills the pauses of a command that follows updates in one namespace."""

    def __init__(
        self,
        client: Client,
        namespace: str,
        deadline: Deadline,
        undo: Undo,
        services: Mapping[str, str] | None = None,
    ) -> None:
        """`services` maps the names of workloads and containers to those in a Compose file."""
        self._services = services or {}
        self._client = client
        self._namespace = namespace
        self._deadline = deadline
        self._undo = undo
        self._has_offered = False
        self._remedies = set[str]()  # those that were printed
        self._last_lines: dict[str, str] = {}  # by "POD/CONTAINER", with their timestamps

    def pause(self, targets: Sequence[Target], for_s: float = POLL_S) -> None:
        """Print what the new pods of these workloads have logged, and wait a moment for a key."""
        tried: dict[Target, Doc] = {}
        for target in targets:
            with suppress(Failure):  # It may be gone, and the role may not cover pods.
                doc = self._client.get(target.kind.path(self._namespace, target.name))
                if is_on_probation(doc):
                    tried[target] = doc
                    self._offer_choices()
                    self._show_logs(target, doc)
                    if target.name not in self._services:  # Their commands say it at the end.
                        self._show_trouble(target)
        if not (tried and _has_keyboard()):
            time.sleep(for_s)
            return
        key = _read_key(for_s)
        for target, doc in tried.items():
            self._decide(key, target, doc)
            update = update_of(doc)
            if update and update.group:  # One member decides for all.
                break

    def _title(self, target: Target) -> str:
        """Return what messages call a workload."""
        service = self._services.get(target.name)
        return f"service {service}" if service else str(target)

    def _offer_choices(self) -> None:
        """Say once what is going on, and how a person at a terminal can decide."""
        if self._has_offered:
            return
        self._has_offered = True
        _say("edgek watches the new version before it accepts it, and shows its log meanwhile.")
        if _has_keyboard():
            _say("Press a to accept the update, e to extend its deadline, or u to undo it.")

    def _decide(self, key: bytes, target: Target, doc: Doc) -> None:
        """Carry out what the key asks for, or print why not. An undo ends the wait with Failure."""
        try:
            if key == b"a":
                _say(decisions.accept(self._client, target, doc, self._title(target)))
            elif key == b"e":
                _say(decisions.extend(self._client, target, doc, EXTENSION_S, self._title(target)))
                self._deadline.extend(EXTENSION_S)
            elif key == b"u":
                with redirect_stdout(sys.stderr):
                    self._undo(target, doc)
        except Failure as failure:
            _say(f"edgek: {failure.message}")
        except click.Abort:
            _say("The update goes on.")
        else:
            if key == b"u":
                raise Failure(f"the update of {self._title(target)} was undone")

    def _show_trouble(self, target: Target) -> None:
        """Print the reason and the remedy once, if the workload is Unsettled."""
        place = f"{target.kind.plural}/{self._namespace}/{target.name}"
        verdict = self._client.get(f"/apis/edgek.dev/v1/why/{place}")["settled"]
        remedy = verdict.get("remedy")
        if verdict["state"] == "Unsettled" and remedy and remedy not in self._remedies:
            self._remedies.add(remedy)
            _say(f"{self._title(target)} is Unsettled: {verdict['reason']}\n  remedy: {remedy}")

    def _show_logs(self, target: Target, doc: Doc) -> None:
        """Print the new lines of each container of the workload's newest pod."""
        update = update_of(doc)
        if update and update.group and update.group.phase != PROBATION:
            return
        selected = pods.of(self._client, self._namespace, target)
        active = (pod for pod in selected if "deletionTimestamp" not in pod["metadata"])
        pod = max(active, key=lambda pod: pod["metadata"]["creationTimestamp"], default=None)
        if pod is None:
            return
        for container in (*pod["spec"].get("initContainers", ()), *pod["spec"]["containers"]):
            with suppress(Failure):  # It has not started yet.
                self._show_log(pod["metadata"]["name"], container["name"])

    def _show_log(self, pod: str, container: str) -> None:
        """Print the lines that follow the last one that was printed."""
        query = urlencode({"container": container, "timestamps": "true", "tailLines": LINES_MAX})
        path = kinds.find("pods").path(self._namespace, pod, "log")
        log = self._client.stream(f"{path}?{query}", "text/plain").body()
        lines = log.decode(errors="replace").split("\n")[:-1]
        source = f"{pod}/{container}"
        while self._last_lines.get(source) in lines:
            del lines[: lines.index(self._last_lines[source]) + 1]
        name = self._services.get(container, container)
        for line in lines:
            _say(f"  {name} | {click.unstyle(line.partition(' ')[2]).rstrip()}")
            self._last_lines[source] = line


def _has_keyboard() -> bool:
    """Return whether this command runs in the foreground of a terminal."""
    if not (options.on_terminal(sys.stdin) and options.on_terminal(sys.stderr)):
        return False
    try:
        return os.tcgetpgrp(sys.stdin.fileno()) == os.getpgrp()
    except OSError:
        return False


def _read_key(timeout_s: float) -> bytes:
    """Return what is typed within the time. Text that was pasted or typed ahead comes as a whole,
    and so is not taken for a key."""
    terminal = sys.stdin.fileno()
    settings = termios.tcgetattr(terminal)
    try:
        tty.setcbreak(terminal, termios.TCSANOW)
        is_typed = select.select([terminal], [], [], timeout_s)[0]
        return os.read(terminal, 4096).strip() if is_typed else b""
    finally:
        termios.tcsetattr(terminal, termios.TCSANOW, settings)


def _say(text: str) -> None:
    click.echo(printable(text), err=True)
