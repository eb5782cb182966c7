"""Runs the owner's commands on the hosts, and logs them with their output."""

import json
import os
import re
import shlex
import signal
import subprocess
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from datetime import datetime
from typing import Any

from tests.soak.hosts.base import Hosts
from tests.soak.keyboard import Keyboard
from tests.soak.observations import Span

COMMAND_S = 300.0
TIME = r"\d{4}-\d\d-\d\dT[\d:]{8}Z"
LOSS = re.compile(rf"(?:any writes|(?<=Z) and) from ({TIME}) to ({TIME})")
REWIND = re.compile(rf"(?:restored from snapshot \S+|with the data) of ({TIME})")
CHOICE = re.compile(r"^ +To (.*):\n +(.*)$", re.MULTILINE)
KIT_LOSS = re.compile(r"All that was written since ([\d: -]{19}) UTC \(.*\) is lost\.")


@dataclass(frozen=True)
class Done:
    ok: bool
    out: str
    err: str

    def items(self) -> list[dict[str, Any]]:
        return json.loads(self.out)["items"] if self.ok else []


@dataclass(frozen=True)
class Status:
    state: str = "unknown"
    causes: list[dict[str, Any]] = field(default_factory=list)
    objects: list[dict[str, Any]] = field(default_factory=list)  # those that are not Settled

    def is_changing(self) -> bool:
        states = {self.state, *(each["state"] for each in self.objects)}
        return not states <= {"Settled", "Unsettled"}

    def __str__(self) -> str:
        line = "{state} {kind}/{name}: {reason} (remedy: {remedy})"
        return "\n".join([f"status: {self.state}", *map(line.format_map, self.causes)])


class Terminal:
    def __init__(self, hosts: Hosts, log: Callable[[str], None], *, is_attended: bool) -> None:
        self.node = "node1"  # where the owner is logged in
        self.commands: list[str] = []
        self.reported: set[Span] = set()  # what edgek has printed as lost or rewound
        self.status = Status()  # current only within `watching`
        self.is_attended = is_attended  # The owner answers questions, and gives no --yes.
        self._choice = ""  # set within `choosing`
        self._hosts = hosts
        self._log = log
        self._running: subprocess.Popen[str] | None = None

    def run(self, arguments: str, stdin: str = "") -> Done:
        """Run a command. A script that is refused runs the printed command of its `choice`."""
        if self.is_attended and not stdin:
            return self._run_attended(arguments.replace(" --yes", ""))
        with self._start(arguments) as process:
            done = self._finish(process, arguments, stdin)
        for text, printed in CHOICE.findall(done.err):
            if self._choice and re.search(self._choice, text):
                with self.choosing(""):
                    return self._follow_printed(printed)
        return done

    def _run_attended(self, arguments: str) -> Done:
        keyboard = Keyboard(self._choice)
        try:
            with keyboard, self._start(arguments, keyboard.device) as process:
                done = self._finish(process, arguments, "")
        finally:
            self._log(keyboard.screen())
        self._note_spans(keyboard.screen())
        return Done(done.ok, done.out, keyboard.screen())

    def _follow_printed(self, line: str) -> Done:
        for step in line.split(" && "):
            done = self.run(step.removeprefix("edgek "))
            if not done.ok:
                break
        return done

    def _finish(self, process: subprocess.Popen[str], arguments: str, stdin: str) -> Done:
        command = f"{self.node}$ edgek {arguments}"
        self._log(f"{command}\n{stdin}")
        self._running = process
        try:
            out, err = process.communicate(stdin or None, COMMAND_S)
        finally:
            self._signal(process, signal.SIGKILL)
        code, err = process.returncode, err or ""
        self.commands.append(f"{command}  # exit {code}" if code else command)
        self._log(f"exit {code}\n{err}{out}")
        self._note_spans(err + out)
        return Done(code == 0, out, err)

    @contextmanager
    def choosing(self, choice: str) -> Iterator[None]:
        """Meanwhile, answer a question about data with the choice that this pattern finds."""
        before, self._choice = self._choice, choice
        try:
            yield
        finally:
            self._choice = before

    @contextmanager
    def attended(self) -> Iterator[None]:
        """Meanwhile, sit at a terminal even if the seed is a script."""
        before, self.is_attended = self.is_attended, True
        try:
            yield
        finally:
            self.is_attended = before

    def press_ctrl_c(self) -> None:
        if self._running:
            self._signal(self._running, signal.SIGINT)

    @contextmanager
    def watching(self) -> Iterator[None]:
        """Keep `status` current. One command that follows it costs less than many that ask."""
        self.status = Status()
        with self._start("status --watch -o json") as process:
            reader = threading.Thread(target=self._follow, args=(process,))
            reader.start()
            try:
                yield
            finally:
                self._signal(process, signal.SIGKILL)
                reader.join()

    def _follow(self, process: subprocess.Popen[str]) -> None:
        for line in process.stdout:
            if not line.endswith("\n"):
                break
            report = json.loads(line)
            status = Status(report["settled"]["state"], report["causes"], report["unsettled"])
            if str(status) != str(self.status):
                self._log(str(status))
            self._note_spans(line)
            self.status = status
        self.status = Status()
        if error := process.stderr.read():
            self._log(error)

    def _note_spans(self, text: str) -> None:
        self.reported |= {Span(seconds(a), seconds(b)) for a, b in LOSS.findall(text)}
        self.reported |= {Span(seconds(since), time.time()) for since in REWIND.findall(text)}
        self.reported |= {Span(seconds(f"{at}Z"), time.time()) for at in KIT_LOSS.findall(text)}

    def _start(self, arguments: str, device: int = subprocess.PIPE) -> subprocess.Popen[str]:
        argv = self._hosts.command(self.node, "edgek", *shlex.split(arguments))
        return subprocess.Popen(
            argv, stdin=device, stdout=subprocess.PIPE, stderr=device, text=True, process_group=0
        )

    @staticmethod
    def _signal(process: subprocess.Popen[str], number: int) -> None:
        if process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, number)


def seconds(printed: str) -> float:
    return datetime.fromisoformat(printed).timestamp()
